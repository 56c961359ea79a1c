/**
 * The topology record lists the nodes and, for each partition, its primary and its replicas. The record alone
 * determines who owns a partition. Gossip membership and the hash ring only lead to proposals that change the record.
 *
 * Partitions are numbered across the whole cluster: a placement group owns `partitionCount` consecutive numbers from
 * `firstPartition` on, so that one number identifies a partition everywhere. A region belongs to one group.
 *
 * Inside the record, a node is identified by its index in `nodes`. An index belongs to one (nodeId, incarnation), so a
 * restarted process counts as an unknown node until a committed change readmits it.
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
 * The state of a node in the topology.
 * - `active`: the node holds replicas and may get more.
 * - `leaving`: the node keeps its replicas until they have moved away, and gets no new replicas.
 * - `failed`: the node was declared dead, but may return with the same incarnation. It stays in each in-sync set whose
 *   other members may lack acknowledged writes. Such a partition is blocked.
 * - `gone`: the process has restarted, was removed or has left. Its index in `nodes` can be reused once no partition
 *   refers to it, not even in a former in-sync set (`unsettled`).
 */
export type NodeState = 'active' | 'leaving' | 'failed' | 'gone'

export interface NodeRecord {
  readonly nodeId: NodeId
  readonly incarnation: Incarnation
  /**
   * The random id of the node's data directory, or an empty string for a node without durable state. A voter is
   * identified by (nodeId, diskId).
   */
  readonly diskId: string
  /** Address for clients and peers, `host:port`. */
  readonly address: string
  readonly zone: string
  /** Share of the data, relative to the other nodes. Default 1, range 0.1–100. */
  readonly weight: number
  readonly state: NodeState
  /**
   * The partitions whose only copy this node held when it stopped gracefully, in ascending order (kept-partitions.ts).
   * An empty list is omitted. Not sent to clients.
   */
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
  /**
   * The id of this attempt to copy the partition to the learner. The id is the topology epoch in which the learner was
   * added.
   */
  readonly session: Epoch
}

/** One node on the hash ring. */
export interface RingNode {
  readonly nodeId: NodeId
  /**
   * The node's relative share of the data, 0.1–100. A drained node has weight 0, and gets no data until the operator
   * undoes the drain.
   */
  readonly weight: number
  readonly zone: string
}

/**
 * The hash ring, with the target placement computed from its nodes. `Topology.partitions` says where the replicas
 * actually are. Where the two differ, replicas must move.
 */
export interface RingRecord {
  readonly nodes: readonly RingNode[]
  /** The target replicas of each partition, as indexes into `nodes` with the primary first. */
  readonly placement: readonly (readonly number[])[]
  /** The value of `nodes` before the last change of the ring. Cancelling a rebalance restores this list. */
  readonly previous: readonly RingNode[]
  readonly previousPlacement: readonly (readonly number[])[]
  /** Whether rebalancing is paused, so that no new move of a replica begins. */
  readonly paused: boolean
  /** The manual failovers that are in effect. An empty list is omitted. */
  readonly failovers?: readonly Failover[]
}

/**
 * A manual failover. The node `from` keeps its copies, but is primary only where no other node can be
 * (placement/failovers.ts).
 */
export interface Failover {
  readonly from: NodeId
  /** The node that replaces `from` as primary, in those partitions of which it already holds a replica. */
  readonly to: NodeId
}

/** The empty ring, used in the topology of clients, which do not receive the ring. */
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
  /** The region's cross-site configuration, or undefined if sites were never configured for the region. */
  readonly sites?: RegionSites
}

/**
 * A former in-sync set of a partition. It is remembered because it may have acknowledged writes that the current set
 * does not have yet (docs/internals/replication/failover.md, R28).
 */
export interface UnsettledSet {
  readonly primary: NodeIndex
  readonly members: readonly NodeIndex[]
}

/** The position of the last record in a partition's log. Both fields are 0 for an empty log. */
export interface LogPosition {
  readonly epoch: number
  readonly sequence: number
}

