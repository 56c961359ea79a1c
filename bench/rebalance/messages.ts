/** Messages between the benchmark and its driver process. */

import type { SparseHistogram } from '../peers/latency-histogram.ts'

export interface DriverSettings {
  readonly addresses: readonly string[]
  /** The ringcache checkout whose built client (in dist) is used. */
  readonly build: string
  readonly entries: number
  readonly valueBytes: number
  /** The fraction of calls that are updates, under both open-loop and closed-loop load. */
  readonly updateShare: number
  readonly timeoutMs?: number
}

export interface PhaseSamples {
  readonly name: string
  readonly seconds: number
  readonly reads: SparseHistogram
  readonly readMaxMs: number
  readonly writes: SparseHistogram
  readonly writeMaxMs: number
  /** A histogram of how far behind schedule the driver issued its calls. */
  readonly late: SparseHistogram
  /**
   * The number of failed calls. A read that finds nothing counts as failed, because all keys were stored in advance.
   */
  readonly errors: number
  /** The number of reads that found nothing. These reads are also counted in `errors`. */
  readonly misses: number
}

/** The read statistics for one second of the run. */
export interface SecondSample {
  readonly phase: string
  readonly reads: number
  readonly p50Us: number
  readonly p99Us: number
  readonly maxMs: number
}

export interface LoadSamples {
  readonly phases: readonly PhaseSamples[]
  readonly timeline: readonly SecondSample[]
  /** The number of errors for each error code, over all phases. */
  readonly errors: Readonly<Record<string, number>>
}

export interface DriverMethods {
  connect: { params: DriverSettings; result: null }
  /** Stores every entry. @returns how long it took */
  fill: { params: null; result: { seconds: number } }
  /** Stores every n-th entry again. */
  change: { params: { every: number }; result: null }
  /** Runs a closed-loop load to measure the maximum throughput. */
  saturate: {
    params: { seconds: number; concurrency: number }
    result: { callsPerSecond: number; errors: number }
  }
  /** Starts the open-loop load at a fixed rate. `phase` is the name of its first phase. */
  open: { params: { perSecond: number; phase: string }; result: null }
  /** Starts a new phase of the benchmark. Calls that are scheduled from now on are recorded under `name`. */
  phase: { params: { name: string }; result: null }
  stop: { params: null; result: LoadSamples }
}

/** The error for a read that found nothing. */
export const NOT_FOUND = 'a stored value was not found'

export function keyOf(index: number): string {
  return `entry:${index.toString(36)}`
}
