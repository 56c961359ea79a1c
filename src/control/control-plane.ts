/**
 * Maintains the committed topology on this node: joins the cluster, and proposes and learns changes.
 *
 * Start: the node reads its disk. If a topology is stored there, the node continues from it: it connects to the others,
 * catches up, and asks to be readmitted (NodeRestarted). Otherwise it connects to the configured nodes. If one of them
 * knows a topology, it joins (NodeJoined). If none does, they found a cluster (bootstrap.ts).
 *
 * Changes are collected and sent to the coordinator: the reachable voter with the lowest id. Decided changes are pushed
 * to every node. A node that missed one sees the higher epoch at the next contact and fetches the missing changes.
 *
 * None of this is on the hot path: it takes a few frames per second and node.
 */

import { ConsensusStore } from '../consensus/consensus-store.ts'
import type { ProposalEnd } from '../consensus/pending-proposals.ts'
import { TopologyConsensus } from '../consensus/topology-consensus.ts'
import { TopologyLog } from '../consensus/topology-log.ts'
import type { Clock } from '../kernel/clock.ts'
import { CacheError, toCacheError } from '../kernel/errors.ts'
import type { Log } from '../kernel/log.ts'
import type { Random } from '../kernel/random.ts'
import { type BrokenRules, isRuleEnabled } from '../kernel/rule-switch.ts'
import type { Scheduler } from '../kernel/scheduler.ts'
import type { DurableStore } from '../kernel/storage/durable-store.ts'
import { SELF_FENCING_AFTER_MS } from '../kernel/timing/failure-times.ts'
import type { Liveness } from '../membership/liveness.ts'
import type { PeerAccess } from '../membership/peer-access.ts'
import type { PeerIdentity } from '../membership/peer-stream.ts'
import { isMoveStep, type ProcessName, type TopologyChange } from '../topology/changes.ts'
import { encodeTopology } from '../topology/codec.ts'
import { levelOf } from '../topology/feature-levels/features.ts'
import type { NodeIndex, NodeRecord, Topology } from '../topology/topology.ts'
import { voterName } from '../topology/voters.ts'
import { type LevelRange, requireLevel, SUPPORTED_LEVELS } from '../wire/feature-levels.ts'
import type { ControlMessage, LoadedPosition } from '../wire/peers/control-frames.ts'
import type { PeerHello, PeerWelcome } from '../wire/peers/peer-frames.ts'
import type { Dialer, FrameHandler, FrameStream } from '../wire/transport.ts'
import { Bootstrap, type BootstrapEffect } from './bootstrap.ts'
import { RecordClaims } from './claims/record-claims.ts'
import { VoteChecks } from './claims/vote-checks.ts'
import { ControlDispatcher } from './control-dispatcher.ts'
import { ControlTicker } from './control-ticker.ts'
import { CoordinatorTasks } from './coordinator-tasks.ts'
import { CopyPositions } from './copy-positions.ts'
import { FailureReports } from './failure-reports.ts'
import { JoinRequests } from './join-requests.ts'
import { contactedLinks } from './links/contacted-links.ts'
import type { ControlLink, ControlLinkHandler } from './links/control-link.ts'
import { ControlLinks } from './links/control-links.ts'
import { ControlSession, type ControlSessionHandler } from './links/control-session.ts'
import { isOutsider, noClusterYet, runningNamesake } from './newcomers.ts'
import { NodeCalls } from './node-calls.ts'
import { failureTimes, type NodeOptions, ownAddress, ownLevels } from './node-options.ts'
import { NodePhases } from './node-phases.ts'
import { ProposalForwarder } from './proposal-forwarder.ts'
import { isSetting } from './recovery/forced-record.ts'
import { Lineage, lineageOf } from './recovery/lineage.ts'
import { ReturnWaits } from './return-waits.ts'
import { TopologyFeed } from './topology-feed.ts'
import { VoterRounds } from './voter-rounds.ts'

