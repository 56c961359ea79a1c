/**
 * The cases in which the work itself is the limit, because calls have to run one at a time.
 *
 * A run admits such calls at half of the capacity, in bursts of a few, and then they must meet a bound. An overloaded run
 * admits all of them. A call may then take long or fail, but its error must name the busy key.
 */

import { busyKeys, type Call, roundTripMs, type Workload } from './workload.ts'

export type BottleneckName = 'lock' | 'write-through' | 'large values' | 'optimistic retries'

export interface Bottleneck {
  readonly name: BottleneckName
  /** Whether the call passes through the bottleneck. */
  takesTurn(call: Call, workload: Workload): boolean
  /** The longest time for which a call occupies the bottleneck, including the pause before a retry. */
  turnMs(workload: Workload, call: Call): number
  /**
   * Whether calls that do not pass through the bottleneck wait behind those that do, to keep the order of their key.
   */
  readonly delaysOthers: boolean
}

/** Writes of larger values to one key are sent one at a time. */
export const LARGE_VALUE_BYTES: number = 32 * 1024
/** `getAndDelete` and `getAndTouch` of a larger value are refused, read the entry, and then change it. */
const RETURNED_VALUE_BYTES_MAX = 64 * 1024
/** Calls that may arrive at the bottleneck at the same time. */
const BURST = 3
const UTILIZATION = 0.5
/** The longest pause of a writer that has found another process writing its row. */
const WRITE_THROUGH_BACKOFF_MS = 50
/** The longest pause of a proxy after a conflict. */
const CONFLICT_BACKOFF_MS = 8

const BOTTLENECKS: readonly Bottleneck[] = [
  {
    name: 'lock',
    takesTurn: (call) => call.locks === true,
    // The holder works and releases the lock, and the next one is told and acquires it.
    turnMs: (workload) => workload.loadMs + 3 * roundTripMs(workload),
    delaysOthers: false,
  },
  {
    name: 'write-through',
    takesTurn: ({ effect }, { store }) =>
      store === 'write-through' && (effect === 'store' || effect === 'delete'),
    // The writer leaves a pending record, writes the row, and settles the record. One round trip is to spare.
    turnMs: (workload) =>
      workload.loadMs + 3 * roundTripMs(workload) + (workload.clients > 1 ? WRITE_THROUGH_BACKOFF_MS : 0),
    delaysOthers: true,
  },
  {
    name: 'large values',
    takesTurn: (call, workload) =>
      (call.effect === 'store' && workload.valueBytes > LARGE_VALUE_BYTES) ||
      returnsLargeValue(call, workload),
    turnMs: (workload, call) => (returnsLargeValue(call, workload) ? 3 : 1) * roundTripMs(workload),
    delaysOthers: true,
  },
  {
    name: 'optimistic retries',
    // Any write of another proxy makes an optimistic command begin again.
    takesTurn: ({ effect }, { calls, clients }) =>
      effect !== 'none' && clients > 1 && calls.some(({ call }) => call.isOptimistic),
    turnMs: (workload) => 2 * roundTripMs(workload) + CONFLICT_BACKOFF_MS,
    delaysOthers: true,
  },
]

export function bottlenecksOf(workload: Workload): Bottleneck[] {
  return BOTTLENECKS.filter(({ takesTurn }) => workload.calls.some(({ call }) => takesTurn(call, workload)))
}

/** How long a call may wait for turns, in addition to its bound. It is 0 if no bottleneck concerns the call. */
export function queueingMarginMs(call: Call, workload: Workload): number {
  return bottlenecksOf(workload)
    .filter(({ takesTurn, delaysOthers }) => delaysOthers || takesTurn(call, workload))
    .reduce((sumMs, one) => sumMs + BURST * longestTurnMs(one, workload), 0)
}

/** Keeps the calls that run one at a time below the capacity, with a token bucket (GCRA) for each bottleneck. */
export class Admission {
  readonly #workload: Workload
  /** For each bottleneck, the time at which its bucket is full again. */
  readonly #fullAtMs: Map<Bottleneck, number>

  constructor(workload: Workload) {
    this.#workload = workload
    this.#fullAtMs = new Map(workload.isOverloaded ? [] : bottlenecksOf(workload).map((one) => [one, 0]))
  }

  admits(call: Call, nowMs: number): boolean {
    const needed = [...this.#fullAtMs].filter(([{ takesTurn }]) => takesTurn(call, this.#workload))
    const intervalMs = ({ turnMs }: Bottleneck): number => turnMs(this.#workload, call) / UTILIZATION
    // All calls have the same limit, because calls with long turns would otherwise keep the others out.
    const burstMs = (one: Bottleneck): number =>
      ((BURST - 1) * longestTurnMs(one, this.#workload)) / UTILIZATION
    if (needed.some(([one, fullAtMs]) => fullAtMs - nowMs > burstMs(one))) return false
    for (const [one, fullAtMs] of needed) this.#fullAtMs.set(one, Math.max(fullAtMs, nowMs) + intervalMs(one))
    return true
  }
}

function longestTurnMs({ turnMs }: Bottleneck, workload: Workload): number {
  return Math.max(...workload.calls.map(({ call }) => turnMs(workload, call)))
}

function returnsLargeValue({ name, keyType }: Call, workload: Workload): boolean {
  if (name !== 'getAndDelete' && name !== 'getAndTouch') return false
  const valueKeys = busyKeys(workload, 'value')
  return (
    workload.valueBytes > RETURNED_VALUE_BYTES_MAX &&
    busyKeys(workload, keyType).some((key) => valueKeys.includes(key))
  )
}
