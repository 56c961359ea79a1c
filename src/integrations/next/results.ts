/**
 * The results of renders in the cluster, and whether they still hold (decision 0036).
 *
 * The tags of a result are known only after its render, its soft tags only when it is read, and there may be more than an
 * entry can carry. So no entry carries any. An empty *start record* is written before the render, and the result names it.
 * A read asks for that record with the option `tags`: the cluster shows it only if none of them was invalidated since.
 *
 * Invariants:
 * - The start record of a result was written before its render began. An older record is safe, and only costs a render.
 * - A result without its start record is a miss, so eviction revives nothing. No clocks are compared.
 * - All start records are in one partition. An invalidation reaches them in one step, so that no page begins after it and
 *   still finds data from before it.
 * - No method rejects. After a timeout the cluster is left alone for a while, so that a page with many reads waits once.
 *
 * Cost: a hit takes two reads, one after the other.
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

/** A start record, and the monotonic time at which this process knew that it exists. */
export interface Start {
  readonly key: string
  readonly knownMs: number
  /** It is that of the build. A write would end it with its result, so it needs `renew` first. */
  readonly isShared?: boolean
}

export interface Hit<T> extends Result<T> {
  /** Undefined for a copy of this process, which is always stale. */
  readonly start: Start | undefined
  readonly isStale: boolean
}

interface Stored<T> extends Result<T> {
  readonly start: string
  /** Random. It saves packing the same copy for each hit. */
  readonly id?: number
}

/** The tag of a stale hit. Next.js passes it on to all that is made of the hit, which is then not stored. */
export const MADE_OF_STALE = 'ringcache:stale'
/** The result of a longer render is not stored. */
export const RENDER_MS_MAX = 300_000
/** An outdated result is followed through so many calls that are nested in each other. */
export const NESTING_MAX = 3
/** Nobody asks for the results of an old build again, so each has to expire. */
export const LIFE_MS_MAX: number = 30 * 24 * 3_600_000
/** How long the start record of a replaced result stays, for reads that are under way. */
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
   * For each tag, when a result with it was last found to be outdated while renders were using it. Each further map is for
   * results that may be made of one in the map before. Without an end, renders that keep overlapping would never be stored.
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

  /** @param furtherTags are checked besides the tags of the result */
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
    // Another process may have invalidated it, and the cluster may be back when a render that has used it ends.
    this.#mark(0, [EVERY_RESULT])
    return { ...copy, start: undefined, isStale: true }
  }

  /** Writes a start record. The render has to wait for it. */
  begin(): Promise<Start | undefined> {
    return this.attempt(async (cache) => {
      const key = await writeRecord(cache, this.#ports.random, RENDER_MS_MAX)
      return { key, knownMs: this.#ports.clock.monotonicMs() }
    })
  }

  /** Gives a finished render a new start record, unless one of its tags was invalidated since the old one. */
  async renew(start: Start, tags: readonly string[]): Promise<Start | undefined> {
    const renewed = await this.begin()
    if (renewed === undefined || (await this.#freshnessIfKnown(start, tags)) !== 'fresh') return undefined
    return { key: renewed.key, knownMs: start.knownMs }
  }

  /**
   * Returns whether the result was stored.
   * @param lifeSeconds undefined: as long as possible
   * @param softTags those of the render, unless they are among the tags of the result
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
      // Only now, or each request for a page that is too large would leave a record for as long as the page may live.
      await Promise.all([
        cache.expire(start.key, ttl + REPLACED_MS),
        replaced !== undefined && replaced.start !== start.key && cache.expire(replaced.start, REPLACED_MS),
      ])
      return true
    })
    // If each renewal is too large or loses its record to eviction, the stale result would be served until it expires.
    if (isStored !== true) await this.remove(key)
    return isStored === true
  }

  /**
   * For a result that Next.js also hands to renders that began after its own. If it was invalidated meanwhile, their start
   * records may be newer than the invalidation. So the renders under way that have one of its tags are not stored.
   * Call it as soon as the result is complete, for renders that have it already, and again when no more can get it.
   * @param start undefined if it has none: then it counts as invalidated
   */
  async checkShared(
    start: Start | undefined,
    tags: readonly string[],
    softTags: readonly string[],
  ): Promise<void> {
    await this.#check(
      Promise.all([this.#outdatedAmong(start, tags, softTags), ...this.#checks]).then(([outdated]) => {
        const depth = start === undefined ? -1 : this.#markedDepth(start, [...tags, ...softTags])
        if (depth >= 0) this.#mark(depth + 1, tags)
        this.#mark(0, outdated)
      }),
    )
  }

  /** The same for data that a request has kept and uses again. */
  async checkKept(start: Start | undefined, tags: readonly string[]): Promise<void> {
    if (tags.length === 0) return
    await this.#check(
      this.#freshnessIfKnown(start, tags).then((freshness) => {
        if (freshness !== 'fresh') this.#mark(0, tags)
      }),
    )
  }

  /** Returns whether the result is gone. */
  async remove(key: string): Promise<boolean> {
    return (await this.attempt((cache) => cache.delete(key))) !== undefined
  }

  invalidate(tags: readonly string[], durations: Durations | undefined): Promise<void> {
    const names = tags.flatMap(spellingsOf)
    this.copies.note(names, durations)
    return inSharedContext(() => this.#invalidations.add(names, durations), undefined)
  }

  /** Tells the operator that something is not cached, though not for each request. */
  report(error: unknown): void {
    const nowMs = this.#ports.clock.monotonicMs()
    if (nowMs < this.#quietUntilMs) return
    this.#quietUntilMs = nowMs + WARNING_PAUSE_MS
    this.#ports.warn(
      'RINGCACHE_NEXT_UNCACHED',
      `Next.js renders without its cache: ${toCacheError(error).message}`,
    )
  }

  /** What the invalidations since a start record make of these tags. For a task of `attempt`. */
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
    // One read with `allowStale` would tell both, but a node that is cut off may answer it.
    if (await isShown(false)) return unconfirmed
    return (await isShown(true)) ? 'stale' : 'gone'
  }

  /** Leaves the context of the request, where Next.js would take the client's use of the clock for dynamic data. */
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

  /** Writes wait for it. */
  #check<R>(check: Promise<R>): Promise<R> {
    this.#checks.add(check)
    return check.finally(() => this.#checks.delete(check))
  }

  #mark(depth: number, tags: readonly string[]): void {
    for (const tag of tags) this.#outdatedMs[depth]?.set(tag, this.#ports.clock.monotonicMs())
  }

  /** The lowest depth at which one of the tags was marked while a render with this start record was under way, or -1. */
  #markedDepth(start: Start, tags: readonly string[]): number {
    return this.#outdatedMs.findIndex((marks) =>
      [EVERY_RESULT, ...tags].some((tag) => (marks.get(tag) ?? -1) >= start.knownMs),
    )
  }

  /** The tags that may have been invalidated. Soft tags are told apart, because all pages share some of them. */
  async #outdatedAmong(
    start: Start | undefined,
    tags: readonly string[],
    softTags: readonly string[],
  ): Promise<readonly string[]> {
    if ((await this.#freshnessIfKnown(start, [...tags, ...softTags])) === 'fresh') return []
    // A full region can evict the record of each slow call. That must not stop all other renders from being stored.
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

/** Writes a start record, and returns its key. */
export async function writeRecord(cache: Cache, random: Random, ttl: number): Promise<string> {
  const id = Array.from({ length: 3 }, () => random.uint32().toString(36))
  const key = `next:{start}:${id.join('-')}`
  await cache.set(key, null, { ttl })
  return key
}
