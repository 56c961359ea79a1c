/**
 * The topology record: the nodes and, for each partition, its primary and its replicas. It is the only source of
 * ownership. Membership and the ring only lead to proposals that change it.
 *
 * Partitions are numbered across the whole cluster: a placement group owns `partitionCount` consecutive numbers from
 * `firstPartition` on, so that one number identifies a partition everywhere. A region belongs to one group.
 *
 * Inside the record, a node is identified by its index in `nodes`. An index belongs to one (nodeId, incarnation): a
 * restarted process is another node to the record until a committed change readmits it.
 */

import type { HashKey } from '../kernel/hash.ts'
import type { ClusterId, Epoch, Incarnation, NodeId, PartitionEpoch, RegionId } from '../kernel/ids.ts'
import { partitionOf } from '../kernel/key.ts'
import type { AlertRule } from './alerts.ts'
import type { JobsRecord } from './jobs.ts'
import type { RegionSettings } from './region-settings.ts'
import type { SecurityRecord } from './security-record.ts'
import type { RegionSites } from './sites.ts'

/** Index of a node in `Topology.nodes`. */
export type NodeIndex = number

/**
 * - `active`: has roles and may get more.
 * - `leaving`: keeps its roles until they have moved away, and gets no new ones.
 * - `failed`: declared dead. It stays in sets that are not valid without it (blocked partitions), and may return with
 *   the same incarnation.
 * - `gone`: restarted, removed or left. Its record stays only while an unsettled set names it; then its index is free.
 */
export type NodeState = 'active' | 'leaving' | 'failed' | 'gone'

export interface NodeRecord {
  readonly nodeId: NodeId
  readonly incarnation: Incarnation
  /** Random id of the data directory: a voter is (nodeId, diskId). Empty for a node without durable state. */
  readonly diskId: string
  /** Address for clients and peers, `host:port`. */
  readonly address: string
  readonly zone: string
  /** Share of the data, relative to the other nodes. Default 1, range 0.1–100. */
  readonly weight: number
  readonly state: NodeState
  /** The partitions that it has kept at an orderly stop, ascending (kept-partitions.ts). Undefined: none. Not sent to clients. */
  readonly kept?: readonly number[]
}

/** A node that votes on changes of the topology. */
export interface VoterRecord {
  readonly nodeId: NodeId
  readonly diskId: string
  readonly address: string
}

/** A replica that is catching up. It never counts for a quorum. */
export interface LearnerRecord {
  readonly node: NodeIndex
  /** The epoch of the commit that added it. Identifies the sync session. */
  readonly session: Epoch
}

/** One node on the hash ring. */
export interface RingNode {
  readonly nodeId: NodeId
  /** 0.1–100, or 0: drained, gets no data until the operator undoes the drain. */
  readonly weight: number
  readonly zone: string
}

/**
 * The nodes from which placement is computed. The table of partitions is authoritative. Where it differs from the
 * placement, replicas must move.
 */
export interface RingRecord {
  readonly nodes: readonly RingNode[]
  /** By partition: indexes in `nodes` of the wanted replicas, the primary's first. */
  readonly placement: readonly (readonly number[])[]
  /** `nodes` before the last change. Cancelling a rebalance restores it. */
  readonly previous: readonly RingNode[]
  readonly previousPlacement: readonly (readonly number[])[]
  /** No new move begins. */
  readonly paused: boolean
  /** Undefined: there are none. */
  readonly failovers?: readonly Failover[]
}

/** `from` keeps its copies, but is primary only where no other node can be (placement/failovers.ts). */
export interface Failover {
  readonly from: NodeId
  /** Takes the role wherever it holds a copy. */
  readonly to: NodeId
}

/** The ring of a topology without one, as clients receive it. */
export const NO_RING: RingRecord = {
  nodes: [],
  placement: [],
  previous: [],
  previousPlacement: [],
  paused: false,
}

export type { Durability, ReadKind } from './region-settings.ts'

export interface RegionRecord extends RegionSettings {
  readonly regionId: RegionId
  readonly name: string
  /** The placement group of the region. */
  readonly group: string
  /** Undefined: the region was never meant for several sites. */
  readonly sites?: RegionSites
}

