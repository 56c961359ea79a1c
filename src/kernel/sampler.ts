/**
 * Picks about SAMPLES_PER_SECOND events a second, and all of them while there are fewer.
 *
 * Each event has the same chance, whatever came before it: the gaps are geometric, so no workload can fall into step with
 * them. A sample stands for `weight` events, and sums of weights estimate counts without bias. An event that is not picked
 * costs a decrement.
 */

import { SeededRandom, uniform } from './random.ts'

/** A sample costs as much as a read. More of them would show in the throughput (`bench overhead`). */
const SAMPLES_PER_SECOND = 512
/** The rate is adjusted after so many samples, or so much time. */
const ROUND_SAMPLES = 128
const ROUND_MS = 250
const WEIGHT_MAX = 1024
/** A short burst says little about the rate. */
const GROWTH_MAX = 4

export class Sampler {
  readonly #random: SeededRandom
  #weight = 1
  #left = 1
  #samples = 0
  #sinceMs = 0

  constructor(seed: number) {
    this.#random = new SeededRandom(seed)
  }

  /** Counts an event. @returns how many events it stands for; 0 if it is not picked */
  next(): number {
    if (--this.#left > 0) return 0
    this.#samples++
    this.#draw()
    return this.#weight
  }

  /** Follows the rate of events. Call it after each sample, and now and then. */
  adjust(nowMs: number): void {
    const elapsedMs = nowMs - this.#sinceMs
    if (this.#samples < ROUND_SAMPLES && elapsedMs < ROUND_MS) return
    const excess = Math.min(GROWTH_MAX, (this.#samples * 1000) / elapsedMs / SAMPLES_PER_SECOND)
    this.#weight = Math.max(1, Math.min(WEIGHT_MAX, Math.round(this.#weight * excess)))
    this.#samples = 0
    this.#sinceMs = nowMs
    this.#draw()
  }

  #draw(): void {
    const chance = 1 / this.#weight
    this.#left = chance === 1 ? 1 : 1 + Math.floor(Math.log1p(-uniform(this.#random)) / Math.log1p(-chance))
  }
}
