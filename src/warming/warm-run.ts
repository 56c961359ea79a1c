/**
 * Runs one pass over a warming source. It splits the items into batches, limits their rate, and reports the progress.
 *
 * The source is read only as fast as batches finish, so at most `concurrency` + 1 batches are in memory. The first
 * error stops the run. The run then waits for the batches in flight, but not for a source that hangs.
 */

import { abortedError } from '../kernel/errors.ts'
import { every } from '../kernel/scheduler.ts'
import { nextTurn, sleep } from '../kernel/timing/sleep.ts'
import { BatchWriter } from './batch-writer.ts'
import { CountedItems, checkItems, type Plan, type WarmProgress, type WarmSource } from './options.ts'
import { follow, type Services, whenAborted } from './services.ts'

/**
 * The interval at which a partial batch is sent, so that the items of a slow source do not become outdated while the
 * batch fills.
 */
const LINGER_MS = 50
const PROGRESS_MS = 1000
/**
 * The size limit of the first batch while the default time to live is unknown. The run stores these few rows first, and
 * learns the default by reading a stored row back.
 */
const SAMPLE_SIZE = 8

export class WarmRun<T> {
  readonly #services: Services
  readonly #plan: Plan<T>
  readonly #writer: BatchWriter<T>
  readonly #stop = new AbortController()
  readonly #underWay = new Set<Promise<void>>()
  readonly #startMs: number
  #batch: T[] = []
  #isSampling: boolean
  #total: number | undefined
  #failure: { readonly error: unknown } | undefined

  constructor(services: Services, plan: Plan<T>) {
    this.#services = services
    this.#plan = plan
    this.#writer = new BatchWriter(services, plan, this.#stop.signal)
    this.#startMs = services.clock.monotonicMs()
    this.#isSampling = this.#writer.lacksTtl
    this.#total = plan.options.total
  }

  /**
   * Warms all items of `source`, and returns the final progress.
   * @throws CacheError ABORTED if a signal aborts, or else the first error of the source, a callback or the cache
   */
  async run(source: WarmSource<T>, ...signals: readonly AbortSignal[]): Promise<WarmProgress> {
    const { scheduler } = this.#services
    const { signal } = this.#stop
    const unfollow = follow(this.#stop, signals)
    const timers = [
      every(scheduler, LINGER_MS, () => this.#sendIfFree()),
      every(scheduler, PROGRESS_MS, () => this.#report(false)),
    ]
    await Promise.race([this.#read(source).catch((error: unknown) => this.#fail(error)), whenAborted(signal)])
    await Promise.all(this.#underWay)
    for (const timer of timers) timer.cancel()
    unfollow()
    this.#writer.end()
    const result = this.#report(!signal.aborted)
    if (signal.aborted) throw this.#failure === undefined ? abortedError(signal) : this.#failure.error
    return result
  }

  async #read(source: WarmSource<T>): Promise<void> {
    const { signal } = this.#stop
    signal.throwIfAborted()
    if (this.#plan.kind === 'rows') await this.#writer.beginRows()
    const items = checkItems(typeof source === 'function' ? await source({ signal }) : source)
    if (Array.isArray(items)) this.#total ??= items.length
    else if (items instanceof Set || items instanceof Map || items instanceof CountedItems)
      this.#total ??= items.size
    // Synchronous sources have their own loop, because an await per item would cost as much as encoding the item.
    if (Symbol.asyncIterator in items) {
      for await (const item of items) if (this.#add(item)) await this.#send()
    } else {
      for (const item of items) if (this.#add(item)) await this.#send()
    }
    if (this.#batch.length > 0) await this.#send()
  }

  /** Adds an item to the current batch. @returns whether the caller must now call `#send` */
  #add(item: T): boolean {
    const count = this.#batch.push(item)
    const isFull = count >= this.#plan.batchSize || (this.#isSampling && count >= SAMPLE_SIZE)
    return isFull || this.#stop.signal.aborted
  }

  /**
   * Sends the current batch as soon as the concurrency and rate limits allow.
   * @throws if the run has been stopped, which closes the source's iterator
   */
  async #send(): Promise<void> {
    const { clock, scheduler } = this.#services
    const { concurrency, throttle } = this.#plan
    const { signal } = this.#stop
    while (!signal.aborted && !this.#sendIfFree()) {
      if (this.#underWay.size >= concurrency) await Promise.race(this.#underWay)
      else await sleep(scheduler, throttle.waitMs(clock.monotonicMs()), signal)
    }
    if (this.#isSampling) await Promise.all(this.#underWay)
    this.#isSampling = false
    // The run yields to the event loop here. An embedded node answers within the same event-loop turn, so the run would
    // otherwise starve the application.
    await nextTurn(scheduler)
    signal.throwIfAborted()
  }

  /** Sends the current batch if the concurrency and rate limits allow it. @returns whether the batch is now empty */
  #sendIfFree(): boolean {
    const { concurrency, throttle } = this.#plan
    const nowMs = this.#services.clock.monotonicMs()
    const batch = this.#batch
    if (batch.length === 0) return true
    if (this.#stop.signal.aborted || this.#underWay.size >= concurrency || throttle.waitMs(nowMs) > 0)
      return false
    this.#batch = []
    throttle.spend(batch.length, nowMs)
    const end: Promise<void> = this.#writer
      .write(batch)
      .catch((error: unknown) => this.#fail(error))
      .finally(() => this.#underWay.delete(end))
    this.#underWay.add(end)
    return true
  }

  #fail(error: unknown): void {
    if (this.#stop.signal.aborted) return
    this.#failure = { error }
    this.#stop.abort(error)
  }

  #report(complete: boolean): WarmProgress {
    const { stored, skipped, failed, failures } = this.#writer
    const done = stored + skipped + failed
    const total = complete ? done : this.#total
    const perSecond = (1000 * done) / Math.max(1, this.#services.clock.monotonicMs() - this.#startMs)
    const estimateMs =
      total === undefined || done === 0 ? undefined : (1000 * Math.max(0, total - done)) / perSecond
    const progress: WarmProgress = {
      stored,
      skipped,
      failed,
      failures: [...failures],
      total,
      perSecond: Math.round(perSecond),
      remainingMs: complete ? 0 : estimateMs && Math.round(estimateMs),
      complete,
    }
    try {
      this.#plan.options.onProgress?.(progress)
    } catch (error) {
      this.#fail(error)
    }
    return progress
  }
}

/**
 * Performs a warming run for a background job, and never rejects. If the run fails, its error goes to
 * `services.report`. If only some items fail, the first item's error goes there.
 */
export async function warmInBackground<T>(
  services: Services,
  job: string,
  plan: Plan<T>,
  source: WarmSource<T>,
  ...signals: readonly AbortSignal[]
): Promise<void> {
  try {
    const { failures } = await new WarmRun(services, plan).run(source, ...signals)
    if (failures[0] !== undefined) services.report(failures[0].error, job)
  } catch (error) {
    if (!signals.some((signal) => signal.aborted)) services.report(error, job)
  }
}
