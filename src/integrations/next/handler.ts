/** Joins both handlers in one class, and keeps what outlives a request. */

import { BuildPages } from './build-pages.ts'
import { IncrementalCache, type IncrementalCacheHandler, type Reads } from './incremental-cache.ts'
import { Notices } from './notices.ts'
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
  const requests = new WeakMap<object, { reads: Reads; beganMs: number }>()
  const pageReads = new PageReads()
  const buildPages = ports.servesBuild ? new BuildPages(results, ports) : undefined
  const notices =
    buildPages &&
    new Notices(ports, ({ tags, durations }) => {
      buildPages.note(tags, durations)
      results.copies.note(tags, durations)
    })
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

  /** Any visitor can send the header. If the secret is unknown, any value counts, so that no invalidation is lost. */
  async function isOnDemand(context: HandlerContext): Promise<boolean> {
    const given = context._requestHeaders['x-prerender-revalidate']
    if (given === undefined) return false
    await buildOf(context)
    return given === ((await buildPages?.secret()) ?? given)
  }

  class Handler extends IncrementalCache {
    constructor(context: HandlerContext) {
      const request = requests.get(context._requestHeaders) ?? {
        reads: new Map(),
        beganMs: ports.clock.monotonicMs(),
      }
      requests.set(context._requestHeaders, request)
      super({
        results,
        ports,
        ...request,
        pageReads,
        buildPages,
        notices,
        isOnDemand: () => isOnDemand(context),
        mayRunAction: mayRunAction(context._requestHeaders),
        build: () => buildOf(context),
      })
      notices?.follow()
      if (ports.servesBuild && context.maxMemoryCacheSize !== undefined)
        results.copies.allow(context.maxMemoryCacheSize)
      // An instance that serves no page has to follow the build, too: it may invalidate one.
      if (knownBuild === undefined && context.fs !== undefined && context.dev !== true) void buildOf(context)
    }
  }
  return Object.assign(Handler, createUseCacheHandler(results, ports))
}

/** A script names the action in a header, and a form in its body. */
function mayRunAction(headers: HandlerContext['_requestHeaders']): boolean {
  return 'next-action' in headers || /form/.test(String(headers['content-type']))
}
