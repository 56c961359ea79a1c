/**
 * Implements `removeOldVersions`. An entry with an older schema version is rewritten if the region's `migrate` option
 * can convert it, and deleted otherwise. Entries without a version may belong to other code, and are never deleted.
 */

import { invalidArgument } from '../../kernel/errors.ts'
import { Codec } from '../../wire/operations.ts'
import type { RegionCalls } from '../calls/region-calls.ts'
import { replicationOf } from '../calls/replication.ts'
import type { RegionHandle } from '../calls/target.ts'
import { KeyFetchNeeded } from '../codecs/late-value.ts'
import type { RawValue } from '../codecs/raw-value.ts'
import { ValueMismatch } from '../codecs/value-format.ts'
import { RegionFormat } from '../formats/region-format.ts'
import { durabilityCode } from '../options/client-options.ts'
import type { RemoveOldVersionsOptions } from '../options/methods.ts'
import { scanIncludingStale } from '../searches/thorough-scan.ts'
import { isCounterOrRateLimit, type StoredEntry, Sweep, visitInBatches } from './sweep.ts'

/** How many entries of older versions `removeOldVersions` has changed. */
export interface OldVersions {
  /** The number of entries that were rewritten in the current version. */
  readonly migrated: number
  readonly deleted: number
}

/** What becomes of an entry. */
type EntryPlan =
  { readonly kind: 'kept' | 'deleted' } | { readonly kind: 'migrated'; readonly value: unknown }

const CONCURRENT_ENTRIES = 64
const METHOD = 'removeOldVersions'

export async function removeOldVersions(
  calls: RegionCalls,
  options: RemoveOldVersionsOptions | undefined,
): Promise<OldVersions> {
  const { core, region } = calls
  const { format } = region
  if (!(format instanceof RegionFormat) || format.version === 0)
    throw invalidArgument(`${METHOD} needs a region with a version: region('users', { version: 'v2' })`)
  // Wrong options are reported even if there is nothing to remove.
  durabilityCode(options?.durability)
  replicationOf(options)
  const planDecodingRegion = region.forRegion(region.name, {
    ...format,
    check: (value) => value,
    read: (version, decode) => planOf(format, version, decode),
  })
  const sweep = new Sweep(calls, METHOD, options)
  const migrateOrDelete = async (key: string, entry: StoredEntry): Promise<EntryPlan['kind'] | 'raced'> => {
    if (isCounterOrRateLimit(entry.value)) return 'kept'
    const plan = await decodePlan(calls, planDecodingRegion, key, entry.value)
    if (plan.kind === 'deleted') return (await sweep.delete(key, entry)) ? 'deleted' : 'raced'
    if (plan.kind !== 'migrated') return 'kept'
    // An encrypted value stays encrypted, whatever the client's default is.
    core.values.encodeFor(region, key, plan.value, entry.value.codec === Codec.encrypted ? true : undefined)
    return (await sweep.rewrite(key, entry)) ? 'migrated' : 'raced'
  }
  const counts = { migrated: 0, deleted: 0 }
  await visitInBatches(scanIncludingStale(calls, METHOD, options), CONCURRENT_ENTRIES, async (key) => {
    try {
      const outcome = await sweep.readAndModify(key, (entry) => migrateOrDelete(key, entry))
      if (outcome === 'migrated' || outcome === 'deleted') counts[outcome]++
    } catch (error) {
      throw calls.failure(error, METHOD, key)
    }
  })
  return counts
}

/**
 * Decides what to do with a stored value, after fetching its encryption key if necessary.
 * @param planDecodingRegion a handle of the region whose format returns an EntryPlan instead of the decoded value
 */
async function decodePlan(
  { core }: RegionCalls,
  planDecodingRegion: RegionHandle,
  key: string,
  { codec, bytes }: RawValue,
): Promise<EntryPlan> {
  try {
    return core.values.decode(codec, bytes, 0, bytes.length, true, planDecodingRegion, key) as EntryPlan
  } catch (error) {
    if (error instanceof KeyFetchNeeded) return (error as KeyFetchNeeded<EntryPlan>).fetchKeyAndDecode()
    throw error
  }
}

function planOf(format: RegionFormat, version: number, decode: () => unknown): EntryPlan {
  if (version >= format.version) return { kind: 'kept' }
  try {
    const value = format.migrate(version, decode)
    if (value !== undefined) format.check(value)
    return { kind: 'migrated', value }
  } catch (error) {
    if (error instanceof ValueMismatch) return { kind: version === 0 ? 'kept' : 'deleted' }
    throw error
  }
}
