/**
 * The reference model of the client: a `Map` with a clock, whose methods do at once what the user documentation says
 * about the methods of `Cache`. Change it only to follow the documentation, and never to follow the source.
 *
 * The model takes durations in milliseconds. Its results have no versions and no absolute times, so `plainResult` in
 * `calls.ts` reduces the results of a real client to the same form.
 */

import type { UpdateContext } from '../../../src/client/updates/draft.ts'

const NEVER = Number.POSITIVE_INFINITY
/** The time to live of a loaded value if the call, the client and the region set none. */
const LOAD_TTL_MS = 30_000

export interface ModelSettings {
  readonly clientTtlMs: number | undefined
  readonly regionTtlMs: number | undefined
  /** Returns the value as it is read back after the serializer has stored it. */
  readonly roundTrip: (value: unknown) => unknown
}

/** In place of a version, a condition names a member of the entry that `noteVersion` last read for the key. */
type NotedVersion = 'version' | 'valueVersion'

export interface Options {
  readonly ttl?: number
  readonly grace?: number
  readonly tags?: readonly string[]
  readonly when?: 'absent' | 'present' | NotedVersion
  readonly allowStale?: boolean
  readonly fallback?: unknown
  readonly mode?: 'stale'
  readonly expireAfter?: number
  readonly initial?: number
  readonly min?: number
  readonly restartTtl?: boolean
  readonly fresh?: boolean
  readonly negativeTtl?: number
}

export type Expectation = NonNullable<Options['when']> | { readonly value: unknown }
export type Change = (value: unknown, context: UpdateContext) => unknown
export type Loader = (context: {
  readonly previous: { readonly value: unknown } | undefined
  skip(): undefined
  set(options: Pick<Options, 'ttl' | 'tags'>): void
}) => unknown

/** The code of a CacheError with which the call rejects. */
export class Refusal extends Error {
  readonly code: string

  constructor(code: string) {
    super(code)
    this.code = code
  }
}

interface Entry {
  /** The value is `undefined` in the absence that `negativeTtl` caches. Only loads and `clear` find that. */
  readonly value: unknown
  readonly isCounter: boolean
  readonly tags: readonly string[]
  /** The entry's own time to live, which `touch` restarts. */
  readonly ttlMs: number
  /** From this time on, the entry is stale for `graceMs`, and then gone. */
  readonly expiresAtMs: number
  readonly graceMs: number
  /**
   * The tags of others that were invalidated since the entry was stored or got new tags. To a read that names one, the
   * entry is stale until the given time, and then gone.
   */
  readonly invalidatedTags: Readonly<Record<string, number>>
  /** The versions that have not changed since `noteVersion` read them. */
  readonly noted: readonly NotedVersion[]
}

export class ReferenceModel {
  nowMs = 0
  /** The entries are public, so that two models can be compared. */
  entries: Map<string, Entry> = new Map()
  readonly #settings: ModelSettings
  /** When the stale period of each invalidated tag ends. */
  #staleEnds = new Map<string, number>()

  constructor(settings: ModelSettings) {
    this.#settings = settings
  }

