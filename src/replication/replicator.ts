/**
 * Builds and connects the parts of one node's replication, and runs their timers.
 *
 * - Writes: `primary.write` appends to the log (log/replication-log.ts) and ships it (followers/log-shipping.ts).
 *   Acknowledgements arrive through follower-answers.ts and complete the outcome (state/replicas/replica.ts).
 * - The logs of other nodes arrive in followers/log-receiver.ts, and their other requests in follower-services.ts.
 * - The roles of replicas (failover/) follow the topology. This node may skip epochs, and may get a request from the
 *   primary of an epoch that it has not learned yet.
 */

import type { Engine } from '../engine/engine.ts'
import type { Clock } from '../kernel/clock.ts'
import { CacheError } from '../kernel/errors.ts'
import type { Log } from '../kernel/log.ts'
import type { MemoryAccount } from '../kernel/memory/memory-account.ts'
import { type BrokenRules, isRuleEnabled } from '../kernel/rule-switch.ts'
import {
  everyAligned,
  onDemand,
  type Scheduler,
  type SleepingTimer,
  type Timer,
} from '../kernel/scheduler.ts'
import { FAILURE_TIMES, type FailureTimes, SELF_FENCING_AFTER_MS } from '../kernel/timing/failure-times.ts'
import type { WorkScheduler } from '../kernel/timing/work-scheduler.ts'
import { isVacant } from '../topology/apply-nodes.ts'
import { isSupported } from '../topology/feature-levels/features.ts'
import { lacksReplica } from '../topology/placement/redundancy.ts'
import type { NodeIndex, RegionRecord, Topology } from '../topology/topology.ts'
import { FrameType } from '../wire/frames.ts'
import type { Ack, ReplicaPosition } from '../wire/peers/peer-frames.ts'
import type { FrameStream } from '../wire/transport.ts'
import { AntiEntropy } from './catch-up/anti-entropy.ts'
import { ContentCheck } from './catch-up/content-check.ts'
import { SyncSource } from './catch-up/sync-source.ts'
import { SyncTarget } from './catch-up/sync-target.ts'
import { EpochFence } from './failover/epoch-fence.ts'
import { Failover } from './failover/failover.ts'
import { PrimaryMoves } from './failover/primary-moves.ts'
import { Roles } from './failover/roles.ts'
import { SilenceWatch } from './failover/silence-watch.ts'
import { type Emptying, StartOvers } from './failover/start-overs.ts'
import { FollowerAnswers } from './follower-answers.ts'
import { FollowerServices } from './follower-services.ts'
import { HEARTBEAT_MS } from './followers/alternating-heartbeats.ts'
import type { LogReceiver, LogReceiverParts } from './followers/log-receiver.ts'
import { FrameStamps } from './followers/log-sender.ts'
import { LogShipping } from './followers/log-shipping.ts'
import { TailSource } from './followers/tail-source.ts'
import { UseReports } from './followers/use-reports.ts'
import { LargeValueReceiver } from './large-values/large-value-receiver.ts'
import { LargeValueSender } from './large-values/large-value-sender.ts'
import { Applier } from './log/applier.ts'
import { LogFollower } from './log/log-follower.ts'
import { ReplicationLog } from './log/replication-log.ts'
import { EntryRoom } from './memory/entry-room.ts'
import { MemoryQuotas } from './memory/memory-quotas.ts'
import { AtomicGroup, type Uncompress } from './primary/atomic-group.ts'
import { ClearSteps } from './primary/clear-steps.ts'
import { DefaultReads } from './primary/default-reads.ts'
import { ExpiryAndEviction } from './primary/expiry-and-eviction.ts'
import type { PrimaryPorts } from './primary/feature-writes.ts'
import { LinearizableReads } from './primary/linearizable-reads.ts'
import { PendingOutcomes } from './primary/pending-outcomes.ts'
import { Primary, type PrimaryParts } from './primary/primary.ts'
import { WriteDecider } from './primary/write-decider.ts'
import { WriteStages } from './primary/write-stages.ts'
import {
  OperationTable,
  SESSION_IDLE_MS,
  type SessionOutcomes,
  sessionLimitFor,
} from './state/clients/operation-table.ts'
import { AdoptedTopology } from './state/cluster/adopted-topology.ts'
import { ChangeBatcher } from './state/cluster/change-batcher.ts'
import { type ClusterPort, staticCluster } from './state/cluster/cluster-port.ts'
import { Idleness } from './state/cluster/idleness.ts'
import { LEASE_MS, LeaseGrants } from './state/cluster/lease-grants.ts'
import { LogFrameClock } from './state/cluster/led-time.ts'
import { PeerActivity } from './state/cluster/peer-activity.ts'
import { SelfFencing } from './state/cluster/self-fencing.ts'
import type { ReplicationOptions } from './state/options.ts'
import { RegionTable } from './state/regions/region-table.ts'
import type { Backlog } from './state/replicas/backlog.ts'
import type { Replica } from './state/replicas/replica.ts'
import { type Difference, ReplicaFaults, type ReplicationCounters } from './state/replicas/replica-faults.ts'
import { ReplicaTable } from './state/replicas/replica-table.ts'
import { SpareCopies } from './state/replicas/spare-copies.ts'

