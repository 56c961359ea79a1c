/**
 * Samples about SAMPLES_PER_SECOND events per second, or every event if there are fewer.
 *
 * Each event has the same probability, independent of earlier events. The gaps between samples are geometrically
 * distributed, so a periodic workload cannot synchronize with them. A sample represents `weight` events, and sums of
 * weights are unbiased estimates of counts. An event that is not sampled costs one decrement.
 */

import { SeededRandom, uniform } from '../random.ts'

/**
 * The target sampling rate. A sample costs as much as a read, so a higher rate would measurably reduce throughput
 * (`bench overhead`).
 */
const SAMPLES_PER_SECOND = 512
/** The sampling probability is adjusted after `ROUND_SAMPLES` samples or `ROUND_MS`, whichever comes first. */
const ROUND_SAMPLES = 128
const ROUND_MS = 250
const WEIGHT_MAX = 1024
/**
 * One adjustment lowers the sampling probability by at most this factor, because a short burst says little about the
 * event rate.
 */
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

  /** Counts an event. Returns the number of events that it represents if it is sampled, and otherwise 0. */
  next(): number {
    if (--this.#left > 0) return 0
    this.#samples++
    this.#draw()
    return this.#weight
  }

  /** Adapts the sampling probability to the event rate. Call this method after each sample, and also periodically. */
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
