/**
 * The complete node except for sockets, clock and configuration file. Real processes, embedded mode and simulations run
 * this same class on different ports.
 */

import { AdminControl } from '../control/admin-control.ts'
import type { ClusterControl } from '../control/cluster-control.ts'
import { ControlPlane } from '../control/control-plane.ts'
import { failureTimes, type NodeOptions, ownAddress } from '../control/node-options.ts'
import type { Clock } from '../kernel/clock.ts'
import type { DurableStore } from '../kernel/durable-store.ts'
import { CacheError } from '../kernel/errors.ts'
import type { Incarnation, NodeId } from '../kernel/ids.ts'
import type { Log } from '../kernel/log.ts'
import { MemoryAccount, type MemorySample } from '../kernel/memory-account.ts'
import { MemoryStore } from '../kernel/memory-store.ts'
import { type Random, randomHex } from '../kernel/random.ts'
import type { BrokenRules } from '../kernel/rule-switch.ts'
import { every, type Scheduler, type Timer } from '../kernel/scheduler.ts'
import { Shares } from '../kernel/shares.ts'
import { Gossip } from '../membership/gossip.ts'
import { GossipLiveness } from '../membership/gossip-liveness.ts'
import { PeerAccess } from '../membership/peer-access.ts'
import type { MetricFamily } from '../observability/metric-families.ts'
import { NodeObserver } from '../observability/observer.ts'
import type { Uncompress } from '../replication/primary/atomic-group.ts'
import { type Audit, NO_AUDIT } from '../security/audit.ts'
import type { Authenticator } from '../security/authenticator.ts'
import { Callers } from '../security/callers.ts'
import { ClientSession, type SessionPorts } from '../server/client-session.ts'
import { DataPlane } from '../server/data-plane.ts'
import { DirectReads } from '../server/direct-reads.ts'
import { Turns } from '../server/time-slice.ts'
import { isUp, type NodeIndex, type Topology } from '../topology/topology.ts'
import type { Hello } from '../wire/handshake.ts'
import type { LocalNode } from '../wire/local-node.ts'
import type { Accept, Dialer, FrameHandler, FrameStream, Remote, StreamService } from '../wire/transport.ts'
import { MEMORY, reportMemory } from './admin/memory-reports.ts'
import { IDENTIFY, identifyForOthers } from './cluster-authenticator.ts'
import { falseClaimReporter } from './false-claims.ts'
import { CLEANUP, cleanupJob, cleanupShare } from './jobs/cleanup.ts'
import { COMPACT, compactJob, compactShare } from './jobs/compact.ts'
import { NodeJobs } from './jobs/node-jobs.ts'
import { rebalanceJob } from './jobs/rebalance-job.ts'
import { nodeMetrics } from './node-metrics.ts'
import { PeerLinks } from './peers/peer-links.ts'
import { PeerSession, type PeerSessionPorts } from './peers/peer-session.ts'
import { SecurityFounder } from './security-founder.ts'
import { SnapshotKeeper, type SnapshotMedium, type SnapshotStatus } from './snapshots/snapshot-keeper.ts'

export interface NodePorts {
  readonly clock: Clock
  readonly scheduler: Scheduler
  readonly random: Random
  readonly log: Log
  readonly dialer: Dialer
  /**
   * Storage that outlives the process. Default: none; the cluster then sees a restarted node as one with an empty disk.
   */
  readonly store?: DurableStore
  /** Where snapshots are stored, if the options enable them. Without it there are none. */
  readonly snapshots?: SnapshotMedium
  /** Decompresses clients' values, to compare them. */
  readonly uncompress: Uncompress
  /** Samples the memory of the process. Undefined if that is not the node's own: embedded, and in simulations. */
  readonly processMemory?: (() => MemorySample) | undefined
  /** Default: nothing is recorded. */
  readonly audit?: Audit
  /** How nodes prove that they belong to the cluster. Default: not at all. */
  readonly access?: PeerAccess
  /** Default: everybody may do everything. */
  readonly authenticator?: Authenticator | undefined
  /** Protocol rules that a test breaks, to check that the violation is detected. */
  readonly brokenRules?: BrokenRules | undefined
}

export interface PeerStatus {
  readonly nodeId: string
  readonly address: string
  readonly linked: boolean
  /** The peer acknowledges this node's log. */
  readonly following: boolean
  /** Why the peer is not linked, if known. */
  readonly reason: string | undefined
}

