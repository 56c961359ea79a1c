/** Checks the calls of one kind: whether each call succeeded, and whether it met its latency bound. */

import { CacheError } from '../../../src/kernel/errors.ts'

export interface CallLimits {
  readonly name: string
  readonly boundMs: number
  /** The duration of a round trip, which is the unit of the reported times. */
  readonly roundTripMs: number
  /**
   * The keys that are overloaded on purpose. If the list is not empty, a call may be slow, or fail with an error that
   * names one of these keys.
   */
  readonly overloadedKeys: readonly string[]
  /** Whether a call may end with OUTCOME_UNKNOWN within its bound, because its connection may break. */
  readonly mayBeUnconfirmed?: boolean
}

/** Matches advice that an error must not give when the nodes are healthy and only a key is busy. */
const BLAMES_CLUSTER = /check the cluster/i

export class CallRecord {
  /** The number of calls that have begun. */
  count = 0
  /** The number of calls that failed with an error that is allowed in an overloaded run. */
  refused = 0
  /** The number of calls that were allowed to end with an unknown outcome. */
  unconfirmed = 0
  readonly #limits: CallLimits
  #ended = 0
  #slow = 0
  #failed = 0
  #slowest = { key: '', tookMs: 0 }
  #firstFailure = ''

  constructor(limits: CallLimits) {
    this.#limits = limits
  }

  get pending(): number {
    return this.count - this.#ended
  }

  /** The number of calls that were too slow or failed with an error that is not allowed. */
  get wrong(): number {
    return this.#slow + this.#failed
  }

  begin(): void {
    this.count++
  }

  succeed(key: string, tookMs: number): void {
    this.#ended++
    if (tookMs > this.#slowest.tookMs) this.#slowest = { key, tookMs }
    if (tookMs > this.#limits.boundMs && this.#limits.overloadedKeys.length === 0) this.#slow++
  }

  fail(key: string, tookMs: number, error: unknown): void {
    if (this.#limits.mayBeUnconfirmed && error instanceof CacheError && error.code === 'OUTCOME_UNKNOWN') {
      this.unconfirmed++
      this.succeed(key, tookMs)
      return
    }
    this.#ended++
    const message = error instanceof Error ? error.message : String(error)
    if (this.#limits.overloadedKeys.some((busy) => message.includes(busy)) && !BLAMES_CLUSTER.test(message)) {
      this.refused++
      return
    }
    if (this.#failed++ > 0) return
    const code = error instanceof CacheError ? `${error.code}: ` : ''
    this.#firstFailure = `on ${key} after ${this.#inRoundTrips(tookMs)} round trips with ${code}${message}`
  }

  violations(): string[] {
    const { name, overloadedKeys } = this.#limits
    const of = `of ${this.count} calls of ${name}`
    const how = overloadedKeys.length > 0 ? ' without naming the busy key, or blamed the cluster' : ''
    return [
      ...(this.#failed > 0 ? [`${this.#failed} ${of} failed${how}, the first ${this.#firstFailure}`] : []),
      ...(this.#slow > 0 ? [`${this.#slow} ${of} were too slow: ${this.#slowestText()}`] : []),
      ...(this.pending > 0 ? [`${this.pending} ${of} never ended`] : []),
    ]
  }

  summary(): string {
    return `${this.count} calls of ${this.#limits.name}, ${this.#failed + this.refused} failed: ${this.#slowestText()}`
  }

  #slowestText(): string {
    const { key, tookMs } = this.#slowest
    const bound = this.#inRoundTrips(this.#limits.boundMs)
    return `the slowest took ${this.#inRoundTrips(tookMs)} round trips on ${key}, and the bound is ${bound}`
  }

  #inRoundTrips(ms: number): string {
    return (ms / this.#limits.roundTripMs).toFixed(1)
  }
}
