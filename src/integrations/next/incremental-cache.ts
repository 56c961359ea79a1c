/**
 * The `cacheHandler` of one request: pages, route handlers, `fetch`, `unstable_cache` and images.
 *
 * Next.js reads a key before it renders it, in the same request. The first read of a key provides the start record for all
 * that the request stores under that key.
 *
 * The render of a page gets data that its request has read or stored before without a wait. Next.js holds a lock while it
 * reads, and shares it with the prerender that the request starts in the background. That prerender fails if it has to wait.
 */

import { type Durations, EVERY_RESULT } from './invalidations.ts'
import { fitted } from './names.ts'
import type { PageReads } from './page-reads.ts'
import type { NextPorts } from './ports.ts'
import type { Hit, Results, Start } from './results.ts'

/** Data is kept for so many of the first keys that a request reads. A build reads for many pages as one request. */
export const KEPT_MAX = 100

/** Seconds. */
export interface CacheControl {
  readonly revalidate: number | false
  readonly expire: number | undefined
}

/** What Next.js stores, as far as it is looked at. `null` is a page that was not found. */
export type IncrementalValue = {
  readonly kind: string
  readonly headers?: Readonly<Record<string, unknown>> | undefined
  readonly revalidate?: number | false | undefined
} | null

export interface IncrementalEntry {
  /** Milliseconds since the Unix epoch. */
  readonly lastModified: number
  readonly value: IncrementalValue
  readonly cacheControl?: CacheControl | undefined
}

export interface GetContext {
  readonly kind: string
  readonly tags?: readonly string[] | undefined
  readonly softTags?: readonly string[] | undefined
  readonly revalidate?: number | false | undefined
}

export interface SetContext {
  readonly fetchCache?: boolean | undefined
  readonly tags?: readonly string[] | undefined
  readonly cacheControl?: CacheControl | undefined
}

export interface IncrementalCacheHandler {
  get(key: string, context: GetContext): Promise<IncrementalEntry | null>
  set(key: string, value: IncrementalValue, context: SetContext): Promise<void>
  revalidateTag(tags: string | string[], durations?: Durations): Promise<void>
  resetRequestCache(): void
}

/** What a request has read, by key. */
export type Reads = Map<string, Read>

interface Read {
  readonly start: Start | undefined
  readonly stale: StaleValue | undefined
  readonly kept?: Kept | undefined
}

interface Kept {
  /** Those of the first read. Next.js uses one key for calls with different tags. */
  readonly tags: readonly string[]
  /** What was read or stored last. It is no older than the start record of the read. */
  entry: IncrementalEntry | undefined
}

interface StaleValue {
  readonly value: IncrementalValue
  readonly start: Start
}

export interface IncrementalCacheParts {
  readonly results: Results
  readonly ports: NextPorts
  readonly reads: Reads
  readonly pageReads: PageReads
  /** The request comes from `res.revalidate`. */
  readonly isOnDemand: boolean
  /** The request has a body, so it may run a server action. */
  readonly hasBody: boolean
  /** Undefined if it is unknown. */
  build(): Promise<string | undefined>
  emptyShell(key: string): Promise<IncrementalValue | undefined>
}

export class IncrementalCache implements IncrementalCacheHandler {
  readonly #parts: IncrementalCacheParts
  readonly #firstPageRead: number

  constructor(parts: IncrementalCacheParts) {
    this.#parts = parts
    this.#firstPageRead = parts.pageReads.end
  }

  async get(nextKey: string, context: GetContext): Promise<IncrementalEntry | null> {
    const { results, reads, pageReads, ports, emptyShell } = this.#parts
    const shell = context.kind === 'APP_PAGE' ? await emptyShell(nextKey) : undefined
    if (shell !== undefined)
      return { value: shell, lastModified: ports.timeOriginMs + ports.clock.monotonicMs() }
    const key = await this.#keyOf(nextKey, context.kind)
    if (key === undefined) return null
    // The key is a tag, too: see `set`.
    const tags = [key, ...(context.tags ?? []), ...(context.softTags ?? [])]
    const isDataOfPage = this.#isDataOfPage(context)
    const known = isDataOfPage ? this.#again(key, tags, context) : undefined
    if (known !== undefined) return known
    const hit = await results.read<IncrementalEntry>(key, tags)
    // One handler serves all images, and they have no tags.
    if (context.kind !== 'IMAGE' && !reads.has(key)) {
      const start = hit?.isStale === false ? hit.start : await results.begin()
      const stale = hit?.isStale === true ? { value: hit.value.value, start: hit.start } : undefined
      const entry = hit?.isStale === false ? hit.value : undefined
      const kept = isDataOfPage && reads.size < KEPT_MAX ? { tags, entry } : undefined
      if (!reads.has(key)) reads.set(key, { start, stale, kept })
      if (context.kind === 'APP_PAGE') pageReads.add(key, start)
    }
    if (hit === undefined) return null
    return hit.isStale ? this.#aged(hit, context) : hit.value
  }

