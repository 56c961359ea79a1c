/**
 * Routes each operation to a node by the topology, and retries or rejects those that fail.
 *
 * The topology arrives with the first contact and is pushed when it changes. The first topology fixes the cluster's id:
 * nodes of another cluster are refused, unless the client switches to that cluster (cluster-switch.ts). Each node has
 * one link (link-table.ts).
 *
 * The topology names each node with its incarnation, which identifies one run of its process. A restarted node has no
 * role until a topology names its new process. Until then it receives only operations addressed to it by name.
 */

import type { ByteReader } from '../../kernel/bytes.ts'
import { CacheError, type ErrorCode, toCacheError } from '../../kernel/errors.ts'
import type { Random } from '../../kernel/random.ts'
import { type BrokenRules, keeps } from '../../kernel/rule-switch.ts'
import type { Scheduler } from '../../kernel/scheduler.ts'
import { disproves, readPartitionChanges } from '../../topology/partition-changes.ts'
import { NO_RING, type NodeRecord, type Topology } from '../../topology/topology.ts'
import type { Welcome } from '../../wire/handshake.ts'
import { isOfPrimary, ReadCode } from '../../wire/operations.ts'
import { finalError } from '../calls/final-error.ts'
import { type Call, type FailureStage, reserve } from '../calls/pending.ts'
import { defaultRetryPolicy, isTransient, type RetryPolicy, RetryQueue } from '../calls/retry.ts'
import { type RegionHandle, Target } from '../calls/target.ts'
import { CallOrder, type QueuedCall } from '../order/call-order.ts'
import type { OrderedCall, PendingOperation } from '../order/pending-operation.ts'
import type { UnconfirmedWrite } from '../order/unconfirmed-writes.ts'
import { ClusterSwitch } from './cluster-switch.ts'
import type { ConnectionStatus } from './connection-status.ts'
import type { DirectReads } from './direct-reads.ts'
import { LinkTable, noPrimary } from './link-table.ts'
import { type LinkOptions, NodeLink } from './node-link.ts'
import { exceedsTimeout, Reachability, TAKEOVER_MS_MAX } from './reachability.ts'
import { Refusals } from './refusals.ts'
import { TopologyCache } from './topology-cache.ts'
import type { TurnClock } from './turn-clock.ts'

export interface RouterOptions extends LinkOptions {
  readonly clock: TurnClock
  readonly scheduler: Scheduler
  readonly random: Random
  readonly retry: RetryPolicy | undefined
  /** Milliseconds since the Unix epoch. */
  wallMs(): number
  readonly status: ConnectionStatus
  readonly adoptsNewCluster: boolean
  /** The client has switched to a new cluster, so all state that came from the old cluster is invalid. */
  clusterReplaced(): void
  /** An operation has failed for good. */
  countError(code: ErrorCode): void
  /** Answers reads without a link, if a node runs in this process. */
  readonly direct?: DirectReads | undefined
  readonly brokenRules?: BrokenRules | undefined
}

/** What subscriptions need to know of the connections. */
export interface RouterListener {
  /** A newer topology was adopted. */
  topologyChanged(): void
  /** The operations stream to a node has ended, and with it all that the node does for this client. */
  streamLost(link: NodeLink): void
  messages(r: ByteReader): void
}

const EMPTY: Topology = {
  clusterId: '' as Topology['clusterId'],
  clusterName: '',
  epoch: 0 as Topology['epoch'],
  hashKey: undefined,
  nodes: [],
  voters: [],
  ring: NO_RING,
  groups: [],
  regions: [],
  nextRegionId: 0,
  partitions: [],
}

export class Router {
  /** Set once the client has subscribed to something. */
  listener: RouterListener | undefined
  readonly order: CallOrder
  readonly #options: RouterOptions
  readonly #target = new Target(EMPTY)
  readonly #retries: RetryQueue
  readonly #retry: RetryPolicy
  #clientId: string | undefined
  readonly #links = new LinkTable((address) => this.#createLink(address))
  readonly #clusterSwitch: ClusterSwitch
  /** The link to each partition's primary, indexed by partition. */
  #primaries: (NodeLink | undefined)[] = []
  readonly #topologyCache = new TopologyCache()
  readonly #reachability: Reachability
  readonly #refusals: Refusals
  /** When the topology last changed. */
  #adoptedMs = 0
  #rotation = 0
  #closed = false
  #onContact: ((error: CacheError | undefined, address: string) => void) | undefined

