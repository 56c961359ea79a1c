/**
 * Helpers for testing replication between sites (linked clusters) that run as real processes. The tests of both
 * transports between sites share these helpers.
 */

import { expect } from 'vitest'
import type { Churn, ChurnOptions } from '../../harness/sites/churn.ts'
import { otherSite, SITE_NAMES, type TwoSites, type TwoSitesOptions } from '../../harness/sites/two-sites.ts'
import { until } from '../runner/patience.ts'

export const SMALL_SITES: Omit<TwoSitesOptions, 'firstPort'> = {
  nodes: 1,
  region: 'linked',
  delayMs: 10,
  setup: () => ({ config: { replication: { partitions: 8 }, regions: { linked: {} } } }),
}

export const CHURN: ChurnOptions = { keys: 300, callsPerSecond: 400, valueBytes: 1_000 }

export function moreCalls(churn: Churn, count = 200): Promise<void> {
  const wanted = churn.calls + count
  return until(() => churn.calls >= wanted, 20)
}

/**
 * Checks for each site that a `set` reaches the other site, and that a `delete` in the other site is replicated back.
 */
export async function expectValuesToTravel(sites: TwoSites): Promise<void> {
  for (const site of SITE_NAMES) {
    const [here, there] = [sites[site].cache, sites[otherSite(site)].cache]
    await here.set(`from:${site}`, { site })
    await expect.poll(() => there.get(`from:${site}`)).toEqual({ site })
    await there.delete(`from:${site}`)
    await expect.poll(() => here.get(`from:${site}`)).toBeUndefined()
  }
}
