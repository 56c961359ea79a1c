/**
 * Counts a client's calls in one region, and passes its loads and store calls to the CallObserver for tracing.
 *
 * A call costs one decrement. Reading the clock twice would cost more than a hit of the near cache, so only some calls
 * are timed: all while they are few, and about a hundred a second under load. A timed call stands for those that were
 * skipped before it.
 */

import type { Clock } from '../../kernel/clock.ts'
import type { CallObserver, LoadMessage, StoreMessage } from '../../observability/call-observer.ts'
import { Durations } from './durations.ts'

/** The intended time between two timed calls. `#stride`, the mean number of calls per timed call, adapts to it. */
const APART_MS = 10
const STRIDE_MAX = 4096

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
  #calls = 0
  /** How many calls are not timed after the last timed call, and how many of them are still to come. */
  #skipCount = 0
  #skipsLeft = 0
  #stride = 1
  #timedMs = Number.NEGATIVE_INFINITY

  constructor(name: string, clock: Clock, observer: CallObserver | undefined) {
    this.name = name
    this.#clock = clock
    this.#observer = observer
  }

  /** Counts a call that is not timed and returns true. If it returns false, the caller must use `time` instead. */
  skips(): boolean {
    if (this.#skipsLeft === 0) return false
    this.#skipsLeft--
    return true
  }

  /** Counts a call and times it. */
  time<T>(method: string, run: () => Promise<T>): Promise<T> {
    const startMs = this.#clock.monotonicMs()
    const weight = this.#skipCount + 1
    this.#calls += weight
    this.#planNext(startMs)
    // Only simulated clients lack an observer. They skip timing, whose extra promise would reorder their results.
    if (this.#observer === undefined) return run()
    const durations = this.latency.get(method) ?? new Durations()
    this.latency.set(method, durations)
    return this.#measured(run(), startMs, (ms) => durations.add(ms, weight))
  }

  /**
   * Returns the number of calls so far. It also has the next call timed, because a client that has become quiet would
   * otherwise take long to use up its skips.
   */
  countCalls(): number {
    this.#calls += this.#skipCount - this.#skipsLeft
    this.#skipCount = 0
    this.#skipsLeft = 0
    return this.#calls
  }

  /** Runs a loader of the application. */
  load<T>(keys: readonly string[], run: () => Promise<T>): Promise<T> {
    return this.countLoad(() => this.#observer?.load(this.#message(keys), run) ?? run())
  }

  /** Runs a call of the store under the observer, so that it appears in traces. */
  store<T>(method: StoreMessage['method'], keys: readonly string[], run: () => Promise<T>): Promise<T> {
    return this.#observer?.store({ method, ...this.#message(keys) }, run) ?? run()
  }

  /** Times one run of a loader or of `store.load`. The caller must handle a rejection. */
  countLoad<T>(run: () => Promise<T>): Promise<T> {
    const startMs = this.#clock.monotonicMs()
    const loaded = run()
    const ended = (): void => this.loads.add(this.#clock.monotonicMs() - startMs, 1)
    loaded.then(ended, () => {
      this.failedLoads++
      ended()
    })
    return loaded
  }

  #message(keys: readonly string[]): LoadMessage {
    return { region: this.name, key: keys.length === 1 ? keys[0] : undefined, keyCount: keys.length }
  }

  #planNext(nowMs: number): void {
    const apartMs = nowMs - this.#timedMs
    this.#timedMs = nowMs
    const wanted = Math.min(2 * this.#stride, STRIDE_MAX, (this.#stride * APART_MS) / apartMs)
    this.#stride = Math.max(1, wanted)
    // Vary the number of skips. Otherwise, of two methods that are called alternately, only one might be timed.
    const share = (Math.imul(this.#calls, 0x9e37_79b1) >>> 0) / 2 ** 32
    this.#skipCount = Math.round(2 * share * (this.#stride - 1))
    this.#skipsLeft = this.#skipCount
  }

  /** Returns a new promise: a handler on the given one would hide a rejection that the application does not handle. */
  #measured<T>(promise: Promise<T>, startMs: number, add: (ms: number) => void): Promise<T> {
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
