// Written by `npm run docs` from proto/admin.proto. Edit that file.

import type { ErrorCode } from '../../kernel/errors.ts'

/** A message without fields. */
export type Nothing = Readonly<Record<never, never>>

/** Each call throws a CacheError when it fails. */
export interface AdminApi {
  /** Returns a summary of the cluster's state. */
  status(request: Nothing): Promise<StatusReply>
  /** Checks the health of the cluster, and returns every problem that it finds. */
  clusterCheck(request: Nothing): Promise<ClusterCheckReply>
  /** Returns whether any single node can stop now without data loss or an outage. */
  clusterSafe(request: Nothing): Promise<ClusterSafeReply>
  /** Checks that all replicas of a partition hold the same entries and values. Each call covers one range of key hashes. */
  verifyReplicas(request: VerifyReplicasRequest): Promise<VerifyReplicasReply>
  /** Starts, pauses, resumes, cancels or plans a rebalance, or reports its progress. */
  rebalance(request: RebalanceRequest): Promise<RebalanceReply>
  /**
   * Brings partitions back into service after all their in-sync copies were lost, using the data that remains. Writes
   * may be lost.
   */
  recover(request: Nothing): Promise<RecoverReply>
  /**
   * Lets the reachable nodes continue without a majority of the voters, and excludes all other nodes from the cluster.
   * Writes may be lost.
   */
  forceRecovery(request: ForceRecoveryRequest): Promise<ForceRecoveryReply>
  listNodes(request: Nothing): Promise<ListNodesReply>
  getNode(request: GetNodeRequest): Promise<NodeReply>
  /** Moves all data off a node, which stays a member of the cluster. `undo` reverses the drain. */
  drainNode(request: DrainNodeRequest): Promise<NodeReply>
  /**
   * Moves all data off a node, and then removes the node from the cluster. `undo` cancels the removal while the node is
   * still a member.
   */
  decommissionNode(request: DecommissionNodeRequest): Promise<NodeReply>
  /** Removes a failed node from the cluster. */
  removeNode(request: RemoveNodeRequest): Promise<Nothing>
  /**
   * Hands a node's primary roles over to other replicas, undoes such a failover, or reports its progress. No data
   * moves.
   */
  failoverNode(request: FailoverNodeRequest): Promise<FailoverReply>
  listRegions(request: Nothing): Promise<ListRegionsReply>
  createRegion(request: CreateRegionRequest): Promise<RegionReply>
  /** Changes the given settings of a region. The other settings keep their values. */
  alterRegion(request: AlterRegionRequest): Promise<RegionReply>
  /** Drops a region and all its entries. */
  dropRegion(request: DropRegionRequest): Promise<Nothing>
  /** Lists the placement groups. A group determines which nodes hold the data of its regions, and in how many copies. */
  listGroups(request: Nothing): Promise<ListGroupsReply>
  createGroup(request: CreateGroupRequest): Promise<GroupMessage>
  /** Changes a placement group, and answers once the change is committed. The data moves afterwards. */
  alterGroup(request: AlterGroupRequest): Promise<GroupMessage>
  /**
   * Lists regions and their links to other clusters (sites). ListSites, ChangeSites and RenumberRegion act only on this
   * cluster, so the command `ringcache site` calls each linked cluster separately.
   */
  listSites(request: Nothing): Promise<ListSitesReply>
  /**
   * Changes the list of clusters (sites) that share a region. The call answers only after every primary has received
   * the list, even if the list is unchanged.
   */
  changeSites(request: ChangeSitesRequest): Promise<SiteRegionMessage>
  /**
   * Gives a region a new id, by replacing the region with an empty one that has the same settings. The call does
   * nothing if the region already has that id.
   */
  renumberRegion(request: RenumberRegionRequest): Promise<SiteRegionMessage>
  /**
   * Starts a backup operation, such as creating or restoring a backup, which this node then coordinates. GetBackupRun
   * reports the progress and the result.
   */
  startBackupRun(request: StartBackupRunRequest): Promise<BackupRunMessage>
  getBackupRun(request: GetBackupRunRequest): Promise<BackupRunMessage>
  /**
   * Tells a node to write partitions to a backup location, or polls the progress of that task. The node that
   * coordinates a backup makes this call repeatedly. If the calls stop for a while, the writing node abandons the task.
   */
  writeParts(request: WritePartsRequest): Promise<WritePartsReply>
  /**
   * Lists the most requested keys on the answering node. ListHotKeys, ListBigKeys and ListSlowCalls hide keys that the
   * caller may not read.
   */
  listHotKeys(request: ListHotKeysRequest): Promise<ListHotKeysReply>
  /**
   * Lists the keys with the biggest values in the partitions of which the node is primary. The node searches in the
   * background, and answers within about a second.
   */
  listBigKeys(request: InspectionRequest): Promise<ListBigKeysReply>
  /** Lists calls that took the node 10 ms or longer. */
  listSlowCalls(request: InspectionRequest): Promise<ListSlowCallsReply>
  /** Lists the clients that are connected to the node. */
  listClients(request: ListClientsRequest): Promise<ListClientsReply>
  /**
   * Estimates how many hits each region would have if it were larger or smaller. The node bases the estimates on a
   * sample of the keys.
   */
  listHitCurves(request: InspectionRequest): Promise<ListHitCurvesReply>
  /** Lists the cluster's background jobs, and their runs that are in progress. */
  listJobs(request: Nothing): Promise<ListJobsReply>
  /**
   * Starts a run of a job now, on the node that is asked. The call answers once the start is committed, without waiting
   * for the run to end.
   */
  runJob(request: RunJobRequest): Promise<RunJobReply>
  /** Cancels the current run of a job. */
  cancelJob(request: CancelJobRequest): Promise<Nothing>
  /** Lists the most recently ended job runs, and the scheduled times that passed without a run. */
  jobHistory(request: JobHistoryRequest): Promise<JobHistoryReply>
  /** Adds a job to the cluster, or replaces the job with the same name. */
  setJob(request: SetJobRequest): Promise<Nothing>
  dropJob(request: DropJobRequest): Promise<Nothing>
  /** Lists the events of the node that is asked. A node keeps its newest 1,000 events in memory. */
  listEvents(request: ListEventsRequest): Promise<ListEventsReply>
  /** Returns the metrics of the node that is asked. */
  getMetrics(request: Nothing): Promise<GetMetricsReply>
  /** Lists the alerts of the cluster, and whether each alert is firing. */
  listAlerts(request: Nothing): Promise<AlertsReply>
  /**
   * Adds an alert, or replaces the alert with the same name. The alert applies to the whole cluster and survives
   * restarts.
   */
  setAlert(request: AlertRuleMessage): Promise<AlertsReply>
  removeAlert(request: RemoveAlertRequest): Promise<AlertsReply>
  /** Lists the access rules, which define what callers may do. */
  listAccess(request: Nothing): Promise<ListAccessReply>
  /** Grants permissions to roles, or revokes them. The change takes effect at once, even for open streams. */
  changeAccess(request: ChangeAccessRequest): Promise<ListAccessReply>
  /** Returns the rules of the configuration that was last applied, after replacing them if the request has any. */
  recordAppliedRules(request: AppliedRulesMessage): Promise<AppliedRulesMessage>
  /** Returns whether a role has a permission, and which rule grants it. */
  testAccess(request: TestAccessRequest): Promise<TestAccessReply>
  /** Lists the credentials that the cluster no longer accepts. */
  listRevoked(request: Nothing): Promise<RevokedReply>
  /** Revokes a credential on all nodes, and ends the streams that use it. */
  revokeCredential(request: RevocationMessage): Promise<RevokedReply>
  restoreCredential(request: RestoreCredentialRequest): Promise<RevokedReply>
}

