/**
 * Delivers notices to a webhook, one at a time and in order. Each attempt has a deadline, and the queue has a bound.
 */

import { type Backoff, backoffMs } from '../../kernel/backoff.ts'
import { toCacheError } from '../../kernel/errors.ts'
import type { Random } from '../../kernel/random.ts'
import type { Scheduler } from '../../kernel/scheduler.ts'
import { sleep } from '../../kernel/sleep.ts'
import { type ReportPorts, report } from '../events/report.ts'

export interface WebhookPorts extends ReportPorts {
  readonly scheduler: Scheduler
  readonly random: Random
  /** Posts the value and returns the HTTP status. Errors must not contain the URL, which may include a secret. */
  post(url: string, value: object, signal: AbortSignal): Promise<number>
}

const QUEUE_MAX = 100
const ATTEMPTS_MAX = 8
const DEADLINE_MS = 5000
const RETRY: Backoff = { firstMs: 1000, maxMs: 30_000 }

export class Webhook {
  readonly #url: string
  readonly #ports: WebhookPorts
  readonly #closed = new AbortController()
  #attempt: AbortController | undefined
  #last: Promise<void> = Promise.resolve()
  #queued = 0

  constructor(url: string, ports: WebhookPorts) {
    this.#url = url
    this.#ports = ports
  }

  send(notice: object): void {
    if (this.#queued >= QUEUE_MAX) {
      this.#failed(`${QUEUE_MAX} notices are waiting`)
      return
    }
    this.#queued++
    this.#last = this.#last
      .then(() => this.#deliver(notice))
      .catch((error: unknown) => this.#failed(toCacheError(error).message))
      .finally(() => this.#queued--)
  }

  close(): void {
    this.#closed.abort()
    this.#attempt?.abort()
  }

  async #deliver(notice: object): Promise<void> {
    const { scheduler, random, observer, post } = this.#ports
    for (let retries = 0; !this.#closed.signal.aborted; retries++) {
      const attempt = new AbortController()
      this.#attempt = attempt
      const deadline = scheduler.after(DEADLINE_MS, () => attempt.abort())
      const end = await post(this.#url, notice, attempt.signal).catch((error) => toCacheError(error).message)
      deadline.cancel()
      if (typeof end === 'number' && end >= 200 && end < 300) {
        observer.count('ringcache_webhook_calls_total', { result: 'done' })
        observer.settle('webhook.failed')
        return
      }
      const isRetryable = typeof end === 'string' || end >= 500 || end === 408 || end === 429
      if (!isRetryable || retries + 1 === ATTEMPTS_MAX)
        return this.#failed(typeof end === 'string' ? end : `it answered with status ${end}`)
      await sleep(scheduler, backoffMs(RETRY, retries, random), this.#closed.signal)
    }
    this.#failed('the node stops')
  }

  #failed(reason: string): void {
    this.#ports.observer.count('ringcache_webhook_calls_total', { result: 'failed' })
    const message = `a notice did not reach the webhook at ${new URL(this.#url).host}: ${reason}`
    report(this.#ports, 'webhook.failed', { message })
  }
}
