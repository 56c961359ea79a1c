/**
 * Counts a client's calls in one region, and passes its loads and store calls to the CallObserver for tracing.
 *
 * Reading the clock twice costs more than a near-cache hit, so durations are sampled. Every call is timed at low rates,
 * and about a hundred calls a second under load. A sample is weighted by the number of calls since the previous sample.
 */

import type { Clock } from '../../kernel/clock.ts'
import type { CallObserver, LoadMessage, StoreMessage } from '../../observability/call-observer.ts'
import { Durations } from './durations.ts'

/** The target time between two timed calls. `#callsPerSample` is adjusted to meet it. */
const SAMPLE_INTERVAL_MS = 10
const CALLS_PER_SAMPLE_MAX = 4096

export class RegionMeter {
  readonly name: string
  staleAnswers = 0
  /** The durations of loaders and of `store.load`. */
  readonly loads: Durations = new Durations()
  failedLoads = 0
  /** The durations of calls by method name. */
  readonly latency: Map<string, Durations> = new Map()
  readonly #clock: Clock
  readonly #observer: CallObserver | undefined
  /** The number of calls so far, without those skipped since the last timed call. */
  #callCount = 0
  /** How many calls are not timed after the last timed call, and how many of them are still to come. */
  #skipCount = 0
  #skipsLeft = 0
  #callsPerSample = 1
  #lastSampleMs = Number.NEGATIVE_INFINITY

  constructor(name: string, clock: Clock, observer: CallObserver | undefined) {
    this.name = name
    this.#clock = clock
    this.#observer = observer
  }

  /** Counts a call that is not timed and returns true. If it returns false, the caller must use `time` instead. */
  tryCountUntimed(): boolean {
    if (this.#skipsLeft === 0) return false
    this.#skipsLeft--
    return true
  }

  /** Counts a call and times it. */
  time<T>(method: string, run: () => Promise<T>): Promise<T> {
    const startMs = this.#clock.monotonicMs()
    const weight = this.#skipCount + 1
    this.#callCount += weight
    this.#planNextSample(startMs)
    // Only simulated clients lack an observer. They skip timing, whose extra promise would reorder their results.
    if (this.#observer === undefined) return run()
    const durations = this.latency.get(method) ?? new Durations()
    this.latency.set(method, durations)
    return this.#withTiming(run(), startMs, (ms) => durations.add(ms, weight))
  }

  /**
   * Returns the number of calls so far. It also forces the next call to be timed, because after a drop in load the next
   * sample could otherwise be thousands of calls away.
   */
  readCallCount(): number {
    this.#callCount += this.#skipCount - this.#skipsLeft
    this.#skipCount = 0
    this.#skipsLeft = 0
    return this.#callCount
  }

  /** Runs a loader of the application. */
  load<T>(keys: readonly string[], run: () => Promise<T>): Promise<T> {
    return this.countLoad(() => this.#observer?.load(this.#traceMessage(keys), run) ?? run())
  }

  /** Runs a call of the store under the observer, so that it appears in traces. */
  store<T>(method: StoreMessage['method'], keys: readonly string[], run: () => Promise<T>): Promise<T> {
    return this.#observer?.store({ method, ...this.#traceMessage(keys) }, run) ?? run()
  }

  /** Times one run of a loader or of `store.load`. The caller must handle a rejection. */
  countLoad<T>(run: () => Promise<T>): Promise<T> {
    const startMs = this.#clock.monotonicMs()
    const result = run()
    const recordDuration = (): void => this.loads.add(this.#clock.monotonicMs() - startMs, 1)
    result.then(recordDuration, () => {
      this.failedLoads++
      recordDuration()
    })
    return result
  }

  #traceMessage(keys: readonly string[]): LoadMessage {
    return { region: this.name, key: keys.length === 1 ? keys[0] : undefined, keyCount: keys.length }
  }

  #planNextSample(nowMs: number): void {
    const intervalMs = nowMs - this.#lastSampleMs
    this.#lastSampleMs = nowMs
    const target = Math.min(
      2 * this.#callsPerSample,
      CALLS_PER_SAMPLE_MAX,
      (this.#callsPerSample * SAMPLE_INTERVAL_MS) / intervalMs,
    )
    this.#callsPerSample = Math.max(1, target)
    // Vary the number of skips. Otherwise, of two methods that are called alternately, only one might be timed.
    const randomFraction = (Math.imul(this.#callCount, 0x9e37_79b1) >>> 0) / 2 ** 32
    this.#skipCount = Math.round(2 * randomFraction * (this.#callsPerSample - 1))
    this.#skipsLeft = this.#skipCount
  }

  /**
   * Times a promise and returns a derived promise, so that a rejection the application ignores is still reported as
   * unhandled.
   */
  #withTiming<T>(promise: Promise<T>, startMs: number, add: (ms: number) => void): Promise<T> {
    return promise.then(
      (value) => {
        add(this.#clock.monotonicMs() - startMs)
        return value
      },
      (error: unknown) => {
        add(this.#clock.monotonicMs() - startMs)
        throw error
      },
    )
  }
}
