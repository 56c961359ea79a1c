/**
 * Serves the pages prerendered by the build until they are invalidated or rendered again. Next.js itself checks whether
 * a page is due for revalidation.
 *
 * An empty fallback shell is an exception, and is always served. (A fallback shell is the prerendered part that all
 * pages of a route share. It is empty if the route awaits its `params` outside of Suspense.) Only `next build` can
 * render such a shell, so a miss at run time would fail the request. An outdated empty shell is served without its
 * cached data.
 */

import { BuildFiles, type BuiltPage } from './build-files.ts'
import { BuildRecord } from './build-record.ts'
import type { GetContext, IncrementalEntry, IncrementalValue } from './entries.ts'
import type { Durations } from './invalidations.ts'
import { pageTagOf, tagsOf } from './names.ts'
import type { HandlerContext, NextPorts } from './ports.ts'
import type { Results, Start } from './results.ts'

export interface BuiltHit {
  readonly value: IncrementalEntry
  readonly isStale: boolean
  /**
   * The marker entry used to detect later tag invalidations (see `Start`), or undefined if the cluster is unavailable.
   */
  readonly start: Start | undefined
}

/** The name of the Next.js segment that holds a route's structure but no data. */
const TREE = '/_tree'

export class BuildPages {
  readonly #results: Results
  readonly #ports: NextPorts
  readonly #record: BuildRecord
  #files: BuildFiles | undefined

  constructor(results: Results, ports: NextPorts) {
    this.#results = results
    this.#ports = ports
    this.#record = new BuildRecord(results, ports)
  }

  /**
   * Opens the build's files, and starts tracking invalidations of its prerendered pages. `find` returns no page before
   * this call.
   */
  open(build: string, context: HandlerContext): void {
    if (context.fs === undefined) return
    this.#files ??= new BuildFiles(context.fs, context)
    this.#record.follow(build)
  }

  /** Returns the secret that `res.revalidate` sends in its request header (see `BuildFiles.secret`). */
  async secret(): Promise<string | undefined> {
    return this.#files?.secret()
  }

  /** Records that this or another application instance has invalidated the tags. */
  note(tags: readonly string[], durations: Durations | undefined): void {
    this.#record.note(tags, durations)
  }

  async find(key: string, { kind, isFallback = false }: GetContext): Promise<BuiltPage | undefined> {
    const page = await this.#files?.page(key, kind)
    // Return a partially prerendered page (one with `postponed` state) even if `isFallback` does not match. During a
    // navigation, Next.js requests a route's fallback page as if it were an ordinary page.
    return page?.isFallback === isFallback || page?.value?.postponed !== undefined ? page : undefined
  }

  /** Returns the prerendered page as a cache hit, or undefined if Next.js must render the page. */
  async serve(page: BuiltPage): Promise<BuiltHit | undefined> {
    const { value, lastModified, path, wasOutdated } = page
    const { freshness, start } = wasOutdated
      ? { freshness: 'gone', start: undefined }
      : await this.#record.check([pageTagOf(path), ...tagsOf(value)])
    if (freshness === 'gone') await this.retire(page)
    if (isEmptyShell(page)) return { value: this.#shell(page, freshness === 'fresh'), isStale: false, start }
    if (freshness === 'fresh' || freshness === 'stale')
      return { value: { value, lastModified }, isStale: freshness === 'stale', start }
    if (value !== null) return undefined
    // Force a render with `lastModified: -1`. After a plain miss, Next.js would reuse the build's "not found" result.
    return { value: { value, lastModified: -1 }, isStale: false, start: await this.#results.begin() }
  }

  /** Marks the prerendered page as outdated, so that it is never served again. */
  async retire({ path }: BuiltPage): Promise<void> {
    if (this.#record.retire(pageTagOf(path))) await this.#files?.noteOutdated(path)
  }

  #shell({ value, lastModified, revalidate }: BuiltPage, isFresh: boolean): IncrementalEntry {
    const nowMs = this.#ports.timeOriginMs + this.#ports.clock.monotonicMs()
    const isYoung = typeof revalidate !== 'number' || nowMs < lastModified + revalidate * 1000
    return { value: isFresh && isYoung ? value : withoutData(value), lastModified: nowMs }
  }
}

export function isEmptyShell({ value, isFallback }: BuiltPage): boolean {
  return isFallback && value?.html === '' && value.postponed !== undefined
}

function withoutData(shell: IncrementalValue): IncrementalValue {
  if (shell?.postponed === undefined) return shell
  const { postponed, segmentData = [] } = shell
  const stateEnd = postponed.indexOf(':') + 1 + Number.parseInt(postponed, 10)
  return {
    ...shell,
    postponed: `${postponed.slice(0, stateEnd)}null`,
    segmentData: new Map([...segmentData].filter(([name]) => name === TREE)),
  }
}
