// Written by `npm run docs` from proto/admin.proto. Edit that file.

import type { ErrorCode } from '../kernel/errors.ts'

/** A message without fields. */
export type Nothing = Readonly<Record<never, never>>

/** Each call throws a CacheError when it fails. */
export interface AdminApi {
  /** The cluster at a glance. */
  status(request: Nothing): Promise<StatusReply>
  /** Everything that is not as it should be. */
  clusterCheck(request: Nothing): Promise<ClusterCheckReply>
  /** Whether any one node may stop now without a loss or an outage. */
  clusterSafe(request: Nothing): Promise<ClusterSafeReply>
  /** Compares a part of one partition among its replicas, values included. */
  verifyReplicas(request: VerifyReplicasRequest): Promise<VerifyReplicasReply>
  /** Begins, stops, takes back or plans a rebalance, or tells how far it is. */
  rebalance(request: RebalanceRequest): Promise<RebalanceReply>
  /** Lets partitions whose in-sync copies are lost start over with what is left. Writes may be lost. */
  recover(request: Nothing): Promise<RecoverReply>
  /** Lets the nodes that answer go on without the majority of the voters, and shuts out the others. Writes may be lost. */
  forceRecovery(request: ForceRecoveryRequest): Promise<ForceRecoveryReply>
  listNodes(request: Nothing): Promise<ListNodesReply>
  getNode(request: GetNodeRequest): Promise<NodeReply>
  /** Moves all data off a node, which stays a member; or takes it back. */
  drainNode(request: DrainNodeRequest): Promise<NodeReply>
  /** Moves all data off a node, which then is a member no more; or takes that back while it still is one. */
  decommissionNode(request: DecommissionNodeRequest): Promise<NodeReply>
  /** Gives up a node that failed. */
  removeNode(request: RemoveNodeRequest): Promise<Nothing>
  /** Hands the primaries of a node over to other replicas, takes that back, or tells how far it is. No data moves. */
  failoverNode(request: FailoverNodeRequest): Promise<FailoverReply>
  listRegions(request: Nothing): Promise<ListRegionsReply>
  createRegion(request: CreateRegionRequest): Promise<RegionReply>
  /** Changes what is given and leaves the rest. */
  alterRegion(request: AlterRegionRequest): Promise<RegionReply>
  /** Drops a region and all that is in it. */
  dropRegion(request: DropRegionRequest): Promise<Nothing>
  /** Placement groups: which nodes hold the data of regions, and in how many copies. */
  listGroups(request: Nothing): Promise<ListGroupsReply>
  createGroup(request: CreateGroupRequest): Promise<GroupMessage>
  /** Answers once the change is committed. The data moves afterwards. */
  alterGroup(request: AlterGroupRequest): Promise<GroupMessage>
  /** Regions that are linked with other clusters. Each call concerns this cluster only; `ringcache site` calls all sites. */
  listSites(request: Nothing): Promise<ListSitesReply>
  /** Answers once every primary has the list, also if it was stored before. */
  changeSites(request: ChangeSitesRequest): Promise<SiteRegionMessage>
  /** Replaces a region by an empty one with the same settings and the given number, unless it has that number already. */
  renumberRegion(request: RenumberRegionRequest): Promise<SiteRegionMessage>
  /** Begins work on backups of the cluster, which this node then sees to; GetBackupRun tells what becomes of it. */
  startBackupRun(request: StartBackupRunRequest): Promise<BackupRunMessage>
  getBackupRun(request: GetBackupRunRequest): Promise<BackupRunMessage>
  /**
   * From one node to another: writes partitions into the place of a backup, or tells how far that is. Asked again and again; a
   * node that is not asked for a while gives up.
   */
  writeParts(request: WritePartsRequest): Promise<WritePartsReply>
  /** The keys with the most requests on the node that is asked. Here and below, keys that the caller may not read are hidden. */
  listHotKeys(request: ListHotKeysRequest): Promise<ListHotKeysReply>
  /** The biggest values of which the node is primary. It searches in the background, and answers within about a second. */
  listBigKeys(request: InspectionRequest): Promise<ListBigKeysReply>
  /** Calls that took the node 10 ms or longer. */
  listSlowCalls(request: InspectionRequest): Promise<ListSlowCallsReply>
  /** The clients that are connected to the node. */
  listClients(request: ListClientsRequest): Promise<ListClientsReply>
  /** What the node has sampled of the hits that its regions would have at other sizes. */
  listHitCurves(request: InspectionRequest): Promise<ListHitCurvesReply>
  /** What the cluster does by itself, and what of it goes on. */
  listJobs(request: Nothing): Promise<ListJobsReply>
  /** Begins a run now, on the node that is asked. Answers once it is committed, not when it ends. */
  runJob(request: RunJobRequest): Promise<RunJobReply>
  /** Ends the run of a job that goes on. */
  cancelJob(request: CancelJobRequest): Promise<Nothing>
  /** The last runs that ended, and times that passed without one. */
  jobHistory(request: JobHistoryRequest): Promise<JobHistoryReply>
  /** Gives the cluster a job, in place of one of this name. */
  setJob(request: SetJobRequest): Promise<Nothing>
  dropJob(request: DropJobRequest): Promise<Nothing>
  /** What happened on the node that is asked. It keeps the newest 1,000 events in memory. */
  listEvents(request: ListEventsRequest): Promise<ListEventsReply>
  /** Figures of the node that is asked. */
  getMetrics(request: Nothing): Promise<GetMetricsReply>
  /** The alerts of the cluster, and whether they fire. */
  listAlerts(request: Nothing): Promise<AlertsReply>
  /** Adds an alert, or replaces the one of that name. It holds for the whole cluster, also after restarts. */
  setAlert(request: AlertRuleMessage): Promise<AlertsReply>
  removeAlert(request: RemoveAlertRequest): Promise<AlertsReply>
  /** What callers may do. */
  listAccess(request: Nothing): Promise<ListAccessReply>
  /** Gives permissions to roles, or takes them. Holds at once, for open streams, too. */
  changeAccess(request: ChangeAccessRequest): Promise<ListAccessReply>
  /** Whether a role may do something, and by which rule. */
  testAccess(request: TestAccessRequest): Promise<TestAccessReply>
  /** Credentials that the cluster does not accept any more. */
  listRevoked(request: Nothing): Promise<RevokedReply>
  /** Refuses a credential on all nodes, and ends the streams that use it. */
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
  /** Partitions that have all copies they are to have, in sync. */
  readonly partitionsFull: number
  /** Partitions that nobody serves. */
  readonly partitionsBlocked: number
  /** Partitions whose last change of copies is not settled yet. */
  readonly partitionsUnsettled: number
  readonly voters: readonly string[]
  readonly regions: readonly string[]
  readonly safe: boolean
  readonly progress: ProgressMessage
  /** Whether the node that answered reaches no majority of the voters. It then serves nothing. */
  readonly majorityLost: boolean
  /** Why calls fail, and what to do. Empty: nothing critical is known. */
  readonly problem: string
  /** The version of ringcache on the node that answered. Empty before 1.0.0. */
  readonly version: string
  /** Of the partition that lacks the most copies: those in sync on nodes that are up, and those it is to have. Absent before 1.1.0. */
  readonly copies?: number
  readonly copiesWanted?: number
}

