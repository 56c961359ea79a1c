/**
 * The stub of `ringcache/next` for the edge runtime (export condition `edge-light`). That runtime has no sockets, so
 * the stub imports nothing.
 *
 * The stub exists only because Next.js bundles the cache handler into middleware and edge routes. At run time, that
 * code gets its cache from the Next.js server, which uses the real handler.
 */

import type { NextCacheHandler } from './handler.ts'

export function createCacheHandler(): NextCacheHandler {
  const nothing = async (): Promise<undefined> => undefined
  class Handler {
    readonly get = async (): Promise<null> => null
    readonly set = nothing
    readonly resetRequestCache = nothing

    async revalidateTag(): Promise<void> {
      throw new Error(
        'ringcache cannot invalidate from this edge runtime: use the Node.js runtime for the route',
      )
    }
  }
  return Object.assign(Handler, {
    get: nothing,
    set: nothing,
    refreshTags: nothing,
    getExpiration: async () => Infinity,
    // `updateTags` need not throw, because Next.js also passes the same tags to `revalidateTag`, which throws.
    updateTags: nothing,
  })
}
