/**
 * The complete node except for sockets, clock and configuration file. Real processes, embedded mode and simulations run
 * this same class with different implementations of `NodePorts`.
 */

import { AdminControl } from '../control/admin-control.ts'
import type { ClusterControl } from '../control/cluster-control.ts'
import { ControlPlane } from '../control/control-plane.ts'
import { isOutsider } from '../control/newcomers.ts'
import { failureTimes, type NodeOptions, ownAddress } from '../control/node-options.ts'
import { type FullDataPlane, startDataPlane } from '../features/features.ts'
import { CallMonitor } from '../features/inspection/call-monitor.ts'
import { StreamFeatures } from '../features/stream-features.ts'
import type { Clock } from '../kernel/clock.ts'
import { CacheError, toCacheError } from '../kernel/errors.ts'
import type { Incarnation, NodeId } from '../kernel/ids.ts'
import type { Log } from '../kernel/log.ts'
import { ConnectionBudget } from '../kernel/memory/connection-budget.ts'
import { MemoryAccount } from '../kernel/memory/memory-account.ts'
import type { ProcessMemory } from '../kernel/memory/process-memory.ts'
import { type Random, randomHex } from '../kernel/random.ts'
import type { BrokenRules } from '../kernel/rule-switch.ts'
import { everyAligned, type Scheduler, type Timer } from '../kernel/scheduler.ts'
import type { DurableStore } from '../kernel/storage/durable-store.ts'
import { MemoryStore } from '../kernel/storage/memory-store.ts'
import type { SlowAddresses } from '../kernel/timing/connect-limit.ts'
import { sleep } from '../kernel/timing/sleep.ts'
import { WorkScheduler } from '../kernel/timing/work-scheduler.ts'
import { Gossip } from '../membership/gossip.ts'
import { GossipLiveness } from '../membership/gossip-liveness.ts'
import { PeerAccess } from '../membership/peer-access.ts'
import { PeerIps } from '../membership/peer-ips.ts'
import { FamilyBuilder, type MetricFamily } from '../observability/metric-families.ts'
import { NodeObserver } from '../observability/observer.ts'
import type { Uncompress } from '../replication/primary/atomic-group.ts'
import { type Audit, NO_AUDIT } from '../security/audit.ts'
import type { Authenticator } from '../security/authenticator.ts'
import { Callers } from '../security/callers.ts'
import { DirectReads } from '../server/direct-reads.ts'
import type { PendingWork } from '../server/request-runner.ts'
import { SendScheduler } from '../server/send-scheduler.ts'
import { isUp, type NodeIndex, type Topology } from '../topology/topology.ts'
import type { LocalNode } from '../wire/local-node.ts'
import type { ClientMessage } from '../wire/services/admin.ts'
import type { Accept, AcceptTunnel, Dialer } from '../wire/transport.ts'
import { memoryReportsModule } from './admin/memory-reports.ts'
import { ReplicaChecks } from './admin/replica-checks.ts'
import { callMetricsModule } from './call-metrics.ts'
import { ClientSessions } from './client-sessions.ts'
import { DiskWatch } from './conditions/disk-watch.ts'
import { NodeConditions } from './conditions/node-conditions.ts'
import { reportEmptying } from './events/emptied-event.ts'
import { maintenanceModule } from './jobs/maintenance.ts'
import { NodeJobs } from './jobs/node-jobs.ts'
import { LastComparison } from './last-comparison.ts'
import { leaseRecallModule, recallLeases } from './lease-recall.ts'
import type { NodeContext } from './node-context.ts'
import { addNodeMetrics } from './node-metrics.ts'
import { type NodeModule, NodeModules } from './node-module.ts'
import type { NodeStatus } from './node-status.ts'
import { backlogNeedsModule } from './peers/backlog-needs.ts'
import { PeerLinks } from './peers/peer-links.ts'
import { PeerSessions } from './peers/peer-sessions.ts'
import { copiesModule } from './recovery/copies.ts'
import { ForcedRecovery } from './recovery/forced-recovery.ts'
import { Relay } from './relay/relay.ts'
import { ClusterAuthenticator, IDENTIFY_TOPIC, identifyForOthers } from './security/cluster-authenticator.ts'
import { falseClaimReporter } from './security/false-claims.ts'
import { securityFounderModule } from './security/security-founder.ts'
import { NodeSnapshots, type SnapshotMedium } from './snapshots/node-snapshots.ts'

