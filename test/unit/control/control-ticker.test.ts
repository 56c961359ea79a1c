/** Tests when `ControlTicker` ticks, which makes a node check for pending work on its topology. */

import { expect, it } from 'vitest'
import { ControlTicker } from '../../../src/control/control-ticker.ts'
import { VirtualTime } from '../../../src/testing/virtual-time.ts'

class Bench {
  readonly time = new VirtualTime()
  readonly beats: number[] = []
  restMs: number | undefined
  readonly pulse: ControlTicker = new ControlTicker({
    scheduler: this.time,
    tick: () => this.beats.push(this.time.monotonicMs()),
    idleDelayMs: () => this.restMs,
  })
}

it('ticks ten times a second while there may be work', async () => {
  const { time, beats, pulse } = new Bench()
  pulse.start()
  await time.advance(1050)
  expect(beats).toHaveLength(10)
})

it('pauses after a tick that found no work, until it is woken', async () => {
  const bench = new Bench()
  const { time, beats, pulse } = bench
  bench.restMs = 5000
  pulse.start()
  await time.advance(3000)
  expect(beats).toHaveLength(1)
  bench.restMs = undefined
  pulse.wake()
  await time.advance(450)
  expect(beats).toHaveLength(5)
})

it('does not postpone its ticks when it is woken repeatedly', async () => {
  const { time, beats, pulse } = new Bench()
  pulse.start()
  for (let i = 0; i < 20; i++) {
    pulse.wake()
    await time.advance(50)
  }
  expect(beats.length).toBeGreaterThanOrEqual(9)
})

it('ticks once at the end of an event-loop turn, however often `tickSoon` was called', async () => {
  const { time, beats, pulse } = new Bench()
  pulse.tickSoon()
  pulse.tickSoon()
  await time.advance(1)
  expect(beats).toHaveLength(1)
})

it('does not tick after it is closed, even if a tick was scheduled', async () => {
  const { time, beats, pulse } = new Bench()
  pulse.start()
  pulse.tickSoon()
  pulse.close()
  pulse.tickSoon()
  pulse.wake()
  await time.advance(1000)
  expect(beats).toEqual([])
})
