/**
 * Measures the progress of a rebalance, and estimates when it ends at the current pace.
 */

import { wantedPlacement } from '../../topology/placement/placement.ts'
import {
  isUp,
  type NodeIndex,
  type PartitionRecord,
  type RingNode,
  type RingRecord,
  type Topology,
} from '../../topology/topology.ts'
import { ringChange } from './ring-change.ts'

export interface Progress {
  readonly state: 'idle' | 'running' | 'paused'
  /** Copies that the last change of the ring required. */
  readonly copiesTotal: number
  /** Copies still to be made, for that change or for repairs. */
  readonly copiesLeft: number
  /** Those of `copiesLeft` that are being made now. */
  readonly copiesRunning: number
  /** Partitions whose primary is still to change. */
  readonly handoversLeft: number
  /** Copies still to be removed. */
  readonly removalsLeft: number
}

export function progressOf(topology: Topology): Progress {
  const { ring } = topology
  let copiesLeft = 0
  let copiesRunning = 0
  let handoversLeft = 0
  let removalsLeft = 0
  const wanted = wantedPlacement(topology)
  topology.partitions.forEach((record, p) => {
    const { primary, inSync, learners } = record
    const places = wanted[p] ?? []
    copiesRunning += learners.length
    copiesLeft += copiesLacking(topology, record, places)
    removalsLeft += inSync.filter((node) => !places.includes(node)).length
    if (places[0] !== undefined && places[0] !== primary && isUp(topology.nodes[places[0]]?.state))
      handoversLeft++
  })
  const remainingSteps = copiesLeft + handoversLeft + removalsLeft
  return {
    state: ring.paused ? 'paused' : remainingSteps === 0 ? 'idle' : 'running',
    copiesTotal: requiredCopies(ring),
    copiesLeft,
    copiesRunning,
    handoversLeft,
    removalsLeft,
  }
}

/** Caches how many copies each ring required, because the number stays the same while data moves. */
const REQUIRED_COPIES_CACHE = new WeakMap<RingRecord, number>()

function requiredCopies(ring: RingRecord): number {
  return REQUIRED_COPIES_CACHE.getOrInsertComputed(ring, () =>
    copiesToMove(ring.previous, ring.previousPlacement, ring.nodes, ring.placement),
  )
}

function copiesLacking(
  { nodes }: Topology,
  { inSync }: PartitionRecord,
  places: readonly NodeIndex[],
): number {
  let count = 0
  for (const node of places) if (!inSync.includes(node) && isUp(nodes[node]?.state)) count++
  return count
}

/** Counts the copies that the second placement puts on a node which did not hold them in the first. */
export function copiesToMove(
  before: readonly RingNode[],
  placedBefore: readonly (readonly number[])[],
  after: readonly RingNode[],
  placedAfter: readonly (readonly number[])[],
): number {
  let count = 0
  placedAfter.forEach((places, p) => {
    const previousHolders = new Set((placedBefore[p] ?? []).map((place) => before[place]?.nodeId))
    for (const place of places) if (!previousHolders.has(after[place]?.nodeId)) count++
  })
  return count
}

/** Steps of all kinds that are left. */
export function stepsLeft({ copiesLeft, handoversLeft, removalsLeft }: Progress): number {
  return copiesLeft + handoversLeft + removalsLeft
}

/**
 * Tracks whether data is still moving because of the last change of the ring. Data also moves for other reasons, and a
 * single topology does not show why. So this class compares successive topologies, and knows only about ring changes
 * that it has observed.
 */
export class RingChangeTracker {
  #topology: Topology | undefined
  #isRunning = false

  get isRunning(): boolean {
    return this.#isRunning
  }

  observe(topology: Topology): void {
    const before = this.#topology
    if (before === topology) return
    this.#topology = topology
    const isChanged = before !== undefined && ringChange(before, topology.ring.nodes) !== undefined
    this.#isRunning = (this.#isRunning || isChanged) && progressOf(topology).removalsLeft > 0
  }
}

/** The pace is measured over this time at most. */
const WINDOW_MS = 30_000
const SAMPLE_MS = 1000
/** If the work grows by more than this share of what is left, another rebalance has begun. */
const GROWTH_SHARE = 0.1

/** Records the remaining steps over time, for an estimate. Call `observe` about once a second. */
export class EtaEstimator {
  #samples: { readonly atMs: number; readonly done: number }[] = []
  #remainingSteps = 0
  #totalSteps = 0

  /** The number of observed steps of the present rebalance or repair, or 0 if none is running. */
  get total(): number {
    return this.#totalSteps
  }

  observe(remainingSteps: number, nowMs: number): void {
    const addedSteps = remainingSteps - this.#remainingSteps
    if (remainingSteps === 0 || addedSteps > GROWTH_SHARE * this.#remainingSteps) {
      this.#samples = []
      this.#totalSteps = remainingSteps
    } else if (addedSteps > 0) {
      // A few more steps became necessary.
      this.#totalSteps += addedSteps
    }
    this.#remainingSteps = remainingSteps
    if (remainingSteps === 0) return
    const done = this.#totalSteps - remainingSteps
    const last = this.#samples.at(-1)
    if (last !== undefined && nowMs - last.atMs < SAMPLE_MS / 2) return
    this.#samples.push({ atMs: nowMs, done })
    this.#samples = this.#samples.filter(({ atMs }) => nowMs - atMs <= WINDOW_MS)
  }

  /** Milliseconds until no step is left. Undefined while the pace is unknown. */
  etaMs(nowMs: number): number | undefined {
    const first = this.#samples[0]
    const done = this.#totalSteps - this.#remainingSteps
    if (first === undefined || done <= first.done) return undefined
    return Math.round((this.#remainingSteps * Math.max(1, nowMs - first.atMs)) / (done - first.done))
  }
}
