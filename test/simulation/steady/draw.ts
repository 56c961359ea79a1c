/** Generates the random workload of a seed. A workload combines only calls and features that are valid together. */

import { integerBetween, type Random, SeededRandom, uniform } from '../../../src/kernel/random.ts'
import { DNS_TTL_MS_MAX } from '../harness/addresses.ts'
import { type BottleneckName, LARGE_VALUE_BYTES, queueingMarginMs } from './bottlenecks.ts'
import { callBoundMs } from './bounds.ts'
import { CLIENT_CALLS } from './client-calls.ts'
import { PROXY_CALLS } from './proxy-calls.ts'
import {
  BUSY_TAG,
  type Call,
  type EntranceKind,
  type LongCall,
  type ObstaclePlan,
  OPERATIONS,
  type Plan,
  roundTripMs,
  type StoreMode,
  usesProxy,
  type WeightedCall,
  type Workload,
} from './workload.ts'

/**
 * The length of a run, as a multiple of its largest latency bound. This is long enough that a queue which drains 5 %
 * too slowly makes calls exceed their bound.
 */
const BOUNDS_PER_RUN = 24
/** The length of an overloaded run. It exceeds the longest timeout of any call, which is the 10 s of a lock. */
const OVERLOAD_MS = 16_000
/** The maximum amount of work in a run, which limits its CPU time. The unit is one small call on a single key. */
const WORK_MAX = 12_000
/**
 * The traffic rate in runs with planned operations, in small single-key calls per millisecond. The rate is low to save
 * CPU time, because these operations take seconds. Several calls still arrive during each handover.
 */
const PLANNED_WORK_PER_MS = 0.15

/**
 * The maximum number of keys in the workload's one very large call, by method. With this many keys, the call outlasts
 * the latency bound of an ordinary call. A batch has fewer keys because it sends all its calls at once.
 */
const LONG_KEYS_MAX = { mset: 24_000, mget: 100_000, mdelete: 70_000, batch: 10_000 } as const

type Candidate = Omit<WeightedCall, 'share'>
type CallPredicate = (candidate: Candidate) => boolean

const isRead: CallPredicate = ({ call }) =>
  call.effect === 'none' && ['read', 'key', 'proxy'].includes(call.steps)
const isWrite: CallPredicate = ({ call }) => call.effect !== 'none' && call.steps !== 'load'
const isLoad: CallPredicate = ({ call }) => call.steps === 'load'
const removes: CallPredicate = ({ call }) => call.effect === 'invalidate' || call.effect === 'delete'
const stores: CallPredicate = ({ call }) => call.effect === 'store'
const invalidates: CallPredicate = ({ method }) => method === 'invalidate' || method === 'invalidateTags'
const isAny: CallPredicate = () => true

/** Selects, for each bottleneck, the kind of call that overloads it. */
const OVERLOADS: Readonly<Record<BottleneckName, CallPredicate>> = {
  lock: ({ call }) => call.locks === true,
  'write-through': stores,
  'large values': stores,
  updates: ({ method }) => method === 'update',
  'optimistic retries': ({ call }) => call.isOptimistic === true,
}

export function drawWorkload(seed: number): Workload {
  const random = new SeededRandom(seed ^ 0x57ea_d1e5)
  const overload = chance(random, 0.06) ? pick(random, Object.keys(OVERLOADS) as BottleneckName[]) : undefined
  const hasProxy = overload === undefined ? chance(random, 0.12) : overload === 'optimistic retries'
  const store =
    overload === 'write-through'
      ? overload
      : hasProxy || overload !== undefined
        ? undefined
        : drawStore(random)
  const hasNearCache = !hasProxy && chance(random, 0.25)
  // Give overload runs a long round-trip time, so that even a short queue of calls causes timeouts.
  const clientPingMs = logUniform(random, overload === undefined ? 0.2 : 30, 40)
  const network = {
    clientPingMs,
    peerPingMs: chance(random, 0.7) ? clientPingMs : Math.min(clientPingMs, 0.5),
    isCoherent: hasNearCache && chance(random, 0.4),
  }
  const hasLongCall = !hasProxy && overload === undefined && chance(random, 0.15)
  const isLarge = overload === 'large values' || (overload === undefined && chance(random, 0.07))
  const wishes = [
    ...drawCallPredicates(random, overload),
    ...(hasLongCall && chance(random, 0.5) ? [invalidates] : []),
  ]
  const workload: Workload = {
    ...network,
    calls: drawCalls(
      random,
      hasProxy ? proxyCandidates() : clientCandidates(store),
      wishes,
      overload !== undefined,
    ),
    longCall: hasLongCall ? drawLongCall(random, store) : undefined,
    keysPerType: overload === undefined ? pick(random, [1, 1, 1, 2, 4]) : 1,
    callsPerRoundTrip: overload === undefined ? drawRate(random) : 4,
    isEven: chance(random, 0.5),
    loadMs: Math.min(250, logUniform(random, 0.5, 30) * roundTripMs(network)),
    valueBytes: isLarge
      ? integerBetween(random, LARGE_VALUE_BYTES + 1, overload === undefined ? 100_000 : 40_000)
      : pick(random, [8, 8, 100, 100, 1000, 1000, 4000, 20_000]),
    clients: drawClients(random, overload),
    nearCache: hasNearCache
      ? pick(random, ['invalidate', 'invalidate', 'update', 'hot'] as const)
      : undefined,
    store,
    isOverloaded: overload !== undefined,
  }
  return overload === undefined ? withinBudget(workload) : workload
}