export interface NodePorts {
  readonly clock: Clock
  readonly scheduler: Scheduler
  readonly random: Random
  readonly log: Log
  readonly dialer: Dialer
  /** The IP addresses at which peers may dial this node without DNS (membership/peer-ips.ts). */
  readonly ipAddresses?: readonly string[] | undefined
  /** Serves the connections that other nodes relay to this one. Without it, this node is no target of relays. */
  readonly acceptTunnel?: AcceptTunnel
  /** Whether new connections to the node's port have to wait, or would be refused. */
  isPortBusy?(): boolean
  /** Storage that outlives the process. Without it, a restarted node looks to the cluster as if its disk were empty. */
  readonly store?: DurableStore
  /** Where snapshots are stored. Snapshots are made only if this is set and the options enable them. */
  readonly snapshots?: SnapshotMedium
  /** Decompresses a value that a client has compressed, so that atomic operations can compare values. */
  readonly uncompress: Uncompress
  /**
   * Samples the memory of the process. Undefined if the node shares its process, as embedded and simulated nodes do.
   */
  readonly processMemory?: ProcessMemory | undefined
  /** Receives events and counts. By default the node creates its own observer. */
  readonly observer?: NodeObserver
  /** The audit log. By default nothing is recorded. */
  readonly audit?: Audit
  /** How nodes prove that they belong to the cluster. By default no proof is required. */
  readonly access?: PeerAccess
  /** Identifies callers. Without it, everybody may do everything. */
  readonly authenticator?: Authenticator | undefined
  /** Whether this node asks other nodes to identify its callers. `authenticator` then checks only certificates. */
  readonly delegatesAuthentication?: boolean
  /** Protocol rules that a test breaks, to check that the violation is detected. */
  readonly brokenRules?: BrokenRules | undefined
}

/** The modules of every node, in start order. They start after the modules that the constructor lists by name. */
const CORE_MODULES: readonly ((node: NodeContext) => NodeModule)[] = [
  maintenanceModule,
  memoryReportsModule,
  backlogNeedsModule,
  copiesModule,
  securityFounderModule,
  callMetricsModule,
  leaseRecallModule,
]

const HOUSEKEEPING_MS = 500
/** How long a stopping node stays at most. The nodes that take over its partitions may need its vote. */
const LEAVE_WAIT_MS = 2000
const LEAVE_CHECK_MS = 10

export class NodeCore implements NodeContext {
  readonly options: NodeOptions
  readonly ports: NodePorts & NodeContext['ports'] & { readonly peerIps: PeerIps }
  readonly incarnation: string
  readonly memory: MemoryAccount
  readonly observer: NodeObserver
  readonly control: ControlPlane
  readonly admin: ClusterControl
  readonly callers: Callers
  readonly calls: CallMonitor
  readonly jobs: NodeJobs
  readonly conditions: NodeConditions
  readonly recovery: ForcedRecovery
  readonly replicaChecks: ReplicaChecks = new ReplicaChecks(this)
  readonly lastComparison: LastComparison = new LastComparison(this, () => this.modules.onNodeStopping())
  readonly snapshots: NodeSnapshots | undefined
  readonly modules: NodeModules
  readonly connections: ConnectionBudget
  readonly relay: Relay
  /** Lets clients in this process read from the node directly. */
  readonly local: LocalNode
  readonly #liveness: GossipLiveness = new GossipLiveness()
  readonly #gossip: Gossip
  readonly #links: PeerLinks
  readonly #clients: ClientSessions
  readonly #peers: PeerSessions
  #plane: FullDataPlane | undefined
  #failure: CacheError | undefined
  /** Whether the writes before the drain have their quorum. Those with the durability `one` were answered without it. */
  #isLogCommitted: (() => boolean) | undefined
  #timer: Timer | undefined
  #phase: 'new' | 'running' | 'draining' | 'stopped' = 'new'

