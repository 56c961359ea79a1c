/**
 * Warms the cache in response to events. A single run handles all queued events, so that their keys share batches. New
 * events are dropped while the queue is full.
 */

import { CacheError } from '../kernel/errors.ts'
import { checkType, integerIn } from '../kernel/option-checks.ts'
import { checkItems, type Items, type Plan, planOf, type WarmOptions } from './options.ts'
import { type Services, type WarmingJob, whenAborted } from './services.ts'
import { warmInBackground } from './warm-run.ts'

export interface TriggerOptions<E, T, V = unknown> extends Omit<WarmOptions<T, V>, 'total'> {
  /** Returns the keys or rows to warm. It receives a channel's message, or the first argument of an emitted event. */
  readonly source: (event: E) => Items<T> | PromiseLike<Items<T>>
  /** The maximum number of queued events, 1 to 100,000. Default 1,000. */
  readonly maxQueued?: number
}

export interface TriggeredJob extends WarmingJob {
  /** How many events were dropped because the queue was full. */
  readonly dropped: number
}

export class Trigger<E, T> {
  dropped = 0
  readonly #services: Services
  readonly #name: string
  readonly #plan: Plan<T>
  readonly #source: TriggerOptions<E, T>['source']
  readonly #queuedMax: number
  readonly #signal: AbortSignal
  readonly #queue: E[] = []
  #working: Promise<void> | undefined
  #hasReportedDrop = false

  /** @throws CacheError INVALID_ARGUMENT for an invalid option */
  constructor(
    services: Services,
    method: string,
    name: string,
    options: TriggerOptions<E, T>,
    signal: AbortSignal,
  ) {
    this.#plan = planOf(options, method, ['source', 'maxQueued'])
    checkType(options.source, 'source', 'function')
    this.#queuedMax = integerIn(options.maxQueued ?? 1000, 'maxQueued', 1, 100_000)
    this.#services = services
    this.#name = name
    this.#source = options.source
    this.#signal = signal
  }

  readonly push = (event: E): void => {
    if (this.#signal.aborted) return
    if (this.#queue.length >= this.#queuedMax) {
      this.#drop()
      return
    }
    this.#queue.push(event)
    this.#working ??= this.#work()
  }

  /** Resolves when the signal has fired and the run has ended. */
  async ended(): Promise<void> {
    await whenAborted(this.#signal)
    this.#queue.length = 0
    await this.#working
  }

  async #work(): Promise<void> {
    // The await defers the work, so that the code that emitted the event continues first.
    await undefined
    while (this.#queue.length > 0 && !this.#signal.aborted)
      await warmInBackground(this.#services, this.#name, this.#plan, this.#items(), this.#signal)
    this.#working = undefined
    this.#hasReportedDrop = false
  }

  async *#items(): AsyncIterable<T> {
    while (this.#queue.length > 0 && !this.#signal.aborted) {
      try {
        // The cast is safe because the queue is not empty. A check for undefined would be wrong, since an event may
        // itself be undefined.
        yield* checkItems(await this.#source(this.#queue.shift() as E))
      } catch (error) {
        this.#services.report(error, this.#name)
      }
    }
  }

  #drop(): void {
    this.dropped++
    if (this.#hasReportedDrop) return
    this.#hasReportedDrop = true
    const text = `${this.#queuedMax} events wait to be warmed, and further ones are dropped: raise maxQueued, rate or concurrency`
    this.#services.report(new CacheError('OVERLOADED', text), this.#name)
  }
}
