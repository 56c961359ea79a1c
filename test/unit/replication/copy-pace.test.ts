/** Tests how much event-loop time the copying of partitions may take while clients are served. */

import { expect, it } from 'vitest'
import { CopyPace } from '../../../src/replication/catch-up/copy-pace.ts'
import { VirtualTime } from '../../../src/testing/virtual-time.ts'

const SLICE_MS = 2

class Copying {
  readonly time = new VirtualTime()
  readonly pace: CopyPace
  /** An offset that is added to the clock. Increasing it makes the pending timer appear to fire late. */
  skewMs = 0
  waits = 0
  slices = 0
  #isOn = true

  constructor() {
    const clock = {
      wallMs: () => this.time.wallMs(),
      monotonicMs: () => this.time.monotonicMs() + this.skewMs,
    }
    this.pace = new CopyPace(
      clock,
      this.time,
      () => this.waits,
      () => this.#slice(),
    )
    this.#slice()
  }

  /** @returns the share of the time that was spent on copying */
  async run(forMs: number): Promise<number> {
    const before = this.slices
    await this.time.advance(forMs)
    return ((this.slices - before) * SLICE_MS) / (forMs + (this.slices - before) * SLICE_MS)
  }

  stop(): void {
    this.#isOn = false
    this.pace.close()
  }

  #slice(): void {
    if (!this.#isOn) return
    this.slices++
    this.pace.restAfter(SLICE_MS)
  }
}

it('partition copying starts with a small share of event-loop time, which grows while timers fire on time', async () => {
  const copying = new Copying()
  expect(await copying.run(500)).toBeLessThan(0.1)
  await copying.run(10_000)
  const share = await copying.run(5000)
  expect(share).toBeGreaterThan(0.3)
  expect(share).toBeLessThan(0.45)
})

it('partition copying halves its share of event-loop time when a timer fires late', async () => {
  const copying = new Copying()
  await copying.run(20_000)
  const { share } = copying.pace
  copying.skewMs += 5
  await copying.run(5)
  expect(copying.pace.share).toBeCloseTo(share / 2, 1)
  for (let i = 0; i < 50; i++) {
    copying.skewMs += 5
    await copying.run(100)
  }
  copying.skewMs += 5
  expect(await copying.run(100)).toBeLessThan(0.05)
})

it('partition copying lowers its share of event-loop time if client requests had to wait', async () => {
  const copying = new Copying()
  await copying.run(20_000)
  const { share } = copying.pace
  copying.waits++
  await copying.run(5)
  expect(copying.pace.share).toBeLessThan(0.6 * share)
})

it('a new partition copy may begin every 50 ms, or every 200 ms on a busy event loop', async () => {
  const copying = new Copying()
  copying.pace.onCopyBegun()
  await copying.run(195)
  expect(copying.pace.mayBegin).toBe(false)
  await copying.run(10)
  expect(copying.pace.mayBegin).toBe(true)
  await copying.run(20_000)
  copying.pace.onCopyBegun()
  await copying.run(45)
  expect(copying.pace.mayBegin).toBe(false)
  await copying.run(10)
  expect(copying.pace.mayBegin).toBe(true)
})

it('CopyPace schedules no more copying once it is closed', async () => {
  const copying = new Copying()
  copying.stop()
  expect(copying.pace.isResting).toBe(true)
  expect(await copying.run(500)).toBe(0)
})
