/**
 * Tracks whether the pages that `next build` prerendered have been invalidated (decision 0036).
 *
 * The integration detects invalidations with a marker: an empty cache entry that is written before a page is rendered
 * (a "start record" in results.ts). `next build` cannot write a marker, so the application instances that serve the
 * build share one. Each instance writes a marker at startup, and all instances then use the marker of the first
 * instance that receives a request. Each process also keeps local state: the invalidations that it has made or been
 * notified of, and the pages that it has found to be outdated.
 *
 * Invariants:
 * - Once a process knows that a page is outdated, the page stays outdated, regardless of what the cluster answers.
 * - While the cluster is unavailable, a process checks pages against its local state only, as an instance without
 *   ringcache does.
 * - A new marker does not show invalidations that happened before it was written. If the shared marker is lost, all
 *   pages with data tags (tags that do not name a path) therefore count as outdated, because any service may have
 *   invalidated those tags. Path invalidations come from the instances themselves, so each instance replays the path
 *   invalidations that it remembers, within POLL_MS. Reads wait for this replay.
 * - The replay uses tags that are specific to the build, so that no other cached result is invalidated.
 *
 * Checking a page costs one cache read. Each periodic poll of the cluster costs three reads, and also keeps the marker
 * from being evicted as idle.
 */

import { inSharedContext } from '../../adapters/system/async-context.ts'
import type { Cache } from '../../client/cache.ts'
import { toCacheError } from '../../kernel/errors.ts'
import { sleep } from '../../kernel/timing/sleep.ts'
import { type Durations, EVERY_RESULT, type Freshness, staleMsOf } from './invalidations.ts'
import { buildTagOf, hashIfTooLong, isPathTag } from './names.ts'
import { isCacheClosed } from './notices.ts'
import type { NextPorts } from './ports.ts'
import { RECENT_MAX, Recent } from './recent.ts'
import { LIFE_MS_MAX, type Results, type Start, writeRecord } from './results.ts'

const POLL_MS = 1000
const SETTLE_MS = 3 * POLL_MS
/**
 * How many times the process looks for the marker entry with which it detects invalidations of prerendered pages. If
 * the entry is missing every time, the process stops serving those pages. This can happen in a region that evicts each
 * new entry immediately.
 */
const TRIES = 3
/**
 * A tag that is implicitly added to every page that has a data tag. A data tag is any tag that does not name a path.
 */
const WITH_DATA = 'ringcache:data'
const PRIMARY = { read: 'primary' } as const

export class BuildRecord {
  readonly #results: Results
  readonly #ports: NextPorts
  /**
   * The key of the marker entry that this process writes at startup to detect later invalidations. The entry is a
   * candidate for the single marker that all instances of a build share. The instances choose that marker only after
   * the first request, because Next.js does not identify the build earlier.
   */
  readonly #own: Promise<string | undefined>
  #build: string | undefined
  #agreed: string | undefined
  #agreeing: Promise<string> | undefined
  #settled: Promise<void> = Promise.resolve()
  /**
   * Prerendered pages with any of these tags are permanently outdated. The set can contain WITH_DATA, EVERY_RESULT, and
   * the tags of individual pages.
   */
  readonly #outdated = new Set<string>()
  /**
   * These two maps hold the invalidated path tags and data tags. Each value is the monotonic time after which pages
   * with the tag must not be served, not even as stale.
   */
  readonly #pathsGoneMs = new Recent<number>()
  readonly #dataGoneMs = new Recent<number>()

