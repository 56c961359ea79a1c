/** Defines the options and the progress report of a warming run, and validates the options. */

import { checkTag, listOfTags } from '../client/calls/mutation.ts'
import type { LoaderOfMany } from '../client/loading/load-options.ts'
import { checkRoles } from '../client/operations/set.ts'
import { parseGraceMs, parseTtlMs, type SetOptions } from '../client/options/client-options.ts'
import { invalidArgument } from '../kernel/errors.ts'
import { checkFlag, checkType, integerIn, numberIn, refuseUnknown } from '../kernel/option-checks.ts'
import { Throttle } from '../kernel/timing/throttle.ts'

export type Items<T> = Iterable<T> | AsyncIterable<T>

/** An async iterable whose number of items is known in advance. */
export class CountedItems<T> implements AsyncIterable<T> {
  readonly size: number
  readonly #items: AsyncIterator<T>

  constructor(items: AsyncIterator<T>, size: number) {
    this.#items = items
    this.size = size
  }

  [Symbol.asyncIterator](): AsyncIterator<T> {
    return this.#items
  }
}

/**
 * The rows or keys to warm, or a function that returns them. The function's `signal` aborts when the run stops, so pass
 * it to the database query.
 */
export type WarmSource<T> =
  Items<T> | ((context: { readonly signal: AbortSignal }) => Items<T> | PromiseLike<Items<T>>)

/**
 * The options of a warming run. They select one of three modes:
 * - With `load`, the source yields keys, and the loader fetches their values.
 * - With `key` but without `load`, the source yields rows, which are stored.
 * - With neither option, the source yields keys, which are only read. A region that has a `store` then loads the
 *   missing values itself.
 */
export interface WarmOptions<T, V = unknown>
  extends Pick<SetOptions, 'ttl' | 'grace' | 'accessControl' | 'encryption'> {
  /** Returns the cache key for an item of the source. */
  readonly key?: (item: T) => string
  /** Returns the value to store for a row, or `undefined` to skip the row. By default, the row itself is stored. */
  readonly value?: (row: T) => V | undefined
  /** Loads the values of the keys that are missing, as the loader of `getOrSetMany` does. */
  readonly load?: LoaderOfMany<V>
  /** Whether to reload keys that already have an entry. Requires `load` or a region with a store. Default false. */
  readonly refresh?: boolean
  /**
   * The tags for all entries. If the source yields rows, this can also be a function that returns the tags of each row.
   */
  readonly tags?: string | readonly string[] | ((row: T) => string | readonly string[])
  /**
   * The maximum fraction, 0 to 1, by which each time to live is randomly shortened. The default is 0.1, unless a region
   * with a store sets its own `ttlJitter`.
   */
  readonly ttlJitter?: number
  /** The maximum number of items in a batch, and so in one call of `load`: 1 to 1,024. Default 1,000. */
  readonly batchSize?: number
  /** The maximum number of batches in flight, 1 to 32. Default 4. */
  readonly concurrency?: number
  /** The maximum number of items per second, at least 1. By default, there is no limit. */
  readonly rate?: number
  /**
   * The expected number of items, used to estimate the remaining time. Defaults to the size of the source if that is an
   * array, Set or Map.
   */
  readonly total?: number
  /** Receives the progress once per second and at the end of the run, even if the run fails. */
  readonly onProgress?: (progress: WarmProgress) => void
  /** Stops the run, which then rejects with ABORTED. Entries that were already stored stay in the cache. */
  readonly signal?: AbortSignal
}

export interface WarmProgress {
  readonly stored: number
  /**
   * The number of items that were skipped because the key already had an entry, was changed or invalidated since its
   * value was read, or has no value.
   */
  readonly skipped: number
  /**
   * The number of items that could not be stored, for example because the key is invalid, or the value is too large or
   * does not fit the schema.
   */
  readonly failed: number
  /** The keys and errors of the first 10 failed items. */
  readonly failures: readonly { readonly key: string; readonly error: unknown }[]
  /** The total number of items, or undefined if it is not known. */
  readonly total: number | undefined
  /** Items per second since the start. */
  readonly perSecond: number
  /** The estimated remaining time. It is undefined before the first item is done, and if `total` is unknown. */
  readonly remainingMs: number | undefined
  /** Whether the run has processed all its items. */
  readonly complete: boolean
}

