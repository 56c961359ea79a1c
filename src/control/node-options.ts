/**
 * The start options of a node. Durations in milliseconds, sizes in bytes.
 */

import { FAILURE_TIMES, type FailureTimes, type NetworkKind } from '../kernel/timing/failure-times.ts'
import type { MembershipOptions } from '../membership/options.ts'
import type { JobDefinition } from '../topology/jobs.ts'
import { DEFAULT_SETTINGS, type RegionSettings } from '../topology/region-settings.ts'
import type { AccessRule } from '../topology/security-record.ts'
import type { SiteSettings } from '../topology/sites.ts'
import type { NewGroup } from '../topology/topology.ts'
import { type LevelRange, SUPPORTED_LEVELS } from '../wire/feature-levels.ts'
import type { RebalanceOptions } from './rebalance/rebalance-driver.ts'

export interface BootstrapNode {
  readonly nodeId: string
  /** Address for clients and peers, `host:port`. */
  readonly address: string
  readonly zone: string
  /** Share of the data, relative to the other nodes. Default 1. */
  readonly weight?: number
}

export interface BootstrapRegion extends RegionSettings {
  readonly name: string
  /** The region's placement group. The default is the group `default`. */
  readonly group?: string
  /** How the region is replicated between clusters (sites) once `ringcache site add` has linked them. */
  readonly sites?: Partial<SiteSettings>
}

/** When and how a node writes snapshots of its data. */
export interface SnapshotOptions {
  /** Interval between two snapshots. */
  readonly intervalMs: number
  /** Whether an orderly stop ends with a snapshot. */
  readonly onStop: boolean
  /** How long the stop waits for that snapshot at most. Default: a minute. */
  readonly stopTimeoutMs?: number
  /** Number of full snapshots to keep, each with the snapshots that build on it. */
  readonly keepFulls: number
  /** The most bytes of entries that are written per second, or 0 for no limit. */
  readonly bytesPerSecond: number
}

export interface NodeOptions {
  /** Access rules that hold while the cluster has none of its own. Default: none. */
  readonly access?: readonly AccessRule[]
  readonly clusterName: string
  /** This node's name. */
  readonly nodeId: string
  /** Address for clients and peers. Default: the one in `nodes`. */
  readonly address?: string
  /** Zone of the node. Default: the one in `nodes`. */
  readonly zone?: string
  /** Nodes of the cluster's first topology. A node that is not among them joins a running cluster. */
  readonly nodes: readonly BootstrapNode[]
  /** Addresses of nodes of a running cluster, which this node joins. */
  readonly join?: readonly string[]
  /**
   * What happens to a partition that has lost too many replicas. With `serve`, it restarts with the data that is left.
   * With `block`, it waits for an operator.
   */
  readonly onMajorityLoss: 'serve' | 'block'
  /** Constants of membership that differ from the defaults. */
  readonly membership?: Partial<MembershipOptions>
  /** Options for moving replicas that differ from the defaults. */
  readonly rebalance?: Partial<RebalanceOptions>
  readonly regions: readonly BootstrapRegion[]
  readonly partitionCount: number
  readonly replicationFactor: number
  /**
   * The placement groups of the first topology. By default there is one group, `default`, which spans all nodes and
   * uses `partitionCount` and `replicationFactor`.
   */
  readonly groups?: readonly NewGroup[]
  readonly memoryLimitBytes: number
  /** Share of the memory limit at which eviction begins, 0..1. */
  readonly memoryHighShare: number
  /** The size of the buffer of recent log records, from which followers catch up. */
  readonly backlogBytes: number
  /** Whether a full node drops the log records that nobody needs, and stores entries in their place. Default false. */
  readonly lendsBacklog?: boolean
  /** How many entries a clear visits in one turn of the event loop. Simulations lower it. */
  readonly clearedPerTurn?: number | undefined
  /**
   * Values above this size travel on separate streams, so that they delay no small operations. Simulations lower it.
   */
  readonly mediumBytesMax?: number | undefined
  /** How far apart the nodes are, which sets when an unresponsive node is replaced. Default `lan`. */
  readonly network?: NetworkKind
  readonly replicaTimeoutMs: number
  readonly keyBytesMax: number
  readonly valueBytesMax: number
  /** Maximum number of open client streams. */
  readonly sessionsMax: number
  /** Maximum bytes of unanswered requests per client stream. */
  readonly creditBytes: number
  /** Maximum number of unanswered operations per client stream. */
  readonly operationsMax: number
  /** The longest timeout that a client's request may have. */
  readonly timeoutMaxMs: number
  /** Without these options, the node writes no snapshots and starts empty. */
  readonly snapshots?: SnapshotOptions
  /** Jobs to create in the cluster. A job whose name already exists is skipped. */
  readonly jobs?: readonly JobDefinition[]
  /** Feature levels the node supports, to act as an earlier release. Default: those of this release. */
  readonly featureLevels?: LevelRange
}

const MIB = 1024 * 1024

export const DEFAULT_REGION: Omit<BootstrapRegion, 'sites'> = { name: 'default', ...DEFAULT_SETTINGS }

/** The options of a node that is a cluster of its own. Embedded mode starts from them. */
export const SINGLE_NODE: NodeOptions = {
  clusterName: 'ringcache',
  nodeId: 'node-1',
  nodes: [{ nodeId: 'node-1', address: 'embedded:node-1', zone: '' }],
  onMajorityLoss: 'serve',
  regions: [DEFAULT_REGION],
  partitionCount: 64,
  replicationFactor: 1,
  memoryLimitBytes: 1024 * MIB,
  memoryHighShare: 0.85,
  backlogBytes: 64 * MIB,
  replicaTimeoutMs: FAILURE_TIMES.lan.replicaTimeoutMs,
  keyBytesMax: 1024,
  valueBytesMax: 16 * MIB,
  sessionsMax: 1000,
  creditBytes: 4 * MIB,
  operationsMax: 16_384,
  timeoutMaxMs: 30_000,
}

/** Address of this node for clients and peers. */
export function ownAddress(options: NodeOptions): string {
  return options.address ?? options.nodes.find((node) => node.nodeId === options.nodeId)?.address ?? ''
}

/** How long other nodes may be silent before this node treats them as failed. */
export function failureTimes({ network = 'lan' }: NodeOptions): FailureTimes {
  return FAILURE_TIMES[network]
}

/** The feature levels this node supports. */
export function ownLevels(options: NodeOptions): LevelRange {
  return options.featureLevels ?? SUPPORTED_LEVELS
}

/** The default size of the backlog, the buffer of recent log records. A small node leaves most memory to entries. */
export function defaultBacklogBytes(memoryLimitBytes: number): number {
  return Math.min(SINGLE_NODE.backlogBytes, Math.floor(memoryLimitBytes / 8))
}
