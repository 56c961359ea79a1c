/**
 * Defines how long a call may take in a healthy cluster, regardless of concurrent calls. The bounds are counted in
 * round trips (`roundTripMs`) and in loads. No bound depends on the call rate or the length of the run, so a queue that
 * keeps growing eventually exceeds every bound.
 */

import {
  BUSY_TAG,
  type Call,
  type LongCall,
  type OperationName,
  roundTripMs,
  type Workload,
} from './workload.ts'

/**
 * The allowance for timers that do not scale with network latency, such as the 4 ms by which a primary may delay
 * sending its log.
 */
const TIMERS_MS = 10
/**
 * The latency bound of an ordinary call on keys, in round trips: about three for waiting behind earlier calls, up to
 * two for the call itself, and one as a margin.
 */
const KEY_ROUND_TRIPS = 6
/**
 * The most loader runs that a caller may wait for if there is only one client. A running load may have begun before a
 * change that the caller must see, so the caller may also need the next load.
 */
const LOADS_IN_ONE_PROCESS = 2
/**
 * The most loader runs that a caller may wait for if there are several clients. The extra run is a load in another
 * process, which holds the lease to load the key.
 */
const LOADS_ACROSS_PROCESSES = 3
/** The round trips of one load: requesting the lease, storing the value, and notifying the waiting processes. */
const ROUND_TRIPS_PER_LOAD = 3
/** How long `getOrSetMany` waits to learn which of its other keys are missing before it calls the loader. */
const GATHERING_MS = 20
/** The bound for using a lock, a subscription or a watch, which takes one call to open it and one to close it. */
const SESSION_ROUND_TRIPS = 2 * KEY_ROUND_TRIPS
/**
 * The latency bound of a tag invalidation, which has two steps. It first records the tags as invalidated in all
 * partitions. It then waits for the client's earlier writes, and removes the entries that they wrote.
 */
const TAGS_ROUND_TRIPS = 2 * KEY_ROUND_TRIPS
/**
 * The latency bound of a search such as a pattern invalidation. The search reads all partitions, deletes the matches,
 * and then removes the entries of the client's earlier writes.
 */
const SEARCH_ROUND_TRIPS = 3 * KEY_ROUND_TRIPS
/**
 * The latency bound of a call that rewrites all matching entries, such as `reencrypt`. After searching for the keys,
 * the call reads and rewrites a busy key up to five times. Each read and each rewrite is allowed two round trips.
 */
const SWEEP_ROUND_TRIPS = SEARCH_ROUND_TRIPS + 5 * 2 * 2
/**
 * The round trips needed to flush the pending writes once. A flush takes a lock, lists and reads the pending writes,
 * calls the store, marks the writes as done, and unlocks.
 */
const FLUSH_PASS_ROUND_TRIPS = 8
/**
 * The longest time that a Redis command may take. The proxy runs the commands of a key in batches, so a command
 * waits for the previous batch and then for its own batch.
 */
const PROXY_ROUND_TRIPS = 2 * KEY_ROUND_TRIPS
/** The minimum batch size, in keys, into which the client splits a call with many keys. */
const PORTION_KEYS = 1024
/**
 * The round trips allowed for each `PORTION_KEYS` keys of a multi-key call in a region without a store: one for the
 * request, and one as a margin.
 */
const ROUND_TRIPS_PER_PORTION = 2

/**
 * The allowance for timers during a planned change of primaries. A stopping node checks its pending calls every 10 ms,
 * handovers are collected for up to 40 ms, the coordinator looks for work every 100 ms, and a refused call is retried
 * within 100 ms.
 */
const PAUSE_TIMERS_MS = 250
/**
 * The number of round trips allowed for a planned change of primaries:
 * - 2 for the old primary to finish its writes and announce the change
 * - 3 for an earlier topology change to commit, and 3 for this change
 * - 2 for the new primary to collect the log
 * - 2 for the client to connect and retry its call
 */
const PAUSE_ROUND_TRIPS = 12
/**
 * The disk writes of a voter during a planned change of primaries. In each of up to two commits, the voter writes its
 * promise, its vote and the result.
 */
const PAUSE_VOTER_WRITES = 6

