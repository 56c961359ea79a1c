/**
 * The kinds of topology change. Each change states its preconditions (incarnations, partition epochs) and has no effect
 * if they no longer hold, so that a delayed change cannot affect a later state. A commit applies a list of changes in
 * order and raises the epoch by one. `partitionEpoch` rises for each partition whose primary or in-sync set changed.
 */

import type { Epoch, NodeId, PartitionEpoch } from '../kernel/ids.ts'
import type { AlertChange } from './alerts.ts'
import type { JobDefinition, OpenRun, RunName } from './jobs.ts'
import type { ProcessName } from './process-name.ts'
import type { SecurityChange } from './security-record.ts'
import type { RegionSites } from './sites.ts'
import type {
  GroupPlacing,
  LogPosition,
  NewGroup,
  NodeIndex,
  NodeRecord,
  RegionRecord,
  RingNode,
  VoterRecord,
} from './topology.ts'

export type { ProcessName } from './process-name.ts'

/** A partition, with the epoch that it had when the change was proposed. */
export interface PartitionAt {
  readonly partition: number
  readonly partitionEpoch: PartitionEpoch
}

export interface NodeAt extends PartitionAt {
  readonly node: NodeIndex
}

export interface StartOver extends NodeAt {
  /**
   * The log position at which the node's copy of the partition ends. The field is undefined if an in-sync replica has
   * survived, and in stored votes below feature level 9.
   */
  readonly from?: LogPosition | undefined
}

/** The feature level that a joining or restarted process announces. */
interface AnnouncedLevel {
  /** The highest feature level that the process supports. A missing field means level 1. */
  readonly levelMax?: number
}