export interface StatusReply {
  readonly clusterId: string
  readonly clusterName: string
  readonly epoch: number
  /** The node that answered. */
  readonly nodeId: string
  readonly nodes: number
  readonly nodesUp: number
  readonly partitions: number
  /** The number of partitions whose intended copies all exist and are in sync. */
  readonly partitionsFull: number
  /** The number of partitions that no node serves. */
  readonly partitionsBlocked: number
  /**
   * The number of partitions in which a change of the replica set is not complete yet. The current replicas of these
   * partitions may still lack writes that the previous replicas had.
   */
  readonly partitionsUnsettled: number
  readonly voters: readonly string[]
  readonly regions: readonly string[]
  readonly safe: boolean
  readonly progress: ProgressMessage
  /** Whether the node that answered cannot reach a majority of the voters. Such a node serves no data. */
  readonly majorityLost: boolean
  /** A message that says why calls fail and what to do. The message is empty if no critical problem is known. */
  readonly problem: string
  /** The version of ringcache on the node that answered. */
  readonly version: string
  /**
   * These two fields describe the partition that lacks the most copies. `copies` counts its in-sync copies on nodes
   * that are up, and `copiesWanted` is the number that it should have.
   */
  readonly copies?: number
  readonly copiesWanted?: number
}

/** The progress of a rebalance. */
export interface ProgressMessage {
  /** One of "idle", "running" or "paused". */
  readonly state: 'idle' | 'running' | 'paused'
  /** The number of partition copies that must be created because of the last change of the hash ring. */
  readonly copiesTotal: number
  readonly copiesLeft: number
  readonly copiesRunning: number
  readonly handoversLeft: number
  readonly removalsLeft: number
  /** The estimated time until all steps are done. The field is absent until the rate of progress is known. */
  readonly etaMs?: number
  /**
   * The number of steps in the current rebalance or repair, as far as this node knows. A step creates a copy of a
   * partition, hands over a primary role, or removes a copy.
   */
  readonly stepsTotal?: number
  readonly stepsLeft?: number
}