  constructor(results: Results, ports: NextPorts) {
    this.#results = results
    this.#ports = ports
    this.#own = ports
      .cache()
      .then((cache) => this.#write(cache))
      .catch(() => undefined)
  }

  /**
   * Starts polling the cluster for invalidations of the build's pages. Call this method before `check` and `retire`.
   * Repeated calls do nothing.
   */
  follow(build: string): void {
    if (this.#build !== undefined) return
    this.#build = build
    void inSharedContext(() => this.#poll(), undefined)
  }

  /** Records that this or another application instance has invalidated the tags. */
  note(tags: readonly string[], durations: Durations | undefined): void {
    const goneMs = inSharedContext((clock) => clock.monotonicMs(), this.#ports.clock) + staleMsOf(durations)
    for (const tag of tags) {
      const known = isPathTag(tag) ? this.#pathsGoneMs : this.#dataGoneMs
      known.set(tag, Math.min(goneMs, known.get(tag) ?? Infinity))
    }
  }

  /**
   * Marks the prerendered page with this tag as outdated on all instances. Returns false if this process had already
   * marked it.
   */
  retire(tag: string): boolean {
    if (this.#outdated.has(tag)) return false
    this.#outdated.add(tag)
    this.#invalidateForBuild([tag])
    return true
  }

  /**
   * Checks whether a prerendered page with these tags has been invalidated.
   *
   * The returned `start` refers to the build's shared marker, an empty cache entry that detects later invalidations. If
   * the cluster does not answer, `start` is omitted, and the check uses only the invalidations that this process
   * remembers. If the process may also have forgotten an invalidation, `freshness` is `unknown`.
   */
  async check(tags: readonly string[]): Promise<{ freshness: Freshness | 'unknown'; start?: Start }> {
    const names = [EVERY_RESULT, ...tags, ...(tags.every(isPathTag) ? [] : [WITH_DATA])]
    if (this.#known(names) === 'gone') return { freshness: 'gone' }
    const found = await this.#results.attempt(async (cache) => {
      let key = this.#agreed ?? (await this.#agree(cache))
      for (let tries = 1; this.#known(names) !== 'gone'; tries++) {
        await this.#settled
        const freshness = await this.#ask(cache, key, names)
        const start = { key, knownMs: this.#ports.clock.monotonicMs(), isShared: true }
        if (freshness !== 'lost') return { freshness, start }
        if (tries === TRIES) this.#outdated.add(EVERY_RESULT)
        key = await this.#agree(cache)
      }
      return { freshness: 'gone' as const }
    })
    const known = this.#known(names)
    if (found === undefined) {
      const isKnown = known === 'gone' || !this.#forgotten().some((tag) => names.includes(tag))
      return { freshness: isKnown ? known : 'unknown' }
    }
    return found.freshness === 'gone' || known === 'fresh' ? found : { ...found, freshness: known }
  }

  #known(names: readonly string[]): Freshness {
    if (names.some((tag) => this.#outdated.has(tag))) return 'gone'
    const ends = names.flatMap((tag) => this.#pathsGoneMs.get(tag) ?? this.#dataGoneMs.get(tag) ?? [])
    if (ends.length === 0) return 'fresh'
    return Math.min(...ends) <= this.#ports.clock.monotonicMs() ? 'gone' : 'stale'
  }

  /**
   * Returns catch-all tags to treat as invalidated when `#pathsGoneMs` or `#dataGoneMs` is full. A full map may have
   * dropped invalidations, and the catch-all tags cover every page that could be affected.
   */
  #forgotten(): string[] {
    if (this.#pathsGoneMs.size >= RECENT_MAX) return [EVERY_RESULT]
    return this.#dataGoneMs.size >= RECENT_MAX ? [WITH_DATA] : []
  }

  async #ask(cache: Cache, key: string, names: readonly string[]): Promise<Freshness | 'lost'> {
    const freshness = await this.#results.freshness(cache, key, [...names, ...this.#ofBuild(names)])
    return freshness !== 'gone' || (await exists(cache, key)) ? freshness : 'lost'
  }

  /**
   * Periodically checks whether all pages of the build have been invalidated, and whether the marker entry that detects
   * invalidations still exists. Cluster failures are ignored here, because page requests already warn about them.
   */
  async #poll(): Promise<void> {
    for (; ; await sleep(this.#ports.scheduler, POLL_MS)) {
      try {
        const cache = await this.#ports.cache()
        const freshness = await this.#ask(cache, await this.#agree(cache), [EVERY_RESULT])
        if (freshness === 'gone') this.#outdated.add(EVERY_RESULT)
      } catch (error) {
        if (isCacheClosed(toCacheError(error))) return
      }
    }
  }

  /**
   * Agrees with the other instances on one marker entry for detecting invalidations of the build's pages, and returns
   * the entry's key.
   */
  #agree(cache: Cache): Promise<string> {
    this.#agreeing ??= this.#elect(cache)
      .then(({ key, isAfterLoss }) => {
        if (key !== this.#agreed) this.#adopt(key, isAfterLoss || this.#agreed !== undefined)
        return key
      })
      .finally(() => {
        this.#agreeing = undefined
      })
    return this.#agreeing
  }

  /**
   * Finds the marker entry that all instances share to detect invalidations of prerendered pages. The marker's key is
   * stored in a well-known entry of the build. If either entry is missing, this process proposes the oldest marker that
   * it knows as the shared marker.
   */
  async #elect(cache: Cache): Promise<{ key: string; isAfterLoss: boolean }> {
    const name = `next:build:${hashIfTooLong(this.#build ?? '')}`
    const entry = await cache.getEntry<string>(name, PRIMARY)
    if (entry !== undefined && (await exists(cache, entry.value)))
      return { key: entry.value, isAfterLoss: false }
    const oldest = this.#agreed ?? (await this.#own)
    const key = oldest !== undefined && (await exists(cache, oldest)) ? oldest : await this.#write(cache)
    const when = entry === undefined ? 'absent' : { version: entry.version }
    const { ok } = await cache.set(name, key, { ttl: LIFE_MS_MAX, when })
    const isAfterLoss = entry !== undefined || (oldest !== undefined && key !== oldest)
    return ok ? { key, isAfterLoss } : this.#elect(cache)
  }

  /**
   * Starts using the marker entry `key` to detect invalidations, and resends all known invalidations to the cluster.
   * Resending is necessary because a marker detects only invalidations that are newer than itself. Even the process's
   * first marker may be too new, if the cluster was unavailable at startup.
   */
  #adopt(key: string, isAfterLoss: boolean): void {
    this.#agreed = key
    if (isAfterLoss) {
      this.#outdated.add(WITH_DATA)
      this.#settled = sleep(this.#ports.scheduler, SETTLE_MS)
    }
    const nowMs = this.#ports.clock.monotonicMs()
    const gone = [...this.#outdated, ...this.#forgotten()]
    const stale: string[] = []
    let staleMs = Infinity
    for (const [tag, goneMs] of [...this.#pathsGoneMs, ...(isAfterLoss ? [] : this.#dataGoneMs)]) {
      if (goneMs <= nowMs) {
        gone.push(tag)
      } else {
        stale.push(tag)
        staleMs = Math.min(staleMs, goneMs - nowMs)
      }
    }
    this.#invalidateForBuild(gone)
    this.#invalidateForBuild(stale, { expire: staleMs / 1000 })
  }

  #write(cache: Cache): Promise<string> {
    return writeRecord(cache, this.#ports.random, LIFE_MS_MAX)
  }

  #invalidateForBuild(tags: readonly string[], durations?: Durations): void {
    if (tags.length > 0) void this.#results.invalidate(this.#ofBuild(tags), durations)
  }

  #ofBuild(tags: readonly string[]): string[] {
    return tags.map((tag) => buildTagOf(this.#build ?? '', tag))
  }
}

async function exists(cache: Cache, key: string): Promise<boolean> {
  return (await cache.get(key, PRIMARY)) !== undefined
}
