/**
 * Stores the last hour of one node's load, by region. Time is divided into intervals of STEP_MS (steps), aligned to the
 * wall clock so that the steps of all nodes line up. Each region has a ring buffer of 26 kB. If a stalled node misses
 * steps, each missed step gets the average rate during the stall.
 */

import { HISTORY_STEPS, type RegionLoad, STEP_MS } from '../../wire/services/dashboard.ts'

/** The totals of one region since the node started. */
export interface RegionCounts extends Omit<RegionLoad, 'p99Ms'> {
  /** The cumulative latency histogram, in ascending order: each upper bound, with the number of calls within it. */
  readonly latencies: readonly (readonly [ms: number, calls: number])[]
}

/**
 * A `RegionLoad` as an array in the order of FIELDS, which halves its size in calls. The array is empty for a region
 * without a history.
 */
export type PackedLoad = readonly number[]

export interface PackedHistory {
  /** The number of the first step. A step's number is the time at which it ends, divided by STEP_MS. */
  readonly firstStep: number
  /** The loads, indexed by region and then by step. */
  readonly loads: readonly (readonly PackedLoad[])[]
}

const FIELDS = [
  'hits',
  'misses',
  'writes',
  'evictions',
  'p99Ms',
  'bytes',
  'errors',
  'nearHits',
  'nearAbsent',
] as const
const ZERO_COUNTS: RegionCounts = {
  hits: 0,
  misses: 0,
  writes: 0,
  evictions: 0,
  bytes: 0,
  errors: 0,
  nearHits: 0,
  nearAbsent: 0,
  latencies: [],
}

export class LoadHistory {
  #regions = new Map<string, { readonly counts: RegionCounts; readonly values: Float32Array }>()
  #startStep: number
  #lastStep: number
  #lastMs: number

  constructor(nowMs: number) {
    this.#lastMs = nowMs
    this.#lastStep = this.#startStep = Math.floor(nowMs / STEP_MS)
  }

  /** Records the load of the step that has just ended. The history of a region that is not in `regions` is dropped. */
  record(nowMs: number, regions: ReadonlyMap<string, RegionCounts>): void {
    const step = Math.floor(nowMs / STEP_MS)
    if (step === this.#lastStep) return
    // The clock was set back, so the history starts again.
    if (step < this.#lastStep) this.#startStep = this.#lastStep = step
    const seconds = Math.max(1, (nowMs - this.#lastMs) / 1000)
    const previousRegions = this.#regions
    this.#regions = new Map()
    for (const [name, counts] of regions) {
      const previousRecord = previousRegions.get(name)
      const values = previousRecord?.values ?? new Float32Array(HISTORY_STEPS * FIELDS.length)
      const load = loadBetween(previousRecord?.counts ?? ZERO_COUNTS, counts, seconds)
      const packed = FIELDS.map((field) => load[field])
      for (let at = Math.max(this.#lastStep, step - HISTORY_STEPS) + 1; at <= step; at++)
        values.set(packed, offsetOf(at))
      this.#regions.set(name, { counts, values })
    }
    this.#lastStep = step
    this.#lastMs = nowMs
  }

  newest(region: string): RegionLoad {
    return unpackLoad(this.#loadAt(region, this.#lastStep))
  }

  stepsAfter(afterMs: number, regions: readonly string[]): PackedHistory {
    const last = this.#lastStep
    const firstStep = Math.max(Math.floor(afterMs / STEP_MS), this.#startStep, last - HISTORY_STEPS) + 1
    const steps = Array.from({ length: last - firstStep + 1 }, (_, at) => firstStep + at)
    return { firstStep, loads: regions.map((region) => steps.map((step) => this.#loadAt(region, step))) }
  }

  #loadAt(region: string, step: number): PackedLoad {
    const values = this.#regions.get(region)?.values.subarray(offsetOf(step), offsetOf(step) + FIELDS.length)
    return Array.from(values ?? [], (value) => Number(value.toPrecision(4)))
  }
}

export function unpackLoad([
  hits = 0,
  misses = 0,
  writes = 0,
  evictions = 0,
  p99Ms = 0,
  bytes = 0,
  errors = 0,
  nearHits = 0,
  nearAbsent = 0,
]: PackedLoad): RegionLoad {
  return { hits, misses, writes, evictions, p99Ms, bytes, errors, nearHits, nearAbsent }
}

/** Adds loads up, and takes the highest `p99Ms`. */
export function sumLoads(loads: readonly RegionLoad[]): RegionLoad {
  const combined = (field: keyof RegionLoad): number =>
    loads.reduce((sum, { [field]: value }) => (field === 'p99Ms' ? Math.max(sum, value) : sum + value), 0)
  return unpackLoad(FIELDS.map(combined))
}

function offsetOf(step: number): number {
  return (step % HISTORY_STEPS) * FIELDS.length
}

function loadBetween(before: RegionCounts, now: RegionCounts, seconds: number): RegionLoad {
  const rate = (field: keyof Omit<RegionCounts, 'latencies'>): number =>
    Math.max(0, now[field] - before[field]) / seconds
  const latencies = now.latencies.map(
    ([ms, calls], at) => [ms, calls - (before.latencies[at]?.[1] ?? 0)] as const,
  )
  return unpackLoad([
    rate('hits'),
    rate('misses'),
    rate('writes'),
    rate('evictions'),
    p99Of(latencies),
    now.bytes,
    rate('errors'),
    rate('nearHits'),
    rate('nearAbsent'),
  ])
}

/** Estimates the 99th percentile by linear interpolation within its bucket, like Prometheus. */
function p99Of(latencies: RegionCounts['latencies']): number {
  const rank = 0.99 * (latencies.at(-1)?.[1] ?? 0)
  if (rank <= 0) return 0
  const at = latencies.findIndex(([, calls]) => calls >= rank)
  const [lowMs, callsBelow] = latencies[at - 1] ?? [0, 0]
  const [highMs, callsUpToHigh] = latencies[at] ?? [0, 0]
  return Number.isFinite(highMs)
    ? lowMs + ((highMs - lowMs) * (rank - callsBelow)) / (callsUpToHigh - callsBelow)
    : lowMs
}