export interface ClusterCheckReply {
  readonly safe: boolean
  readonly findings: readonly FindingMessage[]
}

export interface FindingMessage {
  /** One of "critical", "warning" or "info". */
  readonly severity: 'critical' | 'warning' | 'info'
  /** A machine-readable name of the finding, such as partitions-blocked. */
  readonly code: string
  readonly message: string
  /** The number of affected partitions, nodes or copies. */
  readonly count: number
}

export interface ClusterSafeReply {
  readonly safe: boolean
  /** The reasons why it is not safe to stop a node. */
  readonly reasons: readonly string[]
}

export interface VerifyReplicasRequest {
  readonly partition: number
  /**
   * The key hash at which the comparison starts. Pass 0 in the first request, and then `nextHash` of the previous
   * reply.
   */
  readonly fromHash: number
}

export interface VerifyReplicasReply {
  /** The `fromHash` for the next request, or 0 if the whole partition has been compared. */
  readonly nextHash: number
  readonly entries: number
  /** The number of in-sync replicas, including the primary. */
  readonly replicas: number
  /**
   * The nodes whose data differs from the majority of the replicas. If no majority agrees, the nodes of all replicas
   * are listed.
   */
  readonly differing: readonly string[]
}

export interface RebalanceRequest {
  readonly action: 'SHOW' | 'START' | 'DRY_RUN' | 'PAUSE' | 'RESUME' | 'CANCEL'
  /** Whether START and DRY_RUN also assign data to drained nodes. */
  readonly includeDrained: boolean
}

export interface RebalanceReply {
  readonly progress: ProgressMessage
  /** The number of copies that START would move. The field is set in the reply to DRY_RUN. */
  readonly copiesToMove: number
  /** The current and the intended number of copies on each node. */
  readonly loads: readonly NodeLoadMessage[]
  /**
   * Whether data is still moving because of the last change to the set of nodes. The field is false if the answering
   * node did not observe that change. The field is absent for DRY_RUN.
   */
  readonly changeRunning?: boolean
}

export interface NodeLoadMessage {
  readonly nodeId: string
  readonly copies: number
  readonly copiesWanted: number
  readonly primaries: number
  readonly primariesWanted: number
}

export interface RecoverReply {
  readonly partitions: number
}

export interface ForceRecoveryRequest {
  /** If true, the call only reports what a recovery would do. */
  readonly dryRun: boolean
}

export interface ForceRecoveryReply {
  /** The nodes that answered. These nodes form the cluster from now on. */
  readonly survivors: readonly string[]
  /** The nodes that did not answer, and are excluded from the cluster. */
  readonly lost: readonly string[]
  /**
   * The number of partitions that are recovered from a copy in memory. These partitions lack the writes that had not
   * reached a surviving node.
   */
  readonly fromMemory: number
  /**
   * The number of partitions that are recovered from a snapshot. These partitions lack the writes made after the
   * snapshot.
   */
  readonly fromSnapshots: number
  /** The number of partitions of which no surviving node has a copy. */
  readonly empty: number
}

export interface NodeViewMessage {
  readonly nodeId: string
  readonly incarnation: string
  readonly address: string
  readonly zone: string
  /** The node's state in the topology: active, leaving or failed. */
  readonly state: string
  /** The node's liveness as the answering node sees it: alive, suspect, dead, left, restarted or unknown. */
  readonly liveness: string
  readonly drained: boolean
  readonly voter: boolean
  readonly weight: number
  readonly primaries: number
  readonly backups: number
  readonly learners: number
}

export interface ListNodesReply {
  readonly nodes: readonly NodeViewMessage[]
}

export interface GetNodeRequest {
  readonly nodeId: string
}

export interface NodeReply {
  readonly node: NodeViewMessage
}

export interface DrainNodeRequest {
  readonly nodeId: string
  readonly undo: boolean
  /** Drains the node even if fewer nodes would remain than the replication factor requires. */
  readonly force: boolean
}

export interface DecommissionNodeRequest {
  readonly nodeId: string
  readonly undo: boolean
  /** Decommissions the node even if fewer nodes would remain than the replication factor requires. */
  readonly force: boolean
}

export interface RemoveNodeRequest {
  readonly nodeId: string
}

export interface FailoverNodeRequest {
  readonly action: 'SHOW' | 'START' | 'UNDO'
  /** The id or the address of the node that hands over its primary roles. */
  readonly from: string
  /** The node that takes over as primary wherever it holds a copy. The field applies only to START. */
  readonly to: string
}