  constructor(options: RouterOptions) {
    this.#options = options
    this.#retry = options.retry ?? defaultRetryPolicy(options.random)
    this.#retries = new RetryQueue(options.scheduler, (call, slot) => this.#submitAgain(call, slot))
    this.order = new CallOrder({
      ...options.ports,
      brokenRules: options.brokenRules,
      readKindOf: ({ readKind, region }) =>
        readKindOf(readKind, this.topology.regions.find(({ name }) => name === region.name)?.read),
      resume: (call, slot) => this.#submitAgain(call, slot),
      fail: (call, slot, error) => this.failed(call, slot, error, 'unsent'),
    })
    this.#clusterSwitch = new ClusterSwitch(options, this.#links)
    this.#refusals = new Refusals(options.scheduler)
    this.#reachability = new Reachability({
      clock: options.clock,
      scheduler: options.scheduler,
      wallMs: () => options.wallMs(),
      timeoutMs: options.timeoutMs,
      status: options.status,
      nodes: () => (this.hasTopology ? this.nodes : this.#links.all),
      primaries: () => this.#primaries,
    })
  }

  get topology(): Topology {
    return this.#target.topology
  }

  get hasTopology(): boolean {
    return this.topology.epoch > 0
  }

  /** One link per node of the cluster, in the topology's order. */
  get nodes(): readonly NodeLink[] {
    return this.#links.ofNodes.filter((link) => link !== undefined)
  }

  /** The link to the primary of a partition, if it has one. */
  primaryOf(partition: number): NodeLink | undefined {
    return this.#primaries[partition]
  }

  /** The link to a node by its configured name. */
  link(nodeId: string): NodeLink | undefined {
    return this.#links.ofNodes.find((link) => link?.name === nodeId)
  }

  /**
   * Opens links to these addresses. `onContact` is called with each failure, and without an error once a topology is
   * known.
   */
  start(
    addresses: readonly string[],
    onContact: (error: CacheError | undefined, address: string) => void,
  ): void {
    this.#onContact = onContact
    this.#links.given = addresses
    for (const address of addresses) this.#links.to(address).operations.connect()
    this.#reachability.watch()
  }

  /** Whether a node answers at this address, even if it has no topology yet. */
  isGreeted(address: string): boolean {
    return this.#links.all.some((link) => link.address === address && link.operations.isReady)
  }

  /** Sends the operation, unless the cluster is unreachable. Errors are reported to the call. */
  submit(call: Call, slot: number): void {
    const { near } = this.#options
    if (near !== undefined && call.isWrite) call.forget?.(near, slot, undefined)
    if (this.#reachability.isAlert) {
      const refusal = this.#reachability.admit(call.deadlineMs)
      if (refusal !== undefined) {
        this.#refuse(call, slot, refusal)
        return
      }
    }
    this.#send(call, slot, true)
  }

  /**
   * Answers a `get` without options from a node in this process. Returns undefined if the call must be submitted
   * instead.
   */
  getNow(region: RegionHandle, key: string, readKind: number): Promise<unknown> | undefined {
    const { direct } = this.#options
    if (direct === undefined || this.#reachability.isAlert || this.order.reservingWrites > 0) return undefined
    return direct.get(region, key, readKind, this.#target)
  }

  #send(call: QueuedCall, slot: number, isNew: boolean): void {
    const target = this.#target
    try {
      if (isNew) call.enqueue?.(this.order, slot)
      call.locate(slot, target)
      if (call.located !== undefined) {
        call.located()
        return
      }
      const { order } = this
      if (isNew && order.reservingWrites === 0 && this.#options.direct?.answer(call, slot, target) === true)
        return
      const readKind = readKindOf(call.readKind, target.regionRead)
      const link = call.link ?? this.#choose(target, readKind)
      if (this.#reachability.isAlert) this.#reachability.require(link, call.deadlineMs, isNew)
      const pending = call.pendingOf?.(slot)
      // A link that is down throws at once, which is better than holding the operation behind earlier calls.
      if (
        pending === undefined ||
        link.isDown ||
        order.admits(pending, readKind, link, target.partitionEpoch)
      )
        link.submit(call, slot, target)
    } catch (error) {
      const reason = toCacheError(error)
      // Before the first contact no region is known.
      const isEarly = reason.code === 'UNKNOWN_REGION' && !this.hasTopology
      const isLast = isNew && isTransient(reason) && this.#reachability.isLastAttempt(call.deadlineMs, true)
      if (isLast || (isNew && this.#shouldFailFast(call, reason, 'unsent'))) this.#refuse(call, slot, reason)
      else this.failed(call, slot, isEarly ? this.#reachability.error : reason, 'unsent')
    }
  }

  /**
   * Whether the nodes that the call needs have been unavailable for so long that retrying until its timeout is
   * pointless.
   */
  #shouldFailFast(call: Call, { code, node }: CacheError, stage: FailureStage): boolean {
    if (code !== 'UNAVAILABLE' && (code !== 'NO_ROLE' || stage === 'answered')) return false
    const nowMs = this.#options.clock.nowMs()
    const { timeoutMs } = this.#options
    const link = node === undefined ? undefined : this.link(node)
    // A cluster that has just returned or changed is about to serve its keys again.
    const changedMs = Math.max(this.#adoptedMs, this.#reachability.returnedMs)
    let awayMs = nowMs - Math.max(changedMs, link?.unansweredSinceMs ?? 0)
    // An isolated node does answer, but refuses everything, so its outage counts from its first refusal.
    if (stage === 'answered') awayMs = link?.refused() ?? 0
    return (
      awayMs >= Math.max(TAKEOVER_MS_MAX, timeoutMs) && !exceedsTimeout(call.deadlineMs - nowMs, timeoutMs)
    )
  }

  failed(call: OrderedCall, slot: number, error: CacheError, stage: FailureStage): void {
    if (call.isSettled(slot)) return
    if (stage === 'lost' || error.code === 'OUTCOME_UNKNOWN') call.lost(slot)
    const pending = call.pendingOf?.(slot)
    if (stage === 'lost') this.#recordUnconfirmed(pending)
    if (isTransient(error) && !this.#closed && this.#retryLater(call, slot, error, stage)) return
    const explained =
      error.code === 'TIMEOUT' && pending !== undefined ? this.order.explainTimeout(pending) : undefined
    this.#reject(call, slot, finalError(call, slot, explained ?? error, stage))
  }

  /** Tells all links that the client's authentication token has changed, or that it no longer has a valid one. */
  renew(): void {
    const { current } = this.#options.credentials
    const token = typeof current === 'string' ? current : undefined
    for (const link of this.#links.all) link.renew(token)
  }

  /** Abandons every operation of this call. */
  abandon(call: Call, error: CacheError): void {
    for (const link of this.#links.all) link.abandon(call, error)
  }

  close(): void {
    if (this.#closed) return
    this.#closed = true
    const error = new CacheError('CLOSED', 'the client was closed')
    this.#reachability.close(error)
    for (const { call, slot } of [...this.#retries.takeAll(), ...this.order.takeAll()]) {
      this.#options.ports.budget.count--
      this.failed(call, slot, error, 'unsent')
    }
    this.#links.clear(error)
  }

  /**
   * Records a write whose last attempt got no answer. The node may still apply it, so later writes of the key must
   * wait.
   */
  #recordUnconfirmed(operation: PendingOperation | undefined): void {
    if (operation?.access === 'write' && !this.#isRuledOut(operation)) this.order.unconfirmed.add(operation)
  }

  /** Whether the present topology keeps this attempt of a write from taking effect later. */
  readonly #isRuledOut = ({
    link,
    partition,
    partitionEpoch,
  }: PendingOperation | UnconfirmedWrite): boolean =>
    this.#primaries[partition] !== link ||
    this.topology.partitions[partition]?.partitionEpoch !== partitionEpoch

  #refuse(call: Call, slot: number, error: CacheError): void {
    this.#options.countError(error.code)
    this.#refusals.refuse(call, slot, this.#links.explain(error, this.topology))
  }

  #reject(call: Call, slot: number, error: CacheError): void {
    this.#options.countError(error.code)
    call.reject(slot, this.#links.explain(error, this.topology))
  }

  #retryLater(call: Call, slot: number, error: CacheError, stage: FailureStage): boolean {
    // A node requested by name has no substitute. A full local queue is not worth a retry.
    if (call.link?.isDown === true) return false
    if (error.code === 'OVERLOADED' && error.node === undefined) return false
    const nowMs = this.#options.clock.nowMs()
    const attempt = call.nextAttempt(slot)
    if (attempt === 1 && stage === 'answered' && this.#shouldFailFast(call, error, stage)) return false
    if (this.#reachability.isLastAttempt(call.deadlineMs, attempt === 1)) return false
    const delayMs = this.#delayMs(attempt, error)
    if (delayMs === false || !(delayMs >= 0) || nowMs + delayMs >= call.deadlineMs) return false
    const { budget } = this.#options.ports
    if (budget.count >= budget.max) return false
    reserve(budget)
    this.#retries.add(call, slot, nowMs, delayMs, error)
    return true
  }

  /** The retry policy's answer. A custom policy that throws counts as giving up, so that the call always settles. */
  #delayMs(attempt: number, error: CacheError): number | false {
    try {
      return this.#retry(attempt, error)
    } catch {
      return false
    }
  }

  /** @param ended if given, a write that may have been applied fails with this error instead of being sent again */
  #submitAgain(call: Call, slot: number, ended?: CacheError): void {
    this.#options.ports.budget.count--
    if (call.isSettled(slot)) return
    const isEnded = ended !== undefined && call.isWrite && call.wasLost(slot)
    const refusal = isEnded ? ended : this.#reachability.admitAgain(call.deadlineMs)
    if (refusal === undefined) this.#send(call, slot, false)
    else this.#reject(call, slot, finalError(call, slot, refusal, 'unsent'))
  }

  #choose(target: Target, readKind: number): NodeLink {
    const { topology } = target
    const primary = this.#primaries[target.partition]
    if (primary === undefined) {
      if (this.#closed) throw new CacheError('CLOSED', 'the client was closed')
      throw noPrimary(topology, target.partition)
    }
    if (isOfPrimary(readKind)) return withRole(primary)
    const inSync = topology.partitions[target.partition]?.inSync ?? []
    if (readKind === ReadCode.replica)
      return this.#anyOf(inSync.length > 1 ? inSync.slice(1) : inSync) ?? withRole(primary)
    return this.#nearestOf(inSync) ?? withRole(primary)
  }

  /** Round-robin over the nodes, connected ones first. */
  #anyOf(indexes: readonly number[]): NodeLink | undefined {
    const first = this.#rotation++
    let fallback: NodeLink | undefined
    for (let i = 0; i < indexes.length; i++) {
      const link = this.#links.ofNodes[indexes[(first + i) % indexes.length] as number]
      if (link?.hasRole !== true) continue
      if (link.operations.isReady) return link
      if (link.operations.downError === undefined) fallback ??= link
    }
    return fallback
  }

  #nearestOf(indexes: readonly number[]): NodeLink | undefined {
    let best = this.#anyOf(indexes)
    if (best === undefined || !best.operations.isReady) return best
    for (const index of indexes) {
      const link = this.#links.ofNodes[index]
      if (link?.hasRole !== true || !link.operations.isReady) continue
      // Smaller differences are noise; round-robin decides then.
      if (link.operations.batcher.inFlight.latencyMs < best.operations.batcher.inFlight.latencyMs * 0.75)
        best = link
    }
    return best
  }

  #createLink(address: string): NodeLink {
    return new NodeLink(address, this.#options, {
      clusterId: (link, lane) =>
        lane === 'operations' && this.#clusterSwitch.isForeign(link) ? '' : this.topology.clusterId,
      clientId: (session) => {
        this.#clientId ??= session
        return this.#clientId
      },
      wrongCluster: (from, error) => this.#clusterSwitch.refused(from, error),
      welcomed: (from, welcome) => this.#welcomed(from, welcome),
      topology: (from, bytes) => this.#onTopology(from, from.name, this.#topologyCache.decode(bytes)),
      topologyChange: (from, r) =>
        this.#onTopology(from, from.name, readPartitionChanges(r, this.topology, 'client')),
      refusing: (from) => (from.isPresent ? this.#reachability.answered() : undefined),
      failed: (call, slot, error, stage) => this.failed(call, slot, error, stage),
      answeredLate: (ring, requestId) => this.order.unconfirmed.end(ring, requestId, true),
      replaced: (ring) => this.order.unconfirmed.endAll(ring),
      messages: (r) => this.listener?.messages(r),
      lost: (from, error) => {
        this.listener?.streamLost(from)
        this.#reachability.lost()
        this.#onContact?.(error, from.address)
        this.#relink()
      },
    })
  }

  #welcomed(link: NodeLink, welcome: Welcome): void {
    if (welcome.topology.length > 0) {
      this.#onTopology(link, welcome.nodeId, this.#topologyCache.decode(welcome.topology))
      return
    }
    this.#clusterSwitch.starting(link)
    // A node without a topology may still receive one that names it. It answers NOT_READY until then.
    link.hasRole = true
    this.#reportContact()
  }

  /** Handles the topology that a node sent. */
  #onTopology(link: NodeLink, nodeId: string, topology: Topology): void {
    if (this.hasTopology && topology.clusterId !== this.topology.clusterId) {
      this.#clusterSwitch.admit(link, topology, this.topology)
      this.#replaceCluster(topology)
      return
    }
    this.#clusterSwitch.confirmed(link)
    const isNewlyIdentified = link.answersAs === undefined && link.operations.isOpen
    link.name = nodeId
    if (isNewlyIdentified) link.answersAs = nodeId
    this.#adopt(topology)
    if (isNewlyIdentified) this.#relink()
    this.#updateRole(link)
    // A cluster that restarted as a whole has no roles at first, and serves nothing.
    if (!link.hasRole || !this.#links.ofNodes.includes(link)) return
    link.present()
    this.#reachability.answered()
  }

  /**
   * Starts over with new links, so that nothing that was encoded for the old cluster is sent. A write that the old
   * cluster may have applied is not repeated: the new cluster does not know its operation id, but may have restored its
   * result from a backup.
   */
  #replaceCluster(topology: Topology): void {
    const error = new CacheError('UNAVAILABLE', 'the cluster was created anew')
    this.#links.clear(error)
    this.#links.ofNodes = []
    this.#primaries = []
    this.#setTopology(topology, EMPTY)
    this.#options.clusterReplaced()
    for (const { call, slot } of [...this.#retries.takeAll(), ...this.order.takeAll()])
      this.#submitAgain(call, slot, error)
    this.listener?.topologyChanged()
  }

  /**
   * Reassigns links to nodes after a link was lost or has identified its node, since another link may now be the better
   * one.
   */
  #relink(): void {
    if (!this.hasTopology || this.#closed) return
    const { topology } = this
    if (this.#links.assign(topology.nodes)) {
      const replaced = new Set<NodeLink>()
      this.#updatePrimaries(topology, replaced)
      this.order.unconfirmed.endWhere(this.#isRuledOut)
      for (const link of replaced) this.#moveUnanswered(link)
      for (const link of this.nodes) link.operations.connect()
      this.#retries.topologyChanged()
      this.listener?.topologyChanged()
    }
    this.#links.explore(topology.nodes)
    this.#reportContact()
  }

  /** Reports the first contact, but only after every address was tried, so that the first calls find working links. */
  #reportContact(): void {
    if (this.#onContact === undefined || !this.hasTopology || this.#links.isExploring) return
    this.#onContact(undefined, '')
    this.#onContact = undefined
  }

  /**
   * Checks whether the process behind a link is the one in the topology, which may still list earlier processes of the
   * node.
   */
  #updateRole(link: NodeLink): void {
    const { nodes } = this.topology
    const isNamed = (node: NodeRecord, index: number): boolean =>
      this.#links.ofNodes[index] === link && node.incarnation === link.incarnation
    link.hasRole = link.incarnation === '' || !this.#links.ofNodes.includes(link) || nodes.some(isNamed)
  }

  #adopt(topology: Topology): void {
    const former = this.topology
    if (topology === former || this.#closed) return
    // A topology that disproves the current one is adopted even if its epoch is not higher. `mayGoBack` is false only
    // in tests that break this rule.
    const mayGoBack = keeps(this.#options.brokenRules, 'client-drops-disproved-record')
    if (topology.epoch <= former.epoch && !(mayGoBack && disproves(topology, former))) return
    this.#setTopology(topology, former)
    this.#retries.topologyChanged()
    this.listener?.topologyChanged()
    this.#reportContact()
  }

  #setTopology(topology: Topology, former: Topology): void {
    this.#target.topology = topology
    this.#adoptedMs = this.#options.clock.nowMs()
    const replaced = new Set<NodeLink>()
    if (topology.nodes === former.nodes) {
      // Most changes concern a few partitions only; the records of the others are the same objects.
      topology.partitions.forEach((partition, p) => {
        if (partition !== former.partitions[p])
          this.#setPrimary(p, this.#links.ofNodes[partition.primary], replaced)
      })
    } else this.#adoptNodes(topology, former.nodes, replaced)
    this.order.unconfirmed.endWhere(this.#isRuledOut)
    if (keeps(this.#options.brokenRules, 'unanswered-calls-move'))
      for (const link of replaced) this.#moveUnanswered(link)
  }

  /** Sets the primary of a partition. @param replaced receives the link to the former primary */
  #setPrimary(partition: number, link: NodeLink | undefined, replaced: Set<NodeLink>): void {
    const before = this.#primaries[partition]
    if (before !== undefined && before !== link) replaced.add(before)
    this.#primaries[partition] = link
  }

  #updatePrimaries({ partitions }: Topology, replaced: Set<NodeLink>): void {
    for (const link of this.nodes) this.#updateRole(link)
    for (const [p, { primary }] of partitions.entries())
      this.#setPrimary(p, this.#links.ofNodes[primary], replaced)
  }

  #adoptNodes(topology: Topology, former: readonly NodeRecord[], replaced: Set<NodeLink>): void {
    this.#links.assign(topology.nodes)
    this.#updatePrimaries(topology, replaced)
    this.#links.explore(topology.nodes)
    topology.nodes.forEach((node, i) => {
      const link = this.#links.ofNodes[i]
      // Unanswered operations move to the nodes that took over.
      if (node.state === 'failed') link?.giveUp(`node ${node.nodeId} was declared dead by the cluster`)
      // Reconnect now, because the node may get partitions back before the next scheduled attempt.
      else if (!former.some((other) => isSameProcess(other, node) && other.state === node.state))
        link?.retryNow()
      link?.operations.connect()
    })
  }

  /**
   * Reroutes the unanswered operations of a former primary to the new primaries. The former primary may hang, or be cut
   * off from its cluster, and never answer. Writes keep their operation ids, so they take effect once (R67).
   */
  #moveUnanswered(link: NodeLink): void {
    for (const { call, slot, wasSent } of link.takeMoved((...one) => !this.#isResponsible(link, ...one))) {
      if (wasSent) call.lost(slot)
      this.#send(call, slot, false)
    }
  }

  /** Whether the node may answer the operation by the present topology. */
  #isResponsible(link: NodeLink, call: Call, slot: number): boolean {
    if (call.link !== undefined || call.isSettled(slot)) return true
    const target = this.#target
    try {
      call.locate(slot, target)
    } catch {
      // The region was dropped. The operation can stay where it is, because the node will refuse it.
      return true
    }
    if (this.#primaries[target.partition] === link) return true
    const members = isOfPrimary(readKindOf(call.readKind, target.regionRead))
      ? []
      : target.topology.partitions[target.partition]?.inSync
    return members?.some((node) => this.#links.ofNodes[node] === link) ?? false
  }
}

function readKindOf(readKind: number, regionRead: Target['regionRead'] = 'primary'): number {
  return readKind === ReadCode.region ? ReadCode[regionRead] : readKind
}

function isSameProcess(a: NodeRecord, b: NodeRecord): boolean {
  return a.nodeId === b.nodeId && a.incarnation === b.incarnation
}

/**
 * @throws CacheError NO_ROLE when the node's process is not the one in the topology, or the reason why it cannot be
 * reached.
 */
function withRole(link: NodeLink): NodeLink {
  if (link.hasRole) return link
  const down = link.operations.downError
  if (down !== undefined) throw down
  throw new CacheError(
    'NO_ROLE',
    `node ${link.name} restarted and holds no replicas: its partitions wait for the cluster to choose other primaries`,
    { node: link.name },
  )
}