export interface ControlPlanePorts {
  readonly clock: Clock
  readonly scheduler: Scheduler
  readonly random: Random
  readonly log: Log
  readonly dialer: Dialer
  readonly store: DurableStore
  readonly liveness: Liveness
  readonly ipAddresses?: readonly string[] | undefined
  /** The credentials with which nodes prove that they belong to the cluster. By default, no proof is needed. */
  readonly access?: PeerAccess | undefined
  /** Rules of the protocol that a test breaks. */
  readonly brokenRules?: BrokenRules | undefined
  /** Whether this process may ask to join. It is false while the node loads its data, and true by default. */
  readonly mayJoin?: () => boolean
  /** Whether the node has shown no sign of life for a second, long before it is declared dead. */
  isHung(nodeId: string): boolean
  /** Whether replication has nothing to do, and all its peers answer. The default is false. */
  readonly isIdle?: () => boolean
  /** A stream to the node ended, or could not be opened. */
  streamLost(nodeId: string, error: CacheError | undefined): void
  /**
   * A newer topology is known. Epochs may be skipped.
   * @param self this process's index in it, or −1 if it is not a member
   */
  adopted(topology: Topology, self: NodeIndex): void
  /**
   * Called after a forced recovery. The streams that other nodes have opened must end, so that a new handshake shows
   * whether each node took part in the recovery (recovery/lineage.ts).
   */
  lineageChanged(): void
  /** Reports that a message of another node was rejected, because no correct node could have sent it. */
  refused(nodeId: string, reason: string): void
  /** The node cannot continue. */
  failed(error: CacheError): void
}

/**
 * The control plane is idle once the topology has been unchanged for this long and all its nodes are alive. The time is
 * longer than any wait of the rebalance driver.
 */
const QUIET_AFTER_MS = 5_000

export class ControlPlane implements ControlLinkHandler, ControlSessionHandler {
  readonly #options: NodeOptions
  readonly #incarnation: string
  readonly #ports: ControlPlanePorts
  readonly #topologyLog = new TopologyLog()
  readonly #proposals: ProposalForwarder
  readonly #feed: TopologyFeed
  readonly #claims: RecordClaims
  readonly #links: ControlLinks
  readonly #voterRounds: VoterRounds
  readonly #joins: JoinRequests
  readonly #sessions = new Set<ControlSession>()
  readonly #tasks: CoordinatorTasks
  readonly #phases: NodePhases
  readonly #returnWaits = new ReturnWaits((nodeId) => this.#links.to(nodeId) !== undefined)
  readonly #failures: FailureReports
  /** Whether a restarted node counts as a new member. This is false only in tests that break the rule. */
  readonly #matchesIncarnation: boolean
  /** The identity this process sends on every stream to another node. */
  readonly identity: PeerIdentity
  /** Remote calls between nodes, which other modules of the node use as well. */
  readonly calls: NodeCalls
  /** Keeps the nodes that took part in a forced recovery apart from the nodes that did not. */
  readonly lineage: Lineage
  /** The id of the last forced recovery in the adopted topology, by which a new recovery is noticed. */
  #lastRecoveryId: string | undefined
  readonly copyPositions: CopyPositions
  /** The log positions of the partitions that this node loaded from snapshots. Undefined until loading has ended. */
  #loadedPositions: readonly LoadedPosition[] | undefined
  #store: ConsensusStore | undefined
  #consensus: TopologyConsensus | undefined
  #bootstrap: Bootstrap | undefined
  #dispatcher: ControlDispatcher | undefined
  readonly #ticker: ControlTicker
  #adoptedMs: number | undefined
  /** When this process first became a member. A majority decided that, so it counts as contact with the voters. */
  #admittedMs: number | undefined
  #closed = false

