/** The options of a region that has a store, and their validation. */

import { invalidArgument } from '../../kernel/errors.ts'
import { durationIn, integerIn } from '../../kernel/option-checks.ts'
import type { Duration } from '../../kernel/units.ts'
import type { GetOrSetOptions } from '../loading/load-options.ts'
import type { DataStore } from './data-store.ts'
import type { TableStore } from './table-store.ts'

const LOAD_OPTIONS = [
  'ttl',
  'ttlJitter',
  'grace',
  'refreshAhead',
  'earlyExpiration',
  'negativeTtl',
  'softTimeout',
  'returnEarly',
] as const

/** The options shared with `getOrSet` apply to each load. `ttl` and `grace` are also the defaults of writes. */
export interface StoreOptions<V = unknown> extends Pick<GetOrSetOptions, (typeof LOAD_OPTIONS)[number]> {
  /**
   * The database behind the region. Reads load what is missing. Writes reach it if the region was created with `write`.
   */
  readonly store: DataStore<V>
  /** How often pending writes are stored. In each interval, one of the processes does it. Default 5 s. */
  readonly flushInterval?: Duration
  /** The maximum number of keys in one call of the store. Default 500. */
  readonly batchSize?: number
  /**
   * The time limit of one call of the store. After this time, other processes may take over an unfinished
   * write-through. Default 5 s.
   */
  readonly storeTimeout?: Duration
}

export const STORE_OPTIONS: readonly (keyof StoreOptions)[] = [
  'store',
  'flushInterval',
  'batchSize',
  'storeTimeout',
  ...LOAD_OPTIONS,
]

export interface StoreSettings {
  readonly store: TableStore<unknown>
  readonly flushIntervalMs: number
  readonly batchSize: number
  readonly storeTimeoutMs: number
  readonly load: GetOrSetOptions
}

const BATCH_SIZE_MAX = 100_000

/** Undefined if the options name no store. @throws CacheError INVALID_ARGUMENT naming the option */
export function storeSettings(options: Partial<StoreOptions>): StoreSettings | undefined {
  const { store, flushInterval = 5000, batchSize = 500, storeTimeout = 5000 } = options
  if (store === undefined) {
    const misplacedOption = STORE_OPTIONS.find((name) => options[name] !== undefined)
    if (misplacedOption === undefined) return undefined
    throw invalidArgument(`the option ${misplacedOption} of a region needs the option store`)
  }
  if (typeof store?.load !== 'function')
    throw invalidArgument(
      'store must be a DataStore: postgresStore(…), or { load: async (keys) => new Map(…) }',
    )
  return {
    store,
    flushIntervalMs: durationIn(flushInterval, 'flushInterval', '1ms', '1d'),
    batchSize: integerIn(batchSize, 'batchSize', 1, BATCH_SIZE_MAX),
    storeTimeoutMs: durationIn(storeTimeout, 'storeTimeout', '1ms', '1d'),
    load: Object.fromEntries(
      LOAD_OPTIONS.flatMap((name) => (options[name] === undefined ? [] : [[name, options[name]]])),
    ),
  }
}
