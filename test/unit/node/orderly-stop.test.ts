import { describe, expect, it } from 'vitest'
import { sleep } from '../../../src/kernel/timing/sleep.ts'
import { stopGracefully } from '../../../src/node/orderly-stop.ts'
import { VirtualTime } from '../../../src/testing/virtual-time.ts'

/**
 * Gracefully stops a fake node whose pending requests finish after `settledMs`.
 * @returns the time at which the node left the cluster, in milliseconds after the stop began
 */
async function leftAfter(settledMs: number, limitMs?: number, comparedMs = 0): Promise<number> {
  const time = new VirtualTime()
  const begunMs = time.monotonicMs()
  let leftMs = Number.NaN
  const node = {
    drain: () => time.monotonicMs() - begunMs >= settledMs,
    abortPending: () => {},
    ...(comparedMs > 0 && {
      lastComparison: { run: (withinMs: number) => sleep(time, Math.min(withinMs, comparedMs)) },
    }),
    leave: async () => {
      leftMs = time.monotonicMs() - begunMs
    },
  }
  await time.until(stopGracefully(node, time, time, limitMs), 60_000)
  return leftMs
}

describe('a node that stops gracefully', () => {
  it('leaves the cluster at once when no request is pending', async () => {
    expect(await leftAfter(0)).toBe(0)
  })

  it('leaves the cluster once all pending requests are answered', async () => {
    expect(await leftAfter(95)).toBe(100)
  })

  it('waits at most one second for pending requests, because all clients are blocked meanwhile', async () => {
    expect(await leftAfter(30_000)).toBe(1000)
    expect(await leftAfter(30_000, 5000)).toBe(1000)
  })

  it('waits no longer than the given time limit', async () => {
    expect(await leftAfter(30_000, 200)).toBe(200)
  })

  it('counts the time for a final comparison of its replicas towards the shutdown time limit', async () => {
    expect(await leftAfter(30_000, 200, 150)).toBe(200)
    expect(await leftAfter(30_000, 200, 2000)).toBe(200)
    expect(await leftAfter(30_000, 5000, 2000)).toBe(3000)
  })
})
