/**
 * Records latencies in log-linear buckets, like HdrHistogram. There are 64 buckets per doubling, so a percentile is off
 * by at most 1.6 %. A histogram takes 12 KiB, and recording a value takes a few nanoseconds. The unit is 0.1 µs, and
 * the last bucket counts all latencies of 3.5 minutes and more.
 *
 * hdr-histogram-js would save only about 40 lines, since units and the transfer between processes would need a wrapper.
 */

const LINEAR = 128
const STEPS = 64
const BUCKETS = LINEAR + (31 - 7) * STEPS
const UNITS_MAX = 2 ** 31 - 1

/** A compact form of a histogram for sending between processes, with the index and count of each non-empty bucket. */
export type SparseHistogram = readonly (readonly [bucket: number, count: number])[]

export class LatencyHistogram {
  readonly #counts: Float64Array = new Float64Array(BUCKETS)
  #total = 0

  get total(): number {
    return this.#total
  }

  /** @param ms the latency, as the difference of two `performance.now()` readings */
  record(ms: number): void {
    const units = Math.min(UNITS_MAX, Math.max(0, ms * 10_000)) | 0
    const bucket = bucketOf(units)
    this.#counts[bucket] = (this.#counts[bucket] as number) + 1
    this.#total++
  }

  /**
   * Returns the latency in µs that the fraction `share` (0..1) of all values do not exceed, or 0 if the histogram is
   * empty.
   */
  percentileUs(share: number): number {
    const rank = Math.max(1, Math.ceil(share * this.#total))
    let seen = 0
    for (let bucket = 0; bucket < BUCKETS; bucket++) {
      seen += this.#counts[bucket] as number
      if (seen >= rank) return middleOf(bucket) / 10
    }
    return 0
  }

  reset(): void {
    this.#counts.fill(0)
    this.#total = 0
  }

  toSparse(): SparseHistogram {
    const pairs: [number, number][] = []
    for (const [bucket, count] of this.#counts.entries()) if (count > 0) pairs.push([bucket, count])
    return pairs
  }

  add(other: SparseHistogram): void {
    for (const [bucket, count] of other) {
      this.#counts[bucket] = (this.#counts[bucket] as number) + count
      this.#total += count
    }
  }
}

function bucketOf(units: number): number {
  if (units < LINEAR) return units
  const shift = 25 - Math.clz32(units) // 1 for 128..255, 2 for 256..511, …
  return LINEAR + (shift - 1) * STEPS + (units >>> shift) - STEPS
}

function middleOf(bucket: number): number {
  if (bucket < LINEAR) return bucket
  const shift = Math.floor((bucket - LINEAR) / STEPS) + 1
  const step = ((bucket - LINEAR) % STEPS) + STEPS
  return (step + 0.5) * 2 ** shift
}