/** All ports through which replication reaches the features of a node. */
export interface FeaturePorts extends PrimaryPorts {
  /** Whether every heartbeat is needed, so that the node must not idle. */
  readonly needsHeartbeats: boolean
  /** Called when the regions have changed, before the roles do. */
  regionsChanged(topology: Topology, droppedRegionIds: readonly number[]): void
  rolesChanged(): void
  /** @param visitsPartitions whether the periodic work on partitions is due, which is rare on an idle node */
  heartbeat(visitsPartitions: boolean): void
  /** Ends the waits that are past their deadline, and returns whether anything still waits. */
  expireWaits(): boolean
  /** Called while replication closes, before the pending writes fail. */
  close(): void
}

export interface ReplicationParts extends PrimaryParts {
  readonly memoryQuotas: MemoryQuotas
  readonly largeValues: LargeValueSender
  /** Has `expireWaits` called until nothing waits any more. */
  expireSoon(): void
}

export interface ReplicatorPorts {
  readonly engine: Engine
  readonly clock: Clock
  readonly scheduler: Scheduler
  readonly work: WorkScheduler
  readonly features: FeaturePorts
  readonly memory: MemoryAccount
  readonly log: Log
  readonly uncompress: Uncompress
  /** Counts an entry that this node has evicted or expired as primary. */
  removed(regionId: number, why: 'evicted' | 'expired'): void
  /** Counts a write that returns the value of its key as a read. */
  read(regionId: number, isHit: boolean): void
  /** Called when two replicas of a partition turn out to differ. */
  readonly differed?: ((difference: Difference) => void) | undefined
  /** Called when partitions have started over without entries that may have been outdated. */
  readonly emptied?: ((emptying: Emptying) => void) | undefined
  /** The timer that expires, evicts and compacts entries. Every change of the engine wakes it. */
  readonly maintenance?: SleepingTimer
  /** Connects to the control plane. Without it, the topology never changes. */
  readonly cluster?: ClusterPort | undefined
  /** Rules that a test breaks. */
  readonly brokenRules?: BrokenRules | undefined
}

/** The interval at which pending responses are checked against their deadlines. */
const DEADLINE_CHECK_MS = 50
/** An idle node does the periodic work on its partitions only once in this number of heartbeats. */
const HEARTBEATS_PER_IDLE_VISIT = 10
/** Heartbeats between two comparisons of replicas. Few large frames cost less than many small ones. */
const HEARTBEATS_PER_COMPARISON = 20
const SESSION_SWEEP_MS = 5000
/** The most partitions that are copied at one time from this node (OUT), and to this node (IN). */
const SYNC_SESSIONS_OUT_MAX = 16
const SYNC_SESSIONS_IN_MAX = 64

