/** Messages between the benchmark and its application processes. */

import type { Samples } from '../../test/harness/open-loop.ts'
import type { SparseHistogram } from '../peers/latency-histogram.ts'

export const SUBJECT_NAMES = ['ringcache', 'bentocache', 'cacheable'] as const
export type SubjectName = (typeof SUBJECT_NAMES)[number]

export interface ApplicationSettings {
  readonly subject: SubjectName
  readonly addresses: readonly string[]
  /** The number of cached keys, which the methods `hits` and `serve` read. */
  readonly keys: number
  /** How long each load takes. */
  readonly loadMs: number
}

export interface HitSamples {
  readonly calls: number
  readonly seconds: number
  readonly latencies: SparseHistogram
  /** The number of calls that failed, returned a wrong value, or ran the loader. */
  readonly wrong: number
}

export interface MissSamples {
  readonly loads: number
  readonly wrong: number
}

export interface ApplicationMethods {
  connect: { params: ApplicationSettings; result: null }
  /**
   * Requests uncached keys, one key every `everyMs`, beginning at `startMs` on the machine's monotonic clock. `misses`
   * is the number of keys, and `callers` is the number of concurrent calls per key.
   */
  misses: {
    params: { startMs: number; everyMs: number; misses: number; callers: number }
    result: MissSamples
  }
  /** Reads cached keys for `seconds`, keeping `concurrency` calls in flight. */
  hits: { params: { seconds: number; concurrency: number }; result: HitSamples }
  /**
   * Starts sending requests at a steady rate. The fraction `newShare` asks for new keys (sample group 1), and the rest
   * asks for cached keys (sample group 0).
   */
  serve: { params: { perSecond: number; newShare: number }; result: null }
  stop: { params: null; result: Samples }
}