  constructor(options: NodeOptions, ports: NodePorts) {
    this.options = options
    this.observer = ports.observer ?? new NodeObserver(options.nodeId, ports.clock)
    this.ports = {
      ...ports,
      observer: this.observer,
      audit: ports.audit ?? NO_AUDIT,
      work: new WorkScheduler(ports.clock, ports.scheduler),
      peerIps: new PeerIps(ports.clock),
    }
    this.incarnation = randomHex(ports.random, 16)
    this.memory = new MemoryAccount(
      options.memoryLimitBytes,
      options.memoryHighShare,
      ports.processMemory?.allocator,
    )

    const slowAddresses: SlowAddresses = new Map()
    const streamPorts = {
      ...this.ports,
      slowAddresses,
      unproven: this.#recordUnprovenPeer,
      dataPlane: () => this.#plane,
    }
    const disk = new DiskWatch(ports.store ?? new MemoryStore(), ports.clock)
    this.conditions = new NodeConditions(
      this,
      disk,
      () => this.snapshots?.isReady === false,
      (node) => this.#links.unlinkedMs(node),
      () =>
        this.#clients
          .all()
          .flatMap(({ host, refused }) => (refused?.commands.length ? { host, ...refused } : [])),
    )
    this.control = this.#createControlPlane(streamPorts)
    this.#gossip = this.#createGossip(streamPorts)
    this.#links = new PeerLinks(options, this.control.identity, streamPorts)
    this.admin = new AdminControl(this.control, () => this.#gossip.members(), {
      ...ports,
      decided: (decision) => this.conditions.awaitDecision(decision),
    })

