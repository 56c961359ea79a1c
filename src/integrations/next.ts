/**
 * Stores the cache of Next.js 16 in a ringcache cluster. This covers pages, route handlers, `fetch`, `unstable_cache`
 * and `'use cache'`.
 *
 * Next.js expects a class for `cacheHandler` and an object for each entry of `cacheHandlers`, each as the default
 * export of a file. One class with static methods serves as both, so an application needs only one file, and both
 * handlers share one client.
 *
 * Nothing is imported from Next.js. test/packages/next runs the handlers in a real application.
 */

import { systemClock, timeOriginMs } from '../adapters/system/clock.ts'
import { systemRandom } from '../adapters/system/random.ts'
import { backgroundScheduler } from '../adapters/system/scheduler.ts'
import { toCacheError } from '../kernel/errors.ts'
import { type CacheOrOptions, CacheSource } from './cache-source.ts'
import { handlerOver, type NextCacheHandler } from './next/handler.ts'
import type { NextPorts } from './next/ports.ts'

export type { NextCacheHandler }

/**
 * Creates the cache handler for Next.js. Export the result as the default export of a file, and set the Next.js options
 * `cacheHandler` and `cacheHandlers` to that file.
 *
 * A cluster failure fails no request, except a server action on a page that is not cached. The failure is reported as a
 * process warning, and a failed invalidation is retried until it succeeds. The handler connects immediately, except
 * during `next build`, which does not use the cluster.
 * @param cache an open cache, or the options of `connect`, in which `timeout` defaults to 1 s
 * @throws CacheError INVALID_ARGUMENT if `cache` is neither a cache nor an options object
 */
export function createCacheHandler(cache: CacheOrOptions): NextCacheHandler {
  const isOptions = (cache as unknown)?.constructor === Object
  const cluster = new CacheSource(
    isOptions ? { timeout: '1s', ...cache } : cache,
    'createCacheHandler',
  ).silent()
  const isBuilding = process.env['NEXT_PHASE'] === 'phase-production-build'
  return handlerOver({
    ...(isBuilding ? portsOfBuild() : { cache: () => cluster.cache(), warn }),
    clock: systemClock,
    scheduler: backgroundScheduler,
    random: systemRandom,
    timeOriginMs,
    servesBuild: !isBuilding,
    buildOf: async ({ fs, serverDistDir }) => {
      if (isBuilding) return 'building'
      if (fs === undefined) throw new Error('Next.js gave no access to the file BUILD_ID')
      const buildId = await fs.readFile(`${serverDistDir}/../BUILD_ID`, 'utf8')
      // Include the deployment id, because all builds have the same BUILD_ID if `deploymentId` is configured. The
      // Next.js server puts `deploymentId` into NEXT_DEPLOYMENT_ID.
      return `${buildId.trim()}:${process.env['NEXT_DEPLOYMENT_ID'] ?? ''}`
    },
  })
}

function warn(code: string, message: string): void {
  process.emitWarning(message, { type: 'CacheWarning', code })
}

/**
 * During a build, each process uses its own embedded cache, so that its pages can share the result of a `fetch`.
 * ringcache-client refuses that option. Its builds render without a cache, which is no reason for a warning.
 */
function portsOfBuild(): Pick<NextPorts, 'cache' | 'warn'> {
  const embedded = new CacheSource({ embedded: true }, 'createCacheHandler').silent()
  let lacksNode = false
  return {
    cache: () =>
      embedded.cache().catch((error: unknown) => {
        lacksNode = toCacheError(error).code === 'CONFIGURATION'
        throw error
      }),
    warn: (code, message) => {
      if (!lacksNode) warn(code, message)
    },
  }
}