/** How far a rebalance is. */
export interface ProgressMessage {
  /** One of "idle", "running" or "paused". */
  readonly state: 'idle' | 'running' | 'paused'
  /** Copies that the last change of the ring asked for. */
  readonly copiesTotal: number
  readonly copiesLeft: number
  readonly copiesRunning: number
  readonly handoversLeft: number
  readonly removalsLeft: number
  /** Until no step is left. Absent while there is no pace to go by. */
  readonly etaMs?: number
  /** Copies, handovers and removals of the present rebalance or repair, as far as this node saw it. Absent from earlier releases. */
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
  /** A name for programs, such as partitions-blocked. */
  readonly code: string
  readonly message: string
  /** How many partitions, nodes or copies. */
  readonly count: number
}

export interface ClusterSafeReply {
  readonly safe: boolean
  /** Why not. */
  readonly reasons: readonly string[]
}

export interface VerifyReplicasRequest {
  readonly partition: number
  /** 0, or `nextHash` of the last reply. */
  readonly fromHash: number
}

export interface VerifyReplicasReply {
  /** 0: the partition is done. */
  readonly nextHash: number
  readonly entries: number
  /** The replicas in sync, the primary included. */
  readonly replicas: number
  /** The nodes that differ from most replicas. If there is no majority, all of them. */
  readonly differing: readonly string[]
}

