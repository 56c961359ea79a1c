import { describe, expect, it } from 'vitest'
import { ByteReader, ByteWriter } from '../../../src/kernel/bytes.ts'
import { SeededRandom, uniform } from '../../../src/kernel/random.ts'
import { Operation } from '../../../src/wire/operations.ts'
import {
  AskedLists,
  type AskedPartition,
  CoveredList,
  readCovered,
  writeAsked,
} from '../../../src/wire/searches.ts'

describe('the response to a search', () => {
  it.each([0.005, 0.1, 0.9])(
    'lists the matching and the unsearched partitions (share of partitions requested: %d)',
    (share) => {
      const random = new SeededRandom(1)
      const some = (all: readonly number[], part: number): number[] =>
        all.filter(() => uniform(random) < part)
      const wanted = some([...Array(4096).keys()], share)
      const covered = some(wanted, 0.7)
      const list = new CoveredList(covered.map((partition) => ({ partition })))
      for (const part of [1, 0.3, 0]) {
        const found = some(wanted, part)
        expect(readCovered(new ByteReader(list.encode(found)), wanted)).toEqual({
          found: found.filter((partition) => covered.includes(partition)),
          left: wanted.filter((partition) => !covered.includes(partition)),
        })
      }
    },
  )
})

describe('the list of partitions in a search request', () => {
  const w = new ByteWriter()

  /** Encodes and decodes a list of two partitions. All calls reuse one buffer, as incoming requests do. */
  function read(lists: AskedLists, partitionEpoch: number): readonly AskedPartition[] {
    w.clear()
    writeAsked(w, [3, 700], () => partitionEpoch)
    const op = Object.assign(new Operation(), { count: 2, valueStart: 1, valueEnd: w.length })
    return lists.read(op, w.bytes, 1024)
  }

  it('is decoded only once while its partition epochs stay the same', () => {
    const lists = new AskedLists()
    const first = read(lists, 1)
    expect(read(lists, 2)).toEqual([3, 700].map((partition) => ({ partition, partitionEpoch: 2 })))
    expect(read(lists, 1)).toBe(first)
  })

  it('is evicted from the cache of decoded lists after many other lists arrive', () => {
    const lists = new AskedLists()
    const first = read(lists, 1)
    for (let epoch = 2; epoch < 100; epoch++) read(lists, epoch)
    expect(read(lists, 1)).not.toBe(first)
  })
})