/**
 * Generates a workload with planned operations. It takes the calls and features of a steady workload, but uses more
 * partitions and a low-latency network.
 */
export function drawPlannedWorkload(seed: number): Workload {
  const random = new SeededRandom(seed ^ 0x091a_22ed)
  let steady = drawWorkload(random.uint32())
  while (steady.isOverloaded || steady.longCall !== undefined || steady.calls.length === 0)
    steady = drawWorkload(random.uint32())
  const clientPingMs = logUniform(random, 0.2, 5)
  const network = { ...steady, clientPingMs, peerPingMs: Math.min(clientPingMs, steady.peerPingMs) }
  const keysPerType = pick(random, [4, 16])
  const workload = {
    ...network,
    keysPerType,
    callsPerRoundTrip: (PLANNED_WORK_PER_MS * roundTripMs(network)) / workPerCall(steady) / keysPerType,
    loadMs: logUniform(random, 1, 50),
    plan: {
      operations: [pick(random, OPERATIONS), pick(random, OPERATIONS)],
      nodes: pick(random, [3, 3, 3, 4, 5]),
      // Use three copies with write-behind, which needs two in-sync copies to accept writes even while one node is
      // down.
      copies: pick(random, steady.store === 'write-behind' ? [3] : [2, 3]),
      slowWriteMs: pick(random, [100, 400, 1000]),
      voterWriteMs: pick(random, [1, 4, 20]),
    },
  }
  if (chance(random, 0.5)) return workload
  return {
    ...workload,
    plan: { ...workload.plan, obstacles: drawObstacles(random, workload, workload.plan) },
    ...(!usesProxy(workload) && chance(random, 0.15) && { clientPingMs: logUniform(random, 20, 160) }),
  }
}

function drawObstacles(random: Random, workload: Workload, { operations }: Plan): ObstaclePlan {
  // A forwarded port needs a node that never stops, which a rolling restart does not leave.
  const restartsAll = operations.includes('rollingRestart')
  const single: EntranceKind[] = restartsAll ? ['load balancer'] : ['load balancer', 'forwarded port']
  const entrances = Array.from({ length: workload.clients }, () =>
    !usesProxy(workload) && chance(random, 0.4) ? pick(random, single) : 'all nodes',
  )
  const restarts = restartsAll || operations.includes('restart')
  return {
    movesNodes: restarts || operations.includes('decommission'),
    nodeTtlMsMax: pick(random, [0, 0, 3000, DNS_TTL_MS_MAX]),
    cuts: entrances.includes('all nodes') ? integerBetween(random, restarts ? 0 : 1, 3) : 0,
    entrances,
  }
}

/**
 * Returns a workload in which one client calls each of `methods` without special options. The call rate is so low that
 * calls hardly ever wait for each other.
 */
export function quietWorkload(methods: readonly (keyof typeof CLIENT_CALLS)[]): Workload {
  return {
    calls: methods.flatMap((method) =>
      CLIENT_CALLS[method].slice(0, 1).map((call) => ({ method, call, share: 1 / methods.length })),
    ),
    longCall: undefined,
    keysPerType: 1,
    callsPerRoundTrip: 0.2,
    isEven: true,
    clientPingMs: 5,
    peerPingMs: 5,
    loadMs: 10,
    valueBytes: 8,
    clients: 1,
    nearCache: undefined,
    isCoherent: false,
    store: undefined,
    isOverloaded: false,
  }
}

/** Returns how long the run keeps making new calls. */
export function durationMs(workload: Workload): number {
  if (workload.isOverloaded) return OVERLOAD_MS
  const boundsMs = workload.calls.map(
    ({ call }) => callBoundMs(call, workload) + queueingMarginMs(call, workload),
  )
  return BOUNDS_PER_RUN * Math.max(...boundsMs)
}

export function pick<T>(random: Random, choices: readonly T[]): T {
  const choice = choices[integerBetween(random, 0, choices.length - 1)]
  if (choice === undefined) throw new Error('there is nothing to choose from')
  return choice
}

function chance(random: Random, probability: number): boolean {
  return uniform(random) < probability
}

function logUniform(random: Random, min: number, max: number): number {
  return min * (max / min) ** uniform(random)
}

/** Returns a random number of calls per round trip. Most rates are high, because queues grow only under load. */
function drawRate(random: Random): number {
  return chance(random, 0.25) ? logUniform(random, 0.2, 4) : logUniform(random, 4, 24)
}

function drawClients(random: Random, overload: BottleneckName | undefined): number {
  // Use one client to overload a key with large values, because each client sends such values one at a time. Use many
  // proxies to overload optimistic retries, because conflicts arise only between proxies.
  if (overload === 'large values') return 1
  return overload === 'optimistic retries' ? 8 : pick(random, [1, 1, 1, 2, 3, 5])
}

