/**
 * An open-loop load generator. Calls are scheduled at a fixed rate, regardless of the answers to earlier calls, so a
 * stall affects every call that was due while it lasted. Latencies are measured from the moment a call was due.
 */

import { nowMs } from './monotonic.ts'

/**
 * The recorded calls, as parallel arrays with one element per call. Times are in milliseconds on the monotonic clock.
 */
export interface Samples {
  /** When the call was due. */
  readonly dueMs: Float64Array
  readonly endMs: Float64Array
  /** The outcome of each call: 0 if it was answered, 1 if it failed, and 2 if the outcome is unknown. */
  readonly outcome: Uint8Array
  /** The group of each call, for example the node that held the call's key. The value 255 means no group. */
  readonly group: Uint8Array
  /** The number of failures for each error code or message, most frequent first. */
  readonly errors: Readonly<Record<string, number>>
}

/** How one call ended. */
export type CallOutcome = 'ok' | 'failed' | 'unknown'

export interface OpenLoopCall {
  /** Makes the call and resolves to its outcome, without ever rejecting. `note` records the error text of a failure. */
  run(note: (error: string) => void): Promise<CallOutcome>
  readonly group: number
}

const OUTCOMES: readonly CallOutcome[] = ['ok', 'failed', 'unknown']
const TICK_MS = 2
const ERRORS_KEPT = 20
/**
 * The maximum number of calls in flight. While this limit is reached, each new call is counted as failed instead of
 * being made.
 */
const PENDING_MAX = 50_000
const INITIAL_CAPACITY = 65_536

export class OpenLoop {
  readonly #perSecond: number
  readonly #next: () => OpenLoopCall
  readonly #startedMs: number = nowMs()
  readonly #errors = new Map<string, number>()
  readonly #timer: NodeJS.Timeout
  #dueMs = new Float64Array(INITIAL_CAPACITY)
  #endMs = new Float64Array(INITIAL_CAPACITY)
  #outcome = new Uint8Array(INITIAL_CAPACITY)
  #group = new Uint8Array(INITIAL_CAPACITY)
  #issued = 0
  #pending = 0
  #idle: (() => void) | undefined

  constructor(perSecond: number, next: () => OpenLoopCall) {
    this.#perSecond = perSecond
    this.#next = next
    this.#timer = setInterval(() => this.#tick(), TICK_MS)
  }

  /** Stops issuing calls, waits for the calls in flight, and returns the samples. */
  async stop(): Promise<Samples> {
    clearInterval(this.#timer)
    if (this.#pending > 0)
      await new Promise<void>((resolve) => {
        this.#idle = resolve
      })
    const errors = [...this.#errors].sort(([, a], [, b]) => b - a)
    return {
      dueMs: this.#dueMs.slice(0, this.#issued),
      endMs: this.#endMs.slice(0, this.#issued),
      outcome: this.#outcome.slice(0, this.#issued),
      group: this.#group.slice(0, this.#issued),
      errors: Object.fromEntries(errors),
    }
  }

  #tick(): void {
    const due = Math.floor(((nowMs() - this.#startedMs) * this.#perSecond) / 1000)
    while (this.#issued < due) this.#issue()
  }

  #issue(): void {
    const at = this.#issued++
    if (at === this.#dueMs.length) this.#grow()
    this.#dueMs[at] = this.#startedMs + (at * 1000) / this.#perSecond
    if (this.#pending === PENDING_MAX) {
      this.#ended(at, 'failed')
      return
    }
    const call = this.#next()
    this.#group[at] = call.group
    this.#pending++
    void call
      .run((error) => this.#note(error))
      .then((outcome) => {
        this.#ended(at, outcome)
        if (--this.#pending === 0) this.#idle?.()
      })
  }

  #ended(at: number, outcome: CallOutcome): void {
    this.#endMs[at] = nowMs()
    this.#outcome[at] = OUTCOMES.indexOf(outcome)
  }

  #note(error: string): void {
    const known = this.#errors.get(error)
    if (known !== undefined || this.#errors.size < ERRORS_KEPT) this.#errors.set(error, (known ?? 0) + 1)
  }

  #grow(): void {
    const grow = <A extends Float64Array | Uint8Array>(old: A, fresh: A): A => {
      fresh.set(old)
      return fresh
    }
    const size = this.#dueMs.length * 2
    this.#dueMs = grow(this.#dueMs, new Float64Array(size))
    this.#endMs = grow(this.#endMs, new Float64Array(size))
    this.#outcome = grow(this.#outcome, new Uint8Array(size))
    this.#group = grow(this.#group, new Uint8Array(size))
  }
}
