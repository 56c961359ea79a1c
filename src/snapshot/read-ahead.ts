/**
 * Reads adjacent records of a snapshot store in bulk.
 *
 * A node with little data has thousands of small records. Each access to the store goes through the thread pool, which
 * costs more than processing such a record. The first access to a partition therefore reads ahead by up to
 * `CHUNK_BYTES`, and the next partitions are served from that chunk. Records outside the chunk are read from the store,
 * namely the rest of a large partition and the records around an unreadable disk block.
 *
 * Use this class only for finished snapshots, and read partitions in ascending order. It keeps two chunks in memory per
 * snapshot.
 */

import { idOfKey, snapshotRange } from './layout.ts'
import type { SnapshotStore } from './snapshot-store.ts'

export type RecordSource = Pick<SnapshotStore, 'get' | 'read'>

export const CHUNK_BYTES: number = 256 * 1024
const CHUNKS_KEPT = 2

/** All records whose keys lie between `from` and `end` (exclusive), in key order. */
interface Chunk {
  readonly from: string
  readonly end: string
  readonly entries: readonly (readonly [string, Uint8Array])[]
}

export class ReadAhead implements RecordSource {
  readonly #store: RecordSource
  /** The cached chunks by snapshot id, with the most recently read chunk last. */
  readonly #chunks = new Map<string, Promise<Chunk>[]>()

  constructor(store: RecordSource) {
    this.#store = store
  }

  async get(key: string): Promise<Uint8Array | undefined> {
    const chunk = await this.#chunkFor(key)
    if (!covers(chunk, key)) return this.#store.get(key)
    const entry = chunk.entries[indexOf(chunk, key)]
    return entry?.[0] === key ? entry[1] : undefined
  }

  async *read(from: string, to: string): AsyncGenerator<readonly [string, Uint8Array]> {
    const chunk = await this.#chunkFor(from)
    let next = from
    if (covers(chunk, from)) {
      for (let at = indexOf(chunk, from); at < chunk.entries.length; at++) {
        const entry = chunk.entries[at] as readonly [string, Uint8Array]
        if (entry[0] >= to) return
        yield entry
      }
      if (chunk.end >= to) return
      next = chunk.end
    }
    yield* this.#store.read(next, to)
  }

  /**
   * Returns the cached chunk that covers the key. Otherwise, returns the chunk that covers the start of the key's
   * partition, and reads it if necessary.
   */
  async #chunkFor(key: string): Promise<Chunk> {
    const id = idOfKey(key)
    const start = key.slice(0, key.lastIndexOf('/') + 1)
    const chunks = this.#chunks.getOrInsert(id, [])
    for (;;) {
      const newest = chunks.at(-1)
      let begun: Chunk | undefined
      for (const reading of chunks.toReversed()) {
        const chunk = await reading
        if (covers(chunk, key)) return chunk
        if (chunk.from === start || covers(chunk, start)) begun ??= chunk
      }
      if (begun !== undefined) return begun
      // The search is repeated if the reader of another partition has added a chunk meanwhile.
      if (chunks.at(-1) !== newest) continue
      const reading = this.#fill(start, snapshotRange(id).to)
      chunks.push(reading)
      if (chunks.length > CHUNKS_KEPT) chunks.shift()
      return reading
    }
  }

  async #fill(from: string, to: string): Promise<Chunk> {
    const entries: (readonly [string, Uint8Array])[] = []
    let bytes = 0
    try {
      for await (const entry of this.#store.read(from, to)) {
        entries.push(entry)
        bytes += entry[1].length
        if (bytes >= CHUNK_BYTES) return { from, end: `${entry[0]}\0`, entries }
      }
      return { from, end: to, entries }
    } catch {
      // After a read error, the chunk ends early. A caller that needs the unreadable part reads it from the store, and
      // gets the error then.
      const last = entries.at(-1)
      return { from, end: last === undefined ? from : `${last[0]}\0`, entries }
    }
  }
}

function covers({ from, end }: Chunk, key: string): boolean {
  return key >= from && key < end
}

/** The index of the first entry whose key is not below `key`. */
function indexOf({ entries }: Chunk, key: string): number {
  let low = 0
  let high = entries.length
  while (low < high) {
    const middle = (low + high) >>> 1
    if ((entries[middle] as readonly [string, Uint8Array])[0] < key) low = middle + 1
    else high = middle
  }
  return low
}
