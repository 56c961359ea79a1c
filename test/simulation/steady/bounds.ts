/**
 * How long a call may take in a healthy cluster, whatever other calls are under way. Bounds are counted in round trips
 * (`roundTripMs`) and in loads. None depends on the rate of calls or on the length of the run, so a queue that keeps
 * growing exceeds every one of them.
 */

import { BUSY_TAG, type Call, type LongCall, roundTripMs, type Workload } from './workload.ts'

/** For timers that do not scale with the network, such as the 4 ms by which a primary may delay shipping its log. */
const TIMERS_MS = 10
/** A call on keys waits about three round trips for earlier calls, and needs up to two itself. One is to spare. */
const KEY_ROUND_TRIPS = 6
/** A caller may find a load under way that is too old for it. The next one is new enough. */
const LOADS_IN_ONE_PROCESS = 2
/** The load of its process may in addition wait for the lease of another process. */
const LOADS_ACROSS_PROCESSES = 3
/** Each load asks for a lease, stores its value, and has the waiting processes told. */
const ROUND_TRIPS_PER_LOAD = 3
/** `getOrSetMany` waits so long to learn which of its other keys are missing, before it calls the loader. */
const GATHERING_MS = 20
/** A lock, a subscription or a watch is opened and closed, which are two calls. */
const SESSION_ROUND_TRIPS = 2 * KEY_ROUND_TRIPS
/** An invalidation of tags marks all partitions. Then it waits for the client's earlier writes, and removes them. */
const TAGS_ROUND_TRIPS = 2 * KEY_ROUND_TRIPS
/** A search reads all partitions and deletes what it has found. Then it removes the client's earlier writes. */
const SEARCH_ROUND_TRIPS = 3 * KEY_ROUND_TRIPS
/** After its search, a sweep reads and rewrites a busy key up to five times, at two round trips for each step. */
const SWEEP_ROUND_TRIPS = SEARCH_ROUND_TRIPS + 5 * 2 * 2
/** A pass of a flush takes a lock, lists and reads the pending writes, calls the store, settles them, and unlocks. */
const FLUSH_PASS_ROUND_TRIPS = 8
/** The proxy runs the commands of a key in batches. A command waits for one batch, and then for its own. */
const PROXY_ROUND_TRIPS = 2 * KEY_ROUND_TRIPS
/** A long call sends at least so many keys at a time. */
const PORTION_KEYS = 1024
/** Without a store, a portion takes one round trip. One is to spare. */
const ROUND_TRIPS_PER_PORTION = 2

/**
 * The timers of a planned change of primaries: a stopping node checks its pending calls every 10 ms, handovers are collected
 * for up to 40 ms, the coordinator looks for work every 100 ms, and a refused call is repeated within 100 ms.
 */
const PAUSE_TIMERS_MS = 250
/**
 * The old primary ends its writes and announces the change (2). The change may wait for another commit, and each of the
 * two takes 3. The new primary collects the log (2), and the client connects and repeats its call (2).
 */
const PAUSE_ROUND_TRIPS = 12
/** In each of the two commits, a voter writes its promise, its vote and the result. */
const PAUSE_VOTER_WRITES = 6

/** A write or an invalidation may end a load that is under way, and may also remove or expire the value of the next. */
export const LOADS_PER_CHANGE = 2

function loadsMax(workload: Workload): number {
  return workload.clients === 1 ? LOADS_IN_ONE_PROCESS : LOADS_ACROSS_PROCESSES
}

function loadMs(workload: Workload): number {
  const gathers = workload.calls.some(({ call }) => call.name.startsWith('getOrSetMany'))
  return workload.loadMs + (gathers ? GATHERING_MS : 0)
}

function stepsMs(steps: Call['steps'], workload: Workload): number {
  const tripMs = roundTripMs(workload)
  switch (steps) {
    case 'key':
    case 'request':
      return KEY_ROUND_TRIPS * tripMs
    case 'read':
      return stepsMs(workload.store === undefined ? 'key' : 'load', workload)
    case 'load':
      return (
        KEY_ROUND_TRIPS * tripMs + loadsMax(workload) * (loadMs(workload) + ROUND_TRIPS_PER_LOAD * tripMs)
      )
    case 'session':
      return SESSION_ROUND_TRIPS * tripMs
    case 'tags':
      return TAGS_ROUND_TRIPS * tripMs
    case 'search':
      return SEARCH_ROUND_TRIPS * tripMs
    case 'sweep':
      return SWEEP_ROUND_TRIPS * tripMs
    case 'flush':
      // It waits for a pass of its own process that is too old, and before each of the two for one of every other process.
      return 2 * workload.clients * (FLUSH_PASS_ROUND_TRIPS * tripMs + 2 * workload.loadMs)
    case 'proxy':
      return PROXY_ROUND_TRIPS * tripMs
  }
}

/** The bound of a call that has no bottleneck, while there is no long call. */
export function callBoundMs(call: Call, workload: Workload): number {
  return stepsMs(call.steps, workload) + TIMERS_MS
}

export function longCallBoundMs({ keyCount }: LongCall, workload: Workload): number {
  const portionMs =
    workload.store === undefined ? ROUND_TRIPS_PER_PORTION * roundTripMs(workload) : stepsMs('load', workload)
  return stepsMs('key', workload) + Math.ceil(keyCount / PORTION_KEYS) * portionMs + TIMERS_MS
}

/** A call may wait for a long call only if it has to remove, or to go through, what that writes. */
export function longCallMarginMs(call: Call, workload: Workload): number {
  const { longCall } = workload
  if (longCall === undefined || longCall.method === 'mget') return 0
  const removesItsTag = call.steps === 'tags' && call.effect === 'invalidate' && longCall.tag === BUSY_TAG
  return removesItsTag || call.concernsLongCall ? longCallBoundMs(longCall, workload) : 0
}

/** What planned operations may add to the bound of a call. The disks for snapshots and backups have no part in it. */
export function plannedMarginMs(workload: Workload): number {
  const { plan } = workload
  if (plan === undefined) return 0
  return PAUSE_TIMERS_MS + PAUSE_ROUND_TRIPS * roundTripMs(workload) + PAUSE_VOTER_WRITES * plan.voterWriteMs
}
