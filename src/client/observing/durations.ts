/** A histogram of durations. Its fixed buckets range from 0.01 ms (a near-cache hit) to 5 s (a slow loader). */

export interface DurationHistogram {
  readonly count: number
  readonly sumMs: number
  /** Each bucket is cumulative: it counts all durations up to its bound. The last bound is `Infinity`. */
  readonly buckets: readonly { readonly upToMs: number; readonly count: number }[]
}

const BOUNDS_MS = [
  0.01,
  0.1,
  0.25,
  0.5,
  1,
  2.5,
  5,
  10,
  25,
  50,
  100,
  250,
  1000,
  5000,
  Number.POSITIVE_INFINITY,
]

export class Durations {
  readonly #counts = BOUNDS_MS.map(() => 0)
  #sumMs = 0

  /** Records one sampled duration, which stands for `weight` calls. */
  add(ms: number, weight: number): void {
    const index = BOUNDS_MS.findIndex((bound) => ms <= bound)
    this.#counts[index] = (this.#counts[index] ?? 0) + weight
    this.#sumMs += ms * weight
  }

  read(): DurationHistogram {
    let count = 0
    const buckets = BOUNDS_MS.map((upToMs, index) => {
      count += this.#counts[index] ?? 0
      return { upToMs, count }
    })
    return { count, sumMs: this.#sumMs, buckets }
  }
}
