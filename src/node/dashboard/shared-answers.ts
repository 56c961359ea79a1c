/**
 * Keeps the answers of other nodes for a short time, so that many open dashboard pages cause no more calls than a
 * single page.
 *
 * - A question has at most one call under way.
 * - Nobody waits longer than WAIT_MS after that call began. So a node that hangs does not delay every request.
 */

import type { Clock } from '../../kernel/clock.ts'
import { type CacheError, toCacheError } from '../../kernel/errors.ts'
import type { Scheduler } from '../../kernel/scheduler.ts'
import { within } from '../../kernel/sleep.ts'

/** The result of the last finished call. Both fields are missing while the first call is still under way. */
export interface Answer<Reply> {
  readonly reply?: Reply
  readonly error?: CacheError
}

interface Question {
  answer: Answer<unknown>
  askedMs: number
  call: Promise<void> | undefined
}

const WAIT_MS = 400
const QUESTIONS_MAX = 1024
/** Answers older than this are dropped, so they are not returned even while a new call is under way. */
const AGE_MAX_MS = 30_000

export class SharedAnswers {
  readonly #ports: { readonly clock: Clock; readonly scheduler: Scheduler }
  /** The questions by name, ordered by the start of their last call, oldest first. */
  readonly #questions = new Map<string, Question>()

  constructor(ports: { readonly clock: Clock; readonly scheduler: Scheduler }) {
    this.#ports = ports
  }

  /** @param name must name everything that the reply depends on, the caller's roles included */
  async get<Reply>(name: string, freshMs: number, ask: () => Promise<Reply>): Promise<Answer<Reply>> {
    const { clock, scheduler } = this.#ports
    const nowMs = clock.monotonicMs()
    this.#forgetOld()
    const question = this.#questions.get(name) ?? { answer: {}, askedMs: -Infinity, call: undefined }
    const hasFailed = question.answer.error !== undefined
    if (question.call === undefined && (hasFailed || nowMs - question.askedMs >= freshMs)) {
      this.#questions.delete(name)
      this.#questions.set(name, question)
      question.askedMs = nowMs
      question.call = ask()
        .then(
          (reply) => ({ reply }),
          (error: unknown) => ({ error: toCacheError(error) }),
        )
        .then((answer) => {
          question.answer = answer
          question.call = undefined
        })
    }
    const leftMs = question.answer.error?.code === 'TIMEOUT' ? 0 : question.askedMs + WAIT_MS - nowMs
    if (question.call !== undefined && leftMs > 0) await within(scheduler, leftMs, question.call, () => {})
    // The cast is safe, because callers use each name for only one type of reply.
    return question.answer as Answer<Reply>
  }

  #forgetOld(): void {
    const oldestMs = this.#ports.clock.monotonicMs() - AGE_MAX_MS
    for (const [name, { askedMs }] of this.#questions) {
      if (askedMs > oldestMs && this.#questions.size < QUESTIONS_MAX) return
      this.#questions.delete(name)
    }
  }
}
