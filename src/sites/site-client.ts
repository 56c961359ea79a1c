/**
 * Gives a synchronizer access to all keys of a region in one cluster, ignoring the key prefix and value format of the
 * application's client.
 */

import type { Cache } from '../client/cache.ts'
import { CacheClient } from '../client/cache-client.ts'
import { RegionCalls } from '../client/calls/region-calls.ts'
import { RegionHandle } from '../client/calls/target.ts'
import type { ClientCore } from '../client/client-core.ts'
import type { CallOptions } from '../client/options/client-options.ts'
import { refuseOtherVersion } from '../client/other-package.ts'
import { describeSiteOperation, type SiteOperation } from '../client/sites/site-call.ts'
import { invalidArgument } from '../kernel/errors.ts'
import { type Backoff, backoffMs } from '../kernel/timing/backoff.ts'
import { sleep } from '../kernel/timing/sleep.ts'
import { isLinked, type RegionSites, type SiteMember } from '../topology/sites.ts'
import type { Origin } from '../wire/site-changes.ts'

/** The options for calls that may go to another site, and therefore need a long timeout. */
export const REMOTE_CALL_OPTIONS: CallOptions = { timeout: 10_000 }
const RETRY: Backoff = { firstMs: 20, maxMs: 1000 }

/** The sites that share a region, and which of these sites this cluster is. */
export interface Membership {
  readonly sites: RegionSites
  readonly self: SiteMember
  readonly origin: Origin
}

/** The services that all components of a running synchronizer share. */
export interface Services {
  /** The core of the local site's client. The synchronizer uses its clock and timers for all work. */
  readonly core: ClientCore
  readonly signal: AbortSignal
  /** Reports an error to the application. Never throws. */
  report(error: unknown): void
}

export class SiteClient {
  readonly core: ClientCore
  readonly calls: RegionCalls

  /** @throws CacheError INVALID_ARGUMENT if `cache` is not a ringcache client */
  constructor(cache: Cache, region: string) {
    this.core = clientOf(cache).core
    this.calls = new RegionCalls(this.core, new RegionHandle(region, ''))
  }

  /**
   * The sites that share the region, and which of them this cluster is. Undefined while the region is unknown or has no
   * other sites.
   */
  get membership(): Membership | undefined {
    const { router } = this.core
    const { region } = this.calls
    if (!router.hasTopology) return undefined
    const { topology } = router
    const record = topology.regions.find(({ name }) => name === region.name)
    const sites = record?.sites
    if (record === undefined || !isLinked(sites)) return undefined
    const self = sites.members.find(({ name }) => name === sites.site)
    const { partitionCount } = region.group(topology)
    const { clusterId } = topology
    return (
      self && { sites, self, origin: { site: self.id, clusterId, regionId: record.regionId, partitionCount } }
    )
  }

  ask<T>(what: SiteOperation<T>, options?: CallOptions): Promise<T> {
    return this.calls.request(describeSiteOperation(this.calls.region, what), options)
  }

  /**
   * Groups items by primary node. `streamOf` returns an item's stream of changes, which determines the partition and
   * thus the primary.
   */
  byPrimary<T>(items: Iterable<T>, streamOf: (item: T) => number): T[][] {
    const { router } = this.core
    if (!router.hasTopology) return [[...items]]
    const { firstPartition, partitionCount } = this.calls.region.group(router.topology)
    const primaryOf = (item: T): number | undefined =>
      router.topology.partitions[firstPartition + (streamOf(item) % partitionCount)]?.primary
    return [...Map.groupBy(items, primaryOf).values()]
  }
}

/** Narrows `cache` to `CacheClient`. @throws CacheError INVALID_ARGUMENT for any other object */
export function clientOf<V>(cache: Cache<V>): CacheClient<V> {
  if (cache instanceof CacheClient) return cache
  refuseOtherVersion(cache, 'the synchronizer of sites')
  throw invalidArgument('give a client that `connect` has returned, or one of its regions')
}

/** Sleeps for `ms`, but resolves early if the signal aborts. */
export function rest({ core, signal }: Pick<Services, 'core' | 'signal'>, ms: number): Promise<void> {
  return sleep(core.scheduler, ms, signal).catch(() => {})
}

/** Reports a failure, and waits before the next attempt. */
export function reportAndBackOff(services: Services, error: unknown, failures: number): Promise<void> {
  if (!services.signal.aborted) services.report(error)
  return rest(services, backoffMs(RETRY, failures, services.core.random))
}

/** Retries `attempt` with backoff until it succeeds. @returns its result, or undefined once the signal has aborted */
export async function persist<T>(services: Services, attempt: () => Promise<T>): Promise<T | undefined> {
  for (let failures = 0; !services.signal.aborted; failures++) {
    try {
      return await attempt()
    } catch (error) {
      await reportAndBackOff(services, error, failures)
    }
  }
  return undefined
}
