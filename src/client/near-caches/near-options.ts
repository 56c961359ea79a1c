/** The option `nearCache` of `connect`. */

import { invalidArgument } from '../../kernel/errors.ts'
import { durationIn, integerIn, oneOf, refuseUnknown } from '../../kernel/option-checks.ts'
import { type Bytes, type Duration, parseBytes } from '../../kernel/units.ts'

export interface NearCacheOptions {
  /**
   * Which keys the near cache holds: `'all'` keys that are read, or only keys that their node finds `'hot'`, which
   * takes about 1,000 reads per minute. Default `'all'`.
   */
  readonly keys?: 'all' | 'hot'
  /** The maximum number of entries per region. Default 10,000. */
  readonly maxEntries?: number
  /** The maximum memory per region, estimated from the size of keys and values. Default 64 MB. */
  readonly maxBytes?: Bytes
  /**
   * A hit returns a value that was current at most this long ago, whatever happens to the network, the nodes or this
   * process. Default 5 s.
   */
  readonly maxStaleness?: Duration
  /**
   * What becomes of an entry that somebody changes: `'invalidate'` drops it, `'update'` replaces it by the new value,
   * if that is small. Default `'invalidate'`.
   */
  readonly mode?: 'invalidate' | 'update'
  /**
   * What a hit returns. With `'copy'`, each caller gets its own copy. With `'frozen'`, all callers share one frozen
   * object. With `'shared'`, they share one object that the application must not change. Default `'copy'`.
   */
  readonly values?: 'copy' | 'frozen' | 'shared'
}

/** Validated NearCacheOptions with all defaults. */
export interface NearSettings {
  readonly isHotOnly: boolean
  readonly entriesMax: number
  readonly bytesMax: number
  readonly stalenessMs: number
  /** Whether the mode is `'update'`, in which nodes send the new value of a changed key. */
  readonly takesValues: boolean
  readonly values: 'copy' | 'frozen' | 'shared'
}

const OPTION_NAMES: readonly (keyof NearCacheOptions)[] = [
  'keys',
  'maxEntries',
  'maxBytes',
  'maxStaleness',
  'mode',
  'values',
]
const ENTRIES_DEFAULT = 10_000
const BYTES_DEFAULT = 64 * 1024 * 1024

/** @throws CacheError INVALID_ARGUMENT naming the option. */
export function resolveNearCache(
  option: boolean | 'hot' | NearCacheOptions | undefined,
): NearSettings | undefined {
  if (option === undefined || option === false) return undefined
  const options: unknown = option === true ? {} : option === 'hot' ? { keys: option } : option
  if (typeof options !== 'object' || options === null || Array.isArray(options))
    throw invalidArgument(
      "nearCache must be true, false or options, such as { maxStaleness: '1s' }, or 'hot'",
    )
  refuseUnknown(options, OPTION_NAMES, 'nearCache')
  const {
    keys = 'all',
    maxEntries = ENTRIES_DEFAULT,
    maxBytes = BYTES_DEFAULT,
    maxStaleness = '5s',
    mode = 'invalidate',
    values = 'copy',
  } = options as NearCacheOptions
  const isHotOnly = oneOf(keys, 'nearCache.keys', ['all', 'hot']) === 'hot'
  const takesValues = oneOf(mode, 'nearCache.mode', ['invalidate', 'update']) === 'update'
  if (isHotOnly && takesValues)
    throw invalidArgument("a near cache of hot keys reads a changed key again: leave out mode: 'update'")
  const bytesMax = parseBytes(maxBytes, 'nearCache.maxBytes')
  if (bytesMax === 0)
    throw invalidArgument(
      "nearCache.maxBytes is 0; give a size such as '64mb', or leave out nearCache for none",
    )
  return {
    isHotOnly,
    entriesMax: integerIn(maxEntries, 'nearCache.maxEntries', 1, 10_000_000),
    bytesMax,
    stalenessMs: durationIn(maxStaleness, 'nearCache.maxStaleness', '10ms', '24h'),
    takesValues,
    values: oneOf(values, 'nearCache.values', ['copy', 'frozen', 'shared']),
  }
}

let hasWarned = false

/** Warns once that `peek` has no near cache to look in. Otherwise the mistake would look like a cold cache. */
export function warnWithoutNearCache(): void {
  if (hasWarned) return
  hasWarned = true
  process.emitWarning(
    'peek finds nothing, because this client has no near cache: connect with { nearCache: true }',
    { type: 'CacheWarning', code: 'RINGCACHE_NO_NEAR_CACHE' },
  )
}
