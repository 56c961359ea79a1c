/** Tests the times at which nodes write their periodic snapshots. */

import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { untilSlotMs } from '../../../../src/node/snapshots/snapshot-slots.ts'

const turn = fc.record({
  intervalMs: fc.integer({ min: 1000, max: 7 * 86_400_000 }),
  wallMs: fc.integer({ min: 0, max: 2 ** 42 }),
  nodeCount: fc.integer({ min: 1, max: 64 }),
})

it('each node gets one snapshot time per interval, and the times of all nodes are evenly spaced', async () => {
  await fc.assert(
    fc.property(turn, ({ intervalMs, wallMs, nodeCount }) => {
      const moments = Array.from({ length: nodeCount }, (_, nodeIndex) => {
        const delayMs = untilSlotMs({ intervalMs, wallMs, nodeIndex, nodeCount })
        expect(delayMs).toBeGreaterThanOrEqual(500)
        expect(delayMs).toBeLessThanOrEqual(intervalMs + 500)
        return (wallMs + delayMs) % intervalMs
      }).sort((a, b) => a - b)
      const gaps = moments.map((at, i) =>
        i === 0 ? at + intervalMs - (moments.at(-1) as number) : at - (moments[i - 1] as number),
      )
      for (const gap of gaps) expect(gap).toBeCloseTo(intervalMs / nodeCount, 2)
    }),
  )
})

it('a node schedules one snapshot per interval, even if its timer fires a little early or late', async () => {
  await fc.assert(
    fc.property(turn, fc.integer({ min: -400, max: 400 }), (at, offMs) => {
      const { intervalMs, wallMs } = at
      const first = wallMs + untilSlotMs({ ...at, nodeIndex: 0 })
      const firedMs = first + offMs
      const second = firedMs + untilSlotMs({ ...at, wallMs: firedMs, nodeIndex: 0 })
      expect(second - first).toBeCloseTo(intervalMs, 2)
    }),
  )
})

it('a node gets a snapshot time even if it is not in the topology yet', () => {
  expect(untilSlotMs({ intervalMs: 10_000, wallMs: 1000, nodeIndex: -1, nodeCount: 0 })).toBe(9000)
})
