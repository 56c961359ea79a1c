import fc from 'fast-check'
import { expect, it } from 'vitest'
import { decodeCursor } from '../../../src/client/watches/cursor.ts'
import { RewindingHistory } from '../../../src/node/gateway/rewinding-history.ts'

const LOGS = { clusterId: 'cluster', regionId: 3, firstPartition: 8, partitionCount: 3 }
const step = fc.record({ partition: fc.integer({ min: 8, max: 10 }), isChange: fc.boolean() })

it('a cursor precedes exactly the later changes, and skips all other records that it can', () => {
  const property = fc.property(fc.array(step, { size: 'medium' }), (steps) => {
    const from = [8, 9, 10].map((partition) => ({ partition, epoch: 1, next: 1, record: 0 }))
    const history = new RewindingHistory(LOGS, from)
    const log = steps.map((one, at) => ({ ...one, epoch: 1 + (at >> 3), next: at + 2, record: 0 }))
    const snapshots = new Map([[-1, history.snapshot()]])
    for (const [at, entry] of log.entries()) {
      if (entry.isChange) history.stepOverChange(entry)
      else history.step(entry)
      if (entry.isChange) snapshots.set(at, history.snapshot())
    }
    for (const [sentAt, { cursor }] of snapshots) {
      const expected = from.map((first) => {
        const { partition } = first
        const unsentAt = log.findIndex(
          (one, at) => at > sentAt && one.isChange && one.partition === partition,
        )
        const skipped = unsentAt < 0 ? log : log.slice(0, unsentAt)
        const { epoch, next } = skipped.findLast((one) => one.partition === partition) ?? first
        return { partition, epoch, next, record: 0 }
      })
      expect(decodeCursor(cursor, LOGS)).toEqual(expected)
    }
  })
  fc.assert(property)
})

it('a cursor leaves out a partition in which the watch has not begun', () => {
  const history = new RewindingHistory(LOGS)
  const begun = { partition: 9, epoch: 2, next: 7, record: 0 }
  history.step(begun)
  expect(decodeCursor(history.snapshot().cursor, LOGS)).toEqual([begun])
})
