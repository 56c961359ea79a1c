/**
 * The named changes of the topology. Each names the state it expects (incarnations, partition epochs) and has no effect
 * if that no longer holds, so that a late change cannot affect a later state. A commit applies a list of changes in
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

/** A partition as the proposer knew it. */
export interface PartitionAt {
  readonly partition: number
  readonly partitionEpoch: PartitionEpoch
}

export interface NodeAt extends PartitionAt {
  readonly node: NodeIndex
}

export interface StartOver extends NodeAt {
  /** Where the node's copy ends. Undefined if a member survives, and below feature level 9. */
  readonly from?: LogPosition | undefined
}

/** A process that joins. */
interface Supporting {
  /** The highest feature level it supports. Undefined: 1. Present from level 2 on. */
  readonly levelMax?: number
}

export type TopologyChange =
  /** A new node, or a `failed` one that returned with the same incarnation. It has no data yet. */
  | ({ readonly kind: 'NodeJoined'; readonly node: Omit<NodeRecord, 'state'> } & Supporting)
  /** A new process of a known node. The old incarnation leaves all sets that are valid without it, and is gone. */
  | ({
      readonly kind: 'NodeRestarted'
      readonly old: ProcessName
      readonly node: Omit<NodeRecord, 'state'>
    } & Supporting)
  /** Declared dead: it leaves all sets that are valid without it, and new primaries are chosen. */
  | { readonly kind: 'NodeFailed'; readonly process: ProcessName }
  /** The node is to be emptied: the first step of drain and decommission. `leaving: false` undoes it. */
  | { readonly kind: 'NodeLeaving'; readonly process: ProcessName; readonly leaving: boolean }
  /** The node has no roles any more (or has failed and is given up), and leaves the record. */
  | { readonly kind: 'NodeRemoved'; readonly process: ProcessName }
  /** The process stops in order, and no node that stays has these partitions. They are to wait for its node. */
  | { readonly kind: 'PartitionsKept'; readonly process: ProcessName; readonly partitions: readonly number[] }
  /** The node of this failed process has not returned in time: the partitions that it has kept may start over. */
  | { readonly kind: 'WaitEnded'; readonly process: ProcessName }
  | { readonly kind: 'LearnerAdded'; readonly learners: readonly NodeAt[] }
  | { readonly kind: 'LearnerDropped'; readonly learners: readonly (NodeAt & { readonly session: Epoch })[] }
  | { readonly kind: 'LearnerPromoted'; readonly learners: readonly (NodeAt & { readonly session: Epoch })[] }
  /** Members that do not keep up leave the in-sync set. Proposed by a serving primary. */
  | { readonly kind: 'InSyncShrunk'; readonly members: readonly NodeAt[] }
  /**
   * Processes that other members have not heard for a while leave the in-sync set, as if they had failed. If the primary
   * is among them, another member takes over.
   */
  | { readonly kind: 'SilentRemoved'; readonly members: readonly NodeAt[] }
  | { readonly kind: 'PrimaryMoved'; readonly moves: readonly NodeAt[] }
  | { readonly kind: 'ReplicaRemoved'; readonly replicas: readonly NodeAt[] }
  | { readonly kind: 'Settled'; readonly partitions: readonly PartitionAt[] }
  | { readonly kind: 'VoterAdded'; readonly voter: VoterRecord }
  | { readonly kind: 'VoterRemoved'; readonly nodeId: NodeId; readonly diskId: string }
  /** These partitions have no valid set left: `node` restarts them with the data it has. */
  | { readonly kind: 'Recovered'; readonly partitions: readonly StartOver[] }
  /** Placement is computed from these nodes from now on: a rebalance begins (or is reverted, if cancelled). */
  | {
      readonly kind: 'RingChanged'
      /** The ring that this change expects. */
      readonly expected: readonly RingNode[]
      readonly nodes: readonly RingNode[]
    }
  | { readonly kind: 'RingPaused'; readonly paused: boolean }
  /** `from` is to hand its primaries over, preferably to `to`, and to get none until FailoverEnded. */
  | { readonly kind: 'FailoverBegun'; readonly from: NodeId; readonly to: NodeId }
  | { readonly kind: 'FailoverEnded'; readonly from: NodeId }
  /** Every process of the cluster supports this feature level: its features may be used from now on. */
  | {
      readonly kind: 'LevelRaised'
      readonly from: number
      readonly to: number
      /** The processes that announced it. */
      readonly members: readonly ProcessName[]
    }
  | { readonly kind: 'GroupCreated'; readonly group: NewGroup }
  /** The group gets another factor or other nodes. Its data follows as after a change of the ring. */
  | {
      readonly kind: 'GroupAltered'
      readonly name: string
      readonly expected: GroupPlacing
      readonly placing: GroupPlacing
    }
  | { readonly kind: 'RegionCreated'; readonly region: Omit<RegionRecord, 'regionId' | 'sites'> }
  | { readonly kind: 'RegionAltered'; readonly region: Omit<RegionRecord, 'sites'> }
  | { readonly kind: 'RegionDropped'; readonly regionId: number }
  /** Gives a region other sites. It applies only if their version is higher than `expectedVersion`, the present one. */
  | {
      readonly kind: 'SitesChanged'
      readonly regionId: number
      readonly expectedVersion: number
      readonly sites: RegionSites
    }
  /** Replaces a region by an empty one with the same settings and a number that has not been used. */
  | { readonly kind: 'RegionRenumbered'; readonly regionId: number; readonly to: number }
  /** Adds a job. Scheduled times count from `sinceMs` on. */
  | { readonly kind: 'JobDefined'; readonly job: JobDefinition; readonly sinceMs: number }
  /** Replaces the definition of a job. If the schedule changes, its times count from `sinceMs` on. */
  | { readonly kind: 'JobAltered'; readonly job: JobDefinition; readonly sinceMs: number }
  | { readonly kind: 'JobDropped'; readonly name: string }
  /** Assigns the first scheduled time after `after` to a run. */
  | {
      readonly kind: 'JobClaimed'
      readonly job: string
      readonly after: number
      readonly atMs: number
      readonly owner: ProcessName
      readonly startedMs: number
    }
  /** Starts a manual run. The job need not exist. */
  | {
      readonly kind: 'JobStarted'
      readonly run: Omit<OpenRun, 'attempt' | 'isCancelled' | 'isManual'>
    }
  /** Moves an open run to another process, or restarts it in the same one. */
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
  /** Marks the scheduled times after `after`, up to `toMs`, as missed. */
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

/** Whether the change is a step of moving or restoring copies. */
export function isMoveStep({ kind }: TopologyChange): boolean {
  return MOVE_STEPS.has(kind)
}
