/** Joins both handlers in one class, and keeps what outlives a request. */

import { emptyShellOf } from './empty-shells.ts'
import { IncrementalCache, type IncrementalCacheHandler, type Reads } from './incremental-cache.ts'
import { PageReads } from './page-reads.ts'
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
  const pageReads = new PageReads()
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
      super({
        results,
        ports,
        reads,
        pageReads,
        isOnDemand: 'x-prerender-revalidate' in context._requestHeaders,
        hasBody: 'content-type' in context._requestHeaders,
        build: () => buildOf(context),
        emptyShell: (key) => emptyShellOf(context, key),
      })
    }
  }
  return Object.assign(Handler, createUseCacheHandler(results, ports))
}
