/**
 * Defines the workload that a seed of the steady simulation generates: the cluster, the clients, and the calls that
 * they make.
 */

import type { StoredCache } from '../../../src/client/cache.ts'

export type KeyType = 'value' | 'counter' | 'limit'
export type StoreMode = 'read-through' | 'write-behind' | 'write-through'
export type NearCacheMode = 'invalidate' | 'update' | 'hot'

/**
 * The category that selects a call's latency bound (bounds.ts). In a region with a store, a `read` gets the bound of a
 * `load`. A `request` is a call that touches no entry, and gets the same bound as `key`.
 */
export type BoundCategory =
  'key' | 'request' | 'read' | 'load' | 'session' | 'tags' | 'search' | 'sweep' | 'flush' | 'proxy'

/**
 * The effect of a call on entries. `store` sends a value, `change` modifies an entry without sending a value, and
 * `invalidate` may affect all keys.
 */
export type Effect = 'none' | 'store' | 'delete' | 'change' | 'invalidate'

/** The client, keys and values that are passed to one call. */
export interface CallContext {
  readonly cache: StoredCache
  /** A handle of the same region that is configured with the next version of the value format. */
  readonly nextVersion: StoredCache
  readonly key: string
  /** The keys for multi-key calls: `key`, another busy key of the same type if there is one, and a rarely used key. */
  readonly keys: readonly string[]
  readonly value: Uint8Array
  /** Reads the values of keys from the database, which takes the time of one load. */
  load(keys: readonly string[]): Promise<Uint8Array[]>
  /** Simulates work by waiting for as long as one database load takes. */
  work(): Promise<undefined>
}

export interface ProxyContext extends Pick<CallContext, 'key' | 'keys'> {
  readonly text: string
}

interface Traits {
  /** The name of the call in reports, such as `set(when absent)`. */
  readonly name: string
  readonly keyType: KeyType | 'any'
  readonly steps: BoundCategory
  readonly effect: Effect
  /**
   * Whether the call requires a region with a store (`needed`), or is rejected by a region that writes to its store
   * (`refused`).
   */
  readonly store?: 'needed' | 'refused'
  /** Whether the client never repeats the call, so that it fails with OUTCOME_UNKNOWN if its connection breaks. */
  readonly isSentOnce?: true
  /** Whether the call waits for a lock. */
  readonly locks?: true
  /**
   * Whether the call removes or scans the entries written by the workload's `LongCall` (a call with thousands of keys).
   */
  readonly concernsLongCall?: true
  /**
   * Whether the proxy runs the command as a read followed by a write that is conditional on the entry being unchanged.
   */
  readonly isOptimistic?: true
}

/** One way to call a client method, with a specific set of options. */
export interface ClientCall extends Traits {
  run(context: CallContext): Promise<unknown>
}

export interface ProxyCall extends Traits {
  words(context: ProxyContext): (string | number)[]
}

export type Call = ClientCall | ProxyCall

export interface WeightedCall {
  /** A method of the client, or a Redis command. */
  readonly method: string
  readonly call: Call
  /** The fraction of all calls that are of this kind. */
  readonly share: number
}

/** A single call with thousands of keys, including the busy keys. The first client makes this call. */
export interface LongCall {
  readonly method: 'mset' | 'mget' | 'mdelete' | 'batch'
  readonly keyCount: number
  /** The position of the busy keys in the call's list of keys, from 0 (first) to 1 (last). */
  readonly position: number
  /** The tag of the entries that the call writes. */
  readonly tag: string | undefined
}

export const OPERATIONS = [
  'restart',
  'rollingRestart',
  'join',
  'drain',
  'decommission',
  'failover',
  'backup',
  'changeRegions',
  'changeRules',
] as const
export type OperationName = (typeof OPERATIONS)[number]

/**
 * The maintenance operations to run one after the other under traffic, and the properties of the cluster on which they
 * run.
 */
export interface Plan {
  readonly operations: readonly OperationName[]
  readonly nodes: number
  readonly copies: number
  /** The longest time of one write to the disks for snapshots and backups. */
  readonly slowWriteMs: number
  /** The longest time that a voter takes to write the topology to its disk. */
  readonly voterWriteMs: number
  readonly obstacles?: ObstaclePlan
}

/** The addresses that a client knows and can reach. */
export type EntranceKind = 'all nodes' | 'forwarded port' | 'load balancer'

/** The faults that keep single clients from reaching healthy nodes (obstacles.ts). */
export interface ObstaclePlan {
  /** Whether each restarted node returns at a new IP address. */
  readonly movesNodes: boolean
  /** The longest time for which a node caches an address. Clients cache addresses for up to 30 s. */
  readonly nodeTtlMsMax: number
  /** The number of cuts between one client and some nodes. */
  readonly cuts: number
  /** The entrance of each client. */
  readonly entrances: readonly EntranceKind[]
}