export interface FailoverReply {
  readonly from: string
  /** The node that takes over from `from`, or an empty string if no failover is in effect. */
  readonly to: string
  /** The number of partitions of which the node `from` is primary. */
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
  /** The eviction policy: lru, fifo, s3-fifo or w-tinylfu. */
  readonly policy: string
  /** The default durability of writes: one, quorum or all. */
  readonly durability: string
  /** The default read mode: primary, replica, nearest, majority or linearizable. */
  readonly read: string
  readonly minInSync: number
  /** Whether the clients' near caches are kept coherent, so that they never differ from the cluster. */
  readonly coherent?: boolean
  /** The write mode of a region that is backed by a database: `through` (write-through) or `behind` (write-behind). */
  readonly write?: string
  readonly maxPendingBytes?: number
  readonly sites?: SitesMessage
  /** The size limit for an entry's key and value together. A larger entry is evicted as soon as it is written. */
  readonly maxEntryBytes?: number
  /** Whether the region keeps entries that may be outdated after a partition has lost too many replicas. */
  readonly keepAfterLoss?: boolean
}

/** The settings of a region. An omitted setting keeps its value, or gets its default in a new region. */
export interface RegionSettingsMessage {
  readonly sizeBytes?: number
  readonly maxEntries?: number
  readonly ttlMs?: number
  readonly policy?: string
  readonly durability?: string
  readonly read?: string
  readonly minInSync?: number
  /** Whether near caches are kept coherent with the cluster. This setting can be given only when the region is created. */
  readonly coherent?: boolean
  /**
   * The write mode for a backing database: `through` or `behind`. This setting can be given only when the region is
   * created.
   */
  readonly write?: string
  readonly maxPendingBytes?: number
  /** The size limit for an entry's key and value together. A value of 0 removes the limit. */
  readonly maxEntryBytes?: number
  /** Whether the region keeps entries that may be outdated after a partition has lost too many replicas. */
  readonly keepAfterLoss?: boolean
}

export interface ListRegionsReply {
  readonly regions: readonly RegionMessage[]
}

export interface CreateRegionRequest {
  readonly name: string
  /** The region's placement group. An empty string selects the group `default`. */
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
  /**
   * Allows dropping a database-backed region (one with the `write` setting). Writes that have not reached the database
   * yet are then lost.
   */
  readonly force?: boolean
}

export interface StartBackupRunRequest {
  readonly action: 'LIST' | 'CREATE' | 'SHOW' | 'VERIFY' | 'RESTORE' | 'DELETE'
  /** The name of the backup. Leave it empty for LIST. */
  readonly name: string
  /**
   * The location of the backups: a folder or s3://bucket/prefix. An empty string selects the location in the node's
   * configuration.
   */
  readonly place: string
  /** The cluster-wide throughput limit for CREATE, VERIFY and RESTORE. A value of 0 means no limit. */
  readonly bytesPerSecond: number
  /** Whether CREATE continues the unfinished backup of an earlier run. */
  readonly resume: boolean
  /** The names of the regions to restore. An empty list selects all regions. */
  readonly regions: readonly string[]
  /** Limits RESTORE to the keys that begin with this prefix. */
  readonly prefix: string
  /** The mode in which RESTORE treats existing keys: `absent`, `newer` or `overwrite`. */
  readonly mode: string
  /** Whether RESTORE runs without writing anything. */
  readonly dryRun: boolean
  /** Whether RESTORE skips the damaged parts of the backup. */
  readonly skipDamaged: boolean
}

export interface GetBackupRunRequest {
  readonly runId: string
  readonly cancel: boolean
}

export interface BackupRunMessage {
  readonly runId: string
  readonly action: 'LIST' | 'CREATE' | 'SHOW' | 'VERIFY' | 'RESTORE' | 'DELETE'
  /** One of "running", "done" or "failed". */
  readonly state: 'running' | 'done' | 'failed'
  readonly partitionsDone: number
  readonly partitions: number
  readonly entries: number
  /** The number of entries that RESTORE has written. */
  readonly written: number
  readonly rawBytes: number
  readonly etaMs?: number
  /** If the run has failed, `code` is the name of the error, and `message` says what to do. */
  readonly code: ErrorCode | ''
  readonly message: string
  /** The result of the run, as JSON. */
  readonly result: string
}

export interface WritePartsRequest {
  /** The id of the task. A repeated request with the same id continues the task. */
  readonly task: string
  readonly backup: string
  readonly place: string
  /** The partitions to write. An empty list only asks for the task's progress. */
  readonly partitions: readonly number[]
  /** The throughput limit. A value of 0 means no limit. */
  readonly bytesPerSecond: number
  readonly cancel: boolean
}