/** The validated options of a warming run. All runs of a job share one plan, and therefore one rate limit. */
export interface Plan<T> {
  readonly options: WarmOptions<T>
  readonly kind: 'rows' | 'load' | 'read'
  /** The write options that apply to every entry, apart from the time to live. */
  readonly entry: Pick<SetOptions, 'grace' | 'tags' | 'accessControl' | 'encryption'>
  readonly ttlJitter: number
  readonly batchSize: number
  readonly concurrency: number
  readonly throttle: Throttle
  /** Sends the entries of these keys to other sites. If this is set, the run calls it instead of reading the keys. */
  readonly copy?: (
    keys: string[],
    signal: AbortSignal,
  ) => Promise<{ readonly sent: number; readonly dropped: number }>
}

const ENTRY_OPTIONS = ['ttl', 'grace', 'tags', 'accessControl', 'encryption'] as const
const FUNCTIONS = ['key', 'value', 'load', 'onProgress'] as const
const RUN_OPTIONS = ['refresh', 'ttlJitter', 'batchSize', 'concurrency', 'rate', 'total', 'signal'] as const
/**
 * With a rate limit, each second's items are split into at least this many batches, to smooth the load on the database.
 */
const BATCHES_PER_SECOND = 10

/**
 * Validates the options of a warming run, and fills in the defaults.
 * @param method the name of the calling method, for error messages
 * @param others the names of additional options that this method accepts
 * @throws CacheError INVALID_ARGUMENT that names the invalid option
 */
export function planOf<T>(options: WarmOptions<T>, method: string, others: readonly string[] = []): Plan<T> {
  if (typeof options !== 'object' || options === null)
    throw invalidArgument(`the options of ${method} must be an object`)
  refuseUnknown(options, [...others, ...FUNCTIONS, ...ENTRY_OPTIONS, ...RUN_OPTIONS], method)
  for (const name of FUNCTIONS) if (options[name] !== undefined) checkType(options[name], name, 'function')
  const { ttl, grace, tags, accessControl, encryption, rate, total, signal } = options
  checkFlag(options.refresh, 'refresh')
  if (ttl !== undefined) parseTtlMs(ttl)
  if (grace !== undefined) parseGraceMs(grace)
  if (rate !== undefined) numberIn(rate, 'rate', 1)
  if (total !== undefined) integerIn(total, 'total', 0)
  if (signal !== undefined && typeof signal?.addEventListener !== 'function')
    throw invalidArgument('signal must be an AbortSignal')
  const batchSize = integerIn(options.batchSize ?? 1000, 'batchSize', 1, 1024)
  if (options.load !== undefined) {
    // `getOrSetMany` would load the values despite these mistakes, and store nothing.
    if (typeof tags !== 'function') listOfTags(tags ?? []).forEach(checkTag)
    if (accessControl !== undefined) checkRoles(accessControl)
  }
  return {
    options,
    kind: kindOf(options),
    entry: {
      ...(grace === undefined ? {} : { grace }),
      ...(tags === undefined || typeof tags === 'function' ? {} : { tags }),
      ...(accessControl === undefined ? {} : { accessControl }),
      ...(encryption === undefined ? {} : { encryption }),
    },
    ttlJitter: numberIn(options.ttlJitter ?? 0.1, 'ttlJitter', 0, 1),
    batchSize: rate === undefined ? batchSize : Math.min(batchSize, Math.ceil(rate / BATCHES_PER_SECOND)),
    concurrency: integerIn(options.concurrency ?? 4, 'concurrency', 1, 32),
    throttle: new Throttle(rate ?? 0),
  }
}

/**
 * Determines from the options whether the run stores rows, loads keys or only reads keys. Throws if an option would
 * have no effect in that mode.
 */
function kindOf<T>(options: WarmOptions<T>): Plan<T>['kind'] {
  const kind = options.load !== undefined ? 'load' : options.key !== undefined ? 'rows' : 'read'
  if (kind === 'rows' && options.refresh === true)
    throw invalidArgument(
      'refresh needs the option load: a row that is read already may be older than the entry',
    )
  if (kind !== 'rows' && (options.value !== undefined || typeof options.tags === 'function'))
    throw invalidArgument('value, and tags as a function, are for rows: give the option key, and no load')
  const ignored = kind === 'read' ? ENTRY_OPTIONS.find((name) => options[name] !== undefined) : undefined
  if (ignored !== undefined)
    throw invalidArgument(
      `${ignored} needs the option key for a source of rows, or load for a source of keys`,
    )
  return kind
}

/** Checks that `items` is a sync or async iterable other than a string. @throws CacheError INVALID_ARGUMENT */
export function checkItems<T>(items: Items<T>): Items<T> {
  if (
    typeof items === 'object' &&
    items !== null &&
    (Symbol.iterator in items || Symbol.asyncIterator in items)
  )
    return items
  throw invalidArgument(
    'a source is an array, an iterable or an async iterable, or a function that returns one; for a query write () => query',
  )
}
