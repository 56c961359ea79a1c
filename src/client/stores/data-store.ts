/** The interface through which a region reads and writes a database (docs/guide/databases.md). */

import { shareClass } from '../../kernel/shared-classes.ts'

/** One write of one key. */
export interface StoreRow<V> {
  readonly key: string
  /** `undefined` deletes the row. */
  readonly value: V | undefined
  /** Orders the writes of a key: a later write has a greater stamp. It is positive and below 2^128. */
  readonly stamp: bigint
}

/** Each method should give up when its `signal` fires: its result is no longer wanted. */
export interface DataStore<V> {
  /** Returns the values of the keys that have a row. It must see every `write` that has resolved. Keys are distinct. */
  load(keys: readonly string[], signal: AbortSignal): Promise<ReadonlyMap<string, V>>
  /**
   * Stores rows with distinct keys; not necessarily atomic. It may be called again with rows that it has stored. It
   * throws `StoreRefusal` if the database rejects the data of a row, which must then be left as it was. After any other
   * error the rows are written again. A store without `write` is only read.
   * @param timeoutMs when the signal will fire at the latest
   */
  write?(rows: readonly StoreRow<V>[], signal: AbortSignal, timeoutMs?: number): Promise<void>
  /**
   * Returns the number that forms the high bits of stamps, so that stamps keep rising when the region or cluster is
   * recreated. `owner` identifies the region and changes with each recreation. Return the same number for the same
   * owner, starting at 1, and a greater number for each new owner.
   *
   * Implement this only if `write` ignores a row whose stamp is not greater than the stored stamp, even if the stored
   * row was deleted.
   */
  generation?(owner: string, signal: AbortSignal): Promise<number>
}

/** The database rejected the data itself, so writing it again would not help. */
export class StoreRefusal extends Error {
  static {
    shareClass(StoreRefusal, 'StoreRefusal')
  }

  override readonly name: string = 'StoreRefusal'
}
