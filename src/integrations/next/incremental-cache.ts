/**
 * The `cacheHandler` of one request: pages, route handlers, `fetch`, `unstable_cache` and images.
 *
 * Next.js reads a key before it renders it, in the same request. The first read of a key provides the start record for all
 * that the request stores under that key.
 *
 * The render of a page gets data that its request has read or stored before without a wait. Next.js holds a lock while it
 * reads, and shares it with the prerender that the request starts in the background. That prerender fails if it has to wait.
 * So the request keeps data that is stale or has been invalidated since, too. Nothing that is made of it is stored.
 */

import { type BuildPages, type BuiltHit, isEmptyShell } from './build-pages.ts'
import type { GetContext, IncrementalEntry, IncrementalValue, SetContext } from './entries.ts'
import { type Durations, EVERY_RESULT } from './invalidations.ts'
import { fitted, pageTagOf, pathOf, tagsOf } from './names.ts'
import type { PageReads } from './page-reads.ts'
import type { NextPorts } from './ports.ts'
import type { Results, Start } from './results.ts'

/** Data is kept for so many of the first keys that a request reads. A build reads for many pages as one request. */
export const KEPT_MAX = 100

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
  readonly page?: FoundPage | undefined
  readonly kept?: Kept | undefined
}

interface Kept {
  /** Those of the first read. Next.js uses one key for calls with different tags. */
  readonly tags: readonly string[]
  /** What was read or stored last. Unless it is stale, it is no older than the start record of the read. */
  data: Pick<BuiltHit, 'value' | 'isStale'> | undefined
}

/** After a failed render Next.js stores this value again. */
interface FoundPage {
  readonly value: IncrementalValue
  /** Undefined for a page of the build or a copy, which stay where they are. */
  readonly start: Start | undefined
}

export interface IncrementalCacheParts {
  readonly results: Results
  readonly ports: NextPorts
  readonly reads: Reads
  /** The monotonic time at which the request began. */
  readonly beganMs: number
  readonly pageReads: PageReads
  readonly buildPages: BuildPages | undefined
  readonly mayRunAction: boolean
  /** Whether the request comes from `res.revalidate`. */
  isOnDemand(): Promise<boolean>
  /** Undefined if it is unknown. */
  build(): Promise<string | undefined>
}

export class IncrementalCache implements IncrementalCacheHandler {
  readonly #parts: IncrementalCacheParts
  readonly #firstPageRead: number

  constructor(parts: IncrementalCacheParts) {
    this.#parts = parts
    this.#firstPageRead = parts.pageReads.end
  }

  async get(nextKey: string, context: GetContext): Promise<IncrementalEntry | null> {
    const { kind, tags = [], softTags = [] } = context
    const key = await this.#keyOf(nextKey, kind)
    if (key === undefined) return null
    // The key of data is a tag, too: see `set`.
    const hit = isOfPage(kind)
      ? await this.#readPage(nextKey, key, context)
      : await this.#readData(key, [key, ...tags, ...softTags], context)
    if (hit === undefined) return null
    return hit.isStale ? this.#aged(hit.value, context) : hit.value
  }

