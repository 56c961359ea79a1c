/**
 * One pass over a source: cuts it into batches, paces them, and reports the progress.
 *
 * The source is read only as fast as batches end, so at most `concurrency` + 1 of them are in memory. The first error stops
 * the run, which ends when the batches under way have ended. It does not wait for a source that hangs.
 */

import { abortedError } from '../kernel/errors.ts'
import { every } from '../kernel/scheduler.ts'
import { nextTurn, sleep } from '../kernel/sleep.ts'
import { BatchWriter } from './batch-writer.ts'
import { CountedItems, checkItems, type Plan, type WarmProgress, type WarmSource } from './options.ts'
import { follow, type Services, whenAborted } from './services.ts'

/** Items of a slow source wait so long for a full batch: meanwhile they may become outdated. */
const LINGER_MS = 50
const PROGRESS_MS = 1000
/** Most rows in the first batch, if it has to find out the time to live. */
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

  /** @throws CacheError ABORTED when one of the signals fires; else the first error of the source, a callback or the cache */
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
    const result = this.#report(!signal.aborted)
    if (signal.aborted) throw this.#failure === undefined ? abortedError(signal) : this.#failure.error
    return result
  }

  async #read(source: WarmSource<T>): Promise<void> {
    const { signal } = this.#stop
    signal.throwIfAborted()
    const items = checkItems(typeof source === 'function' ? await source({ signal }) : source)
    if (Array.isArray(items)) this.#total ??= items.length
    else if (items instanceof Set || items instanceof Map || items instanceof CountedItems)
      this.#total ??= items.size
    // An await for each item of an array would cost as much as encoding it.
    if (Symbol.asyncIterator in items) {
      for await (const item of items) if (this.#add(item)) await this.#send()
    } else {
      for (const item of items) if (this.#add(item)) await this.#send()
    }
    if (this.#batch.length > 0) await this.#send()
  }

  /** @returns whether the reader has to call `#send` */
  #add(item: T): boolean {
    const count = this.#batch.push(item)
    const isFull = count >= this.#plan.batchSize || (this.#isSampling && count >= SAMPLE_SIZE)
    return isFull || this.#stop.signal.aborted
  }

  /** Sends the batch as soon as it may. @throws once the run is stopped, which closes the source */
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
    // A node in this process answers within the turn, and the application would never get one.
    await nextTurn(scheduler)
    signal.throwIfAborted()
  }

  /** @returns whether no item waits any more */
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

/** A run that no caller waits for. It reports its error, or else that of the first item that failed. */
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