export type TopologyChange =
  /**
   * Adds a new node, or readmits a `failed` node that has returned with the same incarnation. The node has no data yet.
   */
  | ({ readonly kind: 'NodeJoined'; readonly node: Omit<NodeRecord, 'state'> } & AnnouncedLevel)
  /**
   * Registers a new process of a known node. The old process gets the state `gone`, and is removed from each in-sync
   * set whose other members still hold all acknowledged writes.
   */
  | ({
      readonly kind: 'NodeRestarted'
      readonly old: ProcessName
      readonly node: Omit<NodeRecord, 'state'>
    } & AnnouncedLevel)
  /**
   * Marks a process as dead. The process is removed from each in-sync set whose other members still hold all
   * acknowledged writes. Partitions for which it was the primary get a new primary.
   */
  | { readonly kind: 'NodeFailed'; readonly process: ProcessName }
  /**
   * Marks a node whose data is to be moved away, as the first step of a drain or decommission. `leaving: false` undoes
   * this.
   */
  | { readonly kind: 'NodeLeaving'; readonly process: ProcessName; readonly leaving: boolean }
  /** Removes a node from the record, either after all its replicas have moved away or after it has failed for good. */
  | { readonly kind: 'NodeRemoved'; readonly process: ProcessName }
  /**
   * Records that a gracefully stopping node has the only copies of these partitions. The partitions must therefore wait
   * for that node to return.
   */
  | { readonly kind: 'PartitionsKept'; readonly process: ProcessName; readonly partitions: readonly number[] }
  /**
   * Ends the wait for a stopped node that has not returned in time. The partitions listed by `PartitionsKept` may then
   * restart without its data.
   */
  | { readonly kind: 'WaitEnded'; readonly process: ProcessName }
  | { readonly kind: 'LearnerAdded'; readonly learners: readonly NodeAt[] }
  | { readonly kind: 'LearnerDropped'; readonly learners: readonly (NodeAt & { readonly session: Epoch })[] }
  | { readonly kind: 'LearnerPromoted'; readonly learners: readonly (NodeAt & { readonly session: Epoch })[] }
  /** Removes lagging followers from the in-sync set. A serving primary proposes this change. */
  | { readonly kind: 'InSyncShrunk'; readonly members: readonly NodeAt[] }
  /**
   * Removes processes from the in-sync set as if they had failed, because the other members have not heard from them
   * for a while. If the primary is removed, another member takes over.
   */
  | { readonly kind: 'SilentRemoved'; readonly members: readonly NodeAt[] }
  | { readonly kind: 'PrimaryMoved'; readonly moves: readonly NodeAt[] }
  | { readonly kind: 'ReplicaRemoved'; readonly replicas: readonly NodeAt[] }
  | { readonly kind: 'Settled'; readonly partitions: readonly PartitionAt[] }
  | { readonly kind: 'VoterAdded'; readonly voter: VoterRecord }
  | { readonly kind: 'VoterRemoved'; readonly nodeId: NodeId; readonly diskId: string }
  /**
   * Restarts partitions whose remaining replicas may lack acknowledged writes. Each partition continues from the data
   * on the given `node`.
   */
  | { readonly kind: 'Recovered'; readonly partitions: readonly StartOver[] }
  /** Replaces the nodes from which placement is computed. This starts a rebalance, or reverts a cancelled rebalance. */
  | {
      readonly kind: 'RingChanged'
      /** The change applies only if the ring currently consists of these nodes. */
      readonly expected: readonly RingNode[]
      readonly nodes: readonly RingNode[]
    }
  | { readonly kind: 'RingPaused'; readonly paused: boolean }
  /**
   * Starts a manual failover. The node `from` hands over its primary roles, preferably to `to`, and gets no new primary
   * roles until `FailoverEnded`.
   */
  | { readonly kind: 'FailoverBegun'; readonly from: NodeId; readonly to: NodeId }
  | { readonly kind: 'FailoverEnded'; readonly from: NodeId }
  /**
   * Raises the cluster's feature level once every process supports the new level. Its features may be used from then
   * on.
   */
  | {
      readonly kind: 'LevelRaised'
      readonly from: number
      readonly to: number
      /** The processes that have announced support for the new level. */
      readonly members: readonly ProcessName[]
    }
  | { readonly kind: 'GroupCreated'; readonly group: NewGroup }
  /**
   * Changes the replication factor or the nodes of a placement group. The group's data then moves as it does after a
   * change of the ring.
   */
  | {
      readonly kind: 'GroupAltered'
      readonly name: string
      readonly expected: GroupPlacing
      readonly placing: GroupPlacing
    }
  | { readonly kind: 'RegionCreated'; readonly region: Omit<RegionRecord, 'regionId' | 'sites'> }
  | { readonly kind: 'RegionAltered'; readonly region: Omit<RegionRecord, 'sites'> }
  | { readonly kind: 'RegionDropped'; readonly regionId: number }
  /**
   * Replaces a region's list of sites. The current list must have `expectedVersion`, and the new list must have a
   * higher version.
   */
  | {
      readonly kind: 'SitesChanged'
      readonly regionId: number
      readonly expectedVersion: number
      readonly sites: RegionSites
    }
  /** Replaces a region by an empty region with the same settings and the unused id `to`. */
  | { readonly kind: 'RegionRenumbered'; readonly regionId: number; readonly to: number }
  /** Adds a job, whose schedule starts at `sinceMs`. */
  | { readonly kind: 'JobDefined'; readonly job: JobDefinition; readonly sinceMs: number }
  /** Replaces the definition of a job. If the schedule changes, the new schedule starts at `sinceMs`. */
  | { readonly kind: 'JobAltered'; readonly job: JobDefinition; readonly sinceMs: number }
  | { readonly kind: 'JobDropped'; readonly name: string }
  /**
   * Assigns a scheduled run of the job to the process `owner`. The run is due at `atMs`, which is the job's first
   * scheduled time later than the time in `after`.
   */
  | {
      readonly kind: 'JobClaimed'
      readonly job: string
      readonly after: number
      readonly atMs: number
      readonly owner: ProcessName
      readonly startedMs: number
    }
  /** Starts a manual run, which does not need a stored job definition. */
  | {
      readonly kind: 'JobStarted'
      readonly run: Omit<OpenRun, 'attempt' | 'isCancelled' | 'isManual'>
    }
  /** Moves an unfinished run to another process, or restarts the run in the same process. */
  | {
      readonly kind: 'JobTaken'
      readonly run: RunName
      readonly attempt: number
      readonly owner: ProcessName
      readonly startedMs: number
    }
  | { readonly kind: 'JobCancelled'; readonly run: RunName }
  | {
      readonly kind: 'JobEnded'
      readonly run: RunName
      readonly attempt: number
      readonly outcome: 'done' | 'failed' | 'cancelled'
      readonly result: string
      readonly endedMs: number
    }
  /** Marks the job's scheduled runs in the time interval (`after`, `toMs`] as missed. */
  | {
      readonly kind: 'JobMissed'
      readonly job: string
      readonly after: number
      readonly fromMs: number
      readonly toMs: number
      readonly count: number
      readonly reason: string
    }
  | SecurityChange
  | AlertChange

const MOVE_STEPS: ReadonlySet<TopologyChange['kind']> = new Set([
  'LearnerAdded',
  'LearnerDropped',
  'LearnerPromoted',
  'PrimaryMoved',
  'ReplicaRemoved',
  'Settled',
])

/** Returns whether the change is one of the steps that move a replica or recreate a missing replica. */
export function isMoveStep({ kind }: TopologyChange): boolean {
  return MOVE_STEPS.has(kind)
}
