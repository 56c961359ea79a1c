/**
 * The calls of proto/admin.proto as plain objects and functions, without gRPC. A node implements them, a client calls
 * them, adapters transport them. Field names are those of the proto file in camel case; enum values are their names.
 */

import type { ErrorCode } from '../kernel/errors.ts'
import type { AccessApi } from './admin-access.ts'
import type { AlertsApi } from './admin-alerts.ts'
import type { CredentialsApi } from './admin-credentials.ts'
import type { GroupsApi } from './admin-groups.ts'
import type { InspectionApi } from './admin-inspection.ts'
import type { JobsApi } from './admin-jobs.ts'
import type { ObservabilityApi } from './admin-observability.ts'
import type { RecoveryApi } from './admin-recovery.ts'
import type { SitesApi, SitesMessage } from './admin-sites.ts'

export interface ProgressMessage {
  readonly state: 'idle' | 'running' | 'paused'
  readonly copiesTotal: number
  readonly copiesLeft: number
  readonly copiesRunning: number
  readonly handoversLeft: number
  readonly removalsLeft: number
  /** Copies, handovers and removals of the present rebalance or repair. Undefined from earlier releases. */
  readonly stepsTotal?: number
  readonly stepsLeft?: number
  readonly etaMs?: number
}

export interface StatusReply {
  readonly clusterId: string
  readonly clusterName: string
  readonly epoch: number
  readonly nodeId: string
  readonly nodes: number
  readonly nodesUp: number
  readonly partitions: number
  readonly partitionsFull: number
  readonly partitionsBlocked: number
  readonly partitionsUnsettled: number
  readonly voters: readonly string[]
  readonly regions: readonly string[]
  readonly safe: boolean
  /** Whether the node that answered reaches no majority of the voters. It then serves nothing. */
  readonly majorityLost: boolean
  /** Why calls fail, and what to do. Empty: nothing critical is known. */
  readonly problem: string
  readonly progress: ProgressMessage
}

export interface FindingMessage {
  readonly severity: 'critical' | 'warning' | 'info'
  readonly code: string
  readonly message: string
  readonly count: number
}
export interface ClusterCheckReply {
  readonly safe: boolean
  readonly findings: readonly FindingMessage[]
}

export interface VerifyReplicasRequest {
  readonly partition: number
  readonly fromHash: number
}

export interface VerifyReplicasReply {
  /** 0: the partition is done. */
  readonly nextHash: number
  readonly entries: number
  readonly replicas: number
  readonly differing: readonly string[]
}

/** For nodes that `verifyReplicas` names. A snapshot would bring their values back. */
export const REPAIR_ADVICE: string =
  'Stop such a node, move its snapshots away, and start it: it then copies everything from the others. If several nodes differ, clear the regions instead.'

export interface ClusterSafeReply {
  readonly safe: boolean
  readonly reasons: readonly string[]
}

export type RebalanceAction = 'SHOW' | 'START' | 'DRY_RUN' | 'PAUSE' | 'RESUME' | 'CANCEL'
export interface RebalanceRequest {
  readonly action: RebalanceAction
  readonly includeDrained: boolean
}
export interface NodeLoadMessage {
  readonly nodeId: string
  readonly copies: number
  readonly copiesWanted: number
  readonly primaries: number
  readonly primariesWanted: number
}
export interface RebalanceReply {
  readonly progress: ProgressMessage
  readonly copiesToMove: number
  readonly loads: readonly NodeLoadMessage[]
}

export interface RecoverReply {
  readonly partitions: number
}

export interface NodeViewMessage {
  readonly nodeId: string
  readonly incarnation: string
  readonly address: string
  readonly zone: string
  readonly state: string
  readonly liveness: string
  readonly drained: boolean
  readonly voter: boolean
  readonly weight: number
  readonly primaries: number
  readonly backups: number
  readonly learners: number
}
export interface NodeRequest {
  readonly nodeId: string
}
export interface UndoableNodeRequest extends NodeRequest {
  readonly undo: boolean
  /** Proceed even if fewer nodes are left than a partition needs copies. */
  readonly force: boolean
}
export interface NodeReply {
  readonly node: NodeViewMessage
}
export interface ListNodesReply {
  readonly nodes: readonly NodeViewMessage[]
}

export interface FailoverRequest {
  readonly action: 'SHOW' | 'START' | 'UNDO'
  /** The id or the address of a node. */
  readonly from: string
  /** The same, for START. */
  readonly to: string
}
export interface FailoverReply {
  readonly from: string
  /** '': the node is not failed over. */
  readonly to: string
  /** Partitions of which `from` is primary. */
  readonly primaries: number
  readonly handoversLeft: number
}

