/**
 * A durable store that detects and repairs the loss of confirmed writes (see reopenable.ts).
 *
 * After a failed write, the store reopens the database and checks that it still holds every value that the store has
 * confirmed or returned. Missing values are written again before any further write is confirmed. The loss is also
 * reported as an error, because a disk that loses synced writes cannot be trusted.
 *
 * Writes that arrive during another write are combined into one batch. The batch keeps only the last value of each key,
 * so its size is bounded by the number of keys. All values stay in memory, so the store is meant for few keys.
 */

import { CacheError } from '../errors.ts'
import type { DurableChange, DurableStore } from './durable-store.ts'
import { Reopenable, type ReopenableOptions } from './reopenable.ts'

/** The options of `CheckedStore`. A write that is queued behind another write may take twice the time limit. */
export type CheckedStoreOptions = Omit<ReopenableOptions<DurableStore>, 'code' | 'changeTimeoutMsMax'>

/** If writes keep timing out, their time limit grows to at most this multiple of `timeoutMs`. */
const SLOWNESS_MAX = 4

type Values = Map<string, Uint8Array | undefined>

/** Several `write` calls, combined into one database write. */
interface Batch {
  readonly values: Values
  sync: boolean
  readonly done: Promise<void>
}

export class CheckedStore implements DurableStore {
  readonly #database: Reopenable<DurableStore>
  readonly #place: string
  /** The values that this store has confirmed as written or returned from a read. Undefined marks a removed key. */
  readonly #known: Values = new Map()
  /** The values of the latest write, which may or may not be on disk if that write failed. */
  #doubtful: Values = new Map()
  /** The batch that collects new writes until the current database write has ended. */
  #next: Batch | undefined

  constructor(options: CheckedStoreOptions) {
    this.#place = options.place
    const open = (): Promise<DurableStore> => this.#openChecked(options.open)
    const changeTimeoutMsMax = SLOWNESS_MAX * options.timeoutMs
    this.#database = new Reopenable({ ...options, code: 'INTERNAL', changeTimeoutMsMax, open })
  }

  /** Opens the database now instead of on first use. */
  open(): Promise<void> {
    return this.#database.open()
  }

  get(key: string): Promise<Uint8Array | undefined> {
    return this.#database.change('reading', async (store) => {
      const value = await store.get(key)
      if (value !== undefined) this.#known.set(key, value.slice())
      return value
    })
  }

  entries(prefix: string): Promise<readonly (readonly [string, Uint8Array])[]> {
    return this.#database.change('reading', async (store) => {
      const entries = await store.entries(prefix)
      for (const [key, value] of entries) this.#known.set(key, value.slice())
      return entries
    })
  }

  write(changes: readonly DurableChange[], { sync }: { readonly sync: boolean }): Promise<void> {
    const batch = this.#next ?? this.#begin()
    for (const { key, value } of changes) batch.values.set(key, value?.slice())
    batch.sync ||= sync
    return batch.done
  }

  close(): Promise<void> {
    return this.#database.close()
  }

  #begin(): Batch {
    const values: Values = new Map()
    const done = this.#database.change('writing', async (store) => {
      this.#next = undefined
      this.#doubtful = values
      await store.write(changesOf(values), { sync: batch.sync })
      for (const [key, value] of values) this.#known.set(key, value)
    })
    const batch: Batch = { values, sync: false, done }
    this.#next = batch
    // A batch can fail while it is still collecting writes, if the database is being opened. Make later writes start a
    // new batch in that case.
    done.catch(() => {
      if (this.#next === batch) this.#next = undefined
    })
    return batch
  }

  async #openChecked(open: () => Promise<DurableStore>): Promise<DurableStore> {
    const store = await open()
    try {
      await this.#check(store)
    } catch (error) {
      await store.close().catch(() => {})
      throw error
    }
    return store
  }

  async #check(store: DurableStore): Promise<void> {
    const lost: Values = new Map()
    for (const [key, value] of this.#known) {
      const found = await store.get(key)
      if (isSame(found, value)) continue
      // The value on disk may come from the last write, which can have taken effect although it reported a failure.
      // That difference is not a loss, so accept the value.
      if (this.#doubtful.has(key) && isSame(found, this.#doubtful.get(key))) this.#known.set(key, found)
      else lost.set(key, value)
    }
    if (lost.size === 0) return
    await store.write(changesOf(lost), { sync: true })
    throw new CacheError(
      'INTERNAL',
      `${this.#place} lost confirmed writes (${[...lost.keys()].join(', ')}); they were written again. Replace the disk if this is reported again`,
    )
  }
}

function changesOf(values: Values): DurableChange[] {
  return [...values].map(([key, value]) => ({ key, value }))
}

function isSame(a: Uint8Array | undefined, b: Uint8Array | undefined): boolean {
  if (a === undefined || b === undefined) return a === b
  return Buffer.compare(a, b) === 0
}
