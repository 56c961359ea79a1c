/**
 * Scores how likely it is that this node, rather than its peers, is unhealthy (Lifeguard's "local health multiplier").
 * A score of 0 means healthy.
 *
 * Missed acks, missed nacks, event loop lag and suspicions against this node raise the score, and answered probes lower
 * it. A node with a high score probes more slowly, and so accuses other nodes less often.
 */
export class Awareness {
  readonly #max: number
  #score = 0

  constructor(max: number) {
    this.#max = max
  }

  get score(): number {
    return this.#score
  }

  /** Adjusts the score by `delta`, which is negative after a successful probe. */
  change(delta: number): void {
    this.#score = Math.max(0, Math.min(this.#max, this.#score + delta))
  }

  stretch(ms: number): number {
    return ms * (this.#score + 1)
  }
}
