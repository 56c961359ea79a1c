/** Scans that leave nothing out: they ask the primaries, and list stale entries and keys that are being loaded, too. */

import { DurabilityCode, ReadCode } from '../../wire/operations.ts'
import { SCAN_BUCKETS, ScanCall } from '../calls/partition-calls.ts'
import type { RegionCalls } from '../operations/many-keys.ts'
import type { ScanOptions } from '../options/client-options.ts'
import { encodePattern, type FetchPage, Scan } from './scan.ts'
import { partitionsWithKeys } from './search.ts'

/** All keys, for `reencrypt`. @param versionMin nodes of an older protocol version fail the scan */
export function thoroughScan(
  calls: RegionCalls,
  pattern: string,
  options: ScanOptions | undefined,
  versionMin: number,
): Scan {
  return scanWith(calls, pages(calls, 'reencrypt', ReadCode.primary, options, versionMin), pattern, options)
}

/**
 * The keys that match, for a caller who deletes them and relies on the absence of all others (R124). Only partitions that
 * have some are read. Nodes before protocol version 6 list fresh entries only.
 */
export async function* keysToDelete(calls: RegionCalls, pattern: string): AsyncGenerator<string> {
  const { starter, region, defaults } = calls
  const wanted = encodePattern(region.prefix, pattern)
  const found = new Set(await partitionsWithKeys(calls, 'scan', wanted, defaults.durability))
  const durability =
    defaults.durability || DurabilityCode[region.record(starter.core.router.topology).durability]
  const readKind = durability === DurabilityCode.one ? ReadCode.primary : ReadCode.linearizable
  const read = pages(calls, 'scan', readKind, undefined, 0)
  const fetch: FetchPage = async (partition, ...rest) =>
    found.has(partition) ? read(partition, ...rest) : { nextBucket: SCAN_BUCKETS, keys: [] }
  yield* scanWith(calls, fetch, pattern, undefined)
}

function pages(
  { starter, region }: RegionCalls,
  method: 'scan' | 'reencrypt',
  readKind: number,
  options: ScanOptions | undefined,
  versionMin: number,
): FetchPage {
  return (partition, bucket, bytes, bytesMax) =>
    starter.start(method, undefined, options, (own) => {
      const budget = starter.core.budget(own)
      return new ScanCall(region, partition, bucket, bytesMax, bytes, readKind, budget, method, {
        versionMin,
      })
    })
}

function scanWith(
  { starter, region }: RegionCalls,
  fetch: FetchPage,
  pattern: string,
  options: ScanOptions | undefined,
): Scan {
  return new Scan(region, () => region.group(starter.core.router.topology), fetch, pattern, options)
}