export interface Workload {
  readonly plan?: Plan
  readonly calls: readonly WeightedCall[]
  readonly longCall: LongCall | undefined
  /** The number of busy keys for each key type that the calls use. */
  readonly keysPerType: number
  /**
   * The call rate of all clients together, in calls per busy key per round trip. Multiply it by `keysPerType` to get
   * the rate over all keys.
   */
  readonly callsPerRoundTrip: number
  /** Whether calls arrive at equal intervals instead of random intervals. */
  readonly isEven: boolean
  /**
   * The longest round-trip time between a client and a node. `peerPingMs` is the longest round-trip time between two
   * nodes.
   */
  readonly clientPingMs: number
  readonly peerPingMs: number
  /** The duration of a loader run, of a database call, and of the work done while holding a lock. */
  readonly loadMs: number
  readonly valueBytes: number
  /** The number of clients, or of proxies if the calls are Redis commands. */
  readonly clients: number
  readonly nearCache: NearCacheMode | undefined
  readonly isCoherent: boolean
  readonly store: StoreMode | undefined
  /** Whether the workload deliberately exceeds the capacity for calls that must run one at a time (bottlenecks.ts). */
  readonly isOverloaded: boolean
}

export const BUSY_TAG = 'busy'
/**
 * The prefix of the few busy keys that the regular calls use. The thousands of extra keys in a `LongCall` do not have
 * this prefix.
 */
export const BUSY_PREFIX = 'busy:'

/**
 * Returns the duration of a write that waits for no other call: a round trip to the primary, plus the primary's round
 * trip to its followers. In a coherent region, the primary also makes a round trip to the near caches.
 */
export function roundTripMs(workload: Pick<Workload, 'clientPingMs' | 'peerPingMs' | 'isCoherent'>): number {
  return (workload.isCoherent ? 2 : 1) * workload.clientPingMs + workload.peerPingMs
}

export function usesProxy({ calls }: Workload): boolean {
  return calls.some(({ call }) => call.steps === 'proxy')
}

export function uses({ calls }: Workload, method: string): boolean {
  return calls.some((drawn) => drawn.method === method)
}

/**
 * Returns the heavily used keys of the given type. Each key has a hash tag, so that an atomic group can include a
 * second key from the same partition.
 */
export function busyKeys(workload: Workload, type: KeyType | 'any'): string[] {
  const needed = workload.calls.flatMap(({ call }) => (call.keyType === 'any' ? [] : [call.keyType]))
  const types = type === 'any' ? [...new Set(needed.length === 0 ? ['value'] : needed)] : [type]
  return types.flatMap((one) =>
    Array.from({ length: workload.keysPerType }, (_, i) => `${BUSY_PREFIX}{${one}-${i}}`),
  )
}

export function describeWorkload(workload: Workload): string {
  const { calls, longCall, nearCache, store, plan } = workload
  const loads = store !== undefined || calls.some(({ call }) => call.steps === 'load' || call.locks)
  return [
    calls.map(({ call, share }) => `${Math.round(100 * share)} % ${call.name}`).join(' + '),
    `${workload.callsPerRoundTrip.toPrecision(2)} calls per round trip of ${roundTripMs(workload).toFixed(1)} ms`,
    counted(busyKeys(workload, 'any').length, 'key', 'keys'),
    usesProxy(workload)
      ? counted(workload.clients, 'proxy', 'proxies')
      : counted(workload.clients, 'client', 'clients'),
    `values of ${workload.valueBytes} bytes`,
    loads && `loads of ${workload.loadMs.toFixed(1)} ms`,
    nearCache && `near cache (${nearCache})`,
    workload.isCoherent && 'coherent region',
    store && `${store} store`,
    longCall &&
      `one ${longCall.method} of ${longCall.keyCount} keys${longCall.tag ? ` with the tag ${longCall.tag}` : ''}`,
    workload.isOverloaded && 'overloaded on purpose',
    plan && `${plan.operations.join(' + ')} on ${plan.nodes} nodes with ${plan.copies} copies`,
    plan && `disk writes of ${plan.slowWriteMs} ms (${plan.voterWriteMs} ms for the topology)`,
    ...(plan?.obstacles === undefined ? [] : describeObstacles(plan.obstacles)),
  ]
    .filter(Boolean)
    .join(', ')
}

function describeObstacles({ movesNodes, nodeTtlMsMax, cuts, entrances }: ObstaclePlan): string[] {
  return [
    ...(movesNodes ? [`new addresses, which nodes cache for up to ${nodeTtlMsMax} ms`] : []),
    counted(cuts, 'cut', 'cuts'),
    ...new Set(entrances.filter((kind) => kind !== 'all nodes').map((kind) => `a ${kind}`)),
  ]
}

function counted(count: number, one: string, many: string): string {
  return `${count} ${count === 1 ? one : many}`
}
