/**
 * One attempt at an optimistic transaction on keys of one partition. The transaction reads the entries, runs the
 * commands on a local copy, and commits the changes only if no entry has changed since the read. The proxy uses
 * transactions for scripts, for MULTI, and for commands that have no equivalent in the cache client.
 *
 * The commit is a single write, so it takes effect once or not at all, even across a failover.
 */

import type { Cache } from '../../client/cache.ts'
import type { Atomic } from '../../client/operations/atomic.ts'
import { KEEP_EXPIRY } from '../../client/operations/set.ts'
import type { SetOptions } from '../../client/options/client-options.ts'
import type { Clock } from '../../kernel/clock.ts'
import { CacheError, quoteKey } from '../../kernel/errors.ts'
import { compareVersions, type Version } from '../../kernel/ids.ts'
import type { Random } from '../../kernel/random.ts'
import { ATOMIC_MEMBERS_MAX } from '../../wire/atomic.ts'
import { INLINE_VALUE_BYTES_MAX } from '../../wire/frames.ts'
import { Refusal, toReplyError } from '../resp/errors.ts'
import type { Reply } from '../resp/reply.ts'
import { type AnyStep, Draft, type Item } from './draft.ts'
import { HASH_LIMITS, Hash } from './hash.ts'
import { sizeOf, type Value } from './values.ts'

export interface TransactionPorts {
  readonly clock: Clock
  readonly random: Random
  warn(message: string): void
}

/** The version of each key at the time of WATCH, or undefined for a key that did not exist. */
export type Watched = ReadonlyMap<string, Version | undefined>

/** Thrown when a key has changed since WATCH. */
export class WatchFailure extends Error {}

export class TooLargeToCommit extends Refusal {
  constructor() {
    super(
      `ERR nothing was changed, because several keys can change atomically only with at most ${ATOMIC_MEMBERS_MAX} reads and writes, 64 KiB for each value and 512 KiB in all`,
    )
  }
}

/**
 * A remaining time to live that a node reports is assumed to be at most this old when it arrives. A slower read has
 * presumably waited for a failover, and the node measured the time to live only after that wait.
 */
const ROUND_TRIP_MS_MAX = 10

export class Transaction {
  readonly #cache: Cache<Value>
  readonly #ports: TransactionPorts
  readonly #found = new Map<string, Item | undefined>()
  /** The estimated monotonic time at which the node measured the entries' remaining times to live. */
  #readMs = 0

  constructor(cache: Cache<Value>, ports: TransactionPorts) {
    this.#cache = cache
    this.#ports = ports
  }