export interface NodeStatus {
  readonly nodeId: string
  readonly incarnation: string
  /** `starting`: no topology yet. `no-role`: the cluster runs without this process. */
  readonly state: 'starting' | 'serving' | 'no-role' | 'stopped'
  readonly clusterId: string | undefined
  readonly epoch: number
  readonly peers: readonly PeerStatus[]
  readonly primaries: number
  readonly backups: number
  readonly entries: number
  readonly laggingReplicas: number
  /** Undefined: the node keeps none. */
  readonly snapshots: SnapshotStatus | undefined
  readonly sessions: number
  readonly memoryBytes: number
  readonly memoryLimitBytes: number
}

const OBSERVE_MS = 500
/** How long a stopping node keeps voting for the nodes that take over from it. */
const LEAVE_MS = 2000
const LEAVE_CHECK_MS = 10

export class NodeCore {
  readonly options: NodeOptions
  readonly incarnation: string
  readonly memory: MemoryAccount
  /** Events and metrics. */
  readonly observer: NodeObserver
  readonly #ports: NodePorts
  readonly #control: ControlPlane
  readonly #gossip: Gossip
  readonly #liveness: GossipLiveness = new GossipLiveness()
  readonly #admin: ClusterControl
  readonly #snapshots: SnapshotKeeper | undefined
  /** Cluster work that one node at a time does. */
  readonly jobs: NodeJobs
  /** For clients in this process. */
  readonly local: LocalNode
  /** Knows who calls. */
  readonly callers: Callers
  #released: Promise<void> = Promise.resolve()
  readonly #links: PeerLinks
  readonly #sessions = new Set<ClientSession>()
  readonly #streams: Shares
  /** The newest stream, by session and lane. */
  readonly #bySession = new Map<string, ClientSession>()
  readonly #peerSessions = new Set<PeerSession>()
  readonly #sessionPorts: SessionPorts
  readonly #peerSessionPorts: PeerSessionPorts
  #plane: DataPlane | undefined
  #failure: CacheError | undefined
  readonly #founder: SecurityFounder
  #timer: Timer | undefined
  #state: 'new' | 'running' | 'draining' | 'stopped' = 'new'