function drawStore(random: Random): StoreMode | undefined {
  return chance(random, 0.25)
    ? pick(random, ['read-through', 'write-behind', 'write-through'] as const)
    : undefined
}

function drawLongCall(random: Random, store: StoreMode | undefined): LongCall {
  const others = ['mget', 'mdelete'] as const
  const method = pick(
    random,
    store === 'read-through' ? others : (['mset', 'mset', 'batch', ...others] as const),
  )
  const writes = method === 'mset' || method === 'batch'
  return {
    method,
    keyCount: Math.round(logUniform(random, 0.6, 1) * (store === undefined ? LONG_KEYS_MAX[method] : 6000)),
    position: pick(random, [0, 0.5, 1, 1]),
    tag: writes && chance(random, 0.6) ? pick(random, [BUSY_TAG, 'import']) : undefined,
  }
}

/** Returns the calls that are valid with the given store mode, as one list per method. */
function clientCandidates(store: StoreMode | undefined): Candidate[][] {
  const isValid = (call: Call): boolean => {
    if (store === undefined) return call.store !== 'needed'
    // With a store, exclude counters and rate limits, because database rows are plain values. Also exclude `reencrypt`
    // and `removeOldVersions`, which need options that a store does not allow.
    if (call.keyType === 'counter' || call.keyType === 'limit' || call.steps === 'sweep') return false
    if (store !== 'read-through') return call.store !== 'refused'
    // A store that only reads refuses the calls that mean to change a row.
    return call.effect !== 'store' && (call.effect !== 'delete' || call.store === 'refused')
  }
  return Object.entries(CLIENT_CALLS).map(([method, calls]) =>
    calls.filter(isValid).map((call) => ({ method, call })),
  )
}

function proxyCandidates(): Candidate[][] {
  return PROXY_CALLS.map((call) => [{ method: call.name, call }])
}

/**
 * Returns one predicate for each kind of call that the workload should contain. It favours the pairs that most often
 * delay each other: a read and a write, or a load and a change that outdates the load.
 */
function drawCallPredicates(random: Random, overload: BottleneckName | undefined): CallPredicate[] {
  if (overload !== undefined) return [OVERLOADS[overload], isRead]
  const pair = pick(random, [
    [isRead, isWrite],
    [isRead, isWrite],
    [isRead, stores],
    [isLoad, isWrite],
    [isLoad, removes],
    [isAny, isAny],
    [isAny, isWrite],
  ])
  return [...pair, ...Array.from({ length: pick(random, [0, 0, 1, 1, 2, 3]) }, () => isAny)]
}

function drawCalls(
  random: Random,
  methods: Candidate[][],
  wishes: readonly CallPredicate[],
  isOverloaded: boolean,
): WeightedCall[] {
  const drawn = new Map<string, Candidate>()
  for (const wish of wishes) {
    const fitting = methods.map((calls) => calls.filter(wish)).filter((calls) => calls.length > 0)
    // Skip a predicate that no call matches. For example, a read-through region has no call that stores a value.
    if (fitting.length === 0) continue
    const calls = pick(random, fitting)
    const candidate = pick(random, chance(random, 0.3) ? calls.slice(0, 1) : calls)
    // Use at most one variant of each method, so that a rate limit is never called with two different algorithms.
    if (!drawn.has(candidate.method)) drawn.set(candidate.method, candidate)
  }
  const mix = isOverloaded ? 'equal' : pick(random, ['equal', 'equal', 'random', 'skewed'])
  const weighted = [...drawn.values()].map((candidate, i) => {
    if (mix === 'skewed') return { ...candidate, share: i === 0 ? 19 * Math.max(1, drawn.size - 1) : 1 }
    return { ...candidate, share: mix === 'equal' ? 1 : logUniform(random, 1, 10) }
  })
  const sum = weighted.reduce((total, { share }) => total + share, 0)
  return weighted.map((one) => ({ ...one, share: one.share / sum }))
}

/** A rough estimate of the CPU time of a call. */
function workOf(call: Call, { valueBytes }: Workload): number {
  const asksAllPartitions = ['request', 'tags', 'search', 'sweep', 'flush', 'session'].includes(call.steps)
  return asksAllPartitions ? 6 : 1 + valueBytes / 8000
}

function workPerCall(workload: Workload): number {
  return workload.calls.reduce((sum, { call, share }) => sum + share * workOf(call, workload), 0)
}

/** Uses fewer keys, and then a lower rate, if the run would take too much CPU time. */
function withinBudget(workload: Workload): Workload {
  const rateMax = WORK_MAX / workPerCall(workload) / (durationMs(workload) / roundTripMs(workload))
  const keysMax = Math.max(1, Math.floor(rateMax / workload.callsPerRoundTrip))
  return {
    ...workload,
    keysPerType: Math.min(workload.keysPerType, keysMax),
    callsPerRoundTrip: Math.min(workload.callsPerRoundTrip, rateMax),
  }
}
