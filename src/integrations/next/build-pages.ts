/**
 * Serves the pages of the build until they are invalidated or rendered anew. Next.js itself decides when they are too old.
 *
 * The fallback shell of a route that awaits its `params` outside of Suspense is empty. Only `next build` may render such a
 * shell: at run time Next.js fails the request instead. So an empty shell never ends. It only loses the data in it.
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
  /** Undefined while the cluster is away. */
  readonly start: Start | undefined
}

/** The segment that has the structure of a route, and no data. */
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

  /** No page is found before this call. */
  open(build: string, context: HandlerContext): void {
    if (context.fs === undefined) return
    this.#files ??= new BuildFiles(context.fs, context)
    this.#record.follow(build)
  }

  /** See `BuildFiles.secret`. */
  async secret(): Promise<string | undefined> {
    return this.#files?.secret()
  }

  /** An instance invalidates the tags. */
  note(tags: readonly string[], durations: Durations | undefined): void {
    this.#record.note(tags, durations)
  }

  async find(key: string, { kind, isFallback = false }: GetContext): Promise<BuiltPage | undefined> {
    const page = await this.#files?.page(key, kind)
    // A navigation reads the shell of its route like a page.
    return page?.isFallback === isFallback || page?.value?.postponed !== undefined ? page : undefined
  }

  /** Undefined if Next.js has to render the page. */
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
    // After a miss Next.js would look up that the build has not found this page. With -1 it renders.
    return { value: { value, lastModified: -1 }, isStale: false, start: await this.#results.begin() }
  }

  /** The page is never served again. */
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
