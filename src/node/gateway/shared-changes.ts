/**
 * Finds the Watch streams that report the same large value, so that they queue one copy of it, and decompress it once
 * (outbox.ts). Each watch reads the log by itself, so equal changes can be recognized only by their bytes.
 */

import type { RawValue } from '../../client/codecs/raw-value.ts'
import type { Content } from './outbox.ts'

/** The watchers of a key get its change at about the same time, so a short memory is enough. */
const BYTES_MAX = 1024 * 1024
/** The estimated memory of one entry of the table, without its key and value. */
const ENTRY_BYTES = 512

export interface SharedChange extends Content {
  readonly value: RawValue
}

export class SharedChanges {
  /** The last change of each key, oldest first. Streams with and without `accept_lz4` have separate entries. */
  readonly #byKey = new Map<string, SharedChange>()
  #bytes = 0

  /** Returns the same object as for the key's last change if the value is equal, and otherwise a new one. */
  share(changedKey: string, value: RawValue, acceptLz4: boolean): SharedChange {
    // Streams that accept compressed values may get a different reply.
    const key = `${Number(acceptLz4)}${changedKey}`
    const last = this.#byKey.get(key)
    if (last?.value.codec === value.codec && Buffer.compare(last.value.bytes, value.bytes) === 0) return last
    if (last !== undefined) this.#forget(key, last)
    const change = { value, bytes: key.length + value.bytes.length, queueCount: 0 }
    this.#byKey.set(key, change)
    this.#bytes += ENTRY_BYTES + change.bytes
    for (const [oldestKey, oldest] of this.#byKey) {
      if (this.#bytes <= BYTES_MAX) break
      this.#forget(oldestKey, oldest)
    }
    return change
  }

  #forget(key: string, change: SharedChange): void {
    this.#byKey.delete(key)
    this.#bytes -= ENTRY_BYTES + change.bytes
  }
}