/**
 * A range of log records that was abandoned when a partition restarted from an incomplete copy. Both ends are
 * exclusive.
 */
export interface AbandonedRange {
  readonly after: LogPosition
  readonly untilEpoch: number
}

export interface PartitionRecord {
  readonly partitionEpoch: PartitionEpoch
  readonly primary: NodeIndex
  /** The in-sync replicas, beginning with the primary. */
  readonly inSync: readonly NodeIndex[]
  readonly learners: readonly LearnerRecord[]
  readonly unsettled: readonly UnsettledSet[]
  /**
   * The partition epoch of the last recovery, in which the partition restarted with possible data loss. It is 0 if the
   * partition was never recovered. Not sent to clients.
   */
  readonly recoveredAt: number
  /**
   * The ranges of the log that were given up when the partition restarted from an incomplete copy, oldest first
   * (abandoned-ranges.ts). An empty list is omitted. Not sent to clients.
   */
  readonly abandoned?: readonly AbandonedRange[]
}

export interface GroupRecord {
  readonly name: string
  readonly replicationFactor: number
  readonly firstPartition: number
  readonly partitionCount: number
  /**
   * The nodes that hold the group's partitions (placement/groups.ts), or undefined if the group uses all nodes. Not
   * sent to clients.
   */
  readonly nodes?: readonly NodeId[]
}

export type NewGroup = Omit<GroupRecord, 'firstPartition'>

/** The settings of a group that can change. */
export interface GroupPlacing {
  readonly replicationFactor: number
  /** The nodes that hold the group's partitions. An empty list means all nodes. */
  readonly nodes: readonly NodeId[]
}

export interface Topology {
  readonly clusterId: ClusterId
  readonly clusterName: string
  readonly epoch: Epoch
  /**
   * The name of the last forced recovery, if there was any. The names of later recoveries sort higher. Not sent to
   * clients.
   */
  readonly recovery?: string
  /**
   * The secret that seeds the hashes of key indexes and digests. It is known only to nodes, and undefined in a client's
   * topology.
   */
  readonly hashKey: HashKey | undefined
  readonly nodes: readonly NodeRecord[]
  /** The voters that decide the next epoch. The list is empty in a client's topology. */
  readonly voters: readonly VoterRecord[]
  readonly ring: RingRecord
  readonly groups: readonly GroupRecord[]
  readonly regions: readonly RegionRecord[]
  /**
   * The id that the next new region gets. This counter ensures that ids are never reused. It is 0 in a client's
   * topology.
   */
  readonly nextRegionId: number
  /** All partitions, indexed by their cluster-wide number. */
  readonly partitions: readonly PartitionRecord[]
  /** The jobs and their runs, or undefined if the cluster has never had jobs. Not sent to clients. */
  readonly jobs?: JobsRecord
  /** The access rules and revoked credentials. An empty security record is omitted. Not sent to clients. */
  readonly security?: SecurityRecord
  /** The alert rules that were set at run time. An empty list is omitted. Not sent to clients. */
  readonly alerts?: readonly AlertRule[]
  /**
   * The feature level, which determines the messages and stored formats that nodes may use (features.ts). It never
   * falls, and is 1 if omitted. Not sent to clients.
   */
  readonly featureLevel?: number
}

/**
 * Returns whether a node in this state is alive and has not been replaced by a newer process, so that it may serve as a
 * replica.
 */
export function isUp(state: NodeState | undefined): boolean {
  return state === 'active' || state === 'leaving'
}

/**
 * Returns the target number of voters. Clusters of up to three nodes have one voter per node, four nodes have three
 * voters, and larger clusters have five.
 */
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

/** Returns the cluster-wide number of the partition that holds a key of this region. */
export function locate(
  group: GroupRecord,
  regionId: number,
  key: Uint8Array,
  keyStart: number,
  keyEnd: number,
): number {
  return group.firstPartition + partitionOf(key, keyStart, keyEnd, regionId, group.partitionCount)
}