export class Replicator {
  /** The parts on which the features of a node are built. */
  readonly parts: ReplicationParts
  readonly operations: OperationTable
  readonly largeValuesIn: LargeValueReceiver
  readonly largeValuesOut: LargeValueSender
  /** Large values of writes that are not in the log yet. */
  readonly stages: WriteStages
  readonly counters: ReplicationCounters
  readonly log: ReplicationLog
  /** Sends the log to the other nodes. */
  readonly shipping: LogShipping
  readonly reads: LinearizableReads
  readonly defaultReads: DefaultReads
  /** Expires and evicts entries of the partitions that this node leads. */
  readonly expiryAndEviction: ExpiryAndEviction
  /** Divides this node's memory for entries into quotas for the primaries. */
  readonly room: EntryRoom
  readonly primary: Primary
  readonly spares: SpareCopies
  readonly startOvers: StartOvers
  /** Copies partitions to other nodes, and compares replicas. */
  readonly catchUp: {
    readonly syncs: SyncSource
    readonly contentCheck: ContentCheck
    readonly antiEntropy: AntiEntropy
  }
  /** Detects that this node is isolated from the cluster. It then answers only reads that accept stale values. */
  readonly selfFencing: SelfFencing
  readonly #features: FeaturePorts
  readonly #clock: Clock
  readonly #options: ReplicationOptions
  readonly #topology: AdoptedTopology = new AdoptedTopology()
  readonly #engine: Engine
  readonly #regions: RegionTable
  readonly #replicas: ReplicaTable
  readonly #memoryQuotas: MemoryQuotas
  readonly #useReports: UseReports
  readonly #clearSteps: ClearSteps
  readonly #proposals: ChangeBatcher
  readonly #failover: Failover
  readonly #primaryMoves: PrimaryMoves
  readonly #failureTimes: FailureTimes
  readonly #peerActivity: PeerActivity
  readonly #silenceWatch: SilenceWatch
  readonly #roles: Roles
  readonly #receiverParts: LogReceiverParts
  readonly #fence: EpochFence
  readonly #followerServices: FollowerServices
  readonly #followerAnswers: FollowerAnswers
  readonly #timers: Timer[]
  /** Enforces the deadlines of responses and other waits. It runs only while some of them wait. */
  readonly #deadlineTimer: SleepingTimer
  readonly #idleness = new Idleness()
  #heartbeatCount = 0

