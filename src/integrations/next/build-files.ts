/**
 * Reads the pages that `next build` has prerendered to disk, in the form that Next.js expects from a cache handler.
 *
 * The build's files are never changed. Where Next.js would overwrite a page, an empty marker file records that the page
 * is outdated, so that a process on the same disk still knows this after a restart.
 */

import type { IncrementalEntry, IncrementalValue } from './entries.ts'
import { digest, pathOf, routeOf } from './names.ts'
import type { FileSystem, HandlerContext } from './ports.ts'
import { RecentBytes } from './recent.ts'

export interface BuiltPage extends IncrementalEntry {
  readonly path: string
  /** Whether this is a fallback shell: the prerendered part that all pages of a route with parameters share. */
  readonly isFallback: boolean
  /** The revalidation period of a fallback shell, in seconds. */
  readonly revalidate?: number | false | undefined
  readonly wasOutdated: boolean
  readonly bytes: number
}

/** The fields of a Next.js `.meta` file that this module uses. */
interface Meta {
  readonly status?: number
  readonly headers?: Readonly<Record<string, unknown>>
  readonly postponed?: string
  readonly segmentPaths?: readonly string[]
  readonly routeCacheLastModified?: number
  readonly routeCache?: { readonly key: string; readonly isFallback: boolean }
}

/** The fields of prerender-manifest.json that this module uses. */
interface Manifest {
  readonly notFoundRoutes: readonly string[]
  readonly dynamicRoutes: Readonly<Record<string, { readonly fallbackRevalidate?: number | false }>>
  /** The preview settings. This field is deprecated in the releases of Next.js that write preview-props.json. */
  readonly preview?: PreviewProps | undefined
}

interface PreviewProps {
  readonly previewModeId: string
}

export class BuildFiles {
  readonly #fs: FileSystem
  readonly #folder: string
  readonly #mayWrite: boolean
  readonly #pages = new RecentBytes<BuiltPage>()
  #manifest: Promise<Manifest> | undefined
  #preview: PreviewProps | undefined

  constructor(fs: FileSystem, { serverDistDir, flushToDisk, maxMemoryCacheSize }: HandlerContext) {
    this.#fs = fs
    this.#folder = serverDistDir ?? ''
    this.#mayWrite = flushToDisk === true
    this.#pages.bytesMax = maxMemoryCacheSize ?? 0
  }

  /** Returns the prerendered page for the key, or undefined if the build did not produce that page. */
  async page(key: string, kind: string): Promise<BuiltPage | undefined> {
    const page = this.#pages.get(key) ?? (await this.#read(key, kind).catch(() => undefined))
    if (page !== undefined && !this.#pages.has(key)) this.#pages.set(key, page)
    return page
  }

  /** Returns the secret that `res.revalidate` sends in its request header, or undefined if it cannot be read. */
  async secret(): Promise<string | undefined> {
    this.#preview ??= await this.#fs
      .readFile(`${this.#folder}/preview-props.json`, 'utf8')
      .then((text): PreviewProps => JSON.parse(text))
      .catch(async () => (await this.#readManifest()).preview)
      .catch(() => undefined)
    return this.#preview?.previewModeId
  }

  /** Writes a marker file to record that the page is outdated. Does nothing if the disk is not writable. */
  async noteOutdated(path: string): Promise<void> {
    if (this.#mayWrite) await this.#fs.writeFile(this.#noteOf(path), '').catch(() => undefined)
  }

  async #read(key: string, kind: string): Promise<BuiltPage | undefined> {
    const path = pathOf(key)
    if (key.split(/[/\\]/).includes('..')) return undefined
    const isByKey = await this.#isBuiltAt(key).catch(() => false)
    const file = this.#folder + (isByKey ? key : `/${kind === 'PAGES' ? 'pages' : 'app'}${path}`)
    const { notFoundRoutes, dynamicRoutes } = await this.#readManifest()
    const isNotFound = kind === 'PAGES' && notFoundRoutes.includes(routeOf(path))
    const meta: Meta = isNotFound ? {} : JSON.parse(await this.#fs.readFile(`${file}.meta`, 'utf8'))
    // Ignore the file if a different route produced the page with this path.
    if ((meta.routeCache?.key ?? key) !== key) return undefined
    const isFallback = meta.routeCache?.isFallback ?? path in dynamicRoutes
    let bytes = key.length + (meta.postponed?.length ?? 0)
    const read = async (ending: string): Promise<Buffer> => {
      const content = await this.#fs.readFile(file + ending)
      bytes += content.length
      return content
    }
    const value = isNotFound ? null : await readValue(kind, meta, isFallback, read)
    const [{ mtimeMs }, note] = await Promise.all([
      this.#fs.stat(isNotFound ? `${this.#folder}/../BUILD_ID` : `${file}.meta`),
      this.#fs.stat(this.#noteOf(path)).catch(() => undefined),
    ])
    const revalidate = dynamicRoutes[path]?.fallbackRevalidate
    // Avoid a time of 0, which Next.js interprets as now. Some container images set the time of all files to 0.
    const lastModified = Math.max(1, mtimeMs)
    return { path, value, lastModified, isFallback, revalidate, wasOutdated: note !== undefined, bytes }
  }

  /**
   * Returns whether the build wrote this page to a file named after `key`, as builds with `adapterPath` do. A server
   * without ringcache writes files with the same names at run time. Those files contain `routeCacheLastModified`, and
   * are ignored.
   */
  async #isBuiltAt(key: string): Promise<boolean> {
    const meta: Meta = JSON.parse(await this.#fs.readFile(`${this.#folder}${key}.meta`, 'utf8'))
    return meta.routeCacheLastModified === undefined
  }

  #readManifest(): Promise<Manifest> {
    this.#manifest ??= this.#fs.readFile(`${this.#folder}/../prerender-manifest.json`, 'utf8').then(
      (text) => {
        const { notFoundRoutes, dynamicRoutes, preview }: Manifest = JSON.parse(text)
        return { notFoundRoutes, dynamicRoutes, preview }
      },
      (error: unknown) => {
        this.#manifest = undefined
        throw error
      },
    )
    return this.#manifest
  }

  /**
   * Returns the path of the file that marks a page as outdated. The file lasts until the next build empties the folder.
   */
  #noteOf(path: string): string {
    return `${this.#folder}/ringcache-outdated-${digest(path)}`
  }
}

async function readValue(
  kind: string,
  { status, headers, postponed, segmentPaths }: Meta,
  isFallback: boolean,
  read: (ending: string) => Promise<Buffer>,
): Promise<IncrementalValue> {
  const common = { kind, status, headers }
  if (kind === 'APP_ROUTE') return Object.assign(common, { body: await read('.body') })
  const html = String(await read('.html'))
  if (kind === 'PAGES')
    return Object.assign(common, {
      html,
      pageData: isFallback ? {} : JSON.parse(String(await read('.json'))),
    })
  const segments = segmentPaths?.map(
    async (name) => [name, await read(`.segments${name}.segment.rsc`)] as const,
  )
  const segmentData = segments && new Map(await Promise.all(segments))
  const rscData = isFallback || postponed !== undefined ? undefined : await read('.rsc')
  return Object.assign(common, { html, postponed, segmentData, rscData })
}
