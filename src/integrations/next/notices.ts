/**
 * Notifies the other application instances of confirmed invalidations, so that they do not serve invalidated local
 * copies during a later cluster outage. A notice can be lost, which matters only during such an outage.
 */

import { inSharedContext } from '../../adapters/system/async-context.ts'
import { type CacheError, toCacheError } from '../../kernel/errors.ts'
import { sleep } from '../../kernel/timing/sleep.ts'
import type { NextPorts } from './ports.ts'

const CHANNEL = 'next:invalidated'
const RETRY_MS = 1000
const REFUSED_RETRY_MS = 60_000

type Listener = (tags: readonly string[], staleMs: number) => void

export class Notices {
  /** Whether access rules prevent this process from subscribing to the notices of other instances. */
  isRefused = false
  readonly #ports: NextPorts
  /** A random id, set by `follow`, by which this process recognizes and ignores its own notices. */
  #id: number | undefined
  #hasWarned = false

  constructor(ports: NextPorts) {
    this.#ports = ports
  }

  /** Subscribes to the notices of other instances, and enables `send`. Repeated calls do nothing. */
  follow(listener: Listener): void {
    if (this.#id !== undefined) return
    this.#id = this.#ports.random.uint32()
    void inSharedContext(() => this.#subscribe(listener), undefined)
  }

  /** Publishes a notice that the tags were invalidated. The promise never rejects. */
  async send(tags: readonly string[], staleMs: number): Promise<void> {
    if (this.#id === undefined || this.isRefused || tags.length === 0) return
    try {
      // Cap `staleMs`, because the configured serializer may not support Infinity.
      const notice = { from: this.#id, tags, staleMs: Math.min(staleMs, Number.MAX_SAFE_INTEGER) }
      await (await this.#ports.cache()).publish(CHANNEL, notice)
    } catch (error) {
      this.#warnIfRefused(toCacheError(error))
    }
  }

  async #subscribe(listener: Listener): Promise<void> {
    const onMessage = (message: unknown): void => {
      const { from, tags, staleMs } = Object(message)
      const isNotice = Array.isArray(tags) && tags.every((tag) => typeof tag === 'string') && staleMs >= 0
      if (isNotice && from !== this.#id) listener(tags, Number(staleMs))
    }
    for (; ; await sleep(this.#ports.scheduler, this.isRefused ? REFUSED_RETRY_MS : RETRY_MS)) {
      try {
        await (await this.#ports.cache()).subscribe(CHANNEL, onMessage)
        this.isRefused = false
        return
      } catch (cause) {
        const error = toCacheError(cause)
        if (isCacheClosed(error)) return
        this.isRefused ||= error.code === 'PERMISSION_DENIED'
        this.#warnIfRefused(error)
      }
    }
  }

  #warnIfRefused({ code }: CacheError): void {
    if (code !== 'PERMISSION_DENIED' || this.#hasWarned) return
    this.#hasWarned = true
    this.#ports.warn(
      'RINGCACHE_NEXT_UNCACHED',
      `Next.js cannot rely on its own copies while the cluster is unavailable: allow its role to read and write the channel ${CHANNEL}`,
    )
  }
}

/**
 * Returns whether the local client was closed. A node that is stopping also answers CLOSED, but that error has `node`
 * set.
 */
export function isCacheClosed({ code, node }: CacheError): boolean {
  return code === 'CLOSED' && node === undefined
}
