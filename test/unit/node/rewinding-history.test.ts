import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { decodeCursor } from '../../../src/client/watches/cursor.ts'
import { RewindingHistory } from '../../../src/node/gateway/rewinding-history.ts'
import type { LogPosition } from '../../../src/wire/watching.ts'

const LOGS = { clusterId: 'cluster', regionId: 3, firstPartition: 8, partitionCount: 3 }
const FROM = [8, 9, 10].map((partition) => ({ partition, epoch: 1, next: 1, record: 0 }))
const action = fc.oneof(
  fc.record({ partition: fc.integer({ min: 8, max: 10 }), isChange: fc.boolean() }),
  // Builds the cursor of the change that is this far from the one whose cursor was built last.
  fc.constantFrom(1, 1, 1, 0, 2, -1, 5, -5),
)

it('a cursor precedes exactly the later changes, and skips all other records that it can', async () => {
  const property = fc.property(fc.array(action, { size: 'medium' }), (actions) => {
    const history = new RewindingHistory(LOGS, FROM)
    const log: (LogPosition & { isChange: boolean })[] = []
    const changes = [{ snapshot: history.snapshot(), logLength: 0 }]
    let builtAt = 0
    for (const action of actions) {
      if (typeof action !== 'number') {
        const entry = { ...action, epoch: 1 + (log.length >> 3), next: log.length + 2, record: 0 }
        log.push(entry)
        if (entry.isChange) history.stepOverChange(entry)
        else history.step(entry)
        if (entry.isChange) changes.push({ snapshot: history.snapshot(), logLength: log.length })
        continue
      }
      const change = changes[builtAt + action]
      if (change === undefined) continue
      builtAt += action
      const expected = FROM.map((first) => {
        const { partition } = first
        const unsentAt = log.findIndex(
          (one, at) => at >= change.logLength && one.isChange && one.partition === partition,
        )
        const skipped = unsentAt < 0 ? log : log.slice(0, unsentAt)
        const { epoch, next } = skipped.findLast((one) => one.partition === partition) ?? first
        return { partition, epoch, next, record: 0 }
      })
      expect(decodeCursor(change.snapshot.cursor, LOGS)).toEqual(expected)
    }
  })
  await fc.assert(property)
})

it('a cursor leaves out a partition in which the watch has not begun', () => {
  const history = new RewindingHistory(LOGS)
  const begun = { partition: 9, epoch: 2, next: 7, record: 0 }
  history.step(begun)
  expect(decodeCursor(history.snapshot().cursor, LOGS)).toEqual([begun])
})