    this.callers = this.#createCallers()
    this.calls = new CallMonitor(ports, Number.parseInt(this.incarnation.slice(0, 8), 16))
    this.connections = new ConnectionBudget({
      memory: this.memory,
      scheduler: ports.scheduler,
      creditBytes: options.creditBytes,
      onCancelled: (address, error) => this.calls.refusals.report('a client stream', error, address),
    })
    const relay = new Relay(this, {
      ...streamPorts,
      isBusy: () => this.#clients.count >= options.sessionsMax || ports.isPortBusy?.() === true,
    })
    this.relay = relay
    this.#peers = new PeerSessions(
      this,
      this.#gossip,
      this.#links,
      ports.access ?? new PeerAccess(),
      relay.pass,
    )
    const sessionPorts = {
      calls: this.calls,
      sends: new SendScheduler(ports.scheduler),
      dataPlane: () => this.#plane,
      isStopping: () => this.isStopping,
    }
    this.#clients = new ClientSessions({
      ...this.ports,
      ...sessionPorts,
      options,
      relay,
      connections: this.connections,
      incarnation: this.incarnation,
      callers: this.callers,
      refusals: this.calls.refusals,
      openFeatures: (connection, responses) => new StreamFeatures(sessionPorts, connection, responses),
      hasMajority: () => this.control.hasMajority,
    })
    this.local = new DirectReads(sessionPorts)

    this.snapshots = this.#createSnapshots()
    this.jobs = this.#createJobs()
    this.recovery = new ForcedRecovery(this, { isLoading: () => this.snapshots?.isReady === false })
    this.modules = new NodeModules(ports.log)
    this.modules.add(
      this.snapshots ?? {},
      this.jobs,
      this.replicaChecks,
      this.lastComparison,
      this.conditions,
      this.connections,
      relay,
      ...CORE_MODULES.map((create) => create(this)),
    )
  }

  /** Connects to the other nodes. Returns at once; `status` and `whenServing` show when the cluster is ready. */
  start(): void {
    if (this.#phase !== 'new') throw new CacheError('INTERNAL', 'a node can be started only once')
    this.#phase = 'running'
    const { nodeId } = this.options
    const details = { address: ownAddress(this.options), incarnation: this.incarnation }
    this.observer.raise('node.started', { message: `${nodeId} started`, details })
    this.#timer = everyAligned(this.ports.scheduler, HOUSEKEEPING_MS, () => this.#runHousekeeping())
    this.ports.processMemory?.watch(
      (bytes) => {
        this.memory.observe(bytes)
        this.#plane?.replicator.room.divideIfChanged()
      },
      (startMs, endMs) => this.ports.work.times.record('gc', startMs, endMs),
    )
    this.modules.start().catch((error: unknown) => this.#onFatalError(toCacheError(error)))
    this.control.start()
    this.#gossip.start()
  }

  /** Accepts a stream from a client or another node. Listeners call it for each new stream. */
  readonly accept: Accept = (service, stream, remote) =>
    (service === 'cluster' ? this.#peers : this.#clients).accept(stream, remote)

  /** Whether the node refuses the requests of clients. It also does so before `start`. */
  get isStopping(): boolean {
    return this.#phase !== 'running'
  }

  /** The pending work of each client stream, for tests. */
  get pendingOfClients(): PendingWork[] {
    return this.#clients.all().flatMap((session) => session.pending ?? [])
  }

  get dataPlane(): FullDataPlane | undefined {
    return this.#plane
  }

  /** The fatal error of the node, or undefined while it can continue. */
  get failure(): CacheError | undefined {
    return this.#failure
  }

  /** Number of logs that contradicted each other: always 0, unless there is a bug. */
  get diverged(): number {
    return this.#plane?.replicator.counters.diverged ?? 0
  }

  get state(): NodeStatus['state'] {
    if (this.#phase === 'stopped') return 'stopped'
    if (this.#plane === undefined) return 'starting'
    return isUp(this.control.topology?.nodes[this.control.self]?.state) ? 'serving' : 'no-role'
  }

  status(): NodeStatus {
    const plane = this.#plane
    let followerCount = 0
    let laggingReplicas = 0
    for (const replica of plane?.replicator.replicas() ?? []) {
      if (replica.role === 'backup') followerCount++
      for (const member of replica.members) if (member.state === 'needs-sync') laggingReplicas++
    }
    return {
      nodeId: this.options.nodeId,
      incarnation: this.incarnation,
      state: this.state,
      clusterId: plane?.clusterId,
      epoch: plane?.topology.epoch ?? 0,
      peers: this.#links.status(this.control),
      primaries: plane?.replicator.primaries.length ?? 0,
      backups: followerCount,
      entries: plane?.engine.stats.entries ?? 0,
      laggingReplicas,
      snapshots: this.snapshots?.status,
      sessions: this.#clients.count,
      memoryBytes: this.memory.totalBytes,
      memoryLimitBytes: this.memory.limitBytes,
    }
  }

  clients(): readonly ClientMessage[] {
    return this.#clients.all().flatMap((session) => session.describe() ?? [])
  }

  metrics(): readonly MetricFamily[] {
    const { counters } = this.observer
    const families = new FamilyBuilder()
    addNodeMetrics(families, { status: this.status(), memory: this.memory, counters, plane: this.#plane })
    for (const [kind, ms] of this.ports.work.times.totalsMs)
      families.set('ringcache_work_seconds_total', ms / 1000, { kind })
    this.modules.metrics(families)
    return families.families()
  }

  /**
   * Stops accepting work: client operations get NOT_READY, and clients retry until another node takes over. Returns
   * true once all pending operations are answered and replicated. Call it repeatedly until it does, and then call `leave` and `close`.
   */
  drain(): boolean {
    if (this.#phase === 'running') this.#phase = 'draining'
    this.modules.drain()
    this.#plane?.features.endWaits()
    this.#isLogCommitted ??= this.#plane?.replicator.watchCommit()
    return this.#clients.all().every((session) => session.isSettled) && this.#isLogCommitted?.() !== false
  }

  /** Ends the streams of operations that are still pending. Their clients repeat them at the next primary. */
  abortPending(): void {
    for (const session of this.#clients.all()) if (!session.isSettled) session.close()
  }

  /**
   * Announces that this node leaves, so that other nodes take over its partitions at once. It waits for that takeover
   * for at most two seconds, during which the node still votes and notifies its clients of the new primaries.
   */
  async leave(): Promise<void> {
    if (this.#phase === 'stopped') return
    this.#phase = 'draining'
    this.control.leave()
    // Other nodes may serve these partitions from now on, so this node must no longer answer pending operations.
    this.abortPending()
    const { scheduler, clock } = this.ports
    const untilMs = clock.monotonicMs() + LEAVE_WAIT_MS
    if (this.#plane?.topology.regions.some(({ coherent }) => coherent)) await recallLeases(this, this.#plane)
    await this.#gossip.leave()
    const mustStay = (): boolean => {
      const { topology, self } = this.control
      const isOtherNodeUp = topology?.nodes.some((node, index) => index !== self && isUp(node.state))
      const awaitsTakeover = isOtherNodeUp === true && isUp(topology?.nodes[self]?.state)
      const awaitsSubscribers =
        isOtherNodeUp === true && this.#plane?.features.messages.handover.isBusy === true
      return (awaitsTakeover || awaitsSubscribers || this.#clients.isSending) && clock.monotonicMs() < untilMs
    }
    while (mustStay()) await sleep(scheduler, LEAVE_CHECK_MS)
  }

  /** Does not wait for modules that close asynchronously. To wait for them, await `modules.close()` first. */
  close(): void {
    if (this.#phase !== 'stopped') {
      this.#phase = 'stopped'
      this.#timer?.cancel()
      this.ports.processMemory?.close()
      void this.modules.close()
      this.#plane?.close()
      this.#clients.close()
      this.calls.close()
      this.#links.close()
    }
    this.#gossip.close()
    this.control.close()
    for (const session of this.#peers.all()) session.close()
  }

  /**
   * The callbacks refer to gossip, replication and snapshots, which are created later. That is safe, because the
   * control plane calls them only after `start`.
   */
  #createControlPlane(ports: NodePorts): ControlPlane {
    return new ControlPlane(this.options, this.incarnation, {
      ...ports,
      store: this.conditions.disk,
      liveness: this.#liveness,
      isHung: (nodeId) => this.#plane?.replicator.isHung(nodeId) === true,
      isIdle: () => this.#plane?.replicator.isIdle === true,
      streamLost: (nodeId, error) => this.#gossip.streamLost(nodeId, error),
      adopted: (topology, self) => this.#onTopology(topology, self),
      lineageChanged: () => {
        for (const session of this.#peers.all()) session.close()
      },
      refused: falseClaimReporter(this.ports),
      failed: (error) => this.#onFatalError(error),
      ...(this.options.snapshots && { mayJoin: () => this.snapshots?.isReady !== false }),
    })
  }

  #createGossip(ports: NodePorts): Gossip {
    const { options, control } = this
    const { probeIntervalMs, probeTimeoutMs } = failureTimes(options)
    return new Gossip(
      control.identity,
      options.nodes.filter((node) => node.nodeId !== options.nodeId),
      ports,
      {
        changed: (member) => {
          this.#liveness.changed(member)
          control.livenessChanged()
        },
        topologyDiffers: (nodeId, epoch) => control.observeEpoch(nodeId, epoch),
        isOutsider: (peer) => isOutsider(peer, control.topology),
        declaredDead: () => this.#onDeclaredDead(),
      },
      { probeIntervalMs, probeTimeoutMs, ...options.membership },
    )
  }

  #createCallers(): Callers {
    const { options, ports, control } = this
    const authenticator = ports.delegatesAuthentication
      ? new ClusterAuthenticator({
          clock: ports.clock,
          own: ports.authenticator,
          nodeId: options.nodeId,
          topology: () => control.topology,
          call: (...call) => control.calls.call(...call),
        })
      : ports.authenticator
    control.calls.serve(IDENTIFY_TOPIC, identifyForOthers(authenticator))
    return new Callers({ ...ports, authenticator })
  }

  #createSnapshots(): NodeSnapshots | undefined {
    const { options, ports } = this
    if (options.snapshots === undefined || ports.snapshots === undefined) return undefined
    return new NodeSnapshots(options.snapshots, {
      ...ports,
      medium: ports.snapshots,
      calls: this.control.calls,
      control: this.control,
      liveness: this.#liveness,
      nodeId: options.nodeId,
      plane: () => this.#plane,
      loaded: (partitions) => this.control.announceLoaded(partitions),
    })
  }

  #createJobs(): NodeJobs {
    return new NodeJobs({
      ...this.ports,
      self: { nodeId: this.options.nodeId as NodeId, incarnation: this.incarnation as Incarnation },
      jobs: this.options.jobs ?? [],
      control: this.control,
      isAlive: ({ nodeId, incarnation }) =>
        incarnation === this.incarnation || this.#liveness.verdict(nodeId, incarnation) === 'alive',
    })
  }

  /** Records that the peer at a dialled address failed to prove that it belongs to the cluster. */
  readonly #recordUnprovenPeer = (address: string, { message: reason }: CacheError): void => {
    this.observer.count('ringcache_node_streams_refused_total')
    this.ports.audit.record({ action: 'node.answered', outcome: 'refused', address, details: { reason } })
  }

  /** Applies a newer topology to roles, peer links, clients and modules. */
  #onTopology(topology: Topology, self: NodeIndex): void {
    const { clock, scheduler, log, uncompress } = this.ports
    if (this.#phase === 'stopped') return
    const startMs = clock.monotonicMs()
    this.#links.closeObsolete(topology, self)
    this.callers.adopted(topology)
    let plane = this.#plane
    const isFirst = plane === undefined
    if (plane === undefined) {
      plane = startDataPlane(topology, self, {
        clock,
        scheduler,
        log,
        work: this.ports.work,
        memory: this.memory,
        connections: this.connections,
        uncompress,
        options: this.options,
        cluster: this.control,
        calls: this.control.calls,
        differed: (difference) => this.replicaChecks.recordDifference(difference),
        emptied: (emptying) => reportEmptying(this.ports, this.options.nodeId, emptying),
        brokenRules: this.ports.brokenRules,
      })
      this.#plane = plane
    } else {
      plane.adopt(topology, self)
    }
    this.#links.openMissing(topology, self)
    this.#updateGossip(topology)
    if (isFirst) this.#gossip.joined(self >= 0)
    for (const session of this.#peers.all()) session.adopted(plane)
    this.#clients.pushTopology()
    this.modules.onTopology(topology, self)
    this.ports.work.times.record('topology', startMs, clock.monotonicMs())
  }

  /** Has gossip monitor every process that the topology names. */
  #updateGossip(topology: Topology): void {
    const otherNodes = topology.nodes.filter(
      (node) => node.state !== 'gone' && node.nodeId !== this.options.nodeId,
    )
    this.#gossip.setTopology(topology.epoch, Number.parseInt(this.control.recordHash.slice(0, 8), 16))
    this.#gossip.setPeers(otherNodes)
    this.#gossip.expect(otherNodes.filter((node) => node.state !== 'failed'))
    this.#liveness.keep((nodeId, incarnation) =>
      topology.nodes.some((node) => node.nodeId === nodeId && node.incarnation === incarnation),
    )
  }

  /** The other nodes declared this process dead and will not take it back. Only a new process can join them. */
  #onDeclaredDead(): void {
    this.#onFatalError(
      new CacheError('CLOSED', `${this.options.nodeId} was declared dead by the cluster: start it again`),
    )
  }

  #onFatalError(error: CacheError): void {
    this.#failure = error
    this.ports.log.error('the node cannot continue', { code: error.code, reason: error.message })
  }

  #runHousekeeping(): void {
    this.ports.processMemory?.sample()
    this.#plane?.maintenance.run()
    this.#plane?.features.curves.tick()
    this.calls.tick()
    this.#clients.sweep()
    this.#links.checkSilence()
    this.ports.peerIps.sweep()
  }
}
