import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { partitionKey, partitionRange, recordKey } from '../../../src/snapshot/layout.ts'
import { CHUNK_BYTES, ReadAhead, type RecordSource } from '../../../src/snapshot/read-ahead.ts'
import { sized } from '../../support/runner/test-size.ts'

const IDS = ['20260101T000000000-00000000', '20260101T000001000-00000000'] as const

/** A record store that counts its reads, and throws when a read reaches a key in `damaged`. */
class CountingStore implements RecordSource {
  readonly entries = new Map<string, Uint8Array>()
  readonly damaged = new Set<string>()
  accesses = 0

  /** @param sizes for each partition, the sizes of its records in bytes */
  fill(id: string, sizes: readonly (readonly number[])[]): void {
    sizes.forEach((records, partition) => {
      records.forEach((bytes, number) => {
        this.entries.set(recordKey(id, partition, number), new Uint8Array(bytes).fill(number))
      })
      this.entries.set(partitionKey(id, partition), Uint8Array.of(partition))
    })
  }

  async get(key: string): Promise<Uint8Array | undefined> {
    this.accesses++
    this.#check(key)
    return this.entries.get(key)
  }

  async *read(from: string, to: string): AsyncGenerator<readonly [string, Uint8Array]> {
    this.accesses++
    for (const [key, value] of [...this.entries].sort(([a], [b]) => (a < b ? -1 : 1))) {
      if (key < from || key >= to) continue
      this.#check(key)
      yield [key, value]
    }
  }

  #check(key: string): void {
    if (this.damaged.has(key)) throw new Error(`${key} can not be read`)
  }
}

/** Reads a partition as the snapshot loader does: first the summary, then all records. */
async function partitionIn(source: RecordSource, id: string, partition: number): Promise<unknown> {
  try {
    const summary = await source.get(partitionKey(id, partition))
    const { from, to } = partitionRange(id, partition)
    const records: unknown[] = []
    for await (const [key, value] of source.read(from, to)) records.push([key, value.length, value[0]])
    return { summary, records }
  } catch (error) {
    return String(error)
  }
}

describe('reading ahead', () => {
  it('returns the same results as direct reads, even with concurrent reads and damaged records', async () => {
    const size = fc.oneof(fc.nat(2000), fc.integer({ min: CHUNK_BYTES >> 1, max: CHUNK_BYTES + 9 }))
    const sizes = fc.array(fc.array(size, { maxLength: 4 }), { minLength: 1, maxLength: 12 })
    await fc.assert(
      fc.property(sizes, sizes, fc.array(fc.nat(60), { maxLength: 2 }), async (first, second, damage) => {
        const store = new CountingStore()
        store.fill(IDS[0], first)
        store.fill(IDS[1], second)
        const keys = [...store.entries.keys()]
        for (const at of damage) store.damaged.add(keys[at % keys.length] as string)
        const ahead = new ReadAhead(store)
        const reads = first.flatMap((_, partition) => IDS.map((id) => [id, partition] as const))
        const [expected, given] = await Promise.all(
          [store, ahead].map((source) =>
            Promise.all(reads.map(([id, partition]) => partitionIn(source, id, partition))),
          ),
        )
        expect(given).toEqual(expected)
      }),
      { numRuns: sized(20, 60) },
    )
  })

  it('reads hundreds of small partitions with only a few accesses to the store', async () => {
    const store = new CountingStore()
    store.fill(
      IDS[0],
      Array.from({ length: 500 }, () => [5000, 1000]),
    )
    const ahead = new ReadAhead(store)
    for (let partition = 0; partition < 500; partition++) await partitionIn(ahead, IDS[0], partition)
    // A partition that crosses a chunk boundary takes two additional accesses.
    expect(store.accesses).toBeLessThanOrEqual(3 * Math.ceil((500 * 6001) / CHUNK_BYTES) + 1)
  })
})
