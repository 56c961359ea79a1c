/**
 * Combines the handlers for `cacheHandler` and `cacheHandlers` in one class, and holds the state shared by all
 * requests.
 */

import { BuildPages } from './build-pages.ts'
import { IncrementalCache, type IncrementalCacheHandler, type Reads } from './incremental-cache.ts'
import { PageReads } from './page-reads.ts'
import type { HandlerContext, NextPorts } from './ports.ts'
import { Results } from './results.ts'
import { createUseCacheHandler, type UseCacheHandler } from './use-cache.ts'

/**
 * The class for the Next.js option `cacheHandler`. Its static methods also make it a handler for `cacheHandlers`. Only
 * Next.js calls these methods.
 */
export interface NextCacheHandler extends UseCacheHandler {
  new (context: HandlerContext): IncrementalCacheHandler
}

export function handlerOver(ports: NextPorts): NextCacheHandler {
  const results = new Results(ports)
  const requests = new WeakMap<object, { reads: Reads; beganMs: number }>()
  const pageReads = new PageReads()
  const buildPages = ports.servesBuild ? new BuildPages(results, ports) : undefined
  let knownBuild: string | undefined

  async function buildOf(context: HandlerContext): Promise<string | undefined> {
    try {
      knownBuild ??= await ports.buildOf(context)
      buildPages?.open(knownBuild, context)
    } catch (error) {
      results.report(error)
    }
    return knownBuild
  }

  /**
   * Returns whether the request comes from `res.revalidate`, which sets a special header. Any visitor could set that
   * header too, so its value must match the build's secret. While the secret is unknown, any value counts: a forged
   * header then costs other builds a render, whereas ignoring a real one would leave them with the old page.
   */
  async function isOnDemand(context: HandlerContext): Promise<boolean> {
    const given = context._requestHeaders['x-prerender-revalidate']
    if (given === undefined) return false
    await buildOf(context)
    return given === ((await buildPages?.secret()) ?? given)
  }

  function keepCopies({ maxMemoryCacheSize }: HandlerContext): void {
    const { copies, notices } = results
    notices.follow((tags, staleMs) => {
      buildPages?.note(tags, { expire: staleMs / 1000 })
      copies.note(tags, { expire: staleMs / 1000 })
    })
    if (maxMemoryCacheSize !== undefined) copies.allow(notices.isRefused ? 0 : maxMemoryCacheSize)
  }

  class Handler extends IncrementalCache {
    constructor(context: HandlerContext) {
      const request = requests.getOrInsertComputed(context._requestHeaders, () => ({
        reads: new Map(),
        beganMs: ports.clock.monotonicMs(),
      }))
      super({
        results,
        ports,
        ...request,
        pageReads,
        buildPages,
        isOnDemand: () => isOnDemand(context),
        mayRunAction: mayRunAction(context._requestHeaders),
        build: () => buildOf(context),
      })
      if (ports.servesBuild) keepCopies(context)
      // Start tracking invalidations of prerendered pages now, rather than at the first page read. An instance may
      // invalidate such pages without ever serving a page.
      if (knownBuild === undefined && context.fs !== undefined && context.dev !== true) void buildOf(context)
    }
  }
  return Object.assign(Handler, createUseCacheHandler(results, ports))
}

/**
 * Returns whether the request may run a server action. A call from browser JavaScript names the action in the
 * `next-action` header. A form submission names the action only in the request body.
 */
function mayRunAction(headers: HandlerContext['_requestHeaders']): boolean {
  return 'next-action' in headers || /form/.test(String(headers['content-type']))
}
