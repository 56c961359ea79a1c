/** An in-memory `DataStore`, for testing applications whose regions are backed by a database. */

import { ValueCodec } from '../client/codecs/value-codec.ts'
import { type DataStore, StoreRefusal } from '../client/stores/data-store.ts'
import { quoteKey, throwIfAborted } from '../kernel/errors.ts'
import { checkAwaited } from '../kernel/option-checks.ts'

export interface MemoryDataStore<V> extends Required<DataStore<V>> {
  /** A live view of the rows, by key. */
  readonly rows: ReadonlyMap<string, V>
  /**
   * Sets rows directly, like a database write that bypasses the cache. The rows' stamps (version numbers) stay
   * unchanged. `undefined` deletes a row.
   */
  seed(rows: Readonly<Record<string, V | undefined>>): void
}

/**
 * Creates an in-memory `DataStore` that ignores outdated writes: a write applies only if its stamp (version number) is
 * higher than the row's stamp. The store therefore implements `generation`. It keeps and returns copies of values, and
 * refuses values that the cache could not store.
 * @param initial the initial rows
 */
export function memoryStore<V = unknown>(initial: Readonly<Record<string, V>> = {}): MemoryDataStore<V> {
  const rows = new Map<string, V>()
  const stamps = new Map<string, bigint>()
  const generations = new Map<string, number>()
  const codec = new ValueCodec({ serializer: 'msgpack', compressFromBytes: Infinity, rawBytesMax: Infinity })

  function copy(key: string, value: V): V {
    try {
      codec.encode(value)
    } catch (cause) {
      throw new StoreRefusal(`the row ${quoteKey(key)} cannot be stored: ${String(cause)}`, { cause })
    }
    // The cast is safe, because these bytes were just encoded from a `V`.
    return codec.decode(codec.codec, codec.bytes, codec.start, codec.end) as V
  }

  function put(key: string, value: V | undefined): void {
    if (value === undefined) rows.delete(key)
    else rows.set(key, copy(key, value))
  }

  const store: MemoryDataStore<V> = {
    rows,
    seed(seeded) {
      checkAwaited({ rows: seeded })
      for (const [key, value] of seeded instanceof Map ? seeded : Object.entries(seeded ?? {}))
        put(key, value)
    },
    async load(keys, signal) {
      throwIfAborted(signal)
      const found = new Map<string, V>()
      for (const key of keys) {
        const value = rows.get(key)
        if (value !== undefined) found.set(key, copy(key, value))
      }
      return found
    },
    async write(written, signal) {
      throwIfAborted(signal)
      for (const { key, value, stamp } of written) {
        if (stamp <= (stamps.get(key) ?? 0n)) continue
        put(key, value)
        stamps.set(key, stamp)
      }
    },
    async generation(owner, signal) {
      throwIfAborted(signal)
      const generation = generations.get(owner) ?? generations.size + 1
      generations.set(owner, generation)
      return generation
    },
  }
  store.seed(initial)
  return store
}