export interface WritePartsReply {
  /** One of "working", "done", "failed", "busy" (with another task) or "unknown" (the node does not know the task). */
  readonly state: 'working' | 'done' | 'failed' | 'busy' | 'unknown'
  readonly partitionsDone: number
  readonly entries: number
  readonly rawBytes: number
  readonly storedBytes: number
  /** The parts of the backup that have been written completely. */
  readonly parts: readonly string[]
  /** The error code, if the task has failed. */
  readonly code: ErrorCode | ''
  readonly message: string
}

export interface JobDefinitionMessage {
  readonly name: string
  /** The kind of job: backup, cleanup, compact or rebalance. */
  readonly kind: string
  /** The schedule as a cron expression. A job with an empty schedule runs only on request. */
  readonly schedule: string
  /** The time zone of the schedule: UTC, or a name from the IANA database. */
  readonly timeZone: string
  readonly timeLimitMs: number
  /** The longest allowed delay of a scheduled run. A run that cannot start within this time counts as missed. */
  readonly startWithinMs: number
  /** The settings that are specific to the job's kind, as JSON. */
  readonly spec: string
}

export interface JobMessage {
  readonly definition: JobDefinitionMessage
  /**
   * The time of the next run. Like all timestamps here, it is in milliseconds since the Unix epoch. The field is absent
   * if the job has no schedule.
   */
  readonly nextMs?: number
  /** `done` and `failed` count the runs that have succeeded and failed since the job was created. */
  readonly done: number
  readonly failed: number
  /** The number of scheduled times that passed without a run. */
  readonly missed: number
}

export interface JobProgressMessage {
  readonly done: number
  /** The total amount of work, or 0 if the total is unknown. */
  readonly total: number
  readonly text: string
}

export interface OpenRunMessage {
  readonly job: string
  readonly kind: string
  /** The time for which the run was scheduled, or at which a manual run was requested. */
  readonly atMs: number
  readonly manual: boolean
  readonly dryRun: boolean
  readonly nodeId: string
  /** The attempt number, starting at 1. A further attempt is made when the node that was running the job is gone. */
  readonly attempt: number
  readonly startedMs: number
  readonly cancelled: boolean
  readonly progress?: JobProgressMessage
}

export interface EndedRunMessage {
  readonly job: string
  readonly kind: string
  readonly atMs: number
  readonly manual: boolean
  readonly dryRun: boolean
  /** The outcome of the run: done, failed, cancelled or missed. */
  readonly outcome: string
  readonly nodeId: string
  readonly attempt: number
  readonly startedMs: number
  /** The time at which the run ended. If the outcome is `missed`, this is the last scheduled time that was missed. */
  readonly endedMs: number
  /**
   * The number of runs that this history entry represents, normally 1. If the outcome is `missed`, at least this many
   * scheduled runs were missed.
   */
  readonly count: number
  readonly result: string
}

export interface ListJobsReply {
  readonly jobs: readonly JobMessage[]
  readonly runs: readonly OpenRunMessage[]
}

export interface RunJobRequest {
  readonly name: string
  /** If true, the run changes nothing, and only reports what it would do. */
  readonly dryRun: boolean
}

export interface RunJobReply {
  /** The timestamp that identifies the run in the job history. */
  readonly atMs: number
}

export interface CancelJobRequest {
  readonly name: string
}

export interface JobHistoryRequest {
  /** The name of the job. An empty string selects all jobs. */
  readonly name: string
}

export interface JobHistoryReply {
  /** The ended runs, oldest first. */
  readonly runs: readonly EndedRunMessage[]
}

export interface SetJobRequest {
  readonly definition: JobDefinitionMessage | null
}

export interface DropJobRequest {
  readonly name: string
}

export interface InspectionRequest {
  /** The region to inspect. An empty string selects all regions. */
  readonly region: string
  /** The number of results to return, at most 1,000. 0 selects the default of 100. */
  readonly limit: number
}

export interface ListHotKeysRequest {
  readonly region: string
  readonly limit: number
  /** The period over which requests are counted, from a second to an hour. 0 selects the default of a minute. */
  readonly windowMs: number
}

export interface ListHotKeysReply {
  readonly nodeId: string
  /** The hot keys, with the most requested key first. */
  readonly keys: readonly HotKeyMessage[]
}

/**
 * A key and its request rates on one node. Several nodes may serve a key, so add their rates before you apply a
 * threshold.
 */
export interface HotKeyMessage {
  readonly region: string
  /** The key as it is stored, including any prefix. The field is empty if `hidden` is true. */
  readonly key: string
  /** Whether the key is withheld because the caller may not read it. Hidden keys cannot be matched across nodes. */
  readonly hidden: boolean
  /** Estimated requests per minute: reads, writes and hits in near caches. */
  readonly perMinute: number
  readonly writesPerMinute: number
  readonly nearHitsPerMinute: number
  /**
   * The name of the client that makes more than half of the key's requests. If there is no such client, the field names
   * an arbitrary client that requests the key.
   */
  readonly client: string
}

