/**
 * Writes thousands of "cold" entries of every kind, which are then left alone, and keeps a model of their expected
 * state. A busy key hides a faulty replica, because its next write repairs the damage. Cold entries keep the damage
 * until they are compared with the model.
 *
 * This module uses only the public client, so both simulations and runs with real processes can use it.
 */

import { isDeepStrictEqual } from 'node:util'
import type { Cache } from '../../../src/client/cache.ts'
import type { SetOptions } from '../../../src/client/options/client-options.ts'

export const COLD: string = 'cold'
/** The name of a write-behind region whose database never accepts a row, so that all its writes stay pending. */
export const COLD_ROWS: string = 'cold-rows'
/** The `regions` section of cluster.yaml that defines `COLD` and `COLD_ROWS`. */
export const COLD_CONFIG: object = { [COLD]: {}, [COLD_ROWS]: { write: 'behind' } }

/** The state of an entry as a reader sees it, or undefined if there is no entry. */
type State =
  | { readonly value: unknown; readonly tags: string[]; readonly expires: boolean; readonly stale: boolean }
  | undefined

interface Model {
  readonly region: string
  /** The states that the entry may have now. There are several after a write whose outcome is unknown. */
  possible: State[]
}

const LARGE_BYTES = 70_000
const ROWS = 40
const AT_ONCE = 250
const LONG_TAGS = Array.from({ length: 64 }, (_, i) => `tag-${i}-`.padEnd(60, 't'))
const NO_DATABASE = {
  load: async () => new Map<string, unknown>(),
  write: () => Promise.reject(new Error('the database is down')),
}

export class ColdEntries {
  readonly #models = new Map<string, Model>()
  readonly #count: number
  readonly #rows = new WeakMap<Cache, Cache>()
  #changes = 0

  constructor(count = 2000) {
    this.#count = count
  }

