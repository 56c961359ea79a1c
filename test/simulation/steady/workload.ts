/** What a seed of the steady simulation decides: the cluster, the clients, and the calls that they make. */

import type { StoredCache } from '../../../src/client/cache.ts'

export type KeyType = 'value' | 'counter' | 'limit'
export type StoreMode = 'read-through' | 'write-behind' | 'write-through'
export type NearCacheMode = 'invalidate' | 'update' | 'hot'

/**
 * Selects the bound of a call (bounds.ts). A `read` counts as a `load` in a region with a store. A `request` concerns no
 * entry, and has the bound of a call on a key.
 */
export type Steps =
  | 'key'
  | 'request'
  | 'read'
  | 'load'
  | 'session'
  | 'tags'
  | 'search'
  | 'sweep'
  | 'flush'
  | 'proxy'

/** What a call does to entries. `store` sends a value, `change` does not, and `invalidate` may concern all keys. */
export type Effect = 'none' | 'store' | 'delete' | 'change' | 'invalidate'

/** What one call works with. */
export interface CallContext {
  readonly cache: StoredCache
  /** The same region for the next version of its values. */
  readonly nextVersion: StoredCache
  readonly key: string
  /** `key`, another busy key of its type if there is one, and a key that is rarely used. */
  readonly keys: readonly string[]
  readonly value: Uint8Array
  /** Reads the values of keys from the database, which takes the time of one load. */
  load(keys: readonly string[]): Promise<Uint8Array[]>
  /** Takes the time of one load, and returns nothing. */
  work(): Promise<undefined>
}

export interface ProxyContext extends Pick<CallContext, 'key' | 'keys'> {
  readonly text: string
}

interface Traits {
  /** As in `set(when absent)`. */
  readonly name: string
  readonly keyType: KeyType | 'any'
  readonly steps: Steps
  readonly effect: Effect
  /** It makes sense only in a region with a store, or is refused in one that writes to its store. */
  readonly store?: 'needed' | 'refused'
  /** It waits for a lock. */
  readonly locks?: true
  /** It removes writes of a long call, or reads all that this has written. */
  readonly concernsLongCall?: true
  /** The proxy reads, and then writes on the condition that nothing has changed. */
  readonly isOptimistic?: true
}

/** A method with one choice of options. */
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
  /** Its share of all calls. */
  readonly share: number
}

/** One call with thousands of keys, among them the busy ones. The first client makes it. */
export interface LongCall {
  readonly method: 'mset' | 'mget' | 'mdelete' | 'batch'
  readonly keyCount: number
  /** Where in its list the busy keys stand, 0 to 1. */
  readonly position: number
  /** The tag of the entries that it writes. */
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

/** The operations that run one after the other while the calls arrive, and the cluster on which they run. */
export interface Plan {
  readonly operations: readonly OperationName[]
  readonly nodes: number
  readonly copies: number
  /** The longest time of one write to the disks for snapshots and backups. */
  readonly slowWriteMs: number
  /** The longest time in which a voter writes the topology. */
  readonly voterWriteMs: number
}

export interface Workload {
  readonly plan?: Plan
  readonly calls: readonly WeightedCall[]
  readonly longCall: LongCall | undefined
  /** Busy keys of each type that the calls need. */
  readonly keysPerType: number
  /** For each of `keysPerType`, from all clients together. */
  readonly callsPerRoundTrip: number
  /** Whether calls arrive at equal intervals, or at random ones. */
  readonly isEven: boolean
  /** The longest time to a node and back, from a client and from another node. */
  readonly clientPingMs: number
  readonly peerPingMs: number
  /** The time of a loader, of a call of the store, and for which a lock is held. */
  readonly loadMs: number
  readonly valueBytes: number
  /** Clients, or proxies if the calls are Redis commands. */
  readonly clients: number
  readonly nearCache: NearCacheMode | undefined
  readonly isCoherent: boolean
  readonly store: StoreMode | undefined
  /** Whether calls that run one at a time arrive faster than they can be served (bottlenecks.ts). */
  readonly isOverloaded: boolean
}

export const BUSY_TAG = 'busy'
/** The keys that the calls use begin with this. The other keys of a long call do not. */
export const BUSY_PREFIX = 'busy:'

/**
 * The time of a write that waits for no other call: to the primary and back, and the primary's round to its followers. In
 * a coherent region the primary also makes a round to the near caches.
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

/** The busy keys of a type. Each has a hash tag, so that an atomic group can name a second key in its partition. */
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
  ]
    .filter(Boolean)
    .join(', ')
}

function counted(count: number, one: string, many: string): string {
  return `${count} ${count === 1 ? one : many}`
}
