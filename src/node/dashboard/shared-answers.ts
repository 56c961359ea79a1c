/**
 * Keeps the answers of other nodes for a short time, so that many open dashboard pages cause no more calls than a
 * single page.
 *
 * - At most one call per cache key is under way.
 * - Requests wait for a call only during its first WAIT_MS, so a node that hangs does not delay every request.
 */

import type { Clock } from '../../kernel/clock.ts'
import { type CacheError, toCacheError } from '../../kernel/errors.ts'
import type { Scheduler } from '../../kernel/scheduler.ts'
import { within } from '../../kernel/timing/sleep.ts'

/** The result of the last finished call. Both fields are missing while the first call is still under way. */
export interface Answer<Reply> {
  readonly reply?: Reply
  readonly error?: CacheError
}

interface CacheEntry {
  answer: Answer<unknown>
  askedMs: number
  call: Promise<void> | undefined
}

const WAIT_MS = 400
const ENTRIES_MAX = 1024
/** Answers older than this are dropped, so they are not returned even while a new call is under way. */
const AGE_MAX_MS = 30_000

export class SharedAnswers {
  readonly #ports: { readonly clock: Clock; readonly scheduler: Scheduler }
  /** The entries by cache key, ordered by the start of their last call, oldest first. */
  readonly #entries = new Map<string, CacheEntry>()

  constructor(ports: { readonly clock: Clock; readonly scheduler: Scheduler }) {
    this.#ports = ports
  }

  /** @param key must include everything that the reply depends on, including the caller's roles */
  async get<Reply>(key: string, ttlMs: number, fetchReply: () => Promise<Reply>): Promise<Answer<Reply>> {
    const { clock, scheduler } = this.#ports
    const nowMs = clock.monotonicMs()
    this.#forgetOld()
    const entry = this.#entries.get(key) ?? { answer: {}, askedMs: -Infinity, call: undefined }
    const hasFailed = entry.answer.error !== undefined
    if (entry.call === undefined && (hasFailed || nowMs - entry.askedMs >= ttlMs)) {
      this.#entries.delete(key)
      this.#entries.set(key, entry)
      entry.askedMs = nowMs
      entry.call = fetchReply()
        .then(
          (reply) => ({ reply }),
          (error: unknown) => ({ error: toCacheError(error) }),
        )
        .then((answer) => {
          entry.answer = answer
          entry.call = undefined
        })
    }
    const leftMs = entry.answer.error?.code === 'TIMEOUT' ? 0 : entry.askedMs + WAIT_MS - nowMs
    if (entry.call !== undefined && leftMs > 0) await within(scheduler, leftMs, entry.call, () => {})
    // The cast is safe, because callers use each key for only one type of reply.
    return entry.answer as Answer<Reply>
  }

  #forgetOld(): void {
    const oldestMs = this.#ports.clock.monotonicMs() - AGE_MAX_MS
    for (const [key, { askedMs }] of this.#entries) {
      if (askedMs > oldestMs && this.#entries.size < ENTRIES_MAX) return
      this.#entries.delete(key)
    }
  }
}
