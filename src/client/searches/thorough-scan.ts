/**
 * An ordinary scan lists only fresh entries, and may ask a follower that lags. Deleting or rewriting entries must miss
 * no key, so these scans ask the primaries, and also list stale entries and keys that are being loaded.
 */

import { DurabilityCode, ReadCode } from '../../wire/operations.ts'
import type { RegionCalls } from '../calls/region-calls.ts'
import type { ScanOptions } from '../options/client-options.ts'
import { createPageFetcher, encodePattern, type FetchPage, SCAN_BUCKETS, Scan } from './scan.ts'
import { partitionsWithKeys } from './search.ts'

/** Scans all matching keys, for a pass over the region such as `reencrypt`. */
export function scanIncludingStale(
  calls: RegionCalls,
  method: string,
  options: (ScanOptions & { readonly pattern?: string }) | undefined,
): Scan {
  const fetch = createPageFetcher(calls, method, options, { readKind: ReadCode.primary })
  return new Scan(calls, fetch, options?.pattern ?? '*', options)
}

/**
 * Yields the matching keys for a deletion. A missed key would survive, so the reads are linearizable unless the
 * durability is 'one' (R124). Only partitions with matching keys are read.
 */
export async function* keysToDelete(calls: RegionCalls, pattern: string): AsyncGenerator<string> {
  const { core, region, defaults } = calls
  const encodedPattern = encodePattern(region.prefix, pattern)
  const matchingPartitions = new Set(
    await partitionsWithKeys(calls, 'scan', encodedPattern, defaults.durability),
  )
  const durability = defaults.durability || DurabilityCode[region.record(core.router.topology).durability]
  const readKind = durability === DurabilityCode.one ? ReadCode.primary : ReadCode.linearizable
  const fetchFromNode = createPageFetcher(calls, 'scan', undefined, { readKind })
  const fetch: FetchPage = async (partition, ...rest) =>
    matchingPartitions.has(partition)
      ? fetchFromNode(partition, ...rest)
      : { nextBucket: SCAN_BUCKETS, keys: [] }
  yield* new Scan(calls, fetch, pattern, undefined)
}