export interface RebalanceRequest {
  readonly action: 'SHOW' | 'START' | 'DRY_RUN' | 'PAUSE' | 'RESUME' | 'CANCEL'
  /** START and DRY_RUN: drained nodes, too. */
  readonly includeDrained: boolean
}

export interface RebalanceReply {
  readonly progress: ProgressMessage
  /** Copies that START would move, for DRY_RUN. */
  readonly copiesToMove: number
  /** Copies on each node as it is, and as it is to be. */
  readonly loads: readonly NodeLoadMessage[]
  /** Whether this node saw the last change of the nodes, and has not seen its moves end. Absent for DRY_RUN, and from earlier releases. */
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
  /** Only reports what a recovery would do. */
  readonly dryRun: boolean
}

export interface ForceRecoveryReply {
  /** The nodes that answered. They are the cluster from now on. */
  readonly survivors: readonly string[]
  /** The others, which are shut out. */
  readonly lost: readonly string[]
  /** Partitions that continue from a copy in memory. They lack the writes that had not reached a survivor. */
  readonly fromMemory: number
  /** Partitions that continue from a snapshot. They lack the writes since then. */
  readonly fromSnapshots: number
  /** Partitions of which no survivor has a copy. */
  readonly empty: number
}

export interface NodeViewMessage {
  readonly nodeId: string
  readonly incarnation: string
  readonly address: string
  readonly zone: string
  /** active, leaving or failed */
  readonly state: string
  /** alive, suspect, dead, left, restarted or unknown, as the node that answers sees it */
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
  /** Also when fewer nodes are left than a partition is to have copies. */
  readonly force: boolean
}

export interface DecommissionNodeRequest {
  readonly nodeId: string
  readonly undo: boolean
  /** Also when fewer nodes are left than a partition is to have copies. */
  readonly force: boolean
}

export interface RemoveNodeRequest {
  readonly nodeId: string
}

export interface FailoverNodeRequest {
  readonly action: 'SHOW' | 'START' | 'UNDO'
  /** The id or the address of a node. */
  readonly from: string
  /** For START: the node that takes over wherever it holds a copy. */
  readonly to: string
}

export interface FailoverReply {
  readonly from: string
  /** Empty if the node is not failed over. */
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
  /** lru, fifo, s3-fifo or w-tinylfu */
  readonly policy: string
  /** one, quorum or all */
  readonly durability: string
  /** primary, replica, nearest, majority or linearizable */
  readonly read: string
  readonly minInSync: number
  /** Near caches of clients never differ from the cluster. */
  readonly coherent?: boolean
  /** through or behind, for a region with a database behind it */
  readonly write?: string
  readonly maxPendingBytes?: number
  readonly sites?: SitesMessage
  /** An entry with more bytes of key and value is evicted as soon as it is written. */
  readonly maxEntryBytes?: number
}

/** What is left out keeps its value, or gets the default in a new region. */
export interface RegionSettingsMessage {
  readonly sizeBytes?: number
  readonly maxEntries?: number
  readonly ttlMs?: number
  readonly policy?: string
  readonly durability?: string
  readonly read?: string
  readonly minInSync?: number
  /** Only for a new region: it can't be changed. */
  readonly coherent?: boolean
  /** through or behind. Only for a new region. */
  readonly write?: string
  readonly maxPendingBytes?: number
  /** 0 removes the limit. */
  readonly maxEntryBytes?: number
}

