/**
 * Computes how long a suspect may refute before it is declared dead (Lifeguard: Dadgar, Phillips, Currey, DSN-W 2018,
 * §IV-B).
 *
 * A single suspicion may be the accuser's own fault, so the timeout is long at first. Each further accuser shortens it,
 * the first ones most:
 *
 *     timeout = max − (max − min) · ln(c + 1) / ln(k + 1)
 *     min = multiplier · max(1, log10 n) · probeInterval,  max = 2 · min,  k = multiplier − 2
 *
 * with c confirmations beside the first accusation and n members. If fewer than k others could confirm (n − 2 < k), the
 * timeout is min.
 */

/** Returns how many confirmations, in addition to the first accusation, reduce the suspicion timeout to its minimum. */
export function confirmationsExpected(multiplier: number, memberCount: number): number {
  const k = multiplier - 2
  return memberCount - 2 < k ? 0 : k
}

/**
 * Returns how long a suspect has to refute the suspicion.
 * @param memberCount the number of members not declared dead, including the suspect and this node, at least 1
 * @param confirmations the number of accusations by further members, 0 or more
 */
export function suspicionTimeoutMs(
  multiplier: number,
  probeIntervalMs: number,
  memberCount: number,
  confirmations: number,
): number {
  const minMs = multiplier * Math.max(1, Math.log10(memberCount)) * probeIntervalMs
  const k = confirmationsExpected(multiplier, memberCount)
  if (k < 1) return minMs
  const maxMs = 2 * minMs
  const share = Math.min(1, Math.log(confirmations + 1) / Math.log(k + 1))
  return maxMs - (maxMs - minMs) * share
}

/** The running suspicion of one member. */
export class Suspicion {
  /** Nodes that accuse the member. */
  readonly #accusers = new Set<string>()
  #startedMs: number

  constructor(accuser: string, nowMs: number) {
    this.#accusers.add(accuser)
    this.#startedMs = nowMs
  }

  get confirmations(): number {
    return this.#accusers.size - 1
  }

  /**
   * Adds an accuser. Returns true if the accuser is new and shortens the timeout, so that the accusation must be
   * gossiped.
   */
  confirm(accuser: string, expected: number): boolean {
    if (this.confirmations >= expected || this.#accusers.has(accuser)) return false
    this.#accusers.add(accuser)
    return true
  }

  /**
   * Extends the timeout by the duration of a local stall, during which this node could not have received a refutation.
   */
  postpone(ms: number): void {
    this.#startedMs += ms
  }

  deadlineMs(multiplier: number, probeIntervalMs: number, memberCount: number): number {
    return this.#startedMs + suspicionTimeoutMs(multiplier, probeIntervalMs, memberCount, this.confirmations)
  }
}
