/**
 * Stores render results in the cluster, and checks whether they are still valid (decision 0036).
 *
 * A result's tags are not attached to its cache entry, for three reasons. The tags are known only after the render.
 * Next.js passes the soft tags (the implicit tags of a route) only to the reader. There may also be more tags than an
 * entry can carry.
 *
 * Instead, an empty entry, the *start record*, is written before the render, and the result refers to that record. A
 * read requests the record with the option `tags`, and the cluster returns the record only if none of the tags has been
 * invalidated since the record was written.
 *
 * Invariants:
 * - A result's start record was written before its render began. An older record is safe, and at worst costs an extra
 *   render.
 * - A result whose start record is missing is a miss, so eviction never revives an invalidated result. No clocks are
 *   compared.
 * - All start records are in one partition, so an invalidation reaches them atomically. A page render that begins after
 *   an invalidation therefore never finds data from before the invalidation.
 * - No method rejects. After a timeout, no requests are sent to the cluster for a while, so that a page with many reads
 *   waits only once.
 *
 * A hit costs two sequential reads.
 */

import { inSharedContext } from '../../adapters/system/async-context.ts'
import type { Cache } from '../../client/cache.ts'
import { toCacheError } from '../../kernel/errors.ts'
import type { Random } from '../../kernel/random.ts'
import { Copies } from './copies.ts'
import type { Result } from './entries.ts'
import { type Durations, EVERY_RESULT, type Freshness, Invalidations } from './invalidations.ts'
import { spellingsOf } from './names.ts'
import { Notices } from './notices.ts'
import type { NextPorts } from './ports.ts'
import { Recent } from './recent.ts'

/**
 * A reference to a start record, the empty entry that is written before a render to detect later invalidations.
 * `knownMs` is the monotonic time at which this process knew that the record exists.
 */
export interface Start {
  readonly key: string
  readonly knownMs: number
  /**
   * Whether this marker entry is shared by all prerendered pages of the build. If so, get a separate marker from
   * `renew` before storing a result. Otherwise the shared marker would expire together with that result.
   */
  readonly isShared?: boolean
}

export interface Hit<T> extends Result<T> {
  /**
   * The marker entry that was written before the result's render, to detect later invalidations. Undefined if the hit
   * is this process's local copy, which always counts as stale.
   */
  readonly start: Start | undefined
  readonly isStale: boolean
}

interface Stored<T> extends Result<T> {
  readonly start: string
  /**
   * A random id of this result. On a hit, a process compares the id with its local copy, and skips making a new copy if
   * they match.
   */
  readonly id?: number
}

/**
 * The tag that is added to a stale hit. Next.js propagates the tag to every result rendered from the hit, and results
 * with this tag are not stored.
 */
export const MADE_OF_STALE = 'ringcache:stale'
/** The maximum duration of a render. The result of a longer render is not stored. */
export const RENDER_MS_MAX = 300_000
/**
 * An outdated `'use cache'` result also makes the results of the enclosing calls outdated. This constant limits how
 * many levels of enclosing calls are tracked.
 */
export const NESTING_MAX = 3
/** The maximum time to live. Every result must expire, because the results of an old build are never read again. */
export const LIFE_MS_MAX: number = 30 * 24 * 3_600_000
/**
 * After a result is replaced, its marker entry (see `Start`) is kept for this long, so that reads in progress can still
 * validate the old result.
 */
const REPLACED_MS = 10_000
const TAGS_PER_READ = 64
const PAUSE_MS = 1000
const WARNING_PAUSE_MS = 10_000

