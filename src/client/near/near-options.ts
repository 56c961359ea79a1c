/** The option `nearCache` of `connect`. */

import { invalidArgument } from '../../kernel/errors.ts'
import { type Bytes, type Duration, parseBytes, parseDurationMs } from '../../kernel/units.ts'

export interface NearCacheOptions {
  /**
   * Which keys are kept: `'all'` that are read, or only those that their node finds `'hot'`, from about 1,000 reads per minute
   * on. Default `'all'`.
   */
  readonly keys?: 'all' | 'hot'
  /** Most entries of each region. Default 10,000. */
  readonly maxEntries?: number
  /** Most memory for the entries of each region, estimated from the size of keys and values. Default 64 MB. */
  readonly maxBytes?: Bytes
  /**
   * How old an answer may be, whatever happens to the network, the nodes or this process: at least as long ago it was
   * current. Default 5 s.
   */
  readonly maxStaleness?: Duration
  /**
   * What becomes of an entry that somebody changes: `'invalidate'` drops it, `'update'` replaces it by the new value, if
   * that is small. Default `'invalidate'`.
   */
  readonly mode?: 'invalidate' | 'update'
  /**
   * What a hit returns: `'copy'` an own copy, `'frozen'` one object for all, which can't be changed, `'shared'` one object
   * for all, which the application must not change. Default `'copy'`.
   */
  readonly values?: 'copy' | 'frozen' | 'shared'
}

/** Validated NearCacheOptions with all defaults. */
export interface NearSettings {
  readonly isHotOnly: boolean
  readonly entriesMax: number
  readonly bytesMax: number
  readonly stalenessMs: number
  readonly takesValues: boolean
  readonly values: 'copy' | 'frozen' | 'shared'
}

const OPTIONS: readonly (keyof NearCacheOptions)[] = [
  'keys',
  'maxEntries',
  'maxBytes',
  'maxStaleness',
  'mode',
  'values',
]
const ENTRIES_DEFAULT = 10_000
const BYTES_DEFAULT = 64 * 1024 * 1024
const STALENESS_DEFAULT_MS = 5_000
const STALENESS_MIN_MS = 10
const STALENESS_MAX_MS = 86_400_000

/** @throws CacheError INVALID_ARGUMENT naming the option. */
export function resolveNearCache(given: boolean | 'hot' | NearCacheOptions | undefined): NearSettings | undefined {
  if (given === undefined || given === false) return undefined
  const options: unknown = given === true ? {} : given === 'hot' ? { keys: given } : given
  if (typeof options !== 'object' || options === null || Array.isArray(options))
    throw invalidArgument("nearCache must be true, false, 'hot' or options, such as { maxStaleness: '1s' }")
  for (const [name, value] of Object.entries(options)) {
    if (value !== undefined && !(OPTIONS as readonly string[]).includes(name))
      throw invalidArgument(
        `nearCache has no option ${JSON.stringify(name)}; there are: ${OPTIONS.join(', ')}`,
      )
  }
  const { keys = 'all', maxEntries = ENTRIES_DEFAULT, maxBytes, mode, values = 'copy' } = options as NearCacheOptions
  if (!Number.isSafeInteger(maxEntries) || maxEntries < 1 || maxEntries > 10_000_000)
    throw invalidArgument(`nearCache.maxEntries is ${maxEntries}; give a count from 1 to 10,000,000`)
  if (mode !== undefined && mode !== 'invalidate' && mode !== 'update')
    throw invalidArgument(`nearCache.mode is ${JSON.stringify(mode)}; give 'invalidate' or 'update'`)
  if (keys !== 'all' && keys !== 'hot')
    throw invalidArgument(`nearCache.keys is ${JSON.stringify(keys)}; give 'all' or 'hot'`)
  if (keys === 'hot' && mode === 'update')
    throw invalidArgument("a near cache of hot keys reads a changed key again: leave out mode: 'update'")
  if (values !== 'copy' && values !== 'frozen' && values !== 'shared')
    throw invalidArgument(`nearCache.values is ${JSON.stringify(values)}; give 'copy', 'frozen' or 'shared'`)
  const bytesMax = maxBytes === undefined ? BYTES_DEFAULT : parseBytes(maxBytes, 'nearCache.maxBytes')
  if (bytesMax === 0)
    throw invalidArgument(
      "nearCache.maxBytes is 0; give a size such as '64mb', or leave out nearCache for none",
    )
  return {
    isHotOnly: keys === 'hot',
    entriesMax: maxEntries,
    bytesMax,
    stalenessMs: parseStalenessMs((options as NearCacheOptions).maxStaleness, 'nearCache.maxStaleness'),
    takesValues: mode === 'update',
    values,
  }
}

function parseStalenessMs(given: Duration | undefined, what: string): number {
  if (given === undefined) return STALENESS_DEFAULT_MS
  const ms = parseDurationMs(given, what)
  if (ms < STALENESS_MIN_MS || ms > STALENESS_MAX_MS)
    throw invalidArgument(`${what} is ${JSON.stringify(given)}; give '10ms' to '24h'`)
  return ms
}

let isWarned = false

/** `peek` finds nothing in a client without a near cache, which looks like a cache that is always cold. */
export function warnWithoutNearCache(): void {
  if (isWarned) return
  isWarned = true
  process.emitWarning(
    'peek finds nothing, because this client has no near cache: connect with { nearCache: true }',
    { type: 'CacheWarning', code: 'RINGCACHE_NO_NEAR_CACHE' },
  )
}
