/**
 * Defines the systems that are compared. A *peer* is one client library with one kind of server, behind a minimal
 * interface for the workloads. Every peer accepts and returns decoded values, and all peers use the same encoding.
 * ringcache's client encodes values itself, and the other peers use codec.ts.
 *
 * Servers start once, and are shared by all peers that need the same kind of server. Clients run in a new child process
 * for each measurement (driver.ts).
 */

import type { UserRecord } from './records.ts'

export type Entry = readonly [key: string, value: UserRecord]

/**
 * A connected client. `get` returns undefined for a missing key; calls reject when the server answers with an error.
 */
export interface PeerClient {
  get(key: string): Promise<UserRecord | undefined>
  set(key: string, value: UserRecord): Promise<unknown>
  /** Returns the values in the order of `keys`. */
  mget(keys: readonly string[]): Promise<readonly (UserRecord | undefined)[]>
  mset(entries: readonly Entry[]): Promise<unknown>
  close(): Promise<void>
}

export const PEER_NAMES = [
  'ringcache',
  'ioredis-cluster',
  'node-redis-cluster',
  'valkey-glide-cluster',
  'ioredis-cluster-wait1',
  'ioredis-cluster-wait-batch',
  'ioredis-single',
  'memjs',
  'ringcache-build',
  'ringcache-near',
  'ringcache-near-coherent',
  'ringcache-tracked',
] as const
export type PeerName = (typeof PEER_NAMES)[number]

export const SERVER_KINDS = [
  'ringcache',
  'redis-cluster',
  'redis-cluster-replicas',
  'redis-single',
  'memcached',
  'ringcache-build',
  'ringcache-coherent',
] as const
export type ServerKind = (typeof SERVER_KINDS)[number]

export const WORKLOAD_NAMES = ['A', 'B', 'C', 'mget100', 'mset100'] as const
export type WorkloadName = (typeof WORKLOAD_NAMES)[number]

/** The durability levels of ringcache's writes. */
export const DURABILITIES = ['quorum', 'one', 'all'] as const
export type Durability = (typeof DURABILITIES)[number]

export interface Peer {
  readonly name: PeerName
  readonly servers: ServerKind
  /** The client's npm package in bench/peers/package.json, or undefined for ringcache's own client. */
  readonly library: string | undefined
  /** The workloads that this system under test supports. */
  readonly workloads: readonly WorkloadName[]
  /** A one-line description of this system under test, for the legend under the results table. */
  readonly about: string
  /** Resolves once every node is connected. `addresses` are `host:port`. */
  connect(addresses: readonly string[]): Promise<PeerClient>
}

/** Running servers of one kind. */
export interface Servers {
  readonly kind: ServerKind
  /** The `host:port` addresses that clients connect to. */
  readonly addresses: readonly string[]
  /** The processes whose CPU time counts as the server's. */
  readonly pids: readonly number[]
  /** Name and version of the server, for the report. */
  readonly versions: Readonly<Record<string, string>>
  /** The paths of the servers' CPU profiles. The files exist only after `stop`. */
  readonly profiles?: readonly string[]
  stop(): Promise<void>
}
