/** One lock at its primary: who has it, and who waits for it, in order. */

import { type Attempt, type ClientName, isSameToken, type LockToken, NO_TOKEN } from '../../wire/locks.ts'
import type { Outcome } from '../state/clients/outcome.ts'
import type { Replica } from '../state/replicas/replica.ts'

/** A client that has lost its stream, or waited for as long as it asked, may come back to its place within this time. */
const PLACE_KEPT_MS = 5000

export interface Waiter {
  readonly attempt: Attempt
  readonly ttlMs: number
  /** Answered when the lock is granted. Undefined: the place is kept for the client. */
  readonly outcome: Outcome | undefined
  /** The client's stream. */
  readonly client: object
  readonly clientName: ClientName
  readonly arrivedMs: number
  /** It waits until then, or its place is kept until then. */
  readonly untilMs: number
}

export interface LockName {
  readonly regionId: number
  readonly key: Uint8Array
}

export class LockQueue {
  readonly replica: Replica
  readonly name: LockName
  /** Of the last grant; NO_TOKEN: nobody has the lock. */
  token: LockToken = NO_TOKEN
  holder: Attempt | undefined
  ttlMs = 0
  /** Monotonic time at which it ends, unless it is extended. */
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
    return this.holder !== undefined && isSame(this.holder, attempt)
  }

  isGrant(token: LockToken): boolean {
    return this.isHeld && isSameToken(this.token, token)
  }

  isAwaitedBy(attempt: Attempt): boolean {
    return this.#waiters.some((waiter) => isSame(waiter.attempt, attempt))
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

  /** Adds the client at the end, or at the place that it had. @returns its former request, if it still waited */
  join(waiter: Waiter, keepsPlace = true): Outcome | undefined {
    const at = this.#waiters.findIndex(({ attempt }) => isSame(attempt, waiter.attempt))
    const former = this.#waiters[at]?.outcome
    if (at >= 0 && keepsPlace) {
      this.#waiters[at] = waiter
      return former
    }
    if (at >= 0) this.#waiters.splice(at, 1)
    this.#waiters.push(waiter)
    return former
  }

  /** The first client that waits for an answer. */
  first(): Waiter | undefined {
    return this.#waiters.find(({ outcome }) => outcome !== undefined)
  }

  /** @returns the request that waited */
  leave(attempt: Attempt): Outcome | undefined {
    const at = this.#waiters.findIndex((waiter) => isSame(waiter.attempt, attempt))
    return at < 0 ? undefined : this.#waiters.splice(at, 1)[0]?.outcome
  }

  /** The client's stream has ended. */
  gone(client: object, nowMs: number): void {
    this.#waiters = this.#waiters.map((waiter) =>
      waiter.client === client && waiter.outcome !== undefined ? kept(waiter, nowMs) : waiter,
    )
  }

  /** Requests that have waited for as long as they asked. Their places are kept for a while. */
  expire(nowMs: number): Outcome[] {
    if (!this.#waiters.some(({ untilMs }) => untilMs <= nowMs)) return []
    const late: Outcome[] = []
    this.#waiters = this.#waiters.flatMap((waiter) => {
      if (waiter.untilMs > nowMs) return [waiter]
      if (waiter.outcome === undefined) return []
      late.push(waiter.outcome)
      return [kept(waiter, nowMs)]
    })
    return late
  }

  /** Nobody has it or waits for it here any more. @returns the requests that waited */
  close(): Outcome[] {
    this.free()
    return this.#waiters.splice(0).flatMap(({ outcome }) => outcome ?? [])
  }
}

function kept(waiter: Waiter, nowMs: number): Waiter {
  return { ...waiter, outcome: undefined, untilMs: nowMs + PLACE_KEPT_MS }
}

function isSame(a: Attempt, b: Attempt): boolean {
  return a.number === b.number && a.client === b.client
}
