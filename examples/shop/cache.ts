/** The cache operations that the shop needs, and their implementation with ringcache. */

import type { Store } from 'express-session'
import { connect, type DataStore, type StoredCache } from 'ringcache'
import { RingcacheStore } from 'ringcache/express-session'
import { type PostgresPool, postgresInvalidator } from 'ringcache/postgres'
import { synchronizer } from 'ringcache/sites'
import { Warmer } from 'ringcache/warming'
import type { Cart } from './database.ts'

export interface ShopCache {
  readonly sessions: Store
  /**
   * The region of carts, present only if the database has a table of carts. Misses are loaded from that table, and
   * writes reach it about a second later.
   */
  readonly carts?: StoredCache<Cart> | undefined
  /** Returns the cached page, or renders it. The page is dropped when one of its tags is invalidated. */
  page(
    key: string,
    tags: readonly string[],
    render: () => Promise<string | undefined>,
  ): Promise<string | undefined>
  /**
   * Invalidates a tag. Once the promise has resolved, no process of this site serves an older page with the tag. Other
   * sites get the invalidation asynchronously.
   */
  invalidate(tag: string): Promise<unknown>
  /** Counts a request against the client's rate limit, which all processes share. */
  admit(client: string): Promise<{ readonly allowed: boolean; readonly retryAfterMs: number }>
  /** Runs `work` in one process at a time. The token rises with each grant of the lock. */
  withLock<T>(name: string, work: (fencingToken: bigint) => Promise<T>): Promise<T>
  close(): Promise<void>
}

/**
 * The settings of a shop that runs in several sites. The sites share the database, and their `pages` regions are linked
 * by `ringcache site add`.
 */
export interface ShopSite {
  readonly name: string
  /**
   * The addresses of the one cluster that holds the locks of all sites. A shared cluster is needed because locks are
   * not replicated between sites.
   */
  readonly lockNodes: readonly string[]
}

export const REQUESTS_PER_MINUTE = 120

/**
 * Connects to the cache.
 * @param nodes the addresses of a cluster with the regions of cluster.yaml. With an empty list, the cache runs in this
 * process.
 * @param cartTable the table of carts, if the database has such a table
 * @param outbox the connection pool of a database whose triggers record which pages each commit makes outdated
 */
export async function openCache(
  nodes: readonly string[],
  cartTable?: DataStore<Cart>,
  site?: ShopSite,
  outbox?: PostgresPool,
): Promise<ShopCache> {
  const regions = [
    { name: 'pages' },
    { name: 'sessions', size: '16mb' },
    { name: 'limits', size: '8mb' },
    { name: 'carts', ttl: '1h', write: 'behind' as const },
  ]
  const pages = await connect({
    ...(nodes.length > 0 ? { nodes, nearCache: true } : { embedded: { regions } }),
    region: 'pages',
    name: 'shop', // the client's name in the dashboard
    timeout: '10s', // a customer would rather wait for a failover than see an error
  })
  // One process per site is elected to send the invalidations to the other sites. The synchronizer stops when the
  // client is closed.
  if (site) await synchronizer(pages, { site: site.name })
  // The client for locks connects lazily, so that the shop starts and serves pages even while the site with the locks
  // is unreachable.
  const locks = site
    ? await connect({ nodes: site.lockNodes, region: 'pages', timeout: '10s', lazy: true })
    : pages
  const invalidator =
    outbox && (await postgresInvalidator(pages, { pool: outbox, schema: 'ringcache_outbox' }))
  const limits = pages.region('limits')
  const carts = cartTable && pages.region<Cart>('carts', { store: cartTable, flushInterval: '1s' })
  carts?.on('storeError', ({ error }) =>
    console.error(`Some carts are not in the database yet: ${error.message}`),
  )
  return {
    sessions: new RingcacheStore({ cache: pages.region('sessions') }),
    carts,
    page: (key, tags, render) =>
      pages.getOrSet(key, render, { ttl: '1d', grace: '1h', tags, returnEarly: true }),
    // Database triggers have already queued this invalidation in an outbox table, so a single site only flushes that
    // outbox. With several sites, another site might take the queued row first, and the invalidation would arrive here
    // late. The tag is then invalidated directly.
    invalidate: (tag) => (invalidator && !site ? invalidator.flush() : pages.invalidateTags(tag)),
    admit: (client) =>
      limits.rateLimit(client, { limit: REQUESTS_PER_MINUTE, window: '1m', whenUnavailable: 'allow' }),
    // `waitTimeout` is raised, because on a busy machine the wait for a popular product's lock can exceed the default
    // of 10 s.
    withLock: (name, work) =>
      locks.withLock(name, ({ fencingToken }) => work(fencingToken), { waitTimeout: '25s' }),
    async close() {
      await invalidator?.close()
      await pages.close() // also writes pending carts to the database
      await locks.close()
    },
  }
}

/**
 * Loads the given carts in batches, unless they are already cached. A cart that a customer changes meanwhile is never
 * overwritten.
 */
export async function warmCarts(carts: StoredCache<Cart>, ids: readonly string[]): Promise<number> {
  const { stored } = await new Warmer(carts).warm(ids)
  return stored
}