  /** Returns a copy that goes on independently. Entries are immutable, so both can share them. */
  fork(): ReferenceModel {
    const copy = new ReferenceModel(this.#settings)
    copy.nowMs = this.nowMs
    copy.entries = new Map(this.entries)
    copy.#staleEnds = new Map(this.#staleEnds)
    return copy
  }

  get(key: string, options: Options = {}): unknown {
    const value = this.#read(key, options)?.value
    return value === undefined ? options.fallback : value
  }

  getEntry(key: string, options: Options = {}): unknown {
    const entry = this.#read(key, options)
    if (entry === undefined) return undefined
    const { value, tags } = entry
    return { value, tags, ttl: this.#remainingMs(entry), stale: entry.expiresAtMs <= this.nowMs }
  }

  noteVersion(key: string): unknown {
    const entry = this.#read(key)
    if (entry !== undefined) this.entries.set(key, { ...entry, noted: ['version', 'valueVersion'] })
    return this.getEntry(key)
  }

  /** Returns the value that a near cache holds, if it holds one. */
  peek(key: string): unknown {
    return this.get(key)
  }

  has(key: string, options: Options = {}): boolean {
    return this.#read(key, options) !== undefined
  }

  ttl(key: string): number | undefined {
    const entry = this.#read(key)
    return entry && this.#remainingMs(entry)
  }

  mget(keys: readonly string[], options: Options = {}): unknown[] {
    return keys.map((key) => this.get(key, options))
  }

  keys(pattern = '*'): string[] {
    return [...this.entries.keys()].filter((key) => matches(key, pattern) && this.has(key)).sort()
  }

  scan(pattern?: string): string[] {
    return this.keys(pattern)
  }

  set(key: string, value: unknown, options: Options = {}): unknown {
    const { when } = options
    if (when !== undefined && !this.check(key, when)) return { ok: false, current: this.getEntry(key) }
    this.#store(key, value, options)
    return when === undefined ? 'stored' : { ok: true }
  }

  mset(entries: readonly (readonly [string, unknown, Options?])[], options: Options = {}): string[] {
    for (const [key, value, own] of entries) this.#store(key, value, { ...options, ...own })
    return [...new Set(entries.map(([key]) => key))].sort()
  }

  update(key: string, change: Change, options: Options = {}): unknown {
    const old = this.#read(key)
    let verdict: 'skip' | 'delete' | undefined
    const value = change(structuredClone(old?.value), {
      skip: () => {
        verdict = 'skip'
      },
      delete: () => {
        verdict = 'delete'
      },
    })
    if (verdict === 'skip') return old?.value
    if (verdict === 'delete') return void this.entries.delete(key)
    if (old === undefined) {
      this.#store(key, value, options)
      return value
    }
    if (old.isCounter && (typeof value !== 'number' || options.tags)) throw new Refusal('WRONG_TYPE')
    this.entries.set(key, {
      ...old,
      ...(options.ttl !== undefined && this.#lifetime(options.ttl)),
      value: this.#settings.roundTrip(value),
      tags: options.tags ?? old.tags,
      graceMs: options.grace ?? old.graceMs,
      invalidatedTags: options.tags ? {} : old.invalidatedTags,
      noted: [],
    })
    return value
  }

  delete(key: string, { when, mode }: Options = {}): boolean {
    if (when !== undefined && !this.check(key, when)) return false
    const existed = this.has(key)
    this.#remove(key, mode === 'stale' ? NEVER : 0)
    return existed
  }

  mdelete(keys: readonly string[]): number {
    return keys.filter((key) => this.delete(key)).length
  }

  getAndDelete(key: string): unknown {
    const value = this.get(key)
    this.delete(key)
    return value
  }

  expire(key: string, ttlMs: number): boolean {
    const entry = this.#read(key)
    if (entry === undefined) return false
    const noted = entry.noted.filter((name) => name === 'valueVersion')
    this.entries.set(key, { ...entry, ...this.#lifetime(ttlMs), noted })
    return true
  }

  touch(key: string): boolean {
    const ttlMs = this.#read(key)?.ttlMs ?? NEVER
    return this.expire(key, ttlMs === NEVER ? (this.#settings.regionTtlMs ?? NEVER) : ttlMs)
  }

  getAndTouch(key: string, { ttl }: Options = {}): unknown {
    if (ttl === undefined) this.touch(key)
    else this.expire(key, ttl)
    return this.get(key)
  }

  count(
    key: string,
    by = 1,
    options: Options = {},
  ): { value: number; ttl: number; created: boolean } | undefined {
    const old = this.#read(key)
    if (old === undefined && options.when === 'present') return undefined
    if (old !== undefined && !old.isCounter) throw new Refusal('WRONG_TYPE')
    const start = (old?.value ?? options.initial ?? 0) as number
    const value = Math.max(start + by, Math.min(start, options.min ?? -NEVER))
    if (old === undefined) this.#store(key, value, options, true)
    else this.entries.set(key, { ...old, value, noted: [] })
    if (old !== undefined && options.restartTtl) this.getAndTouch(key, options)
    return { value, ttl: this.ttl(key) as number, created: old === undefined }
  }

  increment(key: string, by = 1, options: Options = {}): number | undefined {
    return this.count(key, by, options)?.value
  }

  decrement(key: string, by = 1, options: Options = {}): number | undefined {
    return this.increment(key, -by, options)
  }

  check(key: string, expected: Expectation): boolean {
    const entry = this.#read(key)
    if (entry === undefined || expected === 'absent') return entry === undefined && expected === 'absent'
    if (typeof expected === 'string') return expected === 'present' || entry.noted.includes(expected)
    return entry.value === expected.value
  }

  /** Applies all writes if all checks hold and no write is refused, and otherwise none. */
  atomic(checks: readonly (() => unknown)[], writes: readonly (() => unknown)[]): unknown {
    const failedCheck = checks.findIndex((check) => !check())
    if (failedCheck >= 0) return { ok: false, failedCheck }
    const before = new Map(this.entries)
    try {
      return { ok: true, results: writes.map((write) => write()) }
    } catch (error) {
      this.entries = before
      throw error
    }
  }

  /** @param write a write of the key that is made while the loader runs */
  getOrSet(key: string, load: Loader, options: Options = {}, write?: () => unknown): unknown {
    const tags = options.tags ?? []
    const cached = this.#find(key, { tags })
    if (!options.fresh && cached !== undefined) return cached.value
    const previous = this.#find(key, { tags, allowStale: true })
    const isOutdated = write !== undefined && this.#outdatesLoad(key, write)
    let stored = options
    let isSkipped = false
    let value: unknown
    try {
      value = load({
        previous: previous && { value: previous.value },
        skip: () => {
          isSkipped = true
        },
        set: (own) => {
          stored = { ...stored, ...own, tags: [...(stored.tags ?? []), ...(own.tags ?? [])] }
        },
      })
    } catch (error) {
      if (previous !== undefined && options.grace !== undefined && !options.fresh) return previous.value
      if (options.fallback !== undefined) return options.fallback
      throw error
    }
    if (!isSkipped && !isOutdated) this.#storeLoaded(key, value, stored, previous)
    return value
  }

  getOrSetMany(
    keys: readonly string[],
    load: (keys: readonly string[]) => readonly unknown[],
    options: Options = {},
  ): unknown[] {
    return keys.map((key) => this.getOrSet(key, () => load([key])[0], options))
  }

  invalidateTags(tags: readonly string[], { mode, expireAfter = NEVER }: Options = {}): void {
    const staleMs = mode === 'stale' ? expireAfter : 0
    for (const tag of tags) {
      // Of two stale periods that overlap, the earlier end counts.
      const earlierEndMs = this.#staleEnds.get(tag) ?? 0
      const endMs = Math.min(this.nowMs + staleMs, earlierEndMs > this.nowMs ? earlierEndMs : NEVER)
      this.#staleEnds.set(tag, endMs)
      for (const [key, entry] of this.entries) {
        const { invalidatedTags: known } = entry
        const invalidatedTags = { ...known, [tag]: Math.min(endMs, known[tag] ?? NEVER) }
        if (entry.tags.includes(tag)) this.#remove(key, staleMs)
        else this.entries.set(key, { ...entry, invalidatedTags })
      }
    }
  }

  invalidate(strategy: 'tag' | 'pattern' | 'cascade', target: string): void {
    if (strategy === 'tag') this.invalidateTags([target])
    else
      for (const key of this.entries.keys())
        if (matches(key, target) || (strategy === 'cascade' && key.startsWith(`${target}:`)))
          this.entries.delete(key)
  }

  clear(): number {
    const count = [...this.entries.keys()].filter((key) => this.#find(key, { allowStale: true })).length
    this.entries.clear()
    return count
  }

  #read(key: string, options?: Options): Entry | undefined {
    const entry = this.#find(key, options)
    return entry?.value === undefined ? undefined : entry
  }

  #find(key: string, { allowStale, tags = [] }: Options = {}): Entry | undefined {
    const entry = this.entries.get(key)
    if (entry === undefined) return undefined
    const staleEnds = tags.flatMap((tag) => entry.invalidatedTags[tag] ?? [])
    if (staleEnds.some((endMs) => !allowStale || endMs <= this.nowMs)) return undefined
    return this.nowMs < entry.expiresAtMs + (allowStale ? entry.graceMs : 0) ? entry : undefined
  }

  #remainingMs({ expiresAtMs }: Entry): number {
    return Math.max(0, expiresAtMs - this.nowMs)
  }

  #lifetime(ttlMs: number): Pick<Entry, 'ttlMs' | 'expiresAtMs'> {
    return { ttlMs, expiresAtMs: this.nowMs + ttlMs }
  }

  #defaultTtlMs(): number | undefined {
    return this.#settings.clientTtlMs ?? this.#settings.regionTtlMs
  }

  #store(key: string, value: unknown, options: Options, isCounter = false): void {
    this.entries.set(key, {
      value: value === undefined ? value : this.#settings.roundTrip(value),
      isCounter,
      tags: [...new Set(options.tags)].sort(),
      ...this.#lifetime(options.ttl ?? this.#defaultTtlMs() ?? NEVER),
      graceMs: options.grace ?? 0,
      invalidatedTags: {},
      noted: [],
    })
  }

  /** Makes the write. It outdates a load if it changes the entry, and also if it finds none to change. */
  #outdatesLoad(key: string, write: () => unknown): boolean {
    const before = this.#read(key)
    write()
    return before === undefined || this.entries.get(key) !== before
  }

  #storeLoaded(key: string, value: unknown, options: Options, previous: Entry | undefined): void {
    const { ttl = this.#defaultTtlMs() ?? LOAD_TTL_MS, negativeTtl } = options
    if (value !== undefined) this.#store(key, value, { ...options, ttl })
    else if (negativeTtl !== undefined) this.#store(key, value, { ...options, ttl: negativeTtl })
    else if (previous !== undefined) this.entries.delete(key)
  }

  /** Makes the entry stale for its grace period, but at most for `staleMsMax`. */
  #remove(key: string, staleMsMax: number): void {
    const entry = this.entries.get(key)
    if (entry === undefined) return
    const expiresAtMs = Math.min(entry.expiresAtMs, this.nowMs)
    const goneAtMs = Math.min(expiresAtMs + entry.graceMs, this.nowMs + staleMsMax)
    if (goneAtMs <= this.nowMs) this.entries.delete(key)
    else this.entries.set(key, { ...entry, expiresAtMs, graceMs: goneAtMs - expiresAtMs })
  }
}

/** Supports only the wildcards `*` and `?`. */
function matches(key: string, pattern: string): boolean {
  const source = pattern.replace(/[{}]/g, '\\$&').replaceAll('?', '.').replaceAll('*', '.*')
  return new RegExp(`^${source}$`).test(key)
}