  constructor(options: NodeOptions, incarnation: string, ports: ControlPlanePorts) {
    this.#options = options
    this.#incarnation = incarnation
    this.#ports = ports
    this.#ticker = new ControlTicker({
      scheduler: ports.scheduler,
      tick: () => this.#tick(),
      idleDelayMs: () => this.#idleDelayMs(),
    })
    this.identity = {
      clusterName: options.clusterName,
      nodeId: options.nodeId,
      incarnation,
      address: ownAddress(options),
      levels: ownLevels(options),
      access: ports.access,
      ipAddresses: ports.ipAddresses,
      diskId: () => this.diskId,
      clusterId: () => lineageOf(this.topology),
    }
    this.#links = new ControlLinks(options, this.identity, ports, this)
    this.#voterRounds = new VoterRounds({
      ...ports,
      topologyLog: this.#topologyLog,
      consensus: () => this.#consensus,
      isMember: () => this.self >= 0,
      send: (message) => this.#sendContact(message),
    })
    this.calls = new NodeCalls(options.nodeId, { ...ports, linkTo: (nodeId) => this.#links.to(nodeId) })
    this.#claims = new RecordClaims(
      {
        ...ports,
        topologyLog: this.#topologyLog,
        rounds: this.#voterRounds,
        askVoters: () => this.#contactSoon(),
        adoptRecord: (topology) => this.#feed.learnRecord(topology),
      },
      failureTimes(options).passedOverAfterMs,
    )
    this.#feed = new TopologyFeed(options, {
      ...ports,
      claims: this.#claims,
      topologyLog: this.#topologyLog,
      links: this.#links,
      store: () => this.#store,
      isOtherLineage: (nodeId, lineage) => this.lineage.handlePeerLineage(nodeId, lineage),
      onFirstRecord: () => this.#bootstrap?.stop(),
      adopted: (isStored) => this.#onTopologyAdopted(isStored),
    })
    this.lineage = new Lineage({
      ...ports,
      topology: () => this.topology,
      storeAndAdopt: (topology) => this.#feed.force(topology),
    })
    this.#proposals = new ProposalForwarder(options.nodeId, {
      ...ports,
      topologyLog: this.#topologyLog,
      links: this.#links,
      diskId: () => this.diskId,
      decide: (changes) => this.#startConsensus(changes),
    })
    this.copyPositions = new CopyPositions(this.calls)
    this.#joins = new JoinRequests(options, incarnation)
    this.#phases = new NodePhases(this.identity, {
      clock: ports.clock,
      calls: this.calls,
      topology: () => this.topology,
      onNodeStopping: () => this.#ticker.wake(),
    })
    this.#tasks = new CoordinatorTasks(
      options,
      ports.clock,
      ports.liveness,
      this.copyPositions,
      {
        isLinked: (nodeId) => this.#links.to(nodeId) !== undefined,
        isHung: isRuleEnabled(ports.brokenRules, 'silent-gets-no-learners') ? ports.isHung : () => false,
        runs: (process) => this.diskOf(process) !== undefined,
        hasMajority: () => this.hasMajority,
        phases: this.#phases,
      },
      (process) => this.#levelsOf(process),
    )
    this.#failures = new FailureReports(ports.liveness, failureTimes(options).contradictionMs)
    this.#matchesIncarnation = isRuleEnabled(ports.brokenRules, 'restart-is-another-node')
  }

  /** Reads the disk and connects to the others. Returns at once. */
  start(): void {
    ConsensusStore.open(this.#ports.store, this.#ports.random).then(
      (store) => {
        if (!this.#closed) this.#onStoreOpened(store)
      },
      (error: unknown) => this.#ports.failed(toCacheError(error)),
    )
  }

  /** The liveness of a process changed. */
  livenessChanged(): void {
    this.#reportDeaths()
    this.#ticker.wake()
  }

  /** Fetches the missing changes if another node reports a later epoch. */
  observeEpoch(nodeId: string, epoch: number): void {
    const link = this.#links.to(nodeId)
    if (epoch > this.epoch && link !== undefined) this.#feed.fetch(link)
  }

  get topology(): Topology | undefined {
    return this.#topologyLog.topology
  }

  get epoch(): number {
    return this.#topologyLog.epoch
  }

  /** Hash of the record, for gossip. */
  get recordHash(): string {
    return this.#topologyLog.hash
  }

  /** The id of this node's data directory. It is empty until the disk is open. */
  get diskId(): string {
    return this.#store?.diskId ?? ''
  }

  /** The entry that this process would have among the nodes of the topology. */
  ownRecord(topology: Topology): Omit<NodeRecord, 'state'> {
    return this.#joins.ownRecord(topology, this.diskId)
  }

  /** This process's index in the topology, or −1 if it is not a member. */
  get self(): NodeIndex {
    const incarnation = this.#matchesIncarnation ? this.#incarnation : undefined
    return nodeIndexOf(this.#topologyLog.topology, this.#options.nodeId, incarnation)
  }

  /** Whether the cluster has removed this process, which then does not ask to return. */
  get isRemoved(): boolean {
    return this.#joins.isRemoved
  }

  /** The streams to other nodes, open or not. */
  get links(): readonly Pick<ControlLink, 'address' | 'peer' | 'lastError'>[] {
    return [...this.#links.all()]
  }

  /** The voter that decides proposals, as this node sees it. */
  get coordinator(): string | undefined {
    return this.#proposals.coordinator
  }

  /** The disk of a process. Undefined if no stream to it is open. */
  diskOf({
    nodeId,
    incarnation,
  }: {
    readonly nodeId: string
    readonly incarnation: string
  }): string | undefined {
    if (incarnation === this.#incarnation) return this.diskId
    const peer = this.#links.to(nodeId)?.peer
    return peer?.incarnation === incarnation ? peer.diskId : undefined
  }

  /**
   * The state of the stream to a node. Pass `address` to learn why connecting failed, because a stream that is not open
   * cannot be found by node id.
   */
  linkTo(
    nodeId: string,
    address?: string,
  ): { readonly linked: boolean; readonly reason: string | undefined; readonly isRefused: boolean } {
    const link = this.#links.to(nodeId)
    const error = (link ?? (address === undefined ? undefined : this.#links.at(address)))?.lastError
    return {
      linked: link?.peer !== undefined,
      reason: error?.message,
      isRefused: error?.failure === 'refused',
    }
  }

  /** Monotonic time of the last confirmed contact with a majority of the voters, or −∞ if there was none. */
  voterContactMs(): number {
    return this.#voterRounds.contactMs
  }

  /** Whether a majority of the voters has answered lately. Without that, this node serves only stale reads. */
  get hasMajority(): boolean {
    const contactMs = Math.max(this.#voterRounds.contactMs, this.#admittedMs ?? Number.NEGATIVE_INFINITY)
    return this.#ports.clock.monotonicMs() - contactMs <= SELF_FENCING_AFTER_MS
  }

  /**
   * Contacts the voters in a round that begins after this call. All calls of one event-loop turn share a round.
   * @param onAnswered called with the number of each round that a majority answered without knowing a later epoch
   * @returns the number of the requested round
   */
  askVoters(onAnswered: (round: number) => void): number {
    return this.#voterRounds.request(onAnswered)
  }

  /**
   * Whether the process has certainly stopped serving: gossip proved its end, it left, or a later process of its node
   * is known.
   */
  isProvenDead(node: NodeIndex): boolean {
    const { topology } = this.#topologyLog
    const record = topology?.nodes[node]
    if (topology === undefined || record === undefined) return false
    const { nodeId, incarnation, state } = record
    if (nodeId === this.#options.nodeId) return incarnation !== this.#incarnation
    const { liveness } = this.#ports
    // A process that has left answers no more requests: see NodeCore.leave.
    if (liveness.isProvenDead(nodeId, incarnation) || liveness.verdict(nodeId, incarnation) === 'left')
      return true
    return (
      state === 'gone' && topology.nodes.some((other) => other.nodeId === nodeId && other.state !== 'gone')
    )
  }

  isStopping(node: NodeIndex): boolean {
    return this.#phases.isStopping(this.topology?.nodes[node])
  }

  /** The next topology that this node has voted for. It may not be committed yet. */
  acceptedRecord(): Topology | undefined {
    return this.#consensus?.acceptedRecord
  }

  acceptedChanges(): readonly TopologyChange[] {
    return this.#consensus?.acceptedChanges ?? []
  }

  /** @throws CacheError if the disk would not take a record of this size now */
  async checkDisk(topology: Topology): Promise<void> {
    await this.#store?.tryWriting(encodeTopology(topology, 'node'))
  }

  refused(nodeId: string, reason: string): void {
    this.#ports.refused(nodeId, reason)
  }

  /** This process has loaded these partitions from its snapshots. Notifies all nodes. */
  announceLoaded(partitions: readonly LoadedPosition[]): void {
    this.#loadedPositions = partitions
    this.copyPositions.recordReport(this.#options.nodeId, this.#incarnation, partitions)
    this.#links.sendToAll({ kind: 'loadedPositions', partitions })
    this.#ticker.tickSoon()
  }

  /** Proposes a change without waiting. A later topology shows the result. */
  propose(change: TopologyChange): void {
    this.#proposals.propose(change)
    this.#ticker.wake()
  }

  /** Resolves with the result of the proposal. */
  submit(change: TopologyChange): Promise<ProposalEnd> {
    return new Promise((resolve) => {
      if (!this.#proposals.propose(change, resolve))
        resolve({ kind: 'refused', reason: 'too many proposals are pending' })
      this.#ticker.wake()
    })
  }

  /** Called when the node at the address opens any stream to this node, which shows that it can be dialled now. */
  peerIsReachable(address: string): void {
    this.#links.peerIsReachable(address)
  }

  /** Returns the running member that a process without a cluster would displace. */
  namesakeOf(hello: PeerHello): NodeRecord | undefined {
    return runningNamesake(
      hello,
      this.topology,
      this.#ports.liveness,
      (member) => this.diskOf(member) !== undefined,
    )
  }

  /** Accepts a control stream of another node, after its PEER_HELLO was validated. */
  accept(stream: FrameStream, hello: PeerHello): FrameHandler {
    const session = new ControlSession(stream, hello, this)
    this.#sessions.add(session)
    return session
  }

  /** Called when the node stops, so that it does not ask to be readmitted. */
  leave(): void {
    this.#joins.leave()
  }

  close(): void {
    this.#closed = true
    this.calls.close()
    this.#proposals.close()
    this.#voterRounds.close()
    this.#feed.close()
    this.#ticker.close()
    this.#consensus?.close()
    this.#links.close()
  }

  // Events of the links.

  checkPeer({ address }: ControlLink, peer: PeerWelcome): void {
    const { topology } = this.#topologyLog
    if (this.lineage.handlePeerLineage(peer.nodeId, peer.clusterId))
      throw new CacheError('UNAVAILABLE', `a forced recovery has parted this node from ${peer.nodeId}`)
    if (topology !== undefined) requireLevel(levelOf(topology), peer.levels ?? SUPPORTED_LEVELS, peer.nodeId)
    if (peer.clusterId === '' && isOutsider(peer, topology)) throw noClusterYet(peer)
    if (peer.nodeId !== this.#options.nodeId) return
    // An outdated DNS answer can lead the name of another node to this one. The link has to keep trying.
    const owner = [...(topology?.nodes ?? []), ...this.#options.nodes].find(
      (node) => node.address === address && node.nodeId !== peer.nodeId,
    )
    if (owner !== undefined)
      throw new CacheError(
        'UNAVAILABLE',
        `${address} is node ${peer.nodeId}, not ${owner.nodeId}: check the DNS records and the addresses in cluster.yaml`,
      )
  }

  onLinkOpened(link: ControlLink, peer: PeerWelcome): void {
    if (peer.nodeId === this.#options.nodeId) {
      // A list of seeds may contain this node itself.
      this.#links.drop(link)
      return
    }
    const ownClusterId = this.identity.clusterId()
    if (ownClusterId !== '' && peer.clusterId !== '' && peer.clusterId !== ownClusterId) {
      link.hangUp(`${peer.nodeId} belongs to cluster ${peer.clusterId}, this node to ${ownClusterId}`)
      return
    }
    this.#claims.recordVoterEpoch(peer, peer.epoch)
    if (peer.epoch > this.epoch) this.#feed.fetch(link)
    else if (this.#topologyLog.topology === undefined && peer.clusterId === '')
      this.#performBootstrapEffect(this.#bootstrap?.onConnected(peer.nodeId, peer))
    if (this.#loadedPositions !== undefined)
      link.send({ kind: 'loadedPositions', partitions: this.#loadedPositions })
    // A running proposal may be waiting for this voter, so send the voter its message again.
    if (this.#consensus !== undefined && peer.epoch === this.epoch)
      this.#consensus.repeat(voterName(peer.nodeId, peer.diskId))
    this.#contactSoon()
  }

  onReply(link: ControlLink, message: ControlMessage): void {
    this.#dispatcher?.onReply(link, message)
  }

  onLinkLost(link: ControlLink, error: CacheError | undefined, peer: PeerWelcome | undefined): void {
    if (peer !== undefined) this.#bootstrap?.onDisconnected(peer.nodeId)
    this.calls.onLinkLost(link)
    this.#ticker.wake()
    const nodeId =
      peer?.nodeId ??
      this.#topologyLog.topology?.nodes.find((node) => node.address === link.address && node.state !== 'gone')
        ?.nodeId
    if (nodeId !== undefined) this.#ports.streamLost(nodeId, error)
  }

  // Requests of other nodes on their streams.

  onRequest(session: ControlSession, message: ControlMessage): void {
    if (message.kind === 'fetch' || !isOutsider(session.peer, this.topology))
      this.#dispatcher?.onRequest(session, message)
    // A newcomer reports its empty disk before it has the topology, and again on its next stream.
    else if (message.kind !== 'loadedPositions') throw noClusterYet(session.peer)
  }

  onSessionClosed(session: ControlSession): void {
    this.#sessions.delete(session)
  }

  #onStoreOpened(store: ConsensusStore): void {
    const { options, ports } = { options: this.#options, ports: this.#ports }
    this.#store = store
    const storedTopology = store.kept.topology
    if (storedTopology !== undefined) {
      try {
        requireLevel(levelOf(storedTopology), ownLevels(this.#options), options.nodeId)
      } catch (error) {
        ports.failed(toCacheError(error))
        return
      }
      if (storedTopology.clusterName !== options.clusterName) {
        ports.failed(
          new CacheError(
            'CONFIGURATION',
            `the data directory belongs to the cluster ${storedTopology.clusterName}, not ${options.clusterName}: name another directory`,
          ),
        )
        return
      }
      this.#topologyLog.replace(storedTopology)
    }
    const self = { incarnation: this.#incarnation, diskId: store.diskId, levels: ownLevels(options) }
    this.#bootstrap = new Bootstrap(options, self, ports.random, ports.clock)
    this.#consensus = new TopologyConsensus(options.nodeId, this.#incarnation, {
      ...ports,
      store,
      topologyLog: this.#topologyLog,
      send: (voter, message) => this.#links.sendToVoter(voter, message),
      decided: (slot, value) => this.#feed.publishDecision(slot, value, this.#sessions),
    })
    this.#dispatcher = new ControlDispatcher({
      topologyLog: this.#topologyLog,
      consensus: this.#consensus,
      bootstrap: this.#bootstrap,
      feed: this.#feed,
      claims: this.#claims,
      votes: new VoteChecks({ ...ports, topologyLog: this.#topologyLog }),
      links: this.#links,
      voterRounds: this.#voterRounds,
      calls: this.calls,
      copyPositions: this.copyPositions,
      decide: (changes) => this.#startConsensus(changes),
      perform: (effect) => this.#performBootstrapEffect(effect),
    })
    this.#ticker.start()
    if (storedTopology === undefined) {
      this.#links.update(this.#topologyLog.topology, this.self >= 0)
      this.#performBootstrapEffect(this.#bootstrap.start())
    } else {
      ports.log.info('resuming from the stored topology', {
        clusterId: storedTopology.clusterId,
        epoch: storedTopology.epoch,
      })
      this.#onTopologyAdopted(true)
    }
  }

  /**
   * Sends the message of a round of voter contact. If this node is not a member or answers are overdue, it asks all
   * nodes, because the voters may have changed.
   */
  #sendContact(message: ControlMessage): void {
    const { topology, self } = this
    if (topology === undefined) return
    const rounds = this.#voterRounds
    const { clock, liveness, isIdle } = this.#ports
    const links = [...this.#links.all()]
    const recipients =
      self < 0 || rounds.isOverdue(clock.monotonicMs())
        ? links
        : contactedLinks(links, {
            voters: topology.voters,
            ownVote: this.#consensus?.canPersistVotes === true ? this.#consensus.voter : undefined,
            liveness,
            rotation:
              isIdle?.() === true && rounds.answered === rounds.begun - 1 ? self + rounds.begun : undefined,
          })
    for (const link of recipients) link.send(message)
  }

  #contactSoon(): void {
    this.#voterRounds.makeDue()
    this.#ticker.tickSoon()
  }

  /** The feature levels a process announced on this node's stream to it. */
  #levelsOf({ nodeId, incarnation }: ProcessName): LevelRange | undefined {
    if (nodeId === this.#options.nodeId)
      return incarnation === this.#incarnation ? ownLevels(this.#options) : undefined
    const peer = this.#links.to(nodeId)?.peer
    return peer?.incarnation === incarnation ? peer.levels : undefined
  }

  #performBootstrapEffect(effect: BootstrapEffect | undefined): void {
    if (effect === undefined) return
    const { topology } = effect
    if (effect.kind === 'propose') {
      const message = { kind: 'found', topology: encodeTopology(topology, 'node') } as const
      this.#links.sendToAll(message)
      return
    }
    this.#feed.learnRecord(topology, true)
  }

  /** The topology log has advanced: updates everything that depends on it. */
  #onTopologyAdopted(isStored: boolean): void {
    const { topology, last } = this.#topologyLog
    if (topology === undefined) return
    const { log } = this.#ports
    this.#bootstrap?.stop()
    if (!isStored) {
      const encode = (): Uint8Array => this.#topologyLog.encoded
      // Changes of settings are synced to disk even on a node that has not voted for them, because that node may be the
      // only survivor of a power loss. The stored feature level decides whether the next start trusts the snapshots (R178).
      const sync =
        last === undefined || last.changes.some((one) => isSetting(one) || one.kind === 'LevelRaised')
      this.#store?.saveRecord(topology, encode, { sync }).catch((error: unknown) => {
        log.error('the topology could not be stored', { reason: toCacheError(error).message })
      })
    }
    const isFirst = this.#adoptedMs === undefined
    this.#adoptedMs = this.#ports.clock.monotonicMs()
    const { self } = this
    if (self >= 0) this.#admittedMs ??= this.#adoptedMs
    if (this.#joins.updateMembership(self)) log.error('this process was removed from the cluster')
    const { clusterId, epoch } = topology
    const details = { clusterId, epoch, changes: last?.changes.map((change) => change.kind) }
    // While data moves, there are several commits per second.
    if (last?.changes.every(isMoveStep) === true) log.debug('topology', details)
    else log.info('topology', details)
    if (topology.recovery !== this.#lastRecoveryId) this.#resetAfterRecovery()
    this.#lastRecoveryId = topology.recovery
    if (isFirst) this.#links.renew((peer) => self < 0 || (peer !== undefined && isOutsider(peer, topology)))
    this.#links.update(this.#topologyLog.topology, this.self >= 0)
    this.#proposals.onTopology(topology, last?.changes)
    this.#consensus?.adopted()
    this.#claims.onTopology()
    this.copyPositions.dropDeparted(topology)
    this.#ticker.tickSoon()
    try {
      this.#ports.adopted(topology, self)
      this.#voterRounds.review()
    } catch (error) {
      // An error while applying the topology must not keep the cluster from agreeing on the next one.
      log.error('the topology could not be applied', {
        epoch: topology.epoch,
        reason: String(error),
        stack: stackOf(error),
      })
    }
  }

  /**
   * Drops all proposals and streams from before a forced recovery, so that they cannot change the new topology. For
   * example, a pending join request could bring a lost node back.
   */
  #resetAfterRecovery(): void {
    this.#proposals.drop(() => true)
    this.#consensus?.dropAgenda()
    for (const link of [...this.#links.all()]) link.hangUp('the cluster was recovered by force')
    this.#ports.lineageChanged()
  }

  /** How long the ticker may sleep until the next round of voter contact, or undefined if other work may be due. */
  #idleDelayMs(): number | undefined {
    const nowMs = this.#ports.clock.monotonicMs()
    return this.#isQuiet(nowMs) ? Math.max(1, this.#voterRounds.dueMs - nowMs) : undefined
  }

  /**
   * Whether all nodes are alive, no proposal is pending, and nothing has changed for a while. Any later event wakes the
   * ticker.
   */
  #isQuiet(nowMs: number): boolean {
    const { topology } = this.#topologyLog
    if (topology?.nodes[this.self]?.state !== 'active' || !this.#proposals.isEmpty) return false
    if (nowMs - (this.#adoptedMs ?? 0) < QUIET_AFTER_MS || this.#voterRounds.isOverdue(nowMs)) return false
    return topology.nodes.every(
      ({ nodeId, incarnation, state }) =>
        state === 'gone' ||
        (state === 'active' &&
          this.#ports.liveness.verdict(nodeId, incarnation) === 'alive' &&
          !this.#phases.isStopping({ nodeId, incarnation })),
    )
  }

  #tick(): void {
    if (this.#closed) return
    this.#claims.decide()
    const { topology } = this.#topologyLog
    if (topology === undefined) return
    const nowMs = this.#ports.clock.monotonicMs()
    this.#voterRounds.tick(topology, nowMs)
    if (this.#ports.mayJoin?.() !== false) {
      const request = this.#joins.request(topology, this.self, this.diskId, nowMs)
      if (request !== undefined) this.#proposals.propose(request)
    }
    this.#reportDeaths()
    for (const change of this.#returnWaits.changes(topology, nowMs)) this.#proposals.propose(change)
    this.#tasks.observe(topology)
    if (this.coordinator === this.#options.nodeId) {
      for (const change of this.#tasks.changes(topology)) this.#proposals.propose(change)
    }
    this.#proposals.flush()
  }

  #startConsensus(changes: readonly TopologyChange[]): void {
    const approved = changes.filter((change) => this.#failures.approves(change))
    if (approved.length > 0) this.#consensus?.propose(approved)
  }

  #reportDeaths(): void {
    const { topology } = this.#topologyLog
    if (topology === undefined) return
    const nowMs = this.#ports.clock.monotonicMs()
    this.#failures.observe(this.#voterRounds.contactMs, nowMs)
    const reports = this.#failures.reports(topology, this.self, nowMs)
    // Withdraw pending reports of failures that no longer hold, for example because the node has refuted its death.
    this.#proposals.drop(
      (change) =>
        change.kind === 'NodeFailed' &&
        !reports.some(
          (report) =>
            report.kind === 'NodeFailed' &&
            report.process.nodeId === change.process.nodeId &&
            report.process.incarnation === change.process.incarnation,
        ),
    )
    for (const report of reports) this.#proposals.propose(report)
  }
}

/** The index of a process in the topology, or −1. Without an incarnation, any process of the node matches. */
function nodeIndexOf(
  topology: Topology | undefined,
  nodeId: string,
  incarnation: string | undefined,
): NodeIndex {
  if (topology === undefined) return -1
  return topology.nodes.findIndex(
    (node) =>
      node.nodeId === nodeId &&
      (incarnation === undefined || node.incarnation === incarnation) &&
      node.state !== 'gone',
  )
}

function stackOf(error: unknown): string | undefined {
  return error instanceof Error ? error.stack : undefined
}
