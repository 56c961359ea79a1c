/**
 * Invalidates tags, and retries until the cluster has confirmed the invalidation.
 *
 * A failure does not fail the request, because the application has already changed the data by then. Invariants:
 * - A tag is unconfirmed from the call of `add` until a request sent after that call has succeeded.
 * - Reads in this process treat an unconfirmed tag as invalidated.
 * - If there are too many unconfirmed tags, they are replaced by the tag EVERY_RESULT, which all reads check.
 */

import { toCacheError } from '../../kernel/errors.ts'
import { type Backoff, backoffMs } from '../../kernel/timing/backoff.ts'
import { sleep } from '../../kernel/timing/sleep.ts'
import { timeToLive } from '../time-to-live.ts'
import { isBuildTag } from './names.ts'
import type { Notices } from './notices.ts'
import type { NextPorts } from './ports.ts'

/**
 * An argument of `revalidateTag`. `expire` is the number of seconds for which old results may still be served. If the
 * argument is omitted, old results may not be served at all.
 */
export interface Durations {
  readonly expire?: number | undefined
}

export type Freshness = 'fresh' | 'stale' | 'gone'

export const EVERY_RESULT = 'ringcache:next'
export const UNCONFIRMED_MAX = 10_000
const RETRY: Backoff = { firstMs: 100, maxMs: 1000 }
const WARNING_PAUSE_MS = 10_000

export class Invalidations {
  readonly #ports: NextPorts
  readonly #notices: Notices
  /**
   * The tags whose invalidation the cluster has not confirmed. Each call of `add` stores a new object, so that the
   * response to an earlier request cannot confirm a later invalidation.
   */
  readonly #unconfirmed = new Map<string, { readonly staleMs: number }>()
  #isRetrying = false
  #quietUntilMs = Number.NEGATIVE_INFINITY

  constructor(ports: NextPorts, notices: Notices) {
    this.#ports = ports
    this.#notices = notices
  }

  /** Invalidates the tags. Resolves after the first attempt and never rejects. Retries continue in the background. */
  async add(tags: readonly string[], durations: Durations | undefined): Promise<void> {
    const staleMs = staleMsOf(durations)
    const call = { staleMs }
    for (const tag of tags) {
      const earlier = this.#unconfirmed.get(tag)
      this.#unconfirmed.set(tag, earlier !== undefined && earlier.staleMs < staleMs ? { ...earlier } : call)
    }
    if (!(await this.#send(tags)) && !this.#isRetrying) void this.#retry()
  }

  /** Returns the freshness of a result with these tags, considering only the unconfirmed invalidations. */
  freshness(tags: readonly string[]): Freshness {
    if (this.#unconfirmed.size === 0) return 'fresh'
    const found = tags.flatMap((tag) => this.#unconfirmed.get(tag) ?? [])
    if (found.length === 0) return 'fresh'
    return found.some(({ staleMs }) => staleMs === 0) ? 'gone' : 'stale'
  }

  async #retry(): Promise<void> {
    const { scheduler, random } = this.#ports
    this.#isRetrying = true
    for (let retries = 0; this.#unconfirmed.size > 0; retries++) {
      await sleep(scheduler, backoffMs(RETRY, retries, random))
      await this.#send([...this.#unconfirmed.keys()])
    }
    this.#isRetrying = false
  }

  /** Sends the invalidations of the tags, and returns whether the cluster has confirmed them. */
  async #send(tags: readonly string[]): Promise<boolean> {
    const sent = new Map(tags.map((tag) => [tag, this.#unconfirmed.get(tag)]))
    const byStaleMs = Map.groupBy(sent.keys(), (tag) => sent.get(tag)?.staleMs ?? 0)
    try {
      const cache = await this.#ports.cache()
      for (const [staleMs, group] of byStaleMs) {
        const expireAfter = timeToLive(Math.ceil(staleMs))
        await cache.invalidateTags(group, staleMs === 0 ? {} : { mode: 'stale', expireAfter })
        for (const tag of group)
          if (this.#unconfirmed.get(tag) === sent.get(tag)) this.#unconfirmed.delete(tag)
        const news = group.filter((tag) => !isBuildTag(tag))
        await this.#notices.send(news, staleMs)
      }
      return true
    } catch (error) {
      this.#report(error)
      if (this.#unconfirmed.size > UNCONFIRMED_MAX) {
        this.#unconfirmed.clear()
        this.#unconfirmed.set(EVERY_RESULT, { staleMs: 0 })
      }
      return false
    }
  }

  #report(error: unknown): void {
    const nowMs = this.#ports.clock.monotonicMs()
    if (nowMs < this.#quietUntilMs) return
    this.#quietUntilMs = nowMs + WARNING_PAUSE_MS
    this.#ports.warn(
      'RINGCACHE_NEXT_INVALIDATION_DELAYED',
      `an invalidation of Next.js failed, and is repeated until it succeeds. If this process ends before that, run ` +
        `"ringcache tag invalidate ${EVERY_RESULT}". Cause: ${toCacheError(error).message}`,
    )
  }
}

export function staleMsOf(durations: Durations | undefined): number {
  return durations === undefined ? 0 : Math.max(0, durations.expire ?? Infinity) * 1000
}
