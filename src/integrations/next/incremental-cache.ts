/**
 * The `cacheHandler` for one request. It caches pages, route handlers, `fetch`, `unstable_cache` and images.
 *
 * Next.js reads a key before it renders the key's value, in the same request. The first read of a key obtains a start
 * record, a marker entry that detects later invalidations (results.ts). Everything that the request stores under that
 * key refers to this record.
 *
 * A page request remembers the data that it has read or stored, and answers repeated reads without waiting for the
 * cluster. Next.js holds a lock during each read, and the request's background prerender fails if it has to wait for
 * that lock. The request therefore reuses even stale or invalidated data, but does not store results rendered from such
 * data.
 */

import { type BuildPages, type BuiltHit, isEmptyShell } from './build-pages.ts'
import type { GetContext, IncrementalEntry, IncrementalValue, SetContext } from './entries.ts'
import { type Durations, EVERY_RESULT } from './invalidations.ts'
import { hashIfTooLong, pageTagOf, pathOf, revalidationTagOf, tagsOf } from './names.ts'
import type { PageReads } from './page-reads.ts'
import type { NextPorts } from './ports.ts'
import type { Results, Start } from './results.ts'

/**
 * The maximum number of keys whose values a request keeps in memory to answer repeated reads. Values are kept only for
 * the first keys read. The limit bounds memory use during `next build`, which reads the data of many pages in one
 * request.
 */
export const KEPT_MAX = 100

export interface IncrementalCacheHandler {
  get(key: string, context: GetContext): Promise<IncrementalEntry | null>
  set(key: string, value: IncrementalValue, context: SetContext): Promise<void>
  revalidateTag(tags: string | string[], durations?: Durations): Promise<void>
  resetRequestCache(): void
}

/** Maps each key that a request has read to the state of that read. */
export type Reads = Map<string, Read>

interface Read {
  readonly start: Start | undefined
  readonly page?: FoundPage | undefined
  readonly kept?: Kept | undefined
}

interface Kept {
  /** The tags of the first read of the key. Next.js may use the same key for calls with different tags. */
  readonly tags: readonly string[]
  /**
   * The data that the request last read or stored under the key. Unless `isStale` is set, the data was up to date when
   * the marker entry `Read.start` was written.
   */
  data: Pick<BuiltHit, 'value' | 'isStale'> | undefined
}

/**
 * The page that a read returned. After a failed render, Next.js passes this old page to `set` again, and the handler
 * must recognize it.
 */
