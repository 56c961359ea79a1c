/**
 * Tracks the pings that still await an ack, both from this node's probe rounds and on behalf of other nodes. If the
 * table is full, the oldest ping is dropped.
 */

interface PendingPing {
  readonly nodeId: string
  readonly incarnation: string
  readonly askedMs: number
  /** The node that requested this indirect ping, and the sequence number of its request. */
  readonly onBehalf: { readonly nodeId: string; readonly sequence: number } | undefined
}

const PENDING_PINGS_MAX = 1024

export class PendingPings {
  readonly #asked = new Map<number, PendingPing>()
  #sequence = 0

  next(): number {
    this.#sequence = (this.#sequence + 1) >>> 0
    return this.#sequence
  }

  add(sequence: number, asked: PendingPing): void {
    if (this.#asked.size >= PENDING_PINGS_MAX) {
      const oldest = this.#asked.keys().next().value
      if (oldest !== undefined) this.#asked.delete(oldest)
    }
    this.#asked.set(sequence, asked)
  }

  /** Removes and returns the pending ping that an ack answers, provided that the ack comes from the pinged process. */
  answered(sequence: number, nodeId: string, incarnation: string): PendingPing | undefined {
    const asked = this.#asked.get(sequence)
    if (asked === undefined || asked.nodeId !== nodeId || asked.incarnation !== incarnation) return undefined
    this.#asked.delete(sequence)
    return asked
  }

  /**
   * Returns the time at which the next nack is due, or Infinity if there is none. A nack is due when a ping that
   * another node requested has had no ack for `patienceMs`.
   */
  nackDueMs(patienceMs: number): number {
    for (const asked of this.#asked.values())
      if (asked.onBehalf !== undefined) return asked.askedMs + patienceMs
    return Number.POSITIVE_INFINITY
  }

  /**
   * Removes overdue pings, and returns the requests that must now be answered with a nack. A ping that another node
   * requested is overdue after `patienceMs`, and any other ping after `forgetMs`.
   */
  overdue(nowMs: number, patienceMs: number, forgetMs: number): { nodeId: string; sequence: number }[] {
    const nacks: { nodeId: string; sequence: number }[] = []
    for (const [sequence, { askedMs, onBehalf }] of this.#asked) {
      if (onBehalf !== undefined && nowMs >= askedMs + patienceMs) nacks.push(onBehalf)
      else if (nowMs < askedMs + forgetMs) continue
      this.#asked.delete(sequence)
    }
    return nacks
  }
}
