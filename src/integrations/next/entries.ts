/** The types of the data that Next.js exchanges with its `cacheHandler`. */

/** The output of a render, with its cache tags. */
export interface Result<T> {
  readonly value: T
  readonly tags: readonly string[]
}

/** The revalidation period and the lifetime of an entry, both in seconds. */
export interface CacheControl {
  readonly revalidate: number | false
  readonly expire: number | undefined
}

/** The fields of a Next.js cache value that the handler inspects. `null` represents a page that was not found. */
export type IncrementalValue = {
  readonly kind: string
  readonly headers?: Readonly<Record<string, unknown>> | undefined
  readonly revalidate?: number | false | undefined
  readonly html?: string
  /**
   * The state of a partially prerendered page, in the format `<length of render state>:<render state><cached data>`.
   */
  readonly postponed?: string | undefined
  readonly segmentData?: ReadonlyMap<string, Uint8Array> | undefined
} | null

export interface IncrementalEntry {
  /** The time at which the entry was produced, in milliseconds since the Unix epoch. */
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
