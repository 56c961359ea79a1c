/**
 * Counts what a client does in one region, and shows it to the observer.
 *
 * A call costs one decrement. Reading the clock twice would cost more than a hit of the near cache, so only some calls are
 * timed: all while they are few, and about a hundred a second under load. A timed call stands for those that were skipped
 * before it.
 */

import type { Clock } from '../../kernel/clock.ts'
import type { CallObserver, LoadMessage, StoreMessage } from '../../observability/call-observer.ts'
import { Durations } from './durations.ts'

/** Timed calls that follow each other faster than this, in milliseconds, double the stride. */
const APART_MS = 10
const STRIDE_MAX = 4096

export class RegionMeter {
  readonly name: string
  staleAnswers = 0
  /** Of loaders and of `store.load`. */
  readonly loads: Durations = new Durations()
  failedLoads = 0
  /** By method. */
  readonly latency: Map<string, Durations> = new Map()
  readonly #clock: Clock
  readonly #observer: CallObserver | undefined
  /** Calls up to the last timed one. */
  #calls = 0
  /** Calls to skip after it, and how many of them are still to come. */
  #gap = 0
  #left = 0
  #stride = 1
  #timedMs = Number.NEGATIVE_INFINITY

  constructor(name: string, clock: Clock, observer: CallObserver | undefined) {
    this.name = name
    this.#clock = clock
    this.#observer = observer
  }

  /** Counts a call. @returns false instead if it is to go through `time` */
  skips(): boolean {
    if (this.#left === 0) return false
    this.#left--
    return true
  }

  /** Counts a call and times it. */
  time<T>(method: string, run: () => Promise<T>): Promise<T> {
    const startMs = this.#clock.monotonicMs()
    const weight = this.#gap + 1
    this.#calls += weight
    this.#planNext(startMs)
    // A client on virtual time has no observer. Timing would change the order in which its calls settle.
    if (this.#observer === undefined) return run()
    const durations = this.latency.get(method) ?? new Durations()
    this.latency.set(method, durations)
    return this.#measured(run(), startMs, (ms) => durations.add(ms, weight))
  }

  /** The number of calls so far. The next one is timed, so that a client that became quiet is not skipped for long. */
  countCalls(): number {
    this.#calls += this.#gap - this.#left
    this.#gap = 0
    this.#left = 0
    return this.#calls
  }

  /** Runs a loader of the application. */
  load<T>(keys: readonly string[], run: () => Promise<T>): Promise<T> {
    return this.countLoad(() => this.#observer?.load(this.#message(keys), run) ?? run())
  }

  /** Waits for the store. */
  store<T>(method: StoreMessage['method'], keys: readonly string[], run: () => Promise<T>): Promise<T> {
    return this.#observer?.store({ method, ...this.#message(keys) }, run) ?? run()
  }

  /** Counts one query of the source. The caller must handle its failure. */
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
    // The gaps vary, or an application that alternates between two methods could have only one of them timed.
    const share = (Math.imul(this.#calls, 0x9e37_79b1) >>> 0) / 2 ** 32
    this.#gap = Math.round(2 * share * (this.#stride - 1))
    this.#left = this.#gap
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