  async set(nextKey: string, value: IncrementalValue, context: SetContext): Promise<void> {
    const { results } = this.#parts
    const kind = context.fetchCache === true ? 'FETCH' : (value?.kind ?? context.kind ?? 'PAGES')
    const key = await this.#keyOf(nextKey, kind)
    if (key === undefined) return
    const { clock, timeOriginMs } = this.#parts.ports
    const entry = {
      lastModified: timeOriginMs + clock.monotonicMs(),
      value,
      cacheControl: context.cacheControl,
    }
    if (isOfPage(kind)) return this.#writePage(nextKey, key, { kind, isFallback: context.isFallback }, entry)
    results.copies.keep(key, { value: entry, tags: context.tags ?? [] }, this.#parts.beganMs)
    const read = this.#parts.reads.get(key)
    if (read?.kept !== undefined) read.kept.data = { value: entry, isStale: false }
    const start = kind === 'IMAGE' ? await results.begin() : read?.start
    // An on-demand revalidation fetches without reading. The next read will fetch once more.
    const isReplaced =
      start === undefined
        ? read === undefined && (await results.remove(key))
        : await this.#write(key, start, entry, context.tags ?? [])
    // Unlike a write, an invalidation is repeated until it succeeds.
    if (!isReplaced && (await this.#parts.isOnDemand())) await results.invalidate([key], undefined)
  }

  revalidateTag(tags: string | string[], durations?: Durations): Promise<void> {
    this.#parts.buildPages?.note([tags].flat(), durations)
    return this.#parts.results.invalidate([tags].flat(), durations)
  }

  resetRequestCache(): void {}

  async #readPage(nextKey: string, key: string, context: GetContext): Promise<BuiltHit | undefined> {
    const { results, reads, pageReads, buildPages } = this.#parts
    const built = await buildPages?.find(nextKey, context)
    if (built !== undefined && isEmptyShell(built)) return buildPages?.serve(built)
    const stored = await results.read<IncrementalEntry>(key, [pageTagOf(pathOf(nextKey))])
    if (built !== undefined && stored?.start !== undefined) await buildPages?.retire(built)
    const hit = stored ?? (built && (await buildPages?.serve(built)))
    if (reads.has(key)) return hit
    const start = hit?.isStale === false ? hit.start : await results.begin()
    if (!reads.has(key))
      reads.set(key, { start, page: hit && { value: hit.value.value, start: stored?.start } })
    if (context.kind === 'APP_PAGE') pageReads.add(key, start)
    return hit
  }

  async #writePage(
    nextKey: string,
    key: string,
    context: GetContext,
    entry: IncrementalEntry,
  ): Promise<void> {
    const { results, ports, reads, beganMs, pageReads, buildPages } = this.#parts
    const read = reads.get(key)
    const tags = tagsOf(entry.value)
    if (entry.value !== null && read?.page?.value === entry.value) {
      // The render has failed. That does not undo an invalidation.
      if (read.page.start !== undefined) await this.#write(key, read.page.start, entry, tags)
      return
    }
    const pageTag = pageTagOf(pathOf(nextKey))
    const isOnDemand = await this.#parts.isOnDemand()
    let start =
      isOnDemand || read !== undefined ? read?.start : pageReads.firstStart(key, this.#firstPageRead)
    // `res.revalidate` only writes. The invalidation reaches other builds, and is repeated until it succeeds.
    if (isOnDemand) await this.revalidateTag(pageTag)
    results.copies.keep(key, { value: entry, tags }, isOnDemand ? ports.clock.monotonicMs() : beganMs)
    if (start !== undefined && (isOnDemand || start.isShared === true))
      start = await results.renew(start, isOnDemand ? tags : [pageTag, ...tags])
    await (start === undefined ? results.remove(key) : this.#write(key, start, entry, tags))
    const built = await buildPages?.find(nextKey, context)
    // A render during an outage does not prove that the page has ended.
    if (built !== undefined && (isOnDemand || read?.start !== undefined || start !== undefined))
      await buildPages?.retire(built)
  }

  #write(key: string, start: Start, value: IncrementalEntry, tags: readonly string[]): Promise<boolean> {
    return this.#parts.results.write(key, start, { value, tags }, value.cacheControl?.expire)
  }

  async #readData(key: string, tags: readonly string[], context: GetContext): Promise<Kept['data']> {
    const { results, reads } = this.#parts
    const isDataOfPage = this.#isDataOfPage(context)
    const known = isDataOfPage ? this.#again(key, tags, context) : undefined
    if (known !== undefined) return known
    const hit = await results.read<IncrementalEntry>(key, tags)
    // One handler serves all images, and they have no tags.
    if (context.kind === 'IMAGE' || reads.has(key)) return hit
    const start = hit?.isStale === false ? hit.start : await results.begin()
    const kept = isDataOfPage && reads.size < KEPT_MAX ? { tags, data: hit } : undefined
    if (!reads.has(key)) reads.set(key, { start, kept })
    return hit
  }

  /** Returns what the request has kept, and checks it beside the render. */
  #again(key: string, tags: readonly string[], context: GetContext): Kept['data'] {
    const { results, reads } = this.#parts
    const { start, kept } = reads.get(key) ?? {}
    if (kept?.data === undefined || !tags.every((tag) => kept.tags.includes(tag))) return undefined
    void results.checkKept(start, context.tags ?? [])
    // A result that is made of the data need not name these tags.
    void results.checkKept(start, [EVERY_RESULT, key, ...(context.softTags ?? [])])
    return kept.data
  }

  /** A route handler or a server action may have another service invalidate data, and then read it again. */
  #isDataOfPage({ kind, softTags = [] }: GetContext): boolean {
    return kind === 'FETCH' && !this.#parts.mayRunAction && isPage(softTags)
  }

  /** Data and images outlive a build, as they do in the cache of Next.js itself. Pages refer to its scripts. */
  async #keyOf(nextKey: string, kind: string): Promise<string | undefined> {
    if (!isOfPage(kind)) return `next:${kind.toLowerCase()}:${fitted(nextKey)}`
    const build = await this.#parts.build()
    return build === undefined ? undefined : `next:page:${fitted(build)}:${fitted(nextKey)}`
  }

  /** Next.js has no flag for a stale entry. It serves one and renews it if it is older than its `revalidate`. */
  #aged(entry: IncrementalEntry, context: GetContext): IncrementalEntry {
    const { clock, timeOriginMs } = this.#parts.ports
    const olderThan = (seconds: number): number =>
      Math.min(entry.lastModified, timeOriginMs + clock.monotonicMs() - seconds * 1000 - 1)
    if (context.kind === 'FETCH')
      return { ...entry, lastModified: olderThan(context.revalidate || entry.value?.revalidate || 0) }
    const cacheControl = { revalidate: 1, expire: entry.cacheControl?.expire }
    return { ...entry, lastModified: olderThan(1), cacheControl }
  }
}

/** Route handlers count as pages. */
function isOfPage(kind: string): boolean {
  return kind !== 'FETCH' && kind !== 'IMAGE'
}

/** The soft tags name each folder of the route, then its file, then its address. A folder and an address may end in `/page`, too. */
function isPage(softTags: readonly string[]): boolean {
  const file = softTags.find(
    (tag, i) => /\/(page|route)$/.test(tag) && !softTags[i + 1]?.startsWith(`${tag}/`),
  )
  return file?.endsWith('/page') === true
}
