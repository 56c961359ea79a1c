/**
 * Slows the clocks of a process down a thousandfold once its parent asks for it. callgrind slows the calls down but not
 * the time, so work that happens a fixed number of times a second, such as sampling, would weigh far too much.
 */

const FACTOR = 1000

function slowDown(clock) {
  const now = clock.now.bind(clock)
  const startMs = now()
  return () => startMs + (now() - startMs) / FACTOR
}

process.on('message', (message) => {
  if (message !== 'slow the clock') return
  const wallMs = slowDown(Date)
  Date.now = () => Math.floor(wallMs())
  performance.now = slowDown(performance)
})