export interface ListRegionsReply {
  readonly regions: readonly RegionMessage[]
}

export interface CreateRegionRequest {
  readonly name: string
  /** Empty: default. */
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
  /** Needed for a region with `write`: its pending writes are lost. */
  readonly force?: boolean
}

export interface StartBackupRunRequest {
  readonly action: 'LIST' | 'CREATE' | 'SHOW' | 'VERIFY' | 'RESTORE' | 'DELETE'
  /** Of the backup; empty for LIST. */
  readonly name: string
  /** Where backups lie: a folder, s3://bucket/prefix, or empty, as the configuration of the node says. */
  readonly place: string
  /** CREATE, VERIFY, RESTORE: in the whole cluster; 0: no limit. */
  readonly bytesPerSecond: number
  /** CREATE: goes on with what an earlier run left behind. */
  readonly resume: boolean
  /** RESTORE: regions by name; none: all. */
  readonly regions: readonly string[]
  /** RESTORE: keys that begin with it. */
  readonly prefix: string
  /** RESTORE: absent, newer or overwrite */
  readonly mode: string
  /** RESTORE: writes nothing. */
  readonly dryRun: boolean
  /** RESTORE: leaves out what is damaged. */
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
  /** RESTORE */
  readonly written: number
  readonly rawBytes: number
  readonly etaMs?: number
  /** Why it failed: the name of the error and what to do. */
  readonly code: ErrorCode | ''
  readonly message: string
  /** What came of it, in JSON. */
  readonly result: string
}

export interface WritePartsRequest {
  /** Names the work: asked again under it, the node goes on. */
  readonly task: string
  readonly backup: string
  readonly place: string
  /** None: how far is it? */
  readonly partitions: readonly number[]
  /** 0: no limit. */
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
  /** Parts that are completely written. */
  readonly parts: readonly string[]
  /** Why it failed. */
  readonly code: ErrorCode | ''
  readonly message: string
}

export interface JobDefinitionMessage {
  readonly name: string
  /** backup, cleanup, compact or rebalance */
  readonly kind: string
  /** A cron expression; empty: it runs when somebody asks for it. */
  readonly schedule: string
  /** Of the schedule: UTC, or a name of the IANA database. */
  readonly timeZone: string
  readonly timeLimitMs: number
  /** A run that is late by more than this is missed. */
  readonly startWithinMs: number
  /** Settings of its kind, as JSON. */
  readonly spec: string
}

export interface JobMessage {
  readonly definition: JobDefinitionMessage
  /** When it comes next, in milliseconds since the Unix epoch, as all times here. Absent: it has no schedule. */
  readonly nextMs?: number
  /** How many runs ended so, since the job is there. */
  readonly done: number
  readonly failed: number
  /** Scheduled times that passed without a run. */
  readonly missed: number
}

export interface JobProgressMessage {
  readonly done: number
  /** 0: not known. */
  readonly total: number
  readonly text: string
}

export interface OpenRunMessage {
  readonly job: string
  readonly kind: string
  /** The scheduled time; of a manual run, when it was asked for. */
  readonly atMs: number
  readonly manual: boolean
  readonly dryRun: boolean
  readonly nodeId: string
  /** Above 1: other nodes that ran it are gone. */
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
  /** done, failed, cancelled or missed */
  readonly outcome: string
  readonly nodeId: string
  readonly attempt: number
  readonly startedMs: number
  /** Of times missed: the last of them. */
  readonly endedMs: number
  /** Times that were missed, or more than that. */
  readonly count: number
  readonly result: string
}

export interface ListJobsReply {
  readonly jobs: readonly JobMessage[]
  readonly runs: readonly OpenRunMessage[]
}

export interface RunJobRequest {
  readonly name: string
  /** Changes nothing, and says what it would do. */
  readonly dryRun: boolean
}

export interface RunJobReply {
  /** Names the run in the history. */
  readonly atMs: number
}