/** How long an open stream may stay silent before its client looks for a relay. A new connection gets less time. */
const SILENCE_MS = 1000
/**
 * The round trips of a switch to a relay. The client's patience grows with the round trip. It then asks for the target,
 * opens the tunnel, greets the target and repeats its calls.
 */
const SWITCH_ROUND_TRIPS = 30
/** How long a client waits for a silent node before it asks the next node to be its relay. */
const SILENT_CANDIDATE_MS = 250
/** The switches that one call may meet: one to a relay, and another if that relay stops or is cut off. */
const SWITCHES_MAX = 2
/** The operations in which a node may join. */
const ADDS_NODE: readonly OperationName[] = ['join', 'drain', 'decommission']
/** How long a client holds back its calls while it returns from a relay to its own connection. */
const RETURN_MS = 150
/** The round trips of a return: the calls under way end, the client greets the node, and it sends the held calls. */
const RETURN_ROUND_TRIPS = 4

/**
 * The most extra loads that one write or invalidation can cause. It may cancel a load in progress, and may also remove
 * or expire the value of the next load.
 */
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
      // Allow two flush rounds of the caller's process, because a round that is already running may miss the latest
      // writes. Before each of these rounds, every other process may run one round of its own.
      return 2 * workload.clients * (FLUSH_PASS_ROUND_TRIPS * tripMs + 2 * workload.loadMs)
    case 'proxy':
      return PROXY_ROUND_TRIPS * tripMs
  }
}

/**
 * Returns the latency bound of a call, without the extra time allowed for queueing at bottlenecks or behind a call with
 * thousands of keys.
 */
export function callBoundMs(call: Call, workload: Workload): number {
  return stepsMs(call.steps, workload) + TIMERS_MS
}

export function longCallBoundMs({ keyCount }: LongCall, workload: Workload): number {
  const portionMs =
    workload.store === undefined ? ROUND_TRIPS_PER_PORTION * roundTripMs(workload) : stepsMs('load', workload)
  return stepsMs('key', workload) + Math.ceil(keyCount / PORTION_KEYS) * portionMs + TIMERS_MS
}

/**
 * Returns the extra time that `call` may wait for the workload's long call (a single call with thousands of keys).
 * Waiting is allowed only if `call` has to remove or scan the entries that the long call writes.
 */
export function longCallMarginMs(call: Call, workload: Workload): number {
  const { longCall } = workload
  if (longCall === undefined || longCall.method === 'mget') return 0
  const removesItsTag = call.steps === 'tags' && call.effect === 'invalidate' && longCall.tag === BUSY_TAG
  return removesItsTag || call.concernsLongCall ? longCallBoundMs(longCall, workload) : 0
}

/**
 * Returns the extra time that planned operations, such as restarts, may add to a call. The result deliberately ignores
 * the speed of the snapshot and backup disks, which must not delay calls.
 */
export function plannedMarginMs(workload: Workload): number {
  const { plan } = workload
  if (plan === undefined) return 0
  return PAUSE_TIMERS_MS + PAUSE_ROUND_TRIPS * roundTripMs(workload) + PAUSE_VOTER_WRITES * plan.voterWriteMs
}

/**
 * Returns the extra time that a call may wait while a client switches to a relay or returns from it. Calls of other
 * clients get the same time, because they may wait for that client's lock, load or near cache.
 */
export function relayMarginMs(workload: Workload): number {
  const { plan } = workload
  if (plan?.obstacles === undefined) return 0
  const tripMs = roundTripMs(workload)
  // All nodes except the target and the relay may be silent.
  const silentNodes = plan.nodes + plan.operations.filter((name) => ADDS_NODE.includes(name)).length - 2
  const switchesMs = SWITCHES_MAX * (SILENCE_MS + SWITCH_ROUND_TRIPS * tripMs)
  return switchesMs + silentNodes * SILENT_CANDIDATE_MS + RETURN_MS + RETURN_ROUND_TRIPS * tripMs
}

/** Returns the workload with the latency of relayed calls, which make one more hop between nodes. */
export function withRelayHop(workload: Workload): Workload {
  if (workload.plan?.obstacles === undefined) return workload
  return { ...workload, clientPingMs: workload.clientPingMs + workload.peerPingMs }
}