  constructor(options: NodeOptions, ports: NodePorts) {
    this.options = options
    this.#ports = ports
    this.incarnation = randomHex(ports.random, 16)
    const isProcess = ports.processMemory !== undefined
    this.memory = new MemoryAccount(options.memoryLimitBytes, options.memoryHighShare, isProcess)
    const { clock, scheduler, log } = ports
    const observer = new NodeObserver(options.nodeId, clock)
    this.observer = observer
    const audit = ports.audit ?? NO_AUDIT
    const streamPorts = {
      ...ports,
      unproven: (address: string, { message }: CacheError) => {
        observer.count('ringcache_node_streams_refused_total')
        audit.record({ action: 'node.answered', outcome: 'refused', address, details: { reason: message } })
      },
    }
    this.#control = new ControlPlane(options, this.incarnation, {
      ...streamPorts,
      store: ports.store ?? new MemoryStore(),
      liveness: this.#liveness,
      isHung: (nodeId) => this.#plane?.replicator.isHung(nodeId) === true,
      streamLost: (nodeId, error) => this.#gossip.streamLost(nodeId, error),
      adopted: (topology, self) => this.#adopted(topology, self),
      refused: falseClaimReporter({ clock, log, observer, audit }),
      failed: (error) => this.#failed(error),
      ...(options.snapshots === undefined ? {} : { mayJoin: () => this.#snapshots?.isReady !== false }),
    })
    this.#snapshots =
      options.snapshots === undefined || ports.snapshots === undefined
        ? undefined
        : new SnapshotKeeper(options.snapshots, {
            ...ports,
            medium: ports.snapshots,
            nodeId: options.nodeId,
            observer,
            plane: () => this.#plane,
            loaded: (partitions) => this.#control.announceLoaded(partitions),
          })
    const { probeIntervalMs, probeTimeoutMs } = failureTimes(options)
    this.#gossip = new Gossip(
      this.#control.identity,
      options.nodes.filter((node) => node.nodeId !== options.nodeId),
      streamPorts,
      {
        changed: (member) => {
          this.#liveness.changed(member)
          this.#control.livenessChanged()
        },
        topologyDiffers: (nodeId, epoch) => this.#control.heardOf(nodeId, epoch),
        declaredDead: () => this.#declaredDead(),
      },
      { probeIntervalMs, probeTimeoutMs, ...options.membership },
    )
    this.#admin = new AdminControl(this.#control, () => this.#gossip.members())
    this.jobs = new NodeJobs({
      clock,
      scheduler,
      log,
      observer,
      self: { nodeId: options.nodeId as NodeId, incarnation: this.incarnation as Incarnation },
      jobs: options.jobs ?? [],
      control: this.#control,
      isAlive: ({ nodeId, incarnation }) =>
        incarnation === this.incarnation || this.#liveness.verdict(nodeId, incarnation) === 'alive',
    })
    this.#founder = new SecurityFounder({
      random: ports.random,
      rules: options.access ?? [],
      areCallersProven: () => this.callers.areProven,
      submit: (change) => this.#control.submit(change),
    })
    this.#registerWork()
    this.#links = new PeerLinks(options, this.#control.identity, {
      ...streamPorts,
      dataPlane: () => this.#plane,
    })
    this.#streams = new Shares(options.sessionsMax)
    this.callers = new Callers(ports)
    this.#sessionPorts = {
      callers: this.callers,
      clock,
      scheduler,
      log,
      options,
      incarnation: this.incarnation,
      dataPlane: () => this.#plane,
      isStopping: () => this.#state !== 'running',
      turns: new Turns(scheduler),
      audit,
      admitted: (session, hello) => this.#admit(session, hello),
      ended: (session) => this.#forget(session),
    }
    this.local = new DirectReads(this.#sessionPorts)
    this.#peerSessionPorts = {
      options,
      incarnation: this.incarnation,
      scheduler,
      log,
      dataPlane: () => this.#plane,
      diskId: () => (this.#control.diskId === '' ? undefined : this.#control.diskId),
      epoch: () => this.#control.epoch,
      control: (stream, hello) => this.#control.accept(stream, hello),
      gossip: (stream, hello, prove) => this.#gossip.adopt(stream, hello, prove),
      receiverParts: (plane) => plane.replicator.receiverParts(),
      audit,
      access: ports.access ?? new PeerAccess(),
      random: ports.random,
      addressesOf: (nodeId) => this.#addressesOf(nodeId),
      unproven: () => observer.count('ringcache_node_streams_refused_total'),
      admitted: (session) => this.#admitPeer(session),
      ended: (session) => this.#peerSessions.delete(session),
    }
  }

  /** Connects to the other nodes. Returns at once; `status` and `whenServing` show when the cluster is ready. */
  start(): void {
    if (this.#state !== 'new') throw new CacheError('INTERNAL', 'a node starts once')
    this.#state = 'running'
    const { nodeId } = this.options
    const details = { address: ownAddress(this.options), incarnation: this.incarnation }
    this.observer.raise('node.started', { message: `${nodeId} started`, details })
    this.#timer = every(this.#ports.scheduler, OBSERVE_MS, () => this.#observe())
    this.#control.start()
    this.#gossip.start()
  }

  /** Listeners pass each new stream to this. */
  readonly accept: Accept = (service: StreamService, stream: FrameStream, remote: Remote): FrameHandler => {
    if (service === 'cluster') {
      const session = new PeerSession(stream, remote, this.#peerSessionPorts)
      this.#peerSessions.add(session)
      return session
    }
    const session = new ClientSession(stream, remote, this.#sessionPorts)
    this.#sessions.add(session)
    this.#streams.add(session.host, 1)
    return session
  }

  get dataPlane(): DataPlane | undefined {
    return this.#plane
  }

  /** Ownership of partitions, and its changes. */
  get control(): ControlPlane {
    return this.#control
  }

  /** Calls for cluster administration. */
  get admin(): ClusterControl {
    return this.#admin
  }

  /** Why the node cannot continue, if so. */
  get failure(): CacheError | undefined {
    return this.#failure
  }

  /** Number of logs that contradicted each other: always 0, unless there is a bug. */
  get diverged(): number {
    return this.#plane?.replicator.counters.diverged ?? 0
  }

  status(): NodeStatus {
    const plane = this.#plane
    let backups = 0
    let lagging = 0
    for (const replica of plane?.replicator.replicas() ?? []) {
      if (replica.role === 'backup') backups++
      for (const member of replica.members) if (member.state === 'needs-sync') lagging++
    }
    return {
      nodeId: this.options.nodeId,
      incarnation: this.incarnation,
      state: this.#stateName(),
      clusterId: plane?.clusterId,
      epoch: plane?.topology.epoch ?? 0,
      peers: this.#peers(),
      primaries: plane?.replicator.primaries.length ?? 0,
      backups,
      entries: plane?.engine.stats.entries ?? 0,
      laggingReplicas: lagging,
      snapshots: this.#snapshots?.status,
      sessions: this.#sessions.size,
      memoryBytes: this.memory.totalBytes,
      memoryLimitBytes: this.memory.limitBytes,
    }
  }

  /** Current metrics. */
  metrics(): readonly MetricFamily[] {
    const { counters } = this.observer
    return nodeMetrics({ status: this.status(), memory: this.memory, counters, plane: this.#plane })
  }

  /**
   * Accepts no new work: client operations get NOT_READY, and clients retry until another node takes over. Returns true
   * once all pending operations are answered. Call it until then, then `leave`, then `close`.
   */
  drain(): boolean {
    if (this.#state === 'running') this.#state = 'draining'
    this.jobs.stop()
    for (const session of this.#sessions) if (!session.isSettled) return false
    return true
  }

  /** Writes the node's data to disk, before it drains; undefined when it keeps no snapshots. */
  get save(): (() => Promise<void>) | undefined {
    const snapshots = this.#snapshots
    return snapshots && (() => snapshots.save())
  }

  /** Writes the changes since `save`, before the node leaves. */
  get saveRest(): (() => Promise<void>) | undefined {
    const snapshots = this.#snapshots
    return snapshots && (() => snapshots.saveRest())
  }

  /**
   * Says goodbye, so that other nodes take over this node's partitions at once. Then stays until they have, or for two
   * seconds: it votes, and notifies its clients of the new primaries.
   */
  async leave(): Promise<void> {
    if (this.#state === 'stopped') return
    this.#state = 'draining'
    this.#control.leave()
    // After the goodbye, other nodes may serve. Operations that are still pending must not be answered here any more.
    for (const session of [...this.#sessions]) if (!session.isSettled) session.close()
    const { scheduler, clock } = this.#ports
    const untilMs = clock.monotonicMs() + LEAVE_MS
    await this.#gossip.leave()
    const isAwaited = (): boolean => {
      const { topology, self } = this.#control
      const others = topology?.nodes.some((node, index) => index !== self && isUp(node.state))
      const isLed = others === true && isUp(topology?.nodes[self]?.state)
      const isSending = [...this.#sessions].some((session) => session.isSending)
      return (isLed || isSending) && clock.monotonicMs() < untilMs
    }
    while (isAwaited()) await new Promise<void>((resolve) => scheduler.after(LEAVE_CHECK_MS, resolve))
  }

  /** After `close`: resolves once another process may use this one's disk. Excludes stores that were passed in open. */
  get released(): Promise<void> {
    return this.#released
  }

  close(): void {
    this.#stopServing()
    this.#gossip.close()
    this.#control.close()
    for (const session of [...this.#peerSessions]) session.close()
  }

  #stopServing(): void {
    if (this.#state === 'stopped') return
    this.#state = 'stopped'
    this.#timer?.cancel()
    this.jobs.stop()
    this.#released = this.#snapshots?.close() ?? this.#released
    this.#plane?.close()
    for (const session of [...this.#sessions]) {
      session.goAway()
      session.close()
    }
    this.#links.close()
  }

  /** Registers the built-in kinds of jobs; other modules add their own. */
  #registerWork(): void {
    const { clock, scheduler } = this.#ports
    const { calls } = this.#control
    const topology = (): Topology | undefined => this.#control.topology
    const plane = (): DataPlane | undefined => this.#plane
    this.jobs.serve()
    calls.serve(CLEANUP, cleanupShare({ clock, scheduler, plane }))
    calls.serve(COMPACT, compactShare(clock, scheduler, plane))
    calls.serve(MEMORY, reportMemory(plane))
    calls.serve(IDENTIFY, identifyForOthers(this.#ports.authenticator))
    this.jobs.register(cleanupJob({ calls, scheduler, topology }, clock))
    this.jobs.register(compactJob({ calls, scheduler, topology }))
    this.jobs.register(rebalanceJob({ topology, submit: (change) => this.#control.submit(change) }))
  }

  /** Applies a newer topology to roles, peer links and clients. */
  #adopted(topology: Topology, self: NodeIndex): void {
    const { clock, scheduler, log, uncompress } = this.#ports
    if (this.#state === 'stopped') return
    this.#links.drop(topology, self)
    this.callers.adopted(topology)
    let plane = this.#plane
    if (plane === undefined) {
      plane = new DataPlane(topology, self, {
        clock,
        scheduler,
        log,
        memory: this.memory,
        uncompress,
        options: this.options,
        cluster: this.#control,
        brokenRules: this.#ports.brokenRules,
      })
      this.#plane = plane
      this.#snapshots?.start(self >= 0)
    } else {
      plane.adopt(topology, self)
    }
    this.#links.add(topology, self)
    this.#watch(topology)
    for (const session of [...this.#peerSessions]) session.adopted(plane)
    for (const session of [...this.#sessions]) session.pushTopology(plane)
    this.jobs.adopted()
    this.#founder.adopted(topology)
  }

  /** Has gossip monitor every process that the topology names. */
  #watch(topology: Topology): void {
    const others = topology.nodes.filter(
      (node) => node.state !== 'gone' && node.nodeId !== this.options.nodeId,
    )
    this.#gossip.setTopology(topology.epoch, Number.parseInt(this.#control.recordHash.slice(0, 8), 16))
    this.#gossip.setPeers(others)
    this.#gossip.expect(others.filter((node) => node.state !== 'failed'))
    this.#liveness.keep((nodeId, incarnation) =>
      topology.nodes.some((node) => node.nodeId === nodeId && node.incarnation === incarnation),
    )
  }

  /** The other nodes declared this process dead and will not take it back. Only a new process can join them. */
  #declaredDead(): void {
    this.#failed(
      new CacheError('CLOSED', `${this.options.nodeId} was declared dead by the cluster: start it again`),
    )
  }

  #failed(error: CacheError): void {
    this.#failure = error
    this.#ports.log.error('the node can not go on', { code: error.code, reason: error.message })
  }

  #stateName(): NodeStatus['state'] {
    if (this.#state === 'stopped') return 'stopped'
    if (this.#plane === undefined) return 'starting'
    return isUp(this.#control.topology?.nodes[this.#control.self]?.state) ? 'serving' : 'no-role'
  }

  #peers(): PeerStatus[] {
    const { nodeId, nodes } = this.options
    const { topology } = this.#control
    const others: readonly { nodeId: string; address: string; incarnation?: string }[] =
      topology === undefined ? nodes : topology.nodes.filter((node) => node.state !== 'gone')
    return others
      .filter((node) => node.nodeId !== nodeId)
      .map((node) => {
        const link = this.#links.to(node)
        const control = this.#control.linkTo(node.nodeId)
        const linked = topology === undefined ? control.linked : link?.isLinked === true
        return {
          nodeId: node.nodeId,
          address: node.address,
          linked,
          following: this.#links.isFollowing(node),
          reason: linked ? undefined : (link?.lastError?.message ?? control.reason),
        }
      })
  }

  #admit(session: ClientSession, hello: Hello): void {
    if (this.#state === 'stopped')
      throw new CacheError('UNAVAILABLE', `${this.options.nodeId} is stopping: use another node`)
    if (!this.#streams.allows(session.host, 0)) {
      throw new CacheError(
        'OVERLOADED',
        `${this.options.sessionsMax} client streams are open: close some, or raise limits.streams`,
      )
    }
    const name = `${hello.session}/${hello.lane}`
    const older = this.#bySession.get(name)
    if (older !== undefined && older !== session) {
      if ((older.hello?.streamNumber ?? 0) > hello.streamNumber) {
        throw new CacheError('CLOSED', 'a newer stream of this session is open')
      }
      older.close()
    }
    this.#bySession.set(name, session)
  }

  #forget(session: ClientSession): void {
    if (this.#sessions.delete(session)) this.#streams.add(session.host, -1)
    const name = `${session.hello?.session}/${session.hello?.lane}`
    if (this.#bySession.get(name) === session) this.#bySession.delete(name)
  }

  /** By the record, if it names the node; else by the configuration. */
  #addressesOf(nodeId: string): readonly string[] {
    const isIt = (node: { readonly nodeId: string }): boolean => node.nodeId === nodeId
    const recorded = this.#control.topology?.nodes.filter((node) => isIt(node) && node.state !== 'gone') ?? []
    return (recorded.length > 0 ? recorded : this.options.nodes.filter(isIt)).map(({ address }) => address)
  }

  #admitPeer(session: PeerSession): void {
    if (session.hello !== undefined) {
      this.#control.listens(session.hello.address)
      this.#gossip.listens(session.hello.nodeId)
      this.#links.listens(session.hello)
    }
    for (const other of [...this.#peerSessions]) {
      if (
        other !== session &&
        other.hello?.nodeId === session.hello?.nodeId &&
        other.hello?.lane === session.hello?.lane
      ) {
        other.close()
      }
    }
  }

  #observe(): void {
    const { processMemory } = this.#ports
    if (processMemory !== undefined) this.memory.observe(processMemory())
    this.#plane?.maintain()
    for (const session of this.#sessions) session.sweep()
    this.#links.checkSilence()
  }
}