export interface ListBigKeysReply {
  readonly nodeId: string
  /**
   * The keys with the biggest values among the entries of which the node is primary, biggest first. The list has at
   * most 100 keys per region.
   */
  readonly keys: readonly BigKeyMessage[]
  /**
   * Whether a search is still running. In that case, `keys` holds the result of the previous search, or the keys found
   * so far.
   */
  readonly searching: boolean
  /** The age of the results in `keys`, measured from the start of the search that found them. */
  readonly ageMs: number
}

export interface BigKeyMessage {
  readonly region: string
  /** The key as it is stored, including any prefix. The field is empty if `hidden` is true. */
  readonly key: string
  /** Whether the key is withheld because the caller may not read it. Hidden keys cannot be matched across nodes. */
  readonly hidden: boolean
  /** The size of the stored value, after compression. */
  readonly bytes: number
}

export interface ListSlowCallsReply {
  readonly nodeId: string
  /** The slow calls, newest first. */
  readonly calls: readonly SlowCallMessage[]
}

export interface SlowCallMessage {
  readonly region: string
  /** The key as it is stored, including any prefix. The field is empty if `hidden` is true, or if the call has no key. */
  readonly key: string
  /** Whether the key is withheld because the caller may not read it. Hidden keys cannot be matched across nodes. */
  readonly hidden: boolean
  /** The time at which the call was answered, in milliseconds since the Unix epoch. */
  readonly timeMs: number
  readonly operation: string
  /** The size of the value that the call wrote or returned. */
  readonly bytes: number
  readonly client: string
  readonly address: string
  readonly durationMs: number
  /**
   * One of "stall", "size", "queue", "replicas" or "work". The value says why the call was slow:
   * - `stall`: the node's event loop was blocked.
   * - `size`: the entry's value was large.
   * - `queue`: the call waited behind other calls.
   * - `replicas`: the call waited for other nodes, or for the near caches of a coherent region.
   * - `work`: executing the call took the time.
   */
  readonly cause: 'stall' | 'size' | 'queue' | 'replicas' | 'work'
  /** The call's error code, or an empty string if the call succeeded. */
  readonly error: string
  /**
   * The number of slow calls that were merged into this message. Calls are merged if one client makes them within a
   * second and they have the same cause. The other fields describe the slowest call.
   */
  readonly count: number
  /**
   * For the cause "stall", the kind of work that blocked the event loop, as in the metric ringcache_work_seconds_total.
   * It is empty if the node's own work was not the cause.
   */
  readonly stalledBy: string
}

export interface ListHitCurvesReply {
  readonly nodeId: string
  /** One curve per region, starting with the region that has the most reads. */
  readonly curves: readonly HitCurveMessage[]
}

/**
 * Estimates the hits that a region would have at other sizes, in the partitions of which the node is primary. All
 * counts halve every five minutes, and can be added across nodes.
 */
export interface HitCurveMessage {
  readonly region: string
  /** `reads` and `hits` count all requests, not only the sampled requests. */
  readonly reads: number
  readonly hits: number
  /**
   * The estimated change in the number of hits, compared with `hits`, if the region had 0.5, 1, 2 and 4 times its
   * current size.
   */
  readonly gains: readonly number[]
  /**
   * The estimated number of hits on entries that were written before sampling began, for example before this node
   * became primary.
   */
  readonly unseenHits: number
  /** The fraction of the keys that is sampled. */
  readonly rate: number
  readonly sampledReads: number
  /** The number of sampled keys that fit into the region's current size. */
  readonly sampledKeys: number
  /**
   * One of "budget", "memory" or "none". The value says what has recently made the region evict entries: the region's
   * own limits (`budget`), or the memory of the nodes (`memory`).
   */
  readonly limit: 'budget' | 'memory' | 'none'
  /** The number of bytes that the region holds. */
  readonly bytes: number
}

export interface ListClientsRequest {
  /** The number of clients to return, at most 1,000. 0 selects the default of 100. */
  readonly limit: number
}

export interface ListClientsReply {
  readonly nodeId: string
  /** The connected clients, busiest first. */
  readonly clients: readonly ClientMessage[]
  /** The number of connected clients, including clients that the request's `limit` left out. */
  readonly total: number
}

export interface ClientMessage {
  /** The client's id, which is the same on all nodes. */
  readonly id: string
  readonly name: string
  /** The client's address as `host:port`. Each node sees a different port. */
  readonly address: string
  /** The client's authenticated identity. */
  readonly identity: string
  /** Operations per second on this node, over the last 5 to 10 seconds. */
  readonly perSecond: number
  /** The time for which the client has been connected. */
  readonly connectedMs: number
  readonly protocolVersion: number
  /**
   * The transport that carries the client's frames: "direct" (ringcache's own HTTP/2 implementation), "http2"
   * (node:http2), "mixed" if the client's connections differ, or "local" within a process. The field is empty if the
   * node does not report the transport.
   */
  readonly path: string
  /**
   * The id of the node that relays the client's connection to this node. The field is empty for a client that reaches
   * this node itself. Where the connections of a client are merged, it lists the ids of all their relays.
   */
  readonly relay: string
}

