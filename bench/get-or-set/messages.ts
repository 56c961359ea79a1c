/** Messages between the benchmark and its application processes. */

import type { Samples } from '../../scripts/harness/open-loop.ts'
import type { SparseHistogram } from '../peers/latency-histogram.ts'

export const SUBJECT_NAMES = ['ringcache', 'bentocache', 'cacheable'] as const
export type SubjectName = (typeof SUBJECT_NAMES)[number]

export interface ApplicationSettings {
  readonly subject: SubjectName
  readonly addresses: readonly string[]
  /** Number of entries that are read in `hits`, and by the requests for known keys. */
  readonly keys: number
  /** How long each load takes. */
  readonly loadMs: number
}

export interface HitSamples {
  readonly calls: number
  readonly seconds: number
  readonly latencies: SparseHistogram
  /** Calls that failed, returned something else, or had to load. */
  readonly wrong: number
}

export interface MissSamples {
  readonly loads: number
  readonly wrong: number
}

export interface ApplicationMethods {
  connect: { params: ApplicationSettings; result: null }
  /** Calls for each of `misses` missing keys, all at once, one key every `everyMs` from `startMs` on (the clock of the machine). */
  misses: {
    params: { startMs: number; everyMs: number; misses: number; callers: number }
    result: MissSamples
  }
  /** Reads known keys in a closed loop. */
  hits: { params: { seconds: number; concurrency: number }; result: HitSamples }
  /** Starts requests at a steady rate: a share of `newShare` for new keys (group 1), the others for known ones (group 0). */
  serve: { params: { perSecond: number; newShare: number }; result: null }
  stop: { params: null; result: Samples }
}