export interface CancelJobRequest {
  readonly name: string
}

export interface JobHistoryRequest {
  /** Empty: of all jobs. */
  readonly name: string
}

export interface JobHistoryReply {
  /** Oldest first. */
  readonly runs: readonly EndedRunMessage[]
}

export interface SetJobRequest {
  readonly definition: JobDefinitionMessage | null
}

export interface DropJobRequest {
  readonly name: string
}

export interface InspectionRequest {
  /** Empty: all regions. */
  readonly region: string
  /** 0: 100. At most 1,000. */
  readonly limit: number
}

export interface ListHotKeysRequest {
  readonly region: string
  readonly limit: number
  /** From a second to an hour. 0: a minute. */
  readonly windowMs: number
}

export interface ListHotKeysReply {
  readonly nodeId: string
  /** The hottest first. */
  readonly keys: readonly HotKeyMessage[]
}

/** Several nodes may serve a key. Add their rates before you apply a threshold. */
export interface HotKeyMessage {
  readonly region: string
  /** As stored, prefix included. Empty if it is hidden. */
  readonly key: string
  /** Whether the caller may not read the key. Hidden keys of different nodes can't be matched. */
  readonly hidden: boolean
  /** Estimated requests per minute: reads, writes and hits in near caches. */
  readonly perMinute: number
  readonly writesPerMinute: number
  readonly nearHitsPerMinute: number
  /** The name of the client that makes most of the requests, or of any of them if none does. */
  readonly client: string
}

export interface ListBigKeysReply {
  readonly nodeId: string
  /** The biggest first, among the entries of which the node is primary. At most 100 of each region. */
  readonly keys: readonly BigKeyMessage[]
  /** Whether a search is still under way. The keys are then those of the one before, or those found so far. */
  readonly searching: boolean
  /** How long ago the search began that found the keys. */
  readonly ageMs: number
}

export interface BigKeyMessage {
  readonly region: string
  /** As stored, prefix included. Empty if it is hidden. */
  readonly key: string
  /** Whether the caller may not read the key. Hidden keys of different nodes can't be matched. */
  readonly hidden: boolean
  /** Of the value as stored, after compression. */
  readonly bytes: number
}

export interface ListSlowCallsReply {
  readonly nodeId: string
  /** The newest first. */
  readonly calls: readonly SlowCallMessage[]
}

export interface SlowCallMessage {
  readonly region: string
  /** As stored, prefix included. Empty if it is hidden, or if a call has none. */
  readonly key: string
  /** Whether the caller may not read the key. Hidden keys of different nodes can't be matched. */
  readonly hidden: boolean
  /** When it was answered, in milliseconds since the Unix epoch. */
  readonly timeMs: number
  readonly operation: string
  /** Of the value that it wrote or returned. */
  readonly bytes: number
  readonly client: string
  readonly address: string
  readonly durationMs: number
  /**
   * One of "stall", "size", "queue", "replicas" or "work": the event loop of the node stood still; the value is large; the
   * call waited behind others; it waited for other nodes, or for the near caches of a coherent region; carrying it out took the time.
   */
  readonly cause: 'stall' | 'size' | 'queue' | 'replicas' | 'work'
  /** The code of its error; empty if it succeeded. */
  readonly error: string
  /** Slow calls of this client with the same cause within a second. This is the slowest of them. */
  readonly count: number
}

export interface ListHitCurvesReply {
  readonly nodeId: string
  /** The region with the most reads first. */
  readonly curves: readonly HitCurveMessage[]
}

/** Of the partitions of which the node is primary. All counts halve every five minutes, and can be added across nodes. */
export interface HitCurveMessage {
  readonly region: string
  /** Counted, not sampled. */
  readonly reads: number
  readonly hits: number
  /** For half, once, twice and four times the size: the estimated hits, less `hits`. */
  readonly gains: readonly number[]
  /** Estimated hits of entries that are older than the sample, as after a takeover. */
  readonly unseenHits: number
  /** The share of the keys that is sampled. */
  readonly rate: number
  readonly sampledReads: number
  /** Of those that fit into the present size. */
  readonly sampledKeys: number
  /** One of "budget", "memory" or "none". What has made the region evict lately: its own limits, or the memory of the nodes. */
  readonly limit: 'budget' | 'memory' | 'none'
  /** What the region holds. */
  readonly bytes: number
}

