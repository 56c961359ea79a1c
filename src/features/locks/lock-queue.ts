/**
 * The state of one lock at its primary: the holder, and the queue of waiting clients. Both are identified by an
 * `Attempt`, which stands for one acquisition by a client and stays the same when the request is sent again.
 */

import type { Outcome } from '../../replication/state/clients/outcome.ts'
import type { Replica } from '../../replication/state/replicas/replica.ts'
import { type Attempt, type ClientName, isSameToken, type LockToken, NO_TOKEN } from '../../wire/locks.ts'

/** How long a client keeps its place in the queue after its stream has ended or its request has timed out. */
const PLACE_RETENTION_MS = 5000

export interface Waiter {
  readonly attempt: Attempt
  readonly ttlMs: number
  /**
   * The response that is sent when the lock is granted. It is undefined if the request has timed out or its stream has
   * ended. The client is then *away*, but keeps its place for a while.
   */
  readonly outcome: Outcome | undefined
  /** The client's stream. */
  readonly client: object
  readonly clientName: ClientName
  readonly arrivedMs: number
  /** The monotonic time at which the request times out or, if the client is away, at which it loses its place. */
  readonly untilMs: number
}

export interface LockName {
  readonly regionId: number
  readonly key: Uint8Array
}

export class LockQueue {
  readonly replica: Replica
  readonly name: LockName
  /** The fencing token of the present holder, or NO_TOKEN if nobody holds the lock. */
  token: LockToken = NO_TOKEN
  holder: Attempt | undefined
  ttlMs = 0
  /** The monotonic time at which the holder loses the lock, unless it is extended. */
  endMs: number = Number.NEGATIVE_INFINITY
  #waiters: Waiter[] = []

  constructor(replica: Replica, name: LockName) {
    this.replica = replica
    this.name = name
  }

  get isHeld(): boolean {
    return this.holder !== undefined
  }

  get waiting(): number {
    return this.#waiters.length
  }

  isHeldBy(attempt: Attempt): boolean {
    return this.holder !== undefined && isSameAttempt(this.holder, attempt)
  }

  isHeldWithToken(token: LockToken): boolean {
    return this.isHeld && isSameToken(this.token, token)
  }

  isAwaitedBy(attempt: Attempt): boolean {
    return this.#waiters.some((waiter) => isSameAttempt(waiter.attempt, attempt))
  }

  hold(holder: Attempt, token: LockToken, ttlMs: number, endMs: number): void {
    this.holder = holder
    this.token = token
    this.ttlMs = ttlMs
    this.endMs = endMs
  }

  free(): void {
    this.holder = undefined
    this.token = NO_TOKEN
  }

  /**
   * Queues the client at the end, or at the place that it already has.
   * @param keepsPlace false only in tests that break the rule
   * @returns the pending response of the request that this one replaces, if there is one
   */
  join(waiter: Waiter, keepsPlace = true): Outcome | undefined {
    const index = this.#waiters.findIndex(({ attempt }) => isSameAttempt(attempt, waiter.attempt))
    const replacedOutcome = this.#waiters[index]?.outcome
    if (index >= 0 && keepsPlace) {
      this.#waiters[index] = waiter
      return replacedOutcome
    }
    if (index >= 0) this.#waiters.splice(index, 1)
    this.#waiters.push(waiter)
    return replacedOutcome
  }

  /** The first waiter that has a pending request. Clients that are away are skipped. */
  first(): Waiter | undefined {
    return this.#waiters.find(({ outcome }) => outcome !== undefined)
  }

  /** Removes the attempt from the queue, and returns its pending response if it has one. */
  leave(attempt: Attempt): Outcome | undefined {
    const index = this.#waiters.findIndex((waiter) => isSameAttempt(waiter.attempt, attempt))
    return index < 0 ? undefined : this.#waiters.splice(index, 1)[0]?.outcome
  }

  /** Drops the requests of a client whose stream has ended, but keeps its places in case it reconnects. */
  onClientDisconnected(client: object, nowMs: number): void {
    this.#waiters = this.#waiters.map((waiter) =>
      waiter.client === client && waiter.outcome !== undefined ? placeholderFor(waiter, nowMs) : waiter,
    )
  }

  /**
   * Returns the responses of the requests that have timed out. Their clients keep their places for PLACE_RETENTION_MS.
   */
  expire(nowMs: number): Outcome[] {
    if (!this.#waiters.some(({ untilMs }) => untilMs <= nowMs)) return []
    const timedOutOutcomes: Outcome[] = []
    this.#waiters = this.#waiters.flatMap((waiter) => {
      if (waiter.untilMs > nowMs) return [waiter]
      if (waiter.outcome === undefined) return []
      timedOutOutcomes.push(waiter.outcome)
      return [placeholderFor(waiter, nowMs)]
    })
    return timedOutOutcomes
  }

  /** Frees the lock, empties the queue, and returns the responses that were pending. */
  close(): Outcome[] {
    this.free()
    return this.#waiters.splice(0).flatMap(({ outcome }) => outcome ?? [])
  }
}

function placeholderFor(waiter: Waiter, nowMs: number): Waiter {
  return { ...waiter, outcome: undefined, untilMs: nowMs + PLACE_RETENTION_MS }
}

function isSameAttempt(a: Attempt, b: Attempt): boolean {
  return a.number === b.number && a.client === b.client
}
