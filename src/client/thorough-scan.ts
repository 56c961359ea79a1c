/** A scan that leaves nothing out: it asks the primaries, and lists stale entries and keys that are being loaded, too. */

import { ReadCode } from '../wire/operations.ts'
import { ScanCall } from './calls/partition-calls.ts'
import type { RegionCalls } from './many-keys.ts'
import type { ScanOptions } from './options.ts'
import { type FetchPage, Scan } from './scan.ts'

/** @param versionMin nodes of an older protocol version fail the scan. Before version 6 they list fresh entries only */
export function thoroughScan(
  { starter, region }: RegionCalls,
  method: 'scan' | 'reencrypt',
  pattern: string,
  options: ScanOptions | undefined,
  versionMin: number,
): Scan {
  const { core } = starter
  const fetch: FetchPage = (partition, bucket, bytes, bytesMax) =>
    starter.start(method, undefined, options, (own) => {
      const budget = core.budget(own)
      return new ScanCall(region, partition, bucket, bytesMax, bytes, ReadCode.primary, budget, method, {
        versionMin,
      })
    })
  return new Scan(region, () => region.group(core.router.topology), fetch, pattern, options)
}