export interface ListEventsRequest {
  /** Selects the events whose id is greater than this id. A value of 0 selects all events. */
  readonly afterId: number
  /**
   * Selects the events that occurred or recurred within this many milliseconds before now. A value of 0 selects all
   * events.
   */
  readonly withinMs: number
  /**
   * Selects events by kind, such as snapshot.failed, or by a prefix of the kind, such as snapshot. An empty list
   * selects all kinds.
   */
  readonly kinds: readonly string[]
}

export interface ListEventsReply {
  readonly nodeId: string
  /** Identifies the node's current process. Event ids start over in each new process. */
  readonly incarnation: string
  /** The events, oldest first. */
  readonly events: readonly EventMessage[]
}

export interface EventMessage {
  /** The event's id. Ids start at 1 and increase. */
  readonly id: number
  /** The time of the event by the node's clock, in milliseconds since the Unix epoch. */
  readonly timeMs: number
  readonly nodeId: string
  /** The kind of event. docs/reference/observability.md lists all kinds. */
  readonly kind: string
  /** The event's severity: info, warning or error. */
  readonly severity: string
  readonly message: string
  /** The event's details, as JSON. */
  readonly details: string
  /** `count` says how often the event occurred for the same reason, and `lastMs` says when it last occurred. */
  readonly count: number
  readonly lastMs: number
  /**
   * The id of a cluster-wide event. All nodes report the event with the same id, so that duplicates can be recognized.
   * The field is absent for events that are not cluster-wide.
   */
  readonly cause?: string
}

export interface GetMetricsReply {
  readonly nodeId: string
  readonly incarnation: string
  readonly families: readonly MetricFamilyMessage[]
}

export interface MetricFamilyMessage {
  readonly name: string
  /** The type of the metric, such as counter or gauge. */
  readonly type: string
  readonly help: string
  readonly samples: readonly MetricSampleMessage[]
}

export interface MetricSampleMessage {
  readonly labels: Readonly<Record<string, string>>
  readonly value: number
  /**
   * The suffix of the metric's name, which only histogram samples have: `_bucket` (cumulative, with the label `le`),
   * `_sum` or `_count`.
   */
  readonly suffix?: string
}

export interface GroupMessage {
  readonly name: string
  /** The replication factor, which is the number of copies of each partition. */
  readonly factor: number
  readonly partitions: number
  /** The nodes that hold the group's data. An empty list means all nodes. */
  readonly nodes: readonly string[]
  readonly regions: readonly string[]
  /** The number of partitions whose copies are not yet on their intended nodes. */
  readonly partitionsLeft: number
  /**
   * The reason why the remaining partitions may never reach their intended nodes without an operator's help. The field
   * is empty if nothing blocks them.
   */
  readonly obstacle: string
}

export interface ListGroupsReply {
  readonly groups: readonly GroupMessage[]
}

export interface CreateGroupRequest {
  readonly name: string
  /**
   * The replication factor. 0 selects the factor of the group `default`, or the number of nodes if that number is
   * lower.
   */
  readonly factor: number
  /** The number of partitions. 0 selects the default of 128. */
  readonly partitions: number
  /** The nodes that will hold the group's data. An empty list means all nodes. */
  readonly nodes: readonly string[]
}

export interface AlterGroupRequest {
  readonly name: string
  /** The new replication factor. A value of 0 keeps the current factor. */
  readonly factor: number
  /** The group's new nodes. An empty list keeps the current nodes, unless `allNodes` is set. */
  readonly nodes: readonly string[]
  readonly allNodes: boolean
}

export interface AlertRuleMessage {
  readonly name: string
  /** The metric to watch, such as `memory`, `hitRatio` or `siteLag`. Each metric has a default alert with the same name. */
  readonly metric: string
  /**
   * The alert fires when the metric is above this threshold, or below it for `hitRatio`. Depending on the metric, the
   * threshold is a fraction, entries per second, seconds or a count.
   */
  readonly threshold: number
  /**
   * How long the metric must breach the threshold before the alert fires. The alert resolves once the metric has been
   * back to normal for the same time.
   */
  readonly forMs: number
  /** The region to watch, for `evictionRate`, `hitRatio` and the metrics of sites. An empty string means all regions. */
  readonly region: string
}

