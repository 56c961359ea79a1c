/** The services that the Next.js cache handlers need from their process. */

import type { Cache } from '../../client/cache.ts'
import type { Clock } from '../../kernel/clock.ts'
import type { Random } from '../../kernel/random.ts'
import type { Scheduler } from '../../kernel/scheduler.ts'

export interface FileSystem {
  readFile(path: string, encoding: 'utf8'): Promise<string>
  readFile(path: string): Promise<Buffer>
  writeFile(path: string, text: string): Promise<void>
  stat(path: string): Promise<{ readonly mtimeMs: number }>
}

/**
 * The context that Next.js passes to the constructor of a `cacheHandler`, reduced to the fields that ringcache uses.
 */
export interface HandlerContext {
  readonly fs?: FileSystem
  readonly serverDistDir?: string
  readonly dev?: boolean
  readonly flushToDisk?: boolean
  /** The size limit of the in-memory cache, in bytes. */
  readonly maxMemoryCacheSize?: number
  /** The request's headers. All handlers that Next.js constructs for one request get the same object. */
  readonly _requestHeaders: Readonly<Record<string, unknown>>
}

export interface NextPorts {
  cache(): Promise<Cache>
  readonly clock: Clock
  /** A scheduler whose timers do not keep the process alive. */
  readonly scheduler: Scheduler
  readonly random: Random
  /** The offset to add to the monotonic time to get a timestamp as Next.js computes it. */
  readonly timeOriginMs: number
  warn(code: 'RINGCACHE_NEXT_UNCACHED' | 'RINGCACHE_NEXT_INVALIDATION_DELAYED', message: string): void
  /** Whether this process serves a finished build. False during `next build`. */
  readonly servesBuild: boolean
  /** Returns a text that differs between builds of the application. */
  buildOf(context: HandlerContext): Promise<string>
}
