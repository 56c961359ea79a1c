/**
 * Holds the log positions of one WATCH request while it waits. They are kept as numbers in one array, because a request
 * may name a thousand partitions and wait for a second. An object for each would outlive the young generation.
 */

import { ByteReader } from '../../kernel/bytes.ts'
import { invalidArgument } from '../../kernel/errors.ts'
import type { Operation } from '../../wire/operations.ts'
import { type LogPosition, readPosition } from '../../wire/watching.ts'

/** A client's position in the log of a partition. A change to it must be stored with `Cursors.put`. */
export interface Cursor {
  partition: number
  epoch: number
  /** The last sequence that the client has seen, or NO_SEQUENCE. */
  sequence: number
  record: number
  /** Whether this position has advanced beyond the client's, and is not in the answer yet. */
  isAhead: boolean
}

/** The client has no position yet. Its watch then begins at the end of the log. */
export const NO_SEQUENCE = -1
/** The number of fields of a cursor. */
const WIDTH = 5
/** `get` fills this one object, because it is called for each partition of each request. */
const loaded: Cursor = { partition: 0, epoch: 0, sequence: 0, record: 0, isAhead: false }

export class Cursors {
  readonly size: number
  /** The fields of each cursor, in the order of the partitions. */
  readonly #numbers: number[]

  /** @throws CacheError INVALID_ARGUMENT if a partition has two positions */
  constructor(op: Operation, body: Uint8Array) {
    const r = new ByteReader(body, op.valueStart, op.valueEnd)
    const positions: LogPosition[] = []
    /** Only positions that arrive out of order need this set, and those of ringcache's clients rarely do. */
    let partitions: Set<number> | undefined
    for (let left = op.count; left > 0; left--) {
      const position = readPosition(r)
      const { partition } = position
      if (partition <= (positions.at(-1)?.partition ?? -1))
        partitions ??= new Set(positions.map((earlier) => earlier.partition))
      if (partitions?.has(partition)) throw invalidArgument(`partition ${partition} has two positions`)
      partitions?.add(partition)
      positions.push(position)
    }
    if (partitions !== undefined) positions.sort((a, b) => a.partition - b.partition)
    this.size = positions.length
    this.#numbers = new Array<number>(WIDTH * this.size).fill(0)
    positions.forEach(({ partition, epoch, next, record }, index) => {
      this.put(index, { partition, epoch, sequence: next - 1, record: record - 1, isAhead: false })
    })
  }

  partitionAt(index: number): number {
    return this.#numbers[WIDTH * index] ?? 0
  }

  /** Returns the index of the partition's cursor, if the request has one. */
  indexOf(partition: number): number | undefined {
    let low = 0
    let high = this.size
    while (low < high) {
      const middle = (low + high) >>> 1
      if (this.partitionAt(middle) < partition) low = middle + 1
      else high = middle
    }
    return low < this.size && this.partitionAt(low) === partition ? low : undefined
  }

  isAheadAt(index: number): boolean {
    return this.#numbers[WIDTH * index + 4] === 1
  }

  /** The result is valid until the next call. */
  get(index: number): Cursor {
    const numbers = this.#numbers
    const at = WIDTH * index
    loaded.partition = numbers[at] ?? 0
    loaded.epoch = numbers[at + 1] ?? 0
    loaded.sequence = numbers[at + 2] ?? 0
    loaded.record = numbers[at + 3] ?? 0
    loaded.isAhead = this.isAheadAt(index)
    return loaded
  }

  put(index: number, { partition, epoch, sequence, record, isAhead }: Cursor): void {
    const numbers = this.#numbers
    const at = WIDTH * index
    numbers[at] = partition
    numbers[at + 1] = epoch
    numbers[at + 2] = sequence
    numbers[at + 3] = record
    numbers[at + 4] = isAhead ? 1 : 0
  }
}