  constructor(ports: ReplicatorPorts, options: ReplicationOptions) {
    const { engine, clock, scheduler, work, memory, log: logger, features, brokenRules } = ports
    this.#features = features
    this.#engine = engine
    const cluster = ports.cluster ?? staticCluster(() => clock.monotonicMs())
    const selfFencingAfterMs = options.selfFencingAfterMs ?? SELF_FENCING_AFTER_MS
    const topology = this.#topology
    this.#clock = clock
    this.#options = options
    this.#failureTimes = options.failureTimes ?? FAILURE_TIMES.lan
    this.#peerActivity = new PeerActivity(clock, this.#failureTimes.silentAfterMs, brokenRules)

    // State
    const regions = new RegionTable(engine)
    const replicas = new ReplicaTable(regions, new LogFrameClock(clock), scheduler)
    const operations = new OperationTable({
      idleMs: Math.max(SESSION_IDLE_MS, 2 * options.timeoutMaxMs),
      sessionsMax: sessionLimitFor(memory.limitBytes),
      bytesMax: memory.limitBytes / 8,
      ...(isRuleEnabled(brokenRules, 'ids-until-watermark') ? {} : { foundMax: 0 }),
    })
    const faults = new ReplicaFaults(
      logger,
      topology,
      (learner, why) => this.catchUp.syncs.restartSession(learner, why),
      (difference) => {
        this.#idleness.recordActivity()
        ports.differed?.(difference)
      },
    )
    const state = {
      features,
      engine,
      clock,
      scheduler,
      work,
      memory,
      logger,
      topology,
      regions,
      replicas,
      operations,
      faults,
      peerActivity: this.#peerActivity,
      brokenRules,
    }
    this.#regions = regions
    this.#replicas = replicas
    this.operations = operations
    this.counters = faults.counters

    // Log and shipping
    const largeValuesOut = new LargeValueSender(options.stagingBytes, work, (node, refusedStageId) =>
      this.shipping.peer(node)?.onValueStaged(refusedStageId),
    )
    const largeValuesIn = new LargeValueReceiver(
      engine,
      options.stagingBytes,
      options.valueBytesMax,
      (bytes) => this.room.reserveForValue(bytes),
    )
    const applier = new Applier(state)
    const { backlogBytes, clearedPerTurn, mediumBytesMax } = options
    const { maintenance } = ports
    const log = new ReplicationLog({
      ...state,
      applier,
      largeValues: largeValuesOut,
      backlogBytes,
      clearedPerTurn,
      mediumBytesMax,
      maintenance,
    })
    const stamps = new FrameStamps()
    const shipping = new LogShipping({ ...state, log, stamps })
    this.largeValuesOut = largeValuesOut
    this.largeValuesIn = largeValuesIn
    this.log = log
    this.shipping = shipping
    this.#useReports = new UseReports(state, shipping)

    // Memory
    const receivers = new Map<NodeIndex, LogReceiver>()
    const memoryQuotas = new MemoryQuotas({ ...state, evictSoon: () => maintenance?.wake() })
    const room = new EntryRoom({ ...state, receivers, memoryQuotas, log })
    this.#memoryQuotas = memoryQuotas
    this.room = room

    // Client operations
    this.#deadlineTimer = onDemand(scheduler, DEADLINE_CHECK_MS, () => this.#expireWaits())
    const outcomes = new PendingOutcomes(shipping, this.#deadlineTimer)
    const reads = new LinearizableReads({ ...state, cluster, selfFencingAfterMs, shipping, stamps, outcomes })
    const selfFencing = new SelfFencing(
      {
        clock,
        scheduler,
        voterContactMs: () => cluster.voterContactMs(),
        hasLease: (replica) => reads.hasLease(replica),
      },
      selfFencingAfterMs,
      isRuleEnabled(brokenRules, 'weak-reads-in-touch') ? undefined : selfFencingAfterMs,
    )
    this.selfFencing = selfFencing
    const { removed, read, uncompress } = ports
    const clearSteps = new ClearSteps({ ...state, applier, log, shipping, memoryQuotas })
    const expiryAndEviction = new ExpiryAndEviction({
      ...state,
      log,
      shipping,
      room,
      memoryQuotas,
      clearSteps,
      removed,
    })
    const atomic = new AtomicGroup({ ...state, read, uncompress, limits: options })
    const deciderParts = { ...state, applier, log, shipping, atomic, expiryAndEviction, clearSteps }
    const primaryParts = {
      ...deciderParts,
      decider: new WriteDecider(deciderParts),
      outcomes,
      reads,
      selfFencing,
    }
    this.parts = {
      ...primaryParts,
      memoryQuotas,
      largeValues: largeValuesOut,
      expireSoon: () => this.#deadlineTimer.wake(),
    }
    this.primary = new Primary(primaryParts)
    this.stages = new WriteStages(largeValuesOut, log, shipping)
    this.reads = reads
    this.defaultReads = new DefaultReads(reads, selfFencing, brokenRules)
    this.expiryAndEviction = expiryAndEviction
    this.#clearSteps = clearSteps

    // Roles
    const grants = new LeaseGrants(LEASE_MS)
    const follower = new LogFollower({ ...state, applier, largeValues: largeValuesIn, log })
    const proposals = new ChangeBatcher(scheduler, (change) => cluster.propose(change))
    const { replicaTimeoutMs } = options
    const startOvers = new StartOvers(state, ports.emptied)
    this.startOvers = startOvers
    const failover = new Failover({
      ...state,
      startOvers,
      cluster,
      proposals,
      follower,
      shipping,
      selfFencingAfterMs,
      replicaTimeoutMs,
    })
    const moves = new PrimaryMoves(state, proposals, shipping)
    const spares = new SpareCopies(state)
    this.spares = spares
    const roles = new Roles({
      ...state,
      startOvers,
      spares,
      shipping,
      reads,
      failover,
      moves,
      grants,
      receivers,
    })
    const silence = new SilenceWatch({
      ...state,
      shipping,
      proposals,
      askAgainMs: this.#failureTimes.askAgainMs,
    })
    this.#silenceWatch = silence
    this.#proposals = proposals
    this.#failover = failover
    this.#primaryMoves = moves
    this.#roles = roles

    // Copying and comparing replicas
    const antiEntropy = new AntiEntropy({ ...state, shipping, proposals })
    const syncs = new SyncSource({
      ...state,
      antiEntropy,
      largeValues: largeValuesOut,
      proposals,
      sessionsMax: SYNC_SESSIONS_OUT_MAX,
      shipping,
    })
    const contentCheck = new ContentCheck({ ...state, shipping })
    this.catchUp = { syncs, contentCheck, antiEntropy }

    // Requests and answers of other nodes
    this.#receiverParts = { ...state, follower, receivers, grants }
    this.#fence = new EpochFence({ ...state, shipping, roles, cluster })
    this.#followerServices = new FollowerServices({
      ...state,
      fence: this.#fence,
      tails: new TailSource(log, replicas),
      syncs: new SyncTarget({
        ...state,
        applier,
        largeValues: largeValuesIn,
        sessionsMax: SYNC_SESSIONS_IN_MAX,
        spares,
        room,
        receivers,
      }),
      contentCheck,
      antiEntropy,
      silence,
    })
    this.#followerAnswers = new FollowerAnswers({
      ...state,
      shipping,
      reads,
      failover,
      moves,
      syncs,
      contentCheck,
      antiEntropy,
      silence,
      memoryQuotas,
    })

    this.#timers = [
      everyAligned(scheduler, HEARTBEAT_MS, () => this.#heartbeat()),
      everyAligned(scheduler, SESSION_SWEEP_MS, () => this.#sweep()),
    ]
  }

  get topology(): Topology | undefined {
    return this.#topology.current
  }

  /** The index of this process among the nodes of the topology, or −1 if it has no role there. */
  get self(): NodeIndex {
    return this.#topology.self
  }

  /** Whether there is nothing to do but heartbeats, and all linked peers answer them. */
  get isIdle(): boolean {
    return this.#idleness.isIdle(this.parts.work.quietMs)
  }

  /** The number of large values that were transferred ahead of a write or a partition copy, and are not stored yet. */
  get stagedValues(): number {
    return this.largeValuesIn.stageCount + this.largeValuesOut.stageCount - this.log.stageCount
  }

  /** The number of completed takeovers. */
  get takeovers(): number {
    return this.#failover.takeovers
  }

  get backlog(): Backlog {
    return this.log.backlog
  }

  /**
   * Adopts a newly committed topology, which starts, changes and ends roles. An outdated topology is ignored.
   * @param self the index of this node in the topology, or −1 if it has no role there
   */
  adopt(topology: Topology, self: NodeIndex): void {
    const previous = this.#topology.current
    if (previous !== undefined && topology.epoch <= previous.epoch) return
    const hasNewIndex = previous !== undefined && this.#topology.self !== self
    this.#idleness.recordActivity()
    this.#topology.current = topology
    this.#topology.self = self
    this.#peerActivity.adopt(previous, topology)
    const regionIds = this.#regions.ids
    this.#regions.adopt(topology)
    if (topology.regions !== previous?.regions)
      this.#features.regionsChanged(
        topology,
        [...regionIds].filter((id) => this.#regions.get(id) === undefined),
      )
    this.#engine.recordsTtls = isSupported(topology, 'ownTtls')
    this.shipping.adopt(previous, topology, self)
    this.reads.reviewVoters()
    topology.partitions.forEach((record, partition) => {
      // A commit changes few partitions; the records of the others are the same objects.
      if (record === previous?.partitions[partition] && !hasNewIndex) return
      this.#roles.adopt(
        record,
        previous?.partitions[partition],
        partition,
        self,
        hasNewIndex,
        lacksReplica(topology, record, partition),
        partition >= (topology.groups[0]?.partitionCount ?? 0),
      )
    })
    this.#replicas.rebuildLists()
    this.#features.rolesChanged()
    this.room.divide()
    this.shipping.flushSoon()
    this.#silenceWatch.onTopologyChange()
    this.#fence.answerPostponed()
  }

  replica(partition: number): Replica | undefined {
    return this.#replicas.get(partition)
  }

  replicas(): Iterable<Replica> {
    return this.#replicas
  }

  get primaries(): readonly Replica[] {
    return this.#replicas.primaries
  }

  /** Returns a test of whether a quorum holds all records logged until now. Partitions that reach no quorum do not count. */
  watchCommit(): () => boolean {
    const ends = this.primaries.map((replica) => ({ replica, sequence: replica.lastSequence }))
    return () =>
      ends.every(
        ({ replica, sequence }) =>
          replica.role !== 'primary' ||
          replica.commitSequence >= sequence ||
          this.shipping.availableReplicaCount(replica) < replica.quorum,
      )
  }

  /** The time of the replica's partition, in whole milliseconds. */
  timeMs(replica: Pick<Replica, 'clock'>): number {
    return this.log.timeMs(replica)
  }

  region(regionId: number): RegionRecord | undefined {
    return this.#regions.get(regionId)
  }

  /** The partition of a key; −1 when there is no such region. */
  locate(regionId: number, key: Uint8Array, start: number, end: number): number {
    return this.#regions.locate(regionId, key, start, end)
  }

  /** Forgets the results of the session's operations below `firstIncomplete`, since the client will not retry them. */
  advanceWatermark(session: SessionOutcomes, firstIncomplete: number): void {
    this.shipping.onWatermarkAdvanced(session)
    session.advance(firstIncomplete)
  }

  /** Starts to send the log on a new stream to the peer. */
  peerLinked(node: NodeIndex, stream: FrameStream, positions: readonly ReplicaPosition[]): void {
    this.#idleness.recordActivity()
    this.#followerAnswers.onStreamOpened(node, stream, positions)
    this.reads.reviewVoters()
  }

  peerLost(node: NodeIndex): void {
    this.#idleness.recordActivity()
    this.shipping.peer(node)?.stop()
    this.reads.onStreamLost()
    this.#memoryQuotas.remove(node)
  }

  peerAcked(node: NodeIndex, ack: Ack): void {
    if (ack.rejected.length > 0) this.#idleness.recordActivity()
    this.#followerAnswers.onAck(node, ack)
  }

  /**
   * Processes a frame, other than an ACK, that a peer sent on the stream this node opened to it.
   * @throws CacheError PROTOCOL_ERROR if it is malformed or of an unknown type.
   */
  peerAnswered(node: NodeIndex, body: Uint8Array): void {
    if (body[0] !== FrameType.compared) this.#idleness.recordActivity()
    this.#followerAnswers.onAnswer(node, body)
  }

  /** Returns the dependencies of a `LogReceiver`, which is created for each incoming log stream. */
  receiverParts(): LogReceiverParts {
    return this.#receiverParts
  }

  /**
   * Processes a request that a peer sent on a stream which that peer opened. Log frames do not come here.
   * @throws CacheError PROTOCOL_ERROR if it is malformed or of an unknown type.
   */
  peerAsked(receiver: LogReceiver, body: Uint8Array): void {
    if (body[0] !== FrameType.compare && body[0] !== FrameType.uses) this.#idleness.recordActivity()
    this.#followerServices.onRequest(receiver, body)
    this.room.divideIfChanged()
  }

  /**
   * Begins to hand a partition that this node leads over to another member of its in-sync set. The move either ends in
   * a topology that names the new primary, or is abandoned after a short time.
   * @returns false if no move is possible now: this node does not serve the partition, the member is far behind or was
   * recently silent, the set may still lack writes of an earlier in-sync set, or other sites need this node's log
   */
  movePrimary(partition: number, node: NodeIndex): boolean {
    const replica = this.#replicas.get(partition)
    if (!this.#peerActivity.isSteady(node, this.#clock.monotonicMs())) return false
    return (
      replica !== undefined &&
      !this.#features.logExport.mustStayPrimary(replica) &&
      this.#primaryMoves.begin(replica, node)
    )
  }

  get peerActivity(): Pick<PeerActivity, 'silentMs' | 'isOftenSilent'> {
    return this.#peerActivity
  }

  /** Whether another node has shown no sign of life for a second. False if this node has no role. */
  isHung(nodeId: string): boolean {
    const { current, self } = this.#topology
    const node =
      current?.nodes.findIndex((candidate) => candidate.nodeId === nodeId && candidate.state !== 'gone') ?? -1
    if (self < 0 || node < 0 || node === self) return false
    return this.#peerActivity.silentMs(node, this.#clock.monotonicMs()) > this.#failureTimes.passedOverAfterMs
  }

  close(): void {
    for (const timer of this.#timers) timer.cancel()
    this.#deadlineTimer.cancel()
    this.#replicas.close()
    this.selfFencing.close()
    this.shipping.close()
    this.#failover.close()
    this.#silenceWatch.close()
    this.catchUp.syncs.close()
    this.#proposals.close()
    this.#primaryMoves.close()
    this.spares.close()
    this.#features.close()
    this.reads.close()
    this.#useReports.close()
    this.#clearSteps.close()
    const error = new CacheError(
      'OUTCOME_UNKNOWN',
      'the node stopped before the write was acknowledged: read to find out',
    )
    this.#replicas.failWaiters(error)
    this.shipping.stopSenders()
    this.largeValuesOut.close()
    this.backlog.close()
    this.operations.close()
  }

  /** Ends the waits that are past their deadline, and returns whether anything still waits. */
  #expireWaits(): boolean {
    const nowMs = this.#clock.monotonicMs()
    const hasPendingResponses = this.#replicas.expire(nowMs)
    this.reads.expire(nowMs)
    const hasOtherWaits = this.#features.expireWaits()
    return hasPendingResponses || hasOtherWaits || this.reads.waiting > 0
  }

  /** Forgets idle sessions, and processes that have left the cluster. */
  #sweep(): void {
    this.operations.sweep(this.#clock.monotonicMs())
    // An idle node expires nothing, and must still notice that its machine has slept.
    this.#engine.setWallClock(this.#clock.wallMs(), this.#clock.monotonicMs())
    const topology = this.#topology.current
    topology?.nodes.forEach((_, node) => {
      if (!isVacant(topology, node)) return
      this.catchUp.syncs.forgetPeer(node)
      this.largeValuesOut.forgetPeer(node)
    })
  }

  #checkIdleness(): void {
    const isHeartbeatMissed = this.shipping.isAnySilent(
      Math.min(1.5 * HEARTBEAT_MS, this.#options.replicaTimeoutMs),
    )
    if (isHeartbeatMissed || this.#features.needsHeartbeats) this.#idleness.recordActivity()
    this.#idleness.check(this.#clock.monotonicMs(), this.backlog.end)
  }

  #heartbeat(): void {
    const { primaries } = this.#replicas
    this.#heartbeatCount = (this.#heartbeatCount + 1) % HEARTBEATS_PER_COMPARISON
    this.#peerActivity.tick(this.#clock.monotonicMs(), HEARTBEAT_MS)
    this.#checkIdleness()
    const { isIdle } = this
    const visitsPartitions = !isIdle || this.#heartbeatCount % HEARTBEATS_PER_IDLE_VISIT === 0
    if (isIdle) this.shipping.idleHeartbeat()
    else this.shipping.heartbeat(this.#options.replicaTimeoutMs)
    if (isIdle && visitsPartitions) this.shipping.askAgain()
    this.#failover.tick(visitsPartitions ? primaries : [])
    this.#fence.answerPostponed()
    this.catchUp.syncs.tick()
    this.spares.freeSoon()
    if (visitsPartitions) {
      this.catchUp.antiEntropy.tick(
        primaries,
        this.#heartbeatCount === 0 ? HEARTBEATS_PER_COMPARISON * HEARTBEAT_MS : 0,
      )
      this.log.recallStages()
      this.room.divide()
    }
    this.#features.heartbeat(visitsPartitions)
    this.expiryAndEviction.clearDroppedRegions(this.#regions.droppedRegionIds(), primaries)
    if (visitsPartitions) for (const replica of primaries) this.#clearSteps.add(replica)
  }
}