  async set(nextKey: string, value: IncrementalValue, context: SetContext): Promise<void> {
    const { results, isOnDemand } = this.#parts
    const key = await this.#keyOf(nextKey, context.fetchCache === true ? 'FETCH' : value?.kind)
    if (key === undefined) return
    const isReplaced = await this.#replace(key, value, context)
    // `res.revalidate` invalidates by writing. Unlike a write, an invalidation is repeated until it succeeds.
    if (isOnDemand && !isReplaced) await results.invalidate([key], undefined)
  }

  async #replace(key: string, value: IncrementalValue, context: SetContext): Promise<boolean> {
    const { results, reads, pageReads, ports, isOnDemand } = this.#parts
    const { cacheControl } = context
    const header = value?.headers?.['x-next-cache-tags']
    const tags = typeof header === 'string' ? header.split(',') : (context.tags ?? [])
    const elsewhere =
      isOnDemand || reads.has(key) ? undefined : pageReads.firstStart(key, this.#firstPageRead)
    const read: Read | undefined =
      elsewhere === undefined ? reads.get(key) : { start: elsewhere, stale: undefined }
    // After a failed render Next.js stores the stale value again. That does not undo its invalidation.
    const before = value !== null && read?.stale?.value === value ? read.stale : read
    const start = value?.kind === 'IMAGE' ? await results.begin() : before?.start
    const entry = { lastModified: ports.timeOriginMs + ports.clock.monotonicMs(), value, cacheControl }
    if (read?.kept !== undefined) read.kept.entry = entry
    // An on-demand revalidation fetches without reading. The next read will fetch once more.
    if (start === undefined) return read === undefined ? results.remove(key) : false
    return results.write(key, start, { value: entry, tags }, cacheControl?.expire)
  }

  revalidateTag(tags: string | string[], durations?: Durations): Promise<void> {
    return this.#parts.results.invalidate([tags].flat(), durations)
  }

  resetRequestCache(): void {}

  /** Returns what the request has kept, and checks it beside the render. */
  #again(key: string, tags: readonly string[], context: GetContext): IncrementalEntry | undefined {
    const { results, reads } = this.#parts
    const { start, kept } = reads.get(key) ?? {}
    if (kept?.entry === undefined || !tags.every((tag) => kept.tags.includes(tag))) return undefined
    void Promise.all([
      results.checkKept(start, context.tags ?? []),
      // A result that is made of the data need not name these tags.
      results.checkKept(start, [EVERY_RESULT, key, ...(context.softTags ?? [])]),
    ]).then((areOutdated) => {
      if (areOutdated.includes(true)) kept.entry = undefined
    })
    return kept.entry
  }

  /** A route handler or a server action may have another service invalidate data, and then read it again. */
  #isDataOfPage({ kind, softTags = [] }: GetContext): boolean {
    return kind === 'FETCH' && !this.#parts.hasBody && isPage(softTags)
  }

  /** Data and images outlive a build, as they do in the cache of Next.js itself. Pages refer to its scripts. */
  async #keyOf(nextKey: string, kind: string | undefined): Promise<string | undefined> {
    if (kind === 'FETCH' || kind === 'IMAGE') return `next:${kind.toLowerCase()}:${fitted(nextKey)}`
    const build = await this.#parts.build()
    return build === undefined ? undefined : `next:page:${fitted(build)}:${fitted(nextKey)}`
  }

  /** Next.js has no flag for a stale entry. It serves one and renews it if it is older than its `revalidate`. */
  #aged({ value: entry }: Hit<IncrementalEntry>, context: GetContext): IncrementalEntry {
    const { clock, timeOriginMs } = this.#parts.ports
    const olderThan = (seconds: number): number =>
      Math.min(entry.lastModified, timeOriginMs + clock.monotonicMs() - seconds * 1000 - 1)
    if (context.kind === 'FETCH')
      return { ...entry, lastModified: olderThan(context.revalidate || entry.value?.revalidate || 0) }
    const cacheControl = { revalidate: 1, expire: entry.cacheControl?.expire }
    return { ...entry, lastModified: olderThan(1), cacheControl }
  }
}

/** The soft tags name each folder of the route, then its file, then its address. A folder and an address may end in `/page`, too. */
function isPage(softTags: readonly string[]): boolean {
  const file = softTags.find(
    (tag, i) => /\/(page|route)$/.test(tag) && !softTags[i + 1]?.startsWith(`${tag}/`),
  )
  return file?.endsWith('/page') === true
}
