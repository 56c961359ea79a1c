/**
 * Computes how long a suspected member has to prove that it is alive before it is declared dead (Lifeguard: Dadgar,
 * Phillips, Currey, DSN-W 2018, §IV-B).
 *
 * A single suspicion may be the accuser's own fault, so the timeout is long at first. Each node that confirms the
 * suspicion shortens the timeout, and the first confirmations have the largest effect:
 *
 *     timeout = max − (max − min) · ln(c + 1) / ln(k + 1)
 *     min = multiplier · max(1, log10 n) · probeInterval,  max = 2 · min,  k = multiplier − 2
 *
 * Here c is the number of confirmations after the first accusation, and n is the number of members. If fewer than k
 * other members could confirm (n − 2 < k), the timeout is min.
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

/** Tracks the suspicion that one member has failed: when it began, and which nodes share it. */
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
   * Records that the node `accuser` also suspects the member. Returns true if this shortens the suspicion timeout, in
   * which case the caller must gossip the accusation.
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