export interface ListClientsRequest {
  /** 0: 100. At most 1,000. */
  readonly limit: number
}

export interface ListClientsReply {
  readonly nodeId: string
  /** The busiest first. */
  readonly clients: readonly ClientMessage[]
  /** Including those beyond the limit. */
  readonly total: number
}

export interface ClientMessage {
  /** The same on all nodes. */
  readonly id: string
  readonly name: string
  /** `host:port`. The port differs from node to node. */
  readonly address: string
  /** Who the client has proved to be. */
  readonly identity: string
  /** Operations per second on this node, over the last 5 to 10 seconds. */
  readonly perSecond: number
  /** For how long it has been connected. */
  readonly connectedMs: number
  readonly protocolVersion: number
  /**
   * What carries its frames: "direct", "http2" (node:http2), "mixed" if its connections differ, or "local" within a process.
   * Empty if a node does not say.
   */
  readonly path: string
}

export interface ListEventsRequest {
  /** Those with a greater id; 0: all. */
  readonly afterId: number
  /** Those that happened, or happened again, in so many milliseconds before now; 0: all. */
  readonly withinMs: number
  /** Kinds such as snapshot.failed, or beginnings of them such as snapshot; none: all. */
  readonly kinds: readonly string[]
}

export interface ListEventsReply {
  readonly nodeId: string
  /** Of the process: another one counts its events anew. */
  readonly incarnation: string
  /** Oldest first. */
  readonly events: readonly EventMessage[]
}

export interface EventMessage {
  /** From 1, rising. */
  readonly id: number
  /** In milliseconds since the Unix epoch, by the clock of the node. */
  readonly timeMs: number
  readonly nodeId: string
  /** docs/reference/observability.md lists them. */
  readonly kind: string
  /** info, warning or error */
  readonly severity: string
  readonly message: string
  /** As JSON. */
  readonly details: string
  /** How often it happened for the same reason, and when it last did. */
  readonly count: number
  readonly lastMs: number
  /** Only for events of the cluster, which several nodes report with the same cause. */
  readonly cause?: string
}

export interface GetMetricsReply {
  readonly nodeId: string
  readonly incarnation: string
  readonly families: readonly MetricFamilyMessage[]
}

export interface MetricFamilyMessage {
  readonly name: string
  /** counter or gauge */
  readonly type: string
  readonly help: string
  readonly samples: readonly MetricSampleMessage[]
}

export interface MetricSampleMessage {
  readonly labels: Readonly<Record<string, string>>
  readonly value: number
  /** Only in histograms: `_bucket` (cumulative, with the label `le`), `_sum` or `_count`. */
  readonly suffix?: string
}

export interface GroupMessage {
  readonly name: string
  /** Copies of each partition. */
  readonly factor: number
  readonly partitions: number
  /** Empty: all nodes. */
  readonly nodes: readonly string[]
  readonly regions: readonly string[]
  /** Partitions whose copies are not yet where they belong. */
  readonly partitionsLeft: number
  /** Why these may never get there without an operator. Empty: nothing is in the way. */
  readonly obstacle: string
}

export interface ListGroupsReply {
  readonly groups: readonly GroupMessage[]
}

export interface CreateGroupRequest {
  readonly name: string
  /** 0: that of the group default, or the number of nodes if that is less. */
  readonly factor: number
  /** 0: 128. */
  readonly partitions: number
  /** Empty: all nodes. */
  readonly nodes: readonly string[]
}

export interface AlterGroupRequest {
  readonly name: string
  /** 0: it stays. */
  readonly factor: number
  /** Empty: they stay, unless `allNodes` is set. */
  readonly nodes: readonly string[]
  readonly allNodes: boolean
}

