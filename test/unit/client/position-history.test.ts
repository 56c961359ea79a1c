import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { decodeCursor } from '../../../src/client/watches/cursor.ts'
import { PositionHistory } from '../../../src/client/watches/position-history.ts'
import type { LogPosition } from '../../../src/wire/watching.ts'

const LOGS = { clusterId: 'cluster', regionId: 3, firstPartition: 8, partitionCount: 5 }
/** Some of these partitions are not watched. */
const position = fc.record({
  partition: fc.integer({ min: 6, max: 14 }),
  epoch: fc.nat(9),
  next: fc.integer({ min: 1, max: 2 ** 48 }),
  record: fc.integer({ min: 0, max: 2 ** 48 }),
})

it('a snapshot keeps the positions of its moment, however many steps follow', async () => {
  const round = fc.record({ position, count: fc.constantFrom(1, 2, 1023, 1024), takesSnapshot: fc.boolean() })
  const property = fc.property(fc.array(round), (rounds) => {
    const history = new PositionHistory(LOGS)
    const model = new Map<number, LogPosition>()
    const checks: (() => void)[] = []
    for (const { position, count, takesSnapshot } of rounds) {
      for (let left = count - 1; left >= 0; left--) history.step({ ...position, next: position.next + left })
      if (history.partitions().includes(position.partition)) model.set(position.partition, { ...position })
      for (const [partition, expected] of model) expect(history.positionOf(partition)).toEqual(expected)
      if (!takesSnapshot) continue
      const snapshot = history.snapshot()
      const expected = new Set([...model.values()].map((one) => ({ ...one, record: 0 })))
      checks.push(() => expect(new Set(decodeCursor(snapshot.cursor, LOGS))).toEqual(expected))
    }
    for (const check of checks) check()
  })
  await fc.assert(property)
})

it('a partition that an earlier cursor lacks gets a position that is in no log', () => {
  const known = { partition: 9, epoch: 2, next: 7, record: 0 }
  const history = new PositionHistory(LOGS, [known, { ...known, partition: 99 }])
  expect(history.partitions()).toEqual([8, 9, 10, 11, 12])
  expect(history.positionOf(9)).toEqual(known)
  expect(history.positionOf(8)).toEqual({ partition: 8, epoch: 0xffff_ffff, next: 1, record: 0 })
})
