/**
 * Describes the bottlenecks: cases in which throughput is inherently limited because calls have to run one at a time.
 *
 * A normal simulation run limits such calls to half of the bottleneck's capacity, with small bursts, and requires each
 * call to meet its latency bound. An overload run sets no limit. A call may then be slow or fail, but its error must
 * name the busy key.
 */

import { busyKeys, type Call, roundTripMs, type Workload } from './workload.ts'

export type BottleneckName = 'lock' | 'write-through' | 'large values' | 'updates' | 'optimistic retries'

export interface Bottleneck {
  readonly name: BottleneckName
  /** Whether the call passes through the bottleneck. */
  takesTurn(call: Call, workload: Workload): boolean
  /** The longest time for which a call occupies the bottleneck, including the pause before a retry. */
  turnMs(workload: Workload, call: Call): number
  /** Whether other calls on the same key also wait behind the bottleneck, because calls on a key keep their order. */
  readonly delaysOthers: boolean
}

/** The value size above which the writes to one key are sent one at a time. */
export const LARGE_VALUE_BYTES: number = 32 * 1024
/**
 * The largest value that `getAndDelete` and `getAndTouch` return directly. With a larger value, the node refuses the
 * call, and the client reads the entry and then changes it.
 */
const RETURNED_VALUE_BYTES_MAX = 64 * 1024
/** The number of calls that may arrive at a bottleneck at the same time. */
const BURST = 3
const UTILIZATION = 0.5
/** The longest backoff of a client that finds another process writing the same database row. */
const WRITE_THROUGH_BACKOFF_MS = 50
/** The longest backoff of a Redis proxy before it retries a command that conflicted with another write. */
const CONFLICT_BACKOFF_MS = 8

const BOTTLENECKS: readonly Bottleneck[] = [
  {
    name: 'lock',
    takesTurn: (call) => call.locks === true,
    // A call occupies the lock during the holder's work and three round trips: the release, the notification of the
    // next client, and that client's acquisition.
    turnMs: (workload) => workload.loadMs + 3 * roundTripMs(workload),
    delaysOthers: false,
  },
  {
    name: 'write-through',
    takesTurn: ({ effect }, { store }) =>
      store === 'write-through' && (effect === 'store' || effect === 'delete'),
    // Besides writing the row, the writer needs one round trip to record the write as pending, and another to mark it
    // as done. The third round trip is a safety margin.
    turnMs: (workload) =>
      workload.loadMs + 3 * roundTripMs(workload) + (workload.clients > 1 ? WRITE_THROUGH_BACKOFF_MS : 0),
    delaysOthers: true,
  },
  {
    name: 'large values',
    takesTurn: (call, workload) =>
      (call.effect === 'store' && workload.valueBytes > LARGE_VALUE_BYTES) ||
      returnsLargeValue(call, workload),
    turnMs: (workload, call) =>
      (returnsLargeValue(call, workload) ? 3 : isUpdate(call) ? 2 : 1) * roundTripMs(workload),
    delaysOthers: true,
  },
  {
    name: 'updates',
    // Updates share their read and their write only if nothing but plain reads comes between them (R172). If several
    // clients update the key, those reads also wait for the turns of their client's updates.
    takesTurn: (call, { calls, clients }) =>
      isUpdate(call) &&
      calls.some((other) => !isUpdate(other.call) && (clients > 1 || !isPlainRead(other.call))),
    // An update that loses against another client also asks for a turn, and then reads and writes again.
    turnMs: (workload) => (workload.clients > 1 ? 5 : 2) * roundTripMs(workload),
    delaysOthers: true,
  },
  {
    name: 'optimistic retries',
    // Count every write towards this bottleneck, because any write by another proxy forces an optimistic
    // read-modify-write command to retry.
    takesTurn: ({ effect }, { calls, clients }) =>
      effect !== 'none' && clients > 1 && calls.some(({ call }) => call.isOptimistic),
    turnMs: (workload) => 2 * roundTripMs(workload) + CONFLICT_BACKOFF_MS,
    delaysOthers: true,
  },
]

export function bottlenecksOf(workload: Workload): Bottleneck[] {
  return BOTTLENECKS.filter(({ takesTurn }) => workload.calls.some(({ call }) => takesTurn(call, workload)))
}

/**
 * Returns how long a call may queue at bottlenecks, in addition to its latency bound. The result is 0 if no bottleneck
 * affects the call.
 */
export function queueingMarginMs(call: Call, workload: Workload): number {
  return bottlenecksOf(workload)
    .filter(({ takesTurn, delaysOthers }) => delaysOthers || takesTurn(call, workload))
    .reduce((sumMs, one) => sumMs + BURST * longestTurnMs(one, workload), 0)
}

/**
 * Rate-limits the calls that must run one at a time, so that they stay below the capacity of their bottleneck. Each
 * bottleneck has a token bucket (GCRA).
 */
export class Admission {
  readonly #workload: Workload
  /** The time at which each bottleneck's token bucket is full again. */
  readonly #fullAtMs: Map<Bottleneck, number>

  constructor(workload: Workload) {
    this.#workload = workload
    this.#fullAtMs = new Map(workload.isOverloaded ? [] : bottlenecksOf(workload).map((one) => [one, 0]))
  }

  admits(call: Call, nowMs: number): boolean {
    const needed = [...this.#fullAtMs].filter(([{ takesTurn }]) => takesTurn(call, this.#workload))
    const intervalMs = ({ turnMs }: Bottleneck): number => turnMs(this.#workload, call) / UTILIZATION
    // Base the burst limit on the slowest kind of call, and use it for all calls. With a separate limit per kind, slow
    // calls would starve fast calls.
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

function isUpdate({ name }: Call): boolean {
  return name.startsWith('update')
}

function isPlainRead({ name }: Call): boolean {
  return /^(get|has|mget)(\((primary|replica|nearest)\))?$|^getOrSet$/.test(name)
}

function returnsLargeValue({ name, keyType }: Call, workload: Workload): boolean {
  if (name !== 'getAndDelete' && name !== 'getAndTouch') return false
  const valueKeys = busyKeys(workload, 'value')
  return (
    workload.valueBytes > RETURNED_VALUE_BYTES_MAX &&
    busyKeys(workload, keyType).some((key) => valueKeys.includes(key))
  )
}
