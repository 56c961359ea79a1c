/** A histogram of durations, with fixed buckets from a hit of the near cache to a slow loader. */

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

  add(ms: number, weight: number): void {
    const at = BOUNDS_MS.findIndex((bound) => ms <= bound)
    this.#counts[at] = (this.#counts[at] ?? 0) + weight
    this.#sumMs += ms * weight
  }

  read(): DurationHistogram {
    let count = 0
    const buckets = BOUNDS_MS.map((upToMs, at) => {
      count += this.#counts[at] ?? 0
      return { upToMs, count }
    })
    return { count, sumMs: this.#sumMs, buckets }
  }
}