export interface AlertRuleMessage {
  readonly name: string
  /** Such as `memory`, `hitRatio` or `siteLag`. Each has a default alert of its name. */
  readonly metric: string
  /** The alert fires above it, and for `hitRatio` below it. A fraction, entries per second, seconds or a count. */
  readonly threshold: number
  /** How long the threshold must be passed until the alert fires, and kept until it resolves. */
  readonly forMs: number
  /** For `evictionRate` and `hitRatio`. Empty: all regions together. */
  readonly region: string
}

export interface AlertMessage {
  readonly name: string
  /** Such as `memory`, `hitRatio` or `siteLag`. Each has a default alert of its name. */
  readonly metric: string
  /** The alert fires above it, and for `hitRatio` below it. A fraction, entries per second, seconds or a count. */
  readonly threshold: number
  /** How long the threshold must be passed until the alert fires, and kept until it resolves. */
  readonly forMs: number
  /** For `evictionRate` and `hitRatio`. Empty: all regions together. */
  readonly region: string
  /** Whether it was set at run time. Otherwise it is from cluster.yaml, or a default. */
  readonly changed: boolean
  readonly firing: boolean
  /** While it fires: since when, in milliseconds since the Unix epoch, and why. Otherwise 0 and empty. */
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
  /** Of keys: a key, or the beginning of keys and *. Empty: none. */
  readonly pattern: string
  /** Empty: all. */
  readonly regions: readonly string[]
  /** Patterns of channels; none: no channels. */
  readonly channels: readonly string[]
  /** read, write, delete, admin, monitor */
  readonly permissions: readonly string[]
  readonly roles: readonly string[]
}

export interface ListAccessReply {
  /** None: every caller may do everything. One or more: what none allows is refused. */
  readonly rules: readonly AccessRuleMessage[]
}

export interface ChangeAccessRequest {
  readonly action: 'ALLOW' | 'DENY'
  readonly rule: AccessRuleMessage | null
  /** DENY: even if no rule is left, so that every caller may do everything. */
  readonly open: boolean
}

export interface TestAccessRequest {
  readonly role: string
  readonly permission: string
  /** Empty: default. */
  readonly region: string
  /** A key or a channel. */
  readonly name: string
  readonly isChannel: boolean
}

export interface TestAccessReply {
  readonly allowed: boolean
  /** The rule that allows it. Absent: none does, or there are no rules, or the role is `admin`. */
  readonly rule?: AccessRuleMessage | null
  readonly reason: string
}

export interface RevocationMessage {
  /** The name of a caller, the id of a token (jti), the hash of a static token, or the SHA-256 of a certificate. */
  readonly id: string
  /** When the credential ends on its own, in milliseconds since the Unix epoch; 0: never. */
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
  /** copy or invalidate */
  readonly mode: string
  /** The only site that sends. Empty: all do. */
  readonly source: string
  /** clear or keep */
  readonly onGap: string
  /** The name of this site. Empty: it is not a member. */
  readonly site: string
  /** Includes this site. */
  readonly members: readonly SiteMemberMessage[]
  /** Rises with each change. */
  readonly version: number
}

export interface SiteMemberMessage {
  readonly name: string
  readonly clusterId: string
  /** The version that added it. */
  readonly id: number
  /** Its nodes, without credentials. Empty: unknown. */
  readonly address: string
}

export interface SiteRegionMessage {
  readonly name: string
  readonly regionId: number
  readonly partitions: number
  /** Absent: the region was never meant for several sites. */
  readonly sites: SitesMessage | null
}

export interface ListSitesReply {
  readonly clusterId: string
  readonly clusterName: string
  /** The lowest number that no region has had. */
  readonly nextRegionId: number
  readonly regions: readonly SiteRegionMessage[]
}

export interface ChangeSitesRequest {
  readonly region: string
  /** The present version of its sites; 0 if it has none. */
  readonly expectedVersion: number
  readonly sites: SitesMessage | null
}

export interface RenumberRegionRequest {
  readonly region: string
  readonly regionId: number
}
