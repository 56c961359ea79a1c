/**
 * Detects two running processes with one node id, as after a machine was cloned.
 *
 * Restarts and moves replace one process or address by a new one. With two processes, an earlier one keeps coming back:
 * each stream closes that of the other process, and a process that was replaced starts again at its address. A single
 * return proves nothing, because a greeting (the handshake of a control stream) may arrive late and a node may move
 * back.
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

export class DuplicateWatch {
  readonly #clock: Clock
  /** The recent greetings, by node id. Consecutive greetings of the same process are stored once. */
  readonly #greetings = new Map<string, readonly Greeting[]>()

  constructor(clock: Clock) {
    this.#clock = clock
  }

  get duplicates(): Duplicate[] {
    this.#forget()
    return [...this.#greetings].flatMap(([nodeId, greetings]) =>
      greetings.filter(({ isReturn }) => isReturn).length < RETURNS_MIN
        ? []
        : { nodeId, addresses: [...new Set(greetings.map(({ address }) => address))].sort() },
    )
  }

  /** The process has opened its control stream to this node. */
  greeted({ nodeId, incarnation, address }: Process): void {
    this.#forget()
    const earlier = this.#greetings.get(nodeId) ?? []
    const last = earlier.at(-1)
    if (last?.incarnation === incarnation) return
    const isReturn = earlier.some(
      (one) => one.incarnation === incarnation || (one.address === address && address !== last?.address),
    )
    const greeting = { nodeId, incarnation, address, atMs: this.#clock.monotonicMs(), isReturn }
    this.#greetings.set(nodeId, [...earlier, greeting].slice(-GREETINGS_MAX))
  }

  #forget(): void {
    const sinceMs = this.#clock.monotonicMs() - WINDOW_MS
    for (const [nodeId, greetings] of this.#greetings) {
      const recent = greetings.filter(({ atMs }) => atMs >= sinceMs)
      if (recent.length === 0) this.#greetings.delete(nodeId)
      else this.#greetings.set(nodeId, recent)
    }
  }
}