export interface AlertMessage {
  readonly name: string
  /** The watched metric, such as `memory`, `hitRatio` or `siteLag`. Each metric has a default alert with the same name. */
  readonly metric: string
  /**
   * The alert fires when the metric is above this threshold, or below it for `hitRatio`. Depending on the metric, the
   * threshold is a fraction, entries per second, seconds or a count.
   */
  readonly threshold: number
  /**
   * How long the metric must breach the threshold before the alert fires. The alert resolves once the metric has been
   * back to normal for the same time.
   */
  readonly forMs: number
  /** The watched region, for `evictionRate`, `hitRatio` and the metrics of sites. An empty string means all regions. */
  readonly region: string
  /** Whether the alert was set at run time. Otherwise the alert comes from cluster.yaml, or is a default alert. */
  readonly changed: boolean
  readonly firing: boolean
  /**
   * `sinceMs` says when the alert began to fire, in milliseconds since the Unix epoch, and `message` says why. If the
   * alert is not firing, the fields are 0 and empty.
   */
  readonly sinceMs: number
  readonly message: string
}

export interface RemoveAlertRequest {
  readonly name: string
}

export interface AlertsReply {
  readonly alerts: readonly AlertMessage[]
}

export interface AccessRuleMessage {
  /** The keys that the rule covers: one key, or a prefix followed by `*`. An empty pattern covers no key. */
  readonly pattern: string
  /** The regions that the rule covers. An empty list covers all regions. */
  readonly regions: readonly string[]
  /** The patterns of the channels that the rule covers. An empty list covers no channel. */
  readonly channels: readonly string[]
  /** The permissions that the rule grants: read, write, delete, admin or monitor. */
  readonly permissions: readonly string[]
  readonly roles: readonly string[]
}

export interface ListAccessReply {
  /**
   * The access rules. Without any rule, every caller may do everything. Once a rule exists, a call is refused unless a
   * rule allows it.
   */
  readonly rules: readonly AccessRuleMessage[]
}

export interface AppliedRulesMessage {
  /** There are several versions while an application is unfinished, and none if the cluster has no record. */
  readonly versions: readonly ListAccessReply[]
}

export interface ChangeAccessRequest {
  readonly action: 'ALLOW' | 'DENY'
  readonly rule: AccessRuleMessage | null
  /** Allows DENY to remove the last rule, after which every caller may do everything. */
  readonly open: boolean
}

export interface TestAccessRequest {
  readonly role: string
  readonly permission: string
  /** The region in which to test the permission. An empty string selects the region `default`. */
  readonly region: string
  /** The key or channel on which to test the permission. */
  readonly name: string
  readonly isChannel: boolean
}

export interface TestAccessReply {
  readonly allowed: boolean
  /**
   * The rule that allows the access. The field is absent if no rule allows the access, if there are no rules, or if the
   * role is `admin`.
   */
  readonly rule?: AccessRuleMessage | null
  readonly reason: string
}

export interface RevocationMessage {
  /** The name of a caller, the id of a token (jti), the hash of a static token, or the SHA-256 of a certificate. */
  readonly id: string
  /** The time at which the credential itself expires, in milliseconds since the Unix epoch, or 0 if it never expires. */
  readonly untilMs: number
}

export interface RestoreCredentialRequest {
  readonly id: string
}

export interface RevokedReply {
  readonly revoked: readonly RevocationMessage[]
}

/** The clusters that send each other the changes of a region. */
export interface SitesMessage {
  /** The way in which changes are applied at the other sites: `copy` or `invalidate`. */
  readonly mode: string
  /** The name of the only site that sends changes. If the name is empty, all sites send changes. */
  readonly source: string
  /** What a site does with its cached entries after it has missed changes from another site: `clear` or `keep`. */
  readonly onGap: string
  /** The name of this site, or an empty string if this cluster is not among `members`. */
  readonly site: string
  /** All linked sites, including this site. */
  readonly members: readonly SiteMemberMessage[]
  /** The version of these settings, which increases with each change. */
  readonly version: number
}

export interface SiteMemberMessage {
  readonly name: string
  readonly clusterId: string
  /** The member's id. The id equals the version number that the site settings (`Sites`) had when the member was added. */
  readonly id: number
  /** The address of the site's nodes, without credentials. The field is empty if the address is unknown. */
  readonly address: string
}

export interface SiteRegionMessage {
  readonly name: string
  readonly regionId: number
  readonly partitions: number
  /** The region's site settings. The field is absent if the region was never configured for several sites. */
  readonly sites: SitesMessage | null
}

export interface ListSitesReply {
  readonly clusterId: string
  readonly clusterName: string
  /** The lowest region id that has never been used. */
  readonly nextRegionId: number
  readonly regions: readonly SiteRegionMessage[]
}

export interface ChangeSitesRequest {
  readonly region: string
  /** The current version of the region's `Sites`, or 0 if the region has no sites. */
  readonly expectedVersion: number
  readonly sites: SitesMessage | null
}

export interface RenumberRegionRequest {
  readonly region: string
  readonly regionId: number
}