  /** Writes all cold entries. This must run without faults, on a client without compression. */
  async write(client: Cache): Promise<void> {
    const cache = client.region(COLD)
    await inGroups([...Array(this.#count).keys()], (i) => this.#writeOne(cache, i))
    await cache.invalidateTags('invalidated')
    await cache.invalidateTags('outdated', { mode: 'stale' })
    const rows = this.#rowsOf(client)
    await inGroups([...Array(ROWS).keys()], async (i) => {
      const key = `row:${i}`
      const value = textOf(key, i < 2 ? LARGE_BYTES : 50)
      await rows.set(key, value)
      // Delete the cached entry of every second row, so that the value exists only in the pending database write.
      if (i % 2 === 1) await client.region(COLD_ROWS).evict(key)
      this.#models.set(key, { region: COLD_ROWS, possible: [plain(value)] })
    })
  }

  /**
   * Changes a few entries, so that a replica that misses the changes can be detected. No value is replaced twice. This
   * method tolerates faults.
   *
   * The method also changes the expiry of recently replaced entries. A faulty replica that missed the replacement would
   * then hold the old value under the new version.
   */
  async change(client: Cache): Promise<void> {
    const cache = client.region(COLD)
    const n = this.#changes++
    const keyOf = (at: number): string => `key:${10 * at}`
    const added = textOf(`added:${n}`, n % 16 === 0 && n < 160 ? LARGE_BYTES : 50)
    const attempt = async (key: string, next: State, write: Promise<unknown>): Promise<void> => {
      const model = this.#models.get(key) ?? { region: COLD, possible: [undefined] }
      this.#models.set(key, model)
      model.possible.push(next)
      await write.then(() => model.possible.splice(0, model.possible.length - 1), ignore)
    }
    await Promise.all([
      attempt(keyOf(n), { ...plain(`new ${n}`), expires: true }, cache.set(keyOf(n), `new ${n}`, DAY)),
      attempt(`key:${10 * n + 1}`, undefined, cache.delete(`key:${10 * n + 1}`)),
      attempt(`added:${n}`, plain(added), cache.set(`added:${n}`, added)),
      attempt(`counted:${n}`, plain(1), cache.increment(`counted:${n}`)),
      ...[2, 5, 11].map((back) => cache.expire(keyOf(n - back), '2d').catch(ignore)),
    ])
  }

  /**
   * Reads every entry and compares it with the model.
   * @param isLost returns whether the key's partition has lost data, so that the entry may be missing
   * @returns a description of each difference
   */
  async differences(
    client: Cache,
    isLost: (region: string, key: string) => boolean = () => false,
  ): Promise<string[]> {
    const [cache, rows] = [client.region(COLD), this.#rowsOf(client)]
    const read = async (region: string, key: string): Promise<State> => {
      if (region === COLD_ROWS) return rows.get(key).then((row) => (row === undefined ? row : plain(row)))
      const entry = await cache.getEntry(key, { read: 'linearizable', allowStale: true })
      if (entry === undefined) return undefined
      const { value, tags, expiresAt } = entry
      // Detect staleness with `has`, because `entry.stale` depends on the client's clock.
      const stale = expiresAt !== undefined && !(await cache.has(key))
      return { value, tags: [...tags], expires: expiresAt !== undefined, stale }
    }
    const differences: string[] = []
    await inGroups([...this.#models], async ([key, model]) => {
      const found = await read(model.region, key)
      const isFound = (state: State): boolean => isDeepStrictEqual(state, found)
      if (model.possible.some(isFound)) return
      // After a data loss, a counter may have any value, because an increment that is retried across the loss may count
      // twice.
      const isExcused = found === undefined || key.startsWith('counted:')
      if (isExcused && isLost(model.region, key)) model.possible = [found]
      else differences.push(`${key} is ${shown(found)} instead of ${model.possible.map(shown).join(' or ')}`)
    })
    return differences
  }

  #rowsOf(client: Cache): Cache {
    if (!this.#rows.has(client)) client.on('storeError', ignore)
    const rows =
      this.#rows.get(client) ?? client.region(COLD_ROWS, { store: NO_DATABASE, flushInterval: '1d' })
    this.#rows.set(client, rows)
    return rows
  }

  async #writeOne(cache: Cache, i: number): Promise<void> {
    const key = `key:${i}`
    const note = (state: State): void => void this.#models.set(key, { region: COLD, possible: [state] })
    if (i % 10 === 9) {
      await cache.increment(key, i)
      return note(plain(i))
    }
    const value = textOf(key, i % 170 === 2 ? LARGE_BYTES : 20 + (i % 300))
    const tags = i % 100 === 3 ? LONG_TAGS : [`group:${i % 7}`]
    const kinds: readonly (readonly [SetOptions & { tags?: string[] }, becomes?: 'stale' | 'absent'])[] = [
      [DAY],
      [{}],
      [{}],
      [{ tags }],
      [{ ttl: 1, grace: '1d' }, 'stale'],
      [{ ...DAY, grace: '1d', tags: ['outdated'] }, 'stale'],
      [{ tags: ['invalidated'] }, 'absent'],
      [{ ttl: 1 }, 'absent'],
      [{}, 'absent'],
    ]
    const [options = {}, becomes] = kinds[i % 10] ?? []
    await cache.set(key, value, options)
    if (i % 10 === 8) await cache.delete(key)
    const written = { value, tags: options.tags ?? [], expires: 'ttl' in options, stale: false }
    note(becomes === 'absent' ? undefined : { ...written, stale: becomes === 'stale' })
  }
}

const DAY = { ttl: '1d' } as const

function ignore(): void {}

function plain(value: unknown): NonNullable<State> {
  return { value, tags: [], expires: false, stale: false }
}

function textOf(key: string, bytes: number): string {
  return key.padEnd(bytes, ` ${key}`)
}

function shown(state: State): string {
  if (state === undefined) return 'absent'
  return JSON.stringify({ ...state, value: String(state.value).slice(0, 20), tags: state.tags.length })
}

async function inGroups<T>(items: readonly T[], run: (item: T) => Promise<void>): Promise<void> {
  for (let at = 0; at < items.length; at += AT_ONCE) await Promise.all(items.slice(at, at + AT_ONCE).map(run))
}
