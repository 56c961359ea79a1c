/**
 * Delivers alert notices to a webhook, one at a time and in order. Each attempt has a timeout, and the queue is
 * bounded.
 */

import { toCacheError } from '../../kernel/errors.ts'
import type { Random } from '../../kernel/random.ts'
import type { Scheduler } from '../../kernel/scheduler.ts'
import { type Backoff, backoffMs } from '../../kernel/timing/backoff.ts'
import { sleep } from '../../kernel/timing/sleep.ts'
import { type ReportPorts, reportEvent } from '../events/report.ts'

export interface WebhookPorts extends ReportPorts {
  readonly scheduler: Scheduler
  readonly random: Random
  /** Posts the value and returns the HTTP status. Errors must not contain the URL, which may include a secret. */
  post(url: string, value: object, signal: AbortSignal): Promise<number>
}

const QUEUE_MAX = 100
const ATTEMPTS_MAX = 8
const ATTEMPT_TIMEOUT_MS = 5000
const RETRY: Backoff = { firstMs: 1000, maxMs: 30_000 }

export class Webhook {
  readonly #url: string
  readonly #ports: WebhookPorts
  readonly #closeController = new AbortController()
  #attemptController: AbortController | undefined
  #lastDelivery: Promise<void> = Promise.resolve()
  #queueLength = 0

  constructor(url: string, ports: WebhookPorts) {
    this.#url = url
    this.#ports = ports
  }

  send(notice: object): void {
    if (this.#queueLength >= QUEUE_MAX) {
      this.#reportFailure(`${QUEUE_MAX} notices are waiting`)
      return
    }
    this.#queueLength++
    this.#lastDelivery = this.#lastDelivery
      .then(() => this.#deliver(notice))
      .catch((error: unknown) => this.#reportFailure(toCacheError(error).message))
      .finally(() => this.#queueLength--)
  }

  close(): void {
    this.#closeController.abort()
    this.#attemptController?.abort()
  }

  async #deliver(notice: object): Promise<void> {
    const { scheduler, random, observer, post } = this.#ports
    for (let retries = 0; !this.#closeController.signal.aborted; retries++) {
      const attempt = new AbortController()
      this.#attemptController = attempt
      const timer = scheduler.after(ATTEMPT_TIMEOUT_MS, () => attempt.abort())
      const statusOrError = await post(this.#url, notice, attempt.signal).catch(
        (error) => toCacheError(error).message,
      )
      timer.cancel()
      if (typeof statusOrError === 'number' && statusOrError >= 200 && statusOrError < 300) {
        observer.count('ringcache_webhook_calls_total', { result: 'done' })
        observer.settle('webhook.failed')
        return
      }
      const isRetryable =
        typeof statusOrError === 'string' ||
        statusOrError >= 500 ||
        statusOrError === 408 ||
        statusOrError === 429
      if (!isRetryable || retries + 1 === ATTEMPTS_MAX)
        return this.#reportFailure(
          typeof statusOrError === 'string' ? statusOrError : `it answered with status ${statusOrError}`,
        )
      await sleep(scheduler, backoffMs(RETRY, retries, random), this.#closeController.signal)
    }
    this.#reportFailure('the node stops')
  }

  #reportFailure(reason: string): void {
    this.#ports.observer.count('ringcache_webhook_calls_total', { result: 'failed' })
    const message = `a notice did not reach the webhook at ${new URL(this.#url).host}: ${reason}`
    reportEvent(this.#ports, 'webhook.failed', { message })
  }
}
