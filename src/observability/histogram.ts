/** Counts durations in fixed buckets, as a Prometheus histogram. Adding a duration allocates nothing. */

import type { Labels, MetricSample } from './metric-families.ts'

/** The upper bounds of the buckets, in seconds. */
const BOUNDS: readonly number[] = [
  0.00005, 0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1, 5,
]

export class Histogram {
  /** The count of each bucket. The extra last bucket has no upper bound. */
  readonly #counts = new Float64Array(BOUNDS.length + 1)
  #sum = 0

  /** Adds a duration. @param weight the number of calls that this sampled call represents */
  add(seconds: number, weight = 1): void {
    let bucket = 0
    while (seconds > (BOUNDS[bucket] ?? Number.POSITIVE_INFINITY)) bucket++
    this.#counts[bucket] = (this.#counts[bucket] ?? 0) + weight
    this.#sum += seconds * weight
  }

  /**
   * Returns the histogram's Prometheus samples: one cumulative count per bucket, followed by the sum and the total
   * count. The label `le` holds each bucket's upper bound.
   */
  samples(labels: Labels): MetricSample[] {
    let count = 0
    const buckets = Array.from(this.#counts, (inBucket, i) => {
      count += inBucket
      return { suffix: '_bucket', labels: { ...labels, le: String(BOUNDS[i] ?? '+Inf') }, value: count }
    })
    return [
      ...buckets,
      { suffix: '_sum', labels, value: this.#sum },
      { suffix: '_count', labels, value: count },
    ]
  }
}