interface FoundPage {
  readonly value: IncrementalValue
  /**
   * The marker entry that detects invalidations of the stored page. Undefined for a prerendered page or a local copy,
   * because neither is written back to the cluster.
   */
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
  /** Returns the id of the application's build, or undefined if it is unknown. */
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
    // For data, also check a tag with the same name as the key. `set` invalidates that tag when it cannot replace the
    // entry.
    const hit = isOfPage(kind)
      ? await this.#readPage(nextKey, key, context)
      : await this.#readData(key, [key, ...tags, ...softTags], context)
    if (hit === undefined) return null
    return hit.isStale ? this.#backdated(hit.value, context) : hit.value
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
    // Without a `start` marker, invalidations during the fetch cannot be detected, so the new data must not be stored.
    // This happens in an on-demand revalidation, which fetches without reading the cache first. Remove the old entry in
    // that case, so that the next read fetches the data again.
    const isReplaced =
      start === undefined
        ? read === undefined && (await results.remove(key))
        : await this.#write(key, start, entry, context.tags ?? [])
    // Fall back to invalidating the key. Unlike a write, an invalidation is retried until it succeeds.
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
    // Two calls of `res.revalidate` may end in either order. This invalidation keeps the earlier one from being stored.
    const isOnDemand = await this.#parts.isOnDemand()
    if (isOnDemand) await results.invalidate([revalidationTagOf(pathOf(nextKey))], undefined)
    const start = hit?.isStale === false && !isOnDemand ? hit.start : await results.begin()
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
      // The render has failed, and Next.js stores the old page again. Keep the page's old `start` marker, so that
      // invalidations since the original render still apply to the page.
      if (read.page.start !== undefined) await this.#write(key, read.page.start, entry, tags)
      return
    }
    const pageTag = pageTagOf(pathOf(nextKey))
    const isOnDemand = await this.#parts.isOnDemand()
    let start =
      isOnDemand || read !== undefined ? read?.start : pageReads.firstStart(key, this.#firstPageRead)
    // For `res.revalidate`, also invalidate the page's tag, because Next.js itself only writes the new page. Unlike the
    // write, the invalidation reaches other builds and is retried until it succeeds.
    if (isOnDemand) await this.revalidateTag(pageTag)
    results.copies.keep(key, { value: entry, tags }, isOnDemand ? ports.clock.monotonicMs() : beganMs)
    if (start !== undefined && (isOnDemand || start.isShared === true))
      start = await results.renew(start, [isOnDemand ? revalidationTagOf(pathOf(nextKey)) : pageTag, ...tags])
    await (start === undefined ? results.remove(key) : this.#write(key, start, entry, tags))
    const built = await buildPages?.find(nextKey, context)
    // Stop serving the build's prerendered page, because the page has been rendered again. Skip this step if the render
    // happened only because the cluster was unavailable: the prerendered page may then still be valid.
    if (built !== undefined && (isOnDemand || read?.start !== undefined || start !== undefined))
      await buildPages?.retire(built)
  }

  #write(key: string, start: Start, value: IncrementalEntry, tags: readonly string[]): Promise<boolean> {
    return this.#parts.results.write(key, start, { value, tags }, value.cacheControl?.expire)
  }

  async #readData(key: string, tags: readonly string[], context: GetContext): Promise<Kept['data']> {
    const { results, reads } = this.#parts
    const isDataOfPage = this.#isDataOfPage(context)
    const known = isDataOfPage ? this.#reuseKeptData(key, tags, context) : undefined
    if (known !== undefined) return known
    const hit = await results.read<IncrementalEntry>(key, tags)
    // Do not add images to `reads`. Images have no tags to check, and the map would keep growing because one handler
    // instance serves all images.
    if (context.kind === 'IMAGE' || reads.has(key)) return hit
    const start = hit?.isStale === false ? hit.start : await results.begin()
    const kept = isDataOfPage && reads.size < KEPT_MAX ? { tags, data: hit } : undefined
    if (!reads.has(key)) reads.set(key, { start, kept })
    return hit
  }

  /**
   * Returns data that this request has already read or stored, and checks its freshness concurrently with the render.
   */
  #reuseKeptData(key: string, tags: readonly string[], context: GetContext): Kept['data'] {
    const { results, reads } = this.#parts
    const { start, kept } = reads.get(key) ?? {}
    if (kept?.data === undefined || !tags.every((tag) => kept.tags.includes(tag))) return undefined
    void results.checkKept(start, context.tags ?? [])
    // Also check whether the key or a soft tag (an implicit tag of the route) was invalidated. If so, EVERY_RESULT
    // prevents all running renders from being stored. This catch-all tag is needed because a render that uses the data
    // might not carry the invalidated tag.
    void results.checkKept(start, [EVERY_RESULT, key, ...(context.softTags ?? [])])
    return kept.data
  }

  /**
   * Returns whether the read fetches data for a page. Only such data may be reused within a request. A route handler or
   * server action must read again, because it may have asked another service to invalidate the data in the meantime.
   */
  #isDataOfPage({ kind, softTags = [] }: GetContext): boolean {
    return kind === 'FETCH' && !this.#parts.mayRunAction && isPage(softTags)
  }

  /**
   * Returns the cache key for a Next.js key. Page keys include the build, because pages refer to the build's scripts.
   * Data and images are shared between builds, as in the built-in cache of Next.js.
   */
  async #keyOf(nextKey: string, kind: string): Promise<string | undefined> {
    if (!isOfPage(kind)) return `next:${kind.toLowerCase()}:${hashIfTooLong(nextKey)}`
    const build = await this.#parts.build()
    return build === undefined ? undefined : `next:page:${hashIfTooLong(build)}:${hashIfTooLong(nextKey)}`
  }

  /**
   * Backdates an entry so that Next.js treats it as stale. Next.js has no stale flag, but it serves and then refreshes
   * any entry that is older than its `revalidate` period.
   */
  #backdated(entry: IncrementalEntry, context: GetContext): IncrementalEntry {
    const { clock, timeOriginMs } = this.#parts.ports
    const olderThan = (seconds: number): number =>
      Math.min(entry.lastModified, timeOriginMs + clock.monotonicMs() - seconds * 1000 - 1)
    if (context.kind === 'FETCH')
      return { ...entry, lastModified: olderThan(context.revalidate || entry.value?.revalidate || 0) }
    const cacheControl = { revalidate: 1, expire: entry.cacheControl?.expire }
    return { ...entry, lastModified: olderThan(1), cacheControl }
  }
}

/** Returns whether this kind of entry is a page or a route handler, as opposed to data or an image. */
function isOfPage(kind: string): boolean {
  return kind !== 'FETCH' && kind !== 'IMAGE'
}

/**
 * Returns whether the soft tags (the implicit tags of a route) belong to a page rather than a route handler. The tags
 * list the route's folders, then its file, then its URL path. Only the file's tag is tested for the ending `/page`,
 * because a folder or a URL path may have that ending too.
 */
function isPage(softTags: readonly string[]): boolean {
  const file = softTags.find(
    (tag, i) => /\/(page|route)$/.test(tag) && !softTags[i + 1]?.startsWith(`${tag}/`),
  )
  return file?.endsWith('/page') === true
}
