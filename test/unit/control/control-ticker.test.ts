/** Tests when `ControlTicker` ticks. On each tick, a node checks its topology for pending work. */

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

it('ControlTicker ticks ten times a second while there may be work', async () => {
  const { time, beats, pulse } = new Bench()
  pulse.start()
  await time.advance(1050)
  expect(beats).toHaveLength(10)
})

it('ControlTicker pauses after a tick that found no work, and resumes on `wake`', async () => {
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

it('ControlTicker does not postpone its ticks when `wake` is called repeatedly', async () => {
  const { time, beats, pulse } = new Bench()
  pulse.start()
  for (let i = 0; i < 20; i++) {
    pulse.wake()
    await time.advance(50)
  }
  expect(beats.length).toBeGreaterThanOrEqual(9)
})

it('ControlTicker ticks once at the end of an event-loop turn, however often `tickSoon` was called', async () => {
  const { time, beats, pulse } = new Bench()
  pulse.tickSoon()
  pulse.tickSoon()
  await time.advance(1)
  expect(beats).toHaveLength(1)
})

it('ControlTicker does not tick after it is closed, even if a tick was scheduled', async () => {
  const { time, beats, pulse } = new Bench()
  pulse.start()
  pulse.tickSoon()
  pulse.close()
  pulse.tickSoon()
  pulse.wake()
  await time.advance(1000)
  expect(beats).toEqual([])
})
