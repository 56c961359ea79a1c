/** Joins both handlers in one class, and keeps what outlives a request. */

import { IncrementalCache, type IncrementalCacheHandler, type Reads } from './incremental-cache.ts'
import type { HandlerContext, NextPorts } from './ports.ts'
import { Results } from './results.ts'
import { createUseCacheHandler, type UseCacheHandler } from './use-cache.ts'

/** A class for `cacheHandler`, whose static methods make it a handler for `cacheHandlers`, too. Only Next.js calls them. */
export interface NextCacheHandler extends UseCacheHandler {
  new (context: HandlerContext): IncrementalCacheHandler
}

export function handlerOver(ports: NextPorts): NextCacheHandler {
  const results = new Results(ports)
  const readsOfRequests = new WeakMap<object, Reads>()
  let knownBuild: string | undefined

  async function buildOf(context: HandlerContext): Promise<string | undefined> {
    try {
      knownBuild ??= await ports.buildOf(context)
    } catch (error) {
      results.report(error)
    }
    return knownBuild
  }

  class Handler extends IncrementalCache {
    constructor(context: HandlerContext) {
      const reads: Reads = readsOfRequests.get(context._requestHeaders) ?? new Map()
      readsOfRequests.set(context._requestHeaders, reads)
      const isOnDemand = 'x-prerender-revalidate' in context._requestHeaders
      super({ results, ports, reads, isOnDemand, build: () => buildOf(context) })
    }
  }
  return Object.assign(Handler, createUseCacheHandler(results, ports))
}