export class Results {
  readonly copies: Copies
  readonly notices: Notices
  readonly #ports: NextPorts
  readonly #invalidations: Invalidations
  /**
   * Keeps renders that may have used an outdated result from being stored. Each map holds, per tag, the last time at
   * which a result in use turned out to be outdated. A render with that tag is not stored if it was running at that
   * time.
   *
   * There is one map per nesting depth: map n + 1 covers results that may have been rendered from a result in map n.
   * Without a limit on the depth, overlapping renders could keep each other from being stored forever.
   */
  readonly #outdatedMs = Array.from({ length: NESTING_MAX }, () => new Recent<number>())
  /** The calls of `checkShared` and `checkKept` that are under way. */
  readonly #checks = new Set<Promise<unknown>>()
  #pausedUntilMs = Number.NEGATIVE_INFINITY
  #quietUntilMs = Number.NEGATIVE_INFINITY

  constructor(ports: NextPorts) {
    this.copies = new Copies(ports.clock)
    this.notices = new Notices(ports)
    this.#ports = ports
    this.#invalidations = new Invalidations(ports, this.notices)
  }

  /**
   * Reads a result and checks its freshness. Falls back to a local copy if the cluster fails.
   * @param furtherTags tags to check in addition to the result's own tags
   */
  async read<T>(key: string, furtherTags: readonly string[]): Promise<Hit<T> | undefined> {
    const hit = await this.attempt(async (cache) => {
      const askedMs = this.#ports.clock.monotonicMs()
      const stored = await cache.get<Stored<T>>(key)
      if (stored === undefined) return 'gone'
      const freshness = await this.freshness(cache, stored.start, [...stored.tags, ...furtherTags])
      if (freshness === 'gone') return 'gone'
      if (freshness === 'fresh') this.copies.keep(key, stored, askedMs, stored.id)
      const start = { key: stored.start, knownMs: this.#ports.clock.monotonicMs() }
      return { ...stored, start, isStale: freshness === 'stale' }
    })
    if (hit === 'gone') return void this.copies.drop(key)
    if (hit !== undefined) return hit
    const copy = this.copies.find<T>(key, furtherTags)
    if (copy === undefined) return undefined
    // Prevent all running renders from being stored. They may use this local copy, and another process may have
    // invalidated the copy. If the cluster recovered before such a render ended, the render would put outdated data
    // into the cache.
    this.#markOutdated(0, [EVERY_RESULT])
    return { ...copy, start: undefined, isStale: true }
  }

  /**
   * Writes a start record, an empty entry that is used to detect all later tag invalidations. The render must not begin
   * before the returned promise resolves.
   */
  begin(): Promise<Start | undefined> {
    return this.attempt(async (cache) => {
      const key = await writeRecord(cache, this.#ports.random, RENDER_MS_MAX)
      return { key, knownMs: this.#ports.clock.monotonicMs() }
    })
  }

  /**
   * Writes a new marker entry to replace `start` for a finished render. Returns undefined if any of the render's tags
   * has been invalidated since `start` was written.
   */
  async renew(start: Start, tags: readonly string[]): Promise<Start | undefined> {
    const renewed = await this.begin()
    if (renewed === undefined || (await this.#freshnessIfKnown(start, tags)) !== 'fresh') return undefined
    return { key: renewed.key, knownMs: start.knownMs }
  }

  /**
   * Stores a result unless it may be outdated, and returns whether it was stored.
   * @param lifeSeconds the time to live, or undefined for the maximum
   * @param softTags the implicit tags of the rendered route. Omit them if `result.tags` already includes them.
   */
  async write<T>(
    key: string,
    start: Start,
    result: Result<T>,
    lifeSeconds: number | undefined,
    softTags: readonly string[] = [],
  ): Promise<boolean> {
    if (result.tags.includes(MADE_OF_STALE)) return false
    const ttl = Math.min(LIFE_MS_MAX, Math.ceil((lifeSeconds ?? Infinity) * 1000))
    await Promise.all(this.#checks)
    if (!(ttl > 0) || this.#markedDepth(start, [...result.tags, ...softTags]) >= 0) return false
    const isStored = await this.attempt(async (cache) => {
      const [record, replaced] = await Promise.all([
        cache.get(start.key, { read: 'primary' }),
        cache.get<Stored<T>>(key),
      ])
      if (record === undefined) return false
      await cache.set(key, { ...result, start: start.key, id: this.#ports.random.uint32() }, { ttl })
      // Extend the time to live of the `start` entry only after the result has been stored. Otherwise, if a page is too
      // large to store, every request for the page would leave a long-lived entry behind.
      await Promise.all([
        cache.expire(start.key, ttl + REPLACED_MS),
        replaced !== undefined && replaced.start !== start.key && cache.expire(replaced.start, REPLACED_MS),
      ])
      return true
    })
    // If the new result was not stored, remove the old result. Otherwise the old result could be served as stale until
    // it expires, because later attempts to replace it may fail too. This happens if the new result is too large, or if
    // its `start` entry keeps being evicted.
    if (isStored !== true) await this.remove(key)
    return isStored === true
  }

  /**
   * Checks whether a result was invalidated while it was being computed. If so, running renders that have any of the
   * result's tags will not be stored.
   *
   * Next.js shares a pending result with other renders. A render that began after the invalidation would not notice by
   * itself that the shared result is outdated.
   *
   * Call this method twice: as soon as the result is complete, and again once no further render can receive the result.
   * @param start the marker entry that was written before the computation began. If `start` is undefined, the result
   * counts as invalidated.
   */
  async checkShared(
    start: Start | undefined,
    tags: readonly string[],
    softTags: readonly string[],
  ): Promise<void> {
    await this.#check(
      Promise.all([this.#outdatedAmong(start, tags, softTags), ...this.#checks]).then(([outdated]) => {
        const depth = start === undefined ? -1 : this.#markedDepth(start, [...tags, ...softTags])
        if (depth >= 0) this.#markOutdated(depth + 1, tags)
        this.#markOutdated(0, outdated)
      }),
    )
  }

  /**
   * Checks data that a request reuses without reading it again. If the data is outdated, running renders with any of
   * the tags are prevented from being stored.
   */
  async checkKept(start: Start | undefined, tags: readonly string[]): Promise<void> {
    if (tags.length === 0) return
    await this.#check(
      this.#freshnessIfKnown(start, tags).then((freshness) => {
        if (freshness !== 'fresh') this.#markOutdated(0, tags)
      }),
    )
  }

  /** Deletes a result. Returns false if the cluster did not confirm the deletion. */
  async remove(key: string): Promise<boolean> {
    return (await this.attempt((cache) => cache.delete(key))) !== undefined
  }

  invalidate(tags: readonly string[], durations: Durations | undefined): Promise<void> {
    const names = tags.flatMap(spellingsOf)
    this.copies.note(names, durations)
    return inSharedContext(() => this.#invalidations.add(names, durations), undefined)
  }

  /** Warns the operator that caching has failed, at most once per `WARNING_PAUSE_MS`. */
  report(error: unknown): void {
    const nowMs = this.#ports.clock.monotonicMs()
    if (nowMs < this.#quietUntilMs) return
    this.#quietUntilMs = nowMs + WARNING_PAUSE_MS
    this.#ports.warn(
      'RINGCACHE_NEXT_UNCACHED',
      `Next.js renders without its cache: ${toCacheError(error).message}`,
    )
  }

  /**
   * Returns the freshness of a result with these tags, given the invalidations since the entry `startKey` was written.
   * Call this method inside `attempt`, which handles failures.
   */
  async freshness(cache: Cache, startKey: string, tags: readonly string[]): Promise<Freshness> {
    const names = [...new Set([EVERY_RESULT, ...tags.flatMap(spellingsOf)])]
    const portions: string[][] = []
    for (let at = 0; at < names.length; at += TAGS_PER_READ)
      portions.push(names.slice(at, at + TAGS_PER_READ))
    const isShown = async (allowStale: boolean): Promise<boolean> => {
      const reads = portions.map((tags) => cache.get(startKey, { tags, allowStale, read: 'primary' }))
      return (await Promise.all(reads)).every((value) => value !== undefined)
    }
    const unconfirmed = this.#invalidations.freshness(names)
    if (unconfirmed === 'gone') return 'gone'
    // Read without `allowStale` first. A node that is cut off from the cluster may answer a read with `allowStale`, so
    // such a read cannot prove that the result is fresh.
    if (await isShown(false)) return unconfirmed
    return (await isShown(true)) ? 'stale' : 'gone'
  }

  /**
   * Runs a task against the cluster, and returns undefined if the task fails. The task runs outside the request's async
   * context. Inside that context, Next.js would notice that the client reads the clock, and would treat the render as
   * dynamic.
   */
  attempt<R>(task: (cache: Cache) => Promise<R>): Promise<R | undefined> {
    return inSharedContext(async ({ clock }) => {
      if (clock.monotonicMs() < this.#pausedUntilMs) return undefined
      try {
        return await task(await this.#ports.cache())
      } catch (error) {
        const { retryable, code } = toCacheError(error)
        if (retryable || code === 'OUTCOME_UNKNOWN') this.#pausedUntilMs = clock.monotonicMs() + PAUSE_MS
        this.report(error)
        return undefined
      }
    }, this.#ports)
  }

  /**
   * Registers a freshness check that is in progress. `write` waits for all registered checks before it stores a result.
   */
  #check<R>(check: Promise<R>): Promise<R> {
    this.#checks.add(check)
    return check.finally(() => this.#checks.delete(check))
  }

  #markOutdated(depth: number, tags: readonly string[]): void {
    for (const tag of tags) this.#outdatedMs[depth]?.set(tag, this.#ports.clock.monotonicMs())
  }

  /**
   * Checks whether a result with any of the tags turned out to be outdated after the render began. Returns the index of
   * the first map in `#outdatedMs` that records such a result, or -1 if no map does.
   */
  #markedDepth(start: Start, tags: readonly string[]): number {
    return this.#outdatedMs.findIndex((marks) =>
      [EVERY_RESULT, ...tags].some((tag) => (marks.get(tag) ?? -1) >= start.knownMs),
    )
  }

  /**
   * Returns the tags that may have been invalidated since `start`. Running renders with a returned tag will not be
   * stored.
   *
   * Each soft tag (an implicit tag of the route) is checked separately. Some soft tags are common to all pages, so
   * returning them needlessly would discard every running render.
   */
  async #outdatedAmong(
    start: Start | undefined,
    tags: readonly string[],
    softTags: readonly string[],
  ): Promise<readonly string[]> {
    if ((await this.#freshnessIfKnown(start, [...tags, ...softTags])) === 'fresh') return []
    // If the `start` entry is missing, report only the result's own tags as outdated, and not the route's implicit
    // tags. Those implicit tags would keep all other renders from being stored. In a full region, that could happen
    // after every slow call, because the `start` entry is evicted during the call.
    const record = start && (await this.attempt((cache) => cache.get(start.key, { read: 'primary' })))
    if (record === undefined) return tags
    const groups = [tags, ...[EVERY_RESULT, ...softTags].map((tag) => [tag])]
    const found = await Promise.all(groups.map((group) => this.#freshnessIfKnown(start, group)))
    return groups.filter((_, i) => found[i] !== 'fresh').flat()
  }

  async #freshnessIfKnown(start: Start | undefined, tags: readonly string[]): Promise<Freshness | undefined> {
    return start && this.attempt((cache) => this.freshness(cache, start.key, tags))
  }
}

/** Writes a start record, an empty entry against which later invalidations are detected, and returns its key. */
export async function writeRecord(cache: Cache, random: Random, ttl: number): Promise<string> {
  const id = Array.from({ length: 3 }, () => random.uint32().toString(36))
  const key = `next:{start}:${id.join('-')}`
  await cache.set(key, null, { ttl })
  return key
}