export interface RegionMessage {
  readonly regionId: number
  readonly name: string
  readonly group: string
  readonly sizeBytes: number
  readonly maxEntries: number
  readonly ttlMs: number
  readonly policy: string
  readonly durability: string
  readonly read: string
  readonly minInSync: number
  readonly coherent?: boolean
  readonly write?: string
  readonly maxPendingBytes?: number
  readonly maxEntryBytes?: number
  readonly sites?: SitesMessage
}
export type RegionSettingsMessage = Partial<Omit<RegionMessage, 'regionId' | 'name' | 'group' | 'sites'>>
export interface ListRegionsReply {
  readonly regions: readonly RegionMessage[]
}
export interface CreateRegionRequest {
  readonly name: string
  readonly group: string
  readonly settings: RegionSettingsMessage | null
}
export interface AlterRegionRequest {
  readonly name: string
  readonly settings: RegionSettingsMessage | null
}
export interface RegionReply {
  readonly region: RegionMessage
}
export interface DropRegionRequest {
  readonly name: string
  readonly force?: boolean
}

/** Parts of a backup that a node must write to the place. Without partitions: queries the progress. */
export interface WritePartsRequest {
  /** Identifies the work: a repeated request with the same task continues it. */
  readonly task: string
  readonly backup: string
  readonly place: string
  readonly partitions: readonly number[]
  /** 0: no limit. */
  readonly bytesPerSecond: number
  readonly cancel: boolean
}
export interface WritePartsReply {
  /** `unknown`: the node does not know the task. `busy`: it works on another. */
  readonly state: 'working' | 'done' | 'failed' | 'busy' | 'unknown'
  readonly partitionsDone: number
  readonly entries: number
  readonly rawBytes: number
  readonly storedBytes: number
  /** Parts that are completely written. */
  readonly parts: readonly string[]
  /** Why it failed. */
  readonly code: ErrorCode | ''
  readonly message: string
}

export type BackupAction = 'CREATE' | 'LIST' | 'SHOW' | 'VERIFY' | 'RESTORE' | 'DELETE'
export interface StartBackupRunRequest {
  readonly action: BackupAction
  /** '': none, for LIST. */
  readonly name: string
  /** A folder, `s3://bucket/prefix`, or '': the configured place. */
  readonly place: string
  readonly bytesPerSecond: number
  /** CREATE: continue an unfinished earlier run. */
  readonly resume: boolean
  /** RESTORE: region names; empty: all. */
  readonly regions: readonly string[]
  readonly prefix: string
  /** RESTORE: `absent`, `newer` or `overwrite`. */
  readonly mode: string
  readonly dryRun: boolean
  readonly skipDamaged: boolean
}
export interface BackupRunRequest {
  readonly runId: string
  readonly cancel: boolean
}
export interface BackupRunMessage {
  readonly runId: string
  readonly action: BackupAction
  readonly state: 'running' | 'done' | 'failed'
  readonly partitionsDone: number
  readonly partitions: number
  readonly entries: number
  readonly written: number
  readonly rawBytes: number
  readonly etaMs?: number
  /** Why it failed. */
  readonly code: ErrorCode | ''
  readonly message: string
  /** The result, in JSON. */
  readonly result: string
}

export type Nothing = Readonly<Record<never, never>>

/** Each throws a CacheError when it fails. */
export interface AdminApi
  extends AlertsApi,
    GroupsApi,
    SitesApi,
    RecoveryApi,
    JobsApi,
    InspectionApi,
    ObservabilityApi,
    AccessApi,
    CredentialsApi {
  status(request: Nothing): Promise<StatusReply>
  clusterCheck(request: Nothing): Promise<ClusterCheckReply>
  clusterSafe(request: Nothing): Promise<ClusterSafeReply>
  verifyReplicas(request: VerifyReplicasRequest): Promise<VerifyReplicasReply>
  rebalance(request: RebalanceRequest): Promise<RebalanceReply>
  recover(request: Nothing): Promise<RecoverReply>
  listNodes(request: Nothing): Promise<ListNodesReply>
  getNode(request: NodeRequest): Promise<NodeReply>
  drainNode(request: UndoableNodeRequest): Promise<NodeReply>
  decommissionNode(request: UndoableNodeRequest): Promise<NodeReply>
  removeNode(request: NodeRequest): Promise<Nothing>
  failoverNode(request: FailoverRequest): Promise<FailoverReply>
  listRegions(request: Nothing): Promise<ListRegionsReply>
  createRegion(request: CreateRegionRequest): Promise<RegionReply>
  alterRegion(request: AlterRegionRequest): Promise<RegionReply>
  dropRegion(request: DropRegionRequest): Promise<Nothing>
  startBackupRun(request: StartBackupRunRequest): Promise<BackupRunMessage>
  getBackupRun(request: BackupRunRequest): Promise<BackupRunMessage>
  /** Called by other nodes only. */
  writeParts(request: WritePartsRequest): Promise<WritePartsReply>
}
