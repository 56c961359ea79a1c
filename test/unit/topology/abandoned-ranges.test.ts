import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import type { PartitionEpoch } from '../../../src/kernel/ids.ts'
import { isAbandoned, withAbandoned } from '../../../src/topology/abandoned-ranges.ts'
import type { LogPosition, PartitionRecord } from '../../../src/topology/topology.ts'

const FIRST: PartitionRecord = {
  partitionEpoch: 1 as PartitionEpoch,
  primary: 0,
  inSync: [0],
  learners: [],
  unsettled: [],
  recoveredAt: 0,
}

it.each([
  [1024, 4],
  [16_384, 1],
  [16_385, 0],
])(
  'a recovery with data loss marks only lost log positions as abandoned (%i partitions)',
  async (partitionCount, rangesMax) => {
    const play = (lostCounts: number[]): void => {
      let record = FIRST
      const history: LogPosition[] = [{ epoch: 0, sequence: 0 }]
      const lost: LogPosition[] = []
      lostCounts.forEach((count, round) => {
        for (let i = 0; i < 3; i++) history.push({ epoch: round + 1, sequence: history.length })
        lost.push(...history.splice(Math.max(1, history.length - count)))
        record = withAbandoned(
          { ...record, recoveredAt: round + 2 },
          history.at(-1) as LogPosition,
          partitionCount,
        )
        expect(record.abandoned?.length ?? 0).toBeLessThanOrEqual(rangesMax)
        expect(history.filter((end) => isAbandoned(record, end))).toEqual([])
        if (round < rangesMax) expect(lost.filter((end) => !isAbandoned(record, end))).toEqual([])
      })
    }
    await fc.assert(fc.property(fc.array(fc.nat(4)), play))
  },
)
