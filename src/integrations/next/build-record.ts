/**
 * Whether a page of the build has been invalidated (decision 0036).
 *
 * The build cannot write a start record, so its instances agree on one. Each writes one when it starts, and that of the first
 * to get a request wins. Each process also remembers the invalidations that it has made or heard of, and which pages it has found outdated.
 *
 * Invariants:
 * - What a process knows to be outdated stays so, whatever the cluster says.
 * - While the cluster is away, that knowledge decides alone, as in an instance without ringcache.
 * - A new record shows no earlier invalidation. So once the record is lost, all pages with tags of data are outdated: any
 *   service may have invalidated those. Paths are invalidated by instances, and each repeats what it knows within POLL_MS.
 *   Reads wait for that.
 * - Knowledge is repeated under tags of the build's own, so it costs no other result.
 *
 * Cost: one read for a page, and three for each poll, which also keeps the record from being evicted as idle.
 */

import { inSharedContext } from '../../adapters/system/async-context.ts'
import type { Cache } from '../../client/cache.ts'
import { toCacheError } from '../../kernel/errors.ts'
import { sleep } from '../../kernel/sleep.ts'
import { type Durations, EVERY_RESULT, type Freshness, staleMsOf } from './invalidations.ts'
import { buildTagOf, fitted, isOfPath } from './names.ts'
import { isCacheClosed } from './notices.ts'
import type { NextPorts } from './ports.ts'
import { RECENT_MAX, Recent } from './recent.ts'
import { LIFE_MS_MAX, type Results, type Start, writeRecord } from './results.ts'

const POLL_MS = 1000
const SETTLE_MS = 3 * POLL_MS
/** The process gives up the build in a region that evicts each new record at once. */
const TRIES = 3
/** All pages that have a tag of data count as having this one. */
const WITH_DATA = 'ringcache:data'
const PRIMARY = { read: 'primary' } as const

export class BuildRecord {
  readonly #results: Results
  readonly #ports: NextPorts
  /** The record of this process. Next.js tells the build only with the first request. */
  readonly #own: Promise<string | undefined>
  #build: string | undefined
  #agreed: string | undefined
  #agreeing: Promise<string> | undefined
  #settled: Promise<void> = Promise.resolve()
  /** WITH_DATA, EVERY_RESULT, and at most one tag for each page of the build. */
  readonly #outdated = new Set<string>()
  /** For each tag that is known to be invalidated, the monotonic time from which pages are no longer stale but gone. */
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

  /** Call it before `check` and `retire`. Only the first call counts. */
  follow(build: string): void {
    if (this.#build !== undefined) return
    this.#build = build
    void inSharedContext(() => this.#poll(), undefined)
  }

  /** An instance invalidates the tags. */
  note(tags: readonly string[], durations: Durations | undefined): void {
    const goneMs = inSharedContext((clock) => clock.monotonicMs(), this.#ports.clock) + staleMsOf(durations)
    for (const tag of tags) {
      const known = isOfPath(tag) ? this.#pathsGoneMs : this.#dataGoneMs
      known.set(tag, Math.min(goneMs, known.get(tag) ?? Infinity))
    }
  }

  /** Ends the page with this tag on all instances. Returns whether that is news to this process. */
  retire(tag: string): boolean {
    if (this.#outdated.has(tag)) return false
    this.#outdated.add(tag)
    this.#tell([tag])
    return true
  }

  /** @returns no `start` unless the cluster has answered, and `unknown` if this process may have forgotten an invalidation */
  async check(tags: readonly string[]): Promise<{ freshness: Freshness | 'unknown'; start?: Start }> {
    const names = [EVERY_RESULT, ...tags, ...(tags.every(isOfPath) ? [] : [WITH_DATA])]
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

  /** The tags that stand for those which a full table may have dropped. */
  #forgotten(): string[] {
    if (this.#pathsGoneMs.size >= RECENT_MAX) return [EVERY_RESULT]
    return this.#dataGoneMs.size >= RECENT_MAX ? [WITH_DATA] : []
  }

  async #ask(cache: Cache, key: string, names: readonly string[]): Promise<Freshness | 'lost'> {
    const freshness = await this.#results.freshness(cache, key, [...names, ...this.#ofBuild(names)])
    return freshness !== 'gone' || (await exists(cache, key)) ? freshness : 'lost'
  }

  /** Failures are left for requests to report. */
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

  /** Returns the key of the record. */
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

  /** An entry names the record of the build. If either is missing, this process offers the oldest record that it knows. */
  async #elect(cache: Cache): Promise<{ key: string; isAfterLoss: boolean }> {
    const name = `next:build:${fitted(this.#build ?? '')}`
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

  /** A first record may be newer than what this process knows, too: the cluster may have been away since its start. */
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
    this.#tell(gone)
    this.#tell(stale, { expire: staleMs / 1000 })
  }

  #write(cache: Cache): Promise<string> {
    return writeRecord(cache, this.#ports.random, LIFE_MS_MAX)
  }

  #tell(tags: readonly string[], durations?: Durations): void {
    if (tags.length > 0) void this.#results.invalidate(this.#ofBuild(tags), durations)
  }

  #ofBuild(tags: readonly string[]): string[] {
    return tags.map((tag) => buildTagOf(this.#build ?? '', tag))
  }
}

async function exists(cache: Cache, key: string): Promise<boolean> {
  return (await cache.get(key, PRIMARY)) !== undefined
}
