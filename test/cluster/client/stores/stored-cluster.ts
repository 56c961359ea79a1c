import type { Cache, StoredCache } from '../../../../src/client/cache.ts'
import type { StoreError } from '../../../../src/client/connection/connection-status.ts'
import type { ConnectOptions } from '../../../../src/client/options/client-options.ts'
import type { RegionOptions } from '../../../../src/client/options/region-options.ts'
import type { StoreOptions } from '../../../../src/client/stores/store-options.ts'
import type { BootstrapRegion } from '../../../../src/control/node-options.ts'
import type { TestClusterOptions } from '../../../../src/testing/index.ts'
import { type ClientOnCluster, openOwnCluster } from '../../../support/clients/client-on-cluster.ts'
import { WatchedStore } from '../../../support/databases/watched-store.ts'
import { sized } from '../../../support/runner/test-size.ts'

export interface Setup {
  readonly region?: Partial<BootstrapRegion>
  readonly rows?: Record<string, unknown>
  readonly options?: RegionOptions & Partial<StoreOptions>
  readonly connect?: ConnectOptions
  readonly cluster?: TestClusterOptions
}

export interface Stored extends ClientOnCluster {
  readonly store: WatchedStore
  readonly errors: readonly StoreError[]
  readonly users: StoredCache
  /** A handle for the same region without the store, which reads and evicts only the cached copies. */
  readonly copies: Cache
}

/**
 * Starts a cluster with the region `users`, and a client that uses a store for that region. In a quick test run the
 * cluster has one node, unless the test asks for more.
 */
export async function openStored({ region, rows, options, connect, cluster }: Setup = {}): Promise<Stored> {
  const own = await openOwnCluster(connect, {
    nodes: sized(1, 3),
    regions: [{}, { name: 'users', ...region }],
    ...cluster,
  })
  const store = new WatchedStore(rows)
  const errors: StoreError[] = []
  own.cache.on('storeError', (failure) => errors.push(failure))
  return {
    ...own,
    store,
    errors,
    users: own.cache.region('users', { store, ...options }),
    copies: own.cache.region('users'),
  }
}
