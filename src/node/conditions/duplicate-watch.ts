/**
 * Detects two running processes with one node id, as after a machine was cloned.
 *
 * The evidence comes from *greetings*, the handshakes of control streams. After a normal restart or move, the old
 * process or address never greets again. Two duplicates, however, keep displacing each other, so an earlier process or
 * address reappears. That is called a *return*. Several returns are required, because a single greeting may arrive
 * late, and a node may move back to its old address.
 *
 * Memory is bounded: for each node id, at most GREETINGS_MAX greetings of the last WINDOW_MS are stored.
 */

import type { Clock } from '../../kernel/clock.ts'

export interface Duplicate {
  readonly nodeId: string
  /** The addresses that its processes advertise. A clone may advertise the same one. */
  readonly addresses: readonly string[]
}

interface Process {
  readonly nodeId: string
  readonly incarnation: string
  readonly address: string
}

interface Greeting extends Process {
  readonly atMs: number
  readonly isReturn: boolean
}

const WINDOW_MS = 30_000
const RETURNS_MIN = 3
const GREETINGS_MAX = 16
/** A process that has vanished no longer counts as alive after this time, so its successor is not refused for so long. */
const REFUSED_MS = 5000

export class DuplicateWatch {
  readonly #clock: Clock
  /** The recent greetings, by node id. Consecutive greetings of the same process are stored once. */
  readonly #greetings = new Map<string, readonly Greeting[]>()
  /** The process that was last refused in favour of each member, and since when. */
  readonly #refused = new WeakMap<Process, { readonly incarnation: string; readonly sinceMs: number }>()

  constructor(clock: Clock) {
    this.#clock = clock
  }

  get duplicates(): Duplicate[] {
    this.#dropExpired()
    return [...this.#greetings].flatMap(([nodeId, greetings]) =>
      greetings.filter(({ isReturn }) => isReturn).length < RETURNS_MIN
        ? []
        : { nodeId, addresses: [...new Set(greetings.map(({ address }) => address))].sort() },
    )
  }

  /** The process has opened its control stream to this node. */
  recordGreeting({ nodeId, incarnation, address }: Process): void {
    this.#dropExpired()
    const earlier = this.#greetings.get(nodeId) ?? []
    const last = earlier.at(-1)
    if (last?.incarnation === incarnation) return
    const isReturn = earlier.some(
      (previous) =>
        previous.incarnation === incarnation || (previous.address === address && address !== last?.address),
    )
    const greeting = { nodeId, incarnation, address, atMs: this.#clock.monotonicMs(), isReturn }
    this.#greetings.set(nodeId, [...earlier, greeting].slice(-GREETINGS_MAX))
  }

  /** A process with an empty disk was refused, because a live member has its node id. */
  recordRefusal(newcomer: Process, member: Process): void {
    const nowMs = this.#clock.monotonicMs()
    const earlier = this.#refused.get(member)
    if (earlier?.incarnation !== newcomer.incarnation)
      this.#refused.set(member, { incarnation: newcomer.incarnation, sinceMs: nowMs })
    else if (nowMs - earlier.sinceMs >= REFUSED_MS)
      for (const process of [newcomer, member]) this.recordGreeting(process)
  }

  #dropExpired(): void {
    const sinceMs = this.#clock.monotonicMs() - WINDOW_MS
    for (const [nodeId, greetings] of this.#greetings) {
      const recent = greetings.filter(({ atMs }) => atMs >= sinceMs)
      if (recent.length === 0) this.#greetings.delete(nodeId)
      else this.#greetings.set(nodeId, recent)
    }
  }
}
