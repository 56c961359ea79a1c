/**
 * Decides whether and when a failed operation is retried.
 *
 * An operation is retried if it certainly had no effect, or is safe to repeat. Reads are safe, and so are writes,
 * because their operation id makes a node return the first outcome. So a write is even retried after OUTCOME_UNKNOWN
 * from a node that is no longer primary.
 *
 * The delay doubles from 10 ms to 500 ms, with jitter between half and all of it. An operation that waits for another
 * primary or for replicas is retried at least every 100 ms, and at once when a newer topology arrives. Retries end at
 * the call's timeout, which by default is long enough for a failover.
 */

import type { CacheError, ErrorCode } from '../../kernel/errors.ts'
import type { Random } from '../../kernel/random.ts'
import type { Scheduler, Timer } from '../../kernel/scheduler.ts'
import { type Backoff, backoffMs } from '../../kernel/timing/backoff.ts'
import type { Call } from './pending.ts'

/** Returns the delay in milliseconds before retry number `attempt` (from 1), or false to give up. */
export type RetryPolicy = (attempt: number, error: CacheError) => number | false

const BACKOFF: Backoff = { firstMs: 10, maxMs: 500 }
const TOPOLOGY_BACKOFF: Backoff = { firstMs: 10, maxMs: 100 }
/** In milliseconds. Retries due within this time of each other run together. */
const TIMER_RESOLUTION_MS = 5

/** Errors that a newer topology may resolve. */
const TOPOLOGY_CODES: ReadonlySet<ErrorCode> = new Set([
  'NOT_PRIMARY',
  'NO_ROLE',
  'STALE_EPOCH',
  'NOT_READY',
  'NOT_ENOUGH_REPLICAS',
  'UNAVAILABLE',
  'CLOSED',
  'OUTCOME_UNKNOWN',
])
const TRANSIENT_CODES: ReadonlySet<ErrorCode> = new Set([
  'NOT_PRIMARY',
  'NO_ROLE',
  'STALE_EPOCH',
  'NOT_READY',
  'NOT_ENOUGH_REPLICAS',
  'OVERLOADED',
  'UNAVAILABLE',
])

/**
 * These errors are retried only when a node reports them: the node is stopping, lost its primary role before it knew
 * the outcome, or has not learned of a new region yet. From the client itself they are final.
 */
const TRANSIENT_FROM_NODES: ReadonlySet<ErrorCode> = new Set(['CLOSED', 'OUTCOME_UNKNOWN', 'UNKNOWN_REGION'])

/** Whether the failure may be temporary. */
export function isTransient(error: CacheError): boolean {
  return TRANSIENT_CODES.has(error.code) || (TRANSIENT_FROM_NODES.has(error.code) && error.node !== undefined)
}

export function defaultRetryPolicy(random: Random): RetryPolicy {
  return (attempt, error) =>
    backoffMs(TOPOLOGY_CODES.has(error.code) ? TOPOLOGY_BACKOFF : BACKOFF, attempt - 1, random)
}

interface ScheduledRetry {
  readonly call: Call
  readonly slot: number
  readonly dueMs: number
  /** Whether a newer topology may resolve the error, in which case its arrival triggers the retry. */
  readonly awaitsTopology: boolean
}

/** Operations that wait for a retry, under one timer. The client's budget of pending operations bounds its size. */
export class RetryQueue {
  readonly #scheduler: Scheduler
  readonly #submit: (call: Call, slot: number) => void
  #waiting: ScheduledRetry[] = []
  #timer: Timer | undefined
  #timerDueMs = Number.POSITIVE_INFINITY

  constructor(scheduler: Scheduler, submit: (call: Call, slot: number) => void) {
    this.#scheduler = scheduler
    this.#submit = submit
  }

  add(call: Call, slot: number, nowMs: number, delayMs: number, error: CacheError): void {
    const dueMs = nowMs + delayMs
    this.#waiting.push({ call, slot, dueMs, awaitsTopology: TOPOLOGY_CODES.has(error.code) })
    if (dueMs < this.#timerDueMs) this.#setTimer(nowMs, dueMs)
  }

  /** Retries the operations that wait for another primary. */
  topologyChanged(): void {
    const unblockedRetries = this.#waiting.filter((entry) => entry.awaitsTopology)
    if (unblockedRetries.length === 0) return
    this.#waiting = this.#waiting.filter((entry) => !entry.awaitsTopology)
    for (const { call, slot } of unblockedRetries) this.#submit(call, slot)
  }

  takeAll(): readonly { readonly call: Call; readonly slot: number }[] {
    const waiting = this.#waiting
    this.#waiting = []
    this.#timer?.cancel()
    this.#timer = undefined
    this.#timerDueMs = Number.POSITIVE_INFINITY
    return waiting
  }

  #setTimer(nowMs: number, dueMs: number): void {
    this.#timer?.cancel()
    this.#timerDueMs = dueMs
    this.#timer = this.#scheduler.after(Math.max(0, dueMs - nowMs), () => this.#submitDue(dueMs))
  }

  #submitDue(nowMs: number): void {
    this.#timer = undefined
    this.#timerDueMs = Number.POSITIVE_INFINITY
    const waiting = this.#waiting
    this.#waiting = []
    const due: ScheduledRetry[] = []
    let nextMs = Number.POSITIVE_INFINITY
    for (const entry of waiting) {
      if (entry.dueMs <= nowMs + TIMER_RESOLUTION_MS) {
        due.push(entry)
      } else {
        this.#waiting.push(entry)
        nextMs = Math.min(nextMs, entry.dueMs)
      }
    }
    if (nextMs < Number.POSITIVE_INFINITY) this.#setTimer(nowMs, nextMs)
    for (const { call, slot } of due) this.#submit(call, slot)
  }
}
