import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { Cursors } from '../../../../src/features/watches/cursors.ts'
import { ByteWriter } from '../../../../src/kernel/bytes.ts'
import type { Operation } from '../../../../src/wire/operations.ts'
import { writePosition } from '../../../../src/wire/watching.ts'

const PARTITION_MAX = 30

function cursorsOf(partitions: readonly number[]): Cursors {
  const w = new ByteWriter()
  for (const partition of partitions)
    writePosition(w, { partition, epoch: partition + 1, next: 2 ** 40 + partition, record: 0 })
  return new Cursors({ count: partitions.length, valueStart: 0, valueEnd: w.length } as Operation, w.bytes)
}

it('the positions of a request are found in whatever order they arrive, and a repeated partition is refused', async () => {
  const property = fc.property(fc.array(fc.nat(PARTITION_MAX)), (partitions) => {
    if (new Set(partitions).size < partitions.length) {
      expect(() => cursorsOf(partitions)).toThrow(/has two positions/)
      return
    }
    const cursors = cursorsOf(partitions)
    for (let partition = 0; partition <= PARTITION_MAX; partition++) {
      const index = cursors.indexOf(partition)
      const cursor = { partition, epoch: partition + 1, sequence: 2 ** 40 + partition - 1, record: -1 }
      expect(index === undefined ? undefined : cursors.get(index)).toEqual(
        partitions.includes(partition) ? { ...cursor, isAhead: false } : undefined,
      )
    }
  })
  await fc.assert(property)
})

it('a stored cursor replaces only its own position', () => {
  const cursors = cursorsOf([1, 2, 3])
  const all = () => [0, 1, 2].map((index) => ({ ...cursors.get(index) }))
  const [first, , third] = all()
  const moved = { partition: 2, epoch: 9, sequence: 8, record: 7, isAhead: true }
  cursors.put(1, moved)
  expect(all()).toEqual([first, moved, third])
})
