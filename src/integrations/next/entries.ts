/** What Next.js and its `cacheHandler` exchange. */

/** What a render has made. */
export interface Result<T> {
  readonly value: T
  readonly tags: readonly string[]
}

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
  readonly html?: string
  /** `LENGTH:`, a state of that length, and cached data. */
  readonly postponed?: string | undefined
  readonly segmentData?: ReadonlyMap<string, Uint8Array> | undefined
} | null

export interface IncrementalEntry {
  /** Milliseconds since the Unix epoch. */
  readonly lastModified: number
  readonly value: IncrementalValue
  readonly cacheControl?: CacheControl | undefined
}

export interface GetContext {
  readonly kind: string
  readonly isFallback?: boolean | undefined
  readonly tags?: readonly string[] | undefined
  readonly softTags?: readonly string[] | undefined
  readonly revalidate?: number | false | undefined
}

export interface SetContext {
  readonly kind?: string | undefined
  readonly isFallback?: boolean | undefined
  readonly fetchCache?: boolean | undefined
  readonly tags?: readonly string[] | undefined
  readonly cacheControl?: CacheControl | undefined
}