  /**
   * Returns a reply for each step, or undefined if another client has changed an entry meanwhile.
   * @throws WatchFailure, TooLargeToCommit, CacheError
   */
  async run(steps: readonly AnyStep[], watched?: Watched): Promise<Reply[] | undefined> {
    if (!(await this.#read(keysToRead(steps, watched)))) return undefined
    for (const [key, seen] of watched ?? []) {
      const found = this.#found.get(key)?.entry?.version
      if (seen && found ? compareVersions(seen, found) !== 0 : seen !== found) throw new WatchFailure()
    }
    const draft = new Draft(this.#found, this.#ports.clock.wallMs(), this.#ports.random)
    const replies: Reply[] = []
    for (const step of steps) {
      try {
        replies.push(await step.run(draft))
      } catch (error) {
        replies.push(toReplyError(error))
      }
    }
    if (!(await this.#commit(draft))) return undefined
    for (const [key, item] of draft.changes)
      if (isHalfFull(item) && !isHalfFull(this.#found.get(key)))
        this.#ports.warn(
          `the hash ${quoteKey(key)} in the region ${this.#cache.regionName} has reached half of its limit of ${HASH_LIMITS}, beyond which writes are refused: spread its fields over several keys`,
        )
    return replies
  }

  /** Reads the entries and their times to live. Returns false if an entry changed between these two reads. */
  async #read(keys: readonly string[]): Promise<boolean> {
    if (keys.length > ATOMIC_MEMBERS_MAX) throw new TooLargeToCommit()
    const sentMs = this.#ports.clock.monotonicMs()
    const reads = keys.map(async (key) => {
      // Fetch the remaining time to live with a separate `ttl` call. Computing it from the entry's expiry time would be
      // wrong if the wall clocks of the node and the proxy differ.
      const [entry, ttlMs] = await Promise.all([this.#cache.getEntry(key), this.#cache.ttl(key)])
      const isFound = entry !== undefined && ttlMs !== undefined
      this.#found.set(
        key,
        isFound
          ? { value: entry.value, ttlMs: Math.max(1, Math.round(ttlMs)), isTtlKept: true, entry }
          : undefined,
      )
      return !isFound || (entry.expiresAt === undefined) === (ttlMs === Infinity)
    })
    const isConsistent = !(await Promise.all(reads)).includes(false)
    this.#readMs = Math.max(sentMs, this.#ports.clock.monotonicMs() - ROUND_TRIP_MS_MAX)
    return isConsistent
  }

  async #commit({ changes, deleted }: Draft): Promise<boolean> {
    const found = this.#found
    if (changes.size === 0 && found.size <= 1) return true
    const written = [...changes.values()].filter((item) => item !== undefined)
    if (found.size + deleted.size + written.length > ATOMIC_MEMBERS_MAX) throw new TooLargeToCommit()
    const [key = '', ...others] = new Set([...found.keys(), ...changes.keys()])
    const item = changes.get(key)
    if (others.length === 0 && item !== undefined && sizeOf(item.value) > INLINE_VALUE_BYTES_MAX)
      return this.#commitLarge(key, item)
    try {
      const group = this.#cache.atomic()
      for (const key of found.keys()) group.check(key, this.#condition(key))
      for (const key of deleted) group.delete(key)
      for (const [key, item] of changes)
        if (item !== undefined)
          this.#write(group, key, item, deleted.has(key) ? undefined : found.get(key)?.entry)
      return (await group.execute()).ok
    } catch (error) {
      const isTooLarge = error instanceof CacheError && error.code === 'VALUE_TOO_LARGE' && others.length > 0
      throw isTooLarge ? new TooLargeToCommit() : error
    }
  }

  async #commitLarge(key: string, item: Item): Promise<boolean> {
    const options = this.#optionsFor(item, this.#found.get(key)?.entry)
    if (this.#found.has(key))
      return (await this.#cache.set(key, item.value, { ...options, when: this.#condition(key) })).ok
    await this.#cache.set(key, item.value, options)
    return true
  }

  /** Adds the write of one item to the atomic group. @param entry the key's stored entry before this write */
  #write(group: Atomic<Value>, key: string, item: Item, entry: Item['entry']): void {
    if (entry !== undefined && item.entry === entry) {
      // If a counter has changed, write the difference as an increment instead of setting the new value. An increment
      // preserves the exact expiry.
      const by =
        typeof item.value === 'number' && typeof entry.value === 'number'
          ? item.value - entry.value
          : Number.NaN
      const isPlain = entry.tags.length === 0 && entry.accessControl === undefined
      if (item.isTtlKept && isPlain && Number.isSafeInteger(by) && Number.isInteger(entry.value)) {
        group.increment(key, by)
        return
      }
      if (!item.isTtlKept && item.value === entry.value) {
        group.getAndTouch(key, { ttl: item.ttlMs })
        return
      }
    }
    group.set(key, item.value, this.#optionsFor(item, entry))
  }

  #condition(key: string): 'absent' | { readonly version: Version } {
    const version = this.#found.get(key)?.entry?.version
    return version === undefined ? 'absent' : { version }
  }

  #optionsFor(
    { ttlMs, isTtlKept, entry }: Item,
    replaced: Item['entry'],
  ): Pick<SetOptions, 'ttl' | 'tags' | 'accessControl'> {
    const ttl = isTtlKept ? Math.max(1, ttlMs - (this.#ports.clock.monotonicMs() - this.#readMs)) : ttlMs
    if (entry === undefined) return { ttl }
    const kept = isTtlKept && entry === replaced && { [KEEP_EXPIRY]: true }
    return { ttl, tags: entry.tags, accessControl: entry.accessControl, ...kept }
  }
}

function keysToRead(steps: readonly AnyStep[], watched: Watched | undefined): string[] {
  const needed = new Set(watched?.keys())
  const replaced = new Set<string>()
  for (const { keys, access } of steps)
    for (const key of keys) {
      if (access === 'replace') replaced.add(key)
      else if (!replaced.has(key)) needed.add(key)
    }
  return [...needed]
}

function isHalfFull(item: Item | undefined): boolean {
  return item?.value instanceof Hash && item.value.isHalfFull
}