/** An earlier in-sync set that may have acknowledged writes; see docs/internals/replication.md, R28. */
export interface UnsettledSet {
  readonly primary: NodeIndex
  readonly members: readonly NodeIndex[]
}

/** The last record of a partition's log. Both are 0 for an empty log. */
export interface LogPosition {
  readonly epoch: number
  readonly sequence: number
}

/** The log records that a start-over went without. Both ends are exclusive. */
export interface AbandonedRange {
  readonly after: LogPosition
  readonly untilEpoch: number
}

export interface PartitionRecord {
  readonly partitionEpoch: PartitionEpoch
  readonly primary: NodeIndex
  /** Includes the primary, which is first. */
  readonly inSync: readonly NodeIndex[]
  readonly learners: readonly LearnerRecord[]
  readonly unsettled: readonly UnsettledSet[]
  /** The partition epoch of its last recovery after the loss of its sets. 0: never. Not sent to clients. */
  readonly recoveredAt: number
  /** Oldest first (abandoned-ranges.ts). Undefined: none. Not sent to clients. */
  readonly abandoned?: readonly AbandonedRange[]
}

export interface GroupRecord {
  readonly name: string
  readonly replicationFactor: number
  readonly firstPartition: number
  readonly partitionCount: number
  /** The nodes that hold its partitions (placement/groups.ts). Undefined: all. Not sent to clients. */
  readonly nodes?: readonly NodeId[]
}

export type NewGroup = Omit<GroupRecord, 'firstPartition'>

/** The settings of a group that can change. */
export interface GroupPlacing {
  readonly replicationFactor: number
  /** Empty: all. */
  readonly nodes: readonly NodeId[]
}

export interface Topology {
  readonly clusterId: ClusterId
  readonly clusterName: string
  readonly epoch: Epoch
  /** Names the last forced recovery; a later one sorts higher. Undefined: there was none. Not sent to clients. */
  readonly recovery?: string
  /** Seeds key indexes and digests. Secret of the nodes: undefined in what clients receive. */
  readonly hashKey: HashKey | undefined
  readonly nodes: readonly NodeRecord[]
  /** The voters that decide the next epoch. Empty in what clients receive. */
  readonly voters: readonly VoterRecord[]
  readonly ring: RingRecord
  readonly groups: readonly GroupRecord[]
  readonly regions: readonly RegionRecord[]
  /** The number of the next new region: numbers are never reused. 0 in what clients receive. */
  readonly nextRegionId: number
  /** Indexed by the cluster-wide partition number. */
  readonly partitions: readonly PartitionRecord[]
  /** Undefined: the cluster has never had jobs. Not sent to clients. */
  readonly jobs?: JobsRecord
  /** Undefined: no access rules, and nothing is revoked. Not sent to clients. */
  readonly security?: SecurityRecord
  /** Undefined: no alert was set at run time. Not sent to clients. */
  readonly alerts?: readonly AlertRule[]
  /**
   * The level of the messages and stored data of its nodes (features.ts). It never falls. Undefined: 1. Not sent to
   * clients.
   */
  readonly featureLevel?: number
}

/** Whether a node in this state may have roles: it counts as alive, and is still the process in the record. */
export function isUp(state: NodeState | undefined): boolean {
  return state === 'active' || state === 'leaving'
}

/** The number of voters: one per node up to three, and five from five nodes on. */
export function wantedVoterCount(nodes: number): number {
  return nodes >= 5 ? 5 : Math.min(nodes, 3)
}

/** Smallest majority of `members` replicas. */
export function majorityOf(members: number): number {
  return (members >> 1) + 1
}

/**
 * The group of a region.
 * @throws RangeError if the record is inconsistent, which decoding rules out.
 */
export function groupOf(topology: Topology, region: RegionRecord): GroupRecord {
  const group = topology.groups.find((g) => g.name === region.group)
  if (group === undefined)
    throw new RangeError(`region ${region.name} names the unknown group ${region.group}`)
  return group
}

/** The cluster-wide number of the partition of a key in this region. */
export function locate(
  group: GroupRecord,
  regionId: number,
  key: Uint8Array,
  keyStart: number,
  keyEnd: number,
): number {
  return group.firstPartition + partitionOf(key, keyStart, keyEnd, regionId, group.partitionCount)
}
