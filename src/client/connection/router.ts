/**
 * Routes each operation to a node by the topology, and retries or rejects those that fail.
 *
 * The topology and the links to the nodes come from cluster-view.ts.
 */

import type { ByteReader } from '../../kernel/bytes.ts'
import { CacheError, type ErrorCode, toCacheError } from '../../kernel/errors.ts'
import type { Random } from '../../kernel/random.ts'
import type { Timer } from '../../kernel/scheduler.ts'
import type { Topology } from '../../topology/topology.ts'
import { needsPrimary, ReadCode } from '../../wire/operations.ts'
import { finalError } from '../calls/final-error.ts'
import { type Call, type FailureStage, type Link, overloadedError, reserve } from '../calls/pending.ts'
import { defaultRetryPolicy, isTransient, type RetryPolicy, RetryQueue } from '../calls/retry.ts'
import type { RegionHandle, Target } from '../calls/target.ts'
import { explainTimeout } from '../order/busy-keys.ts'
import { CallOrder, type QueuedCall } from '../order/call-order.ts'
import type { OrderedCall, PendingOperation } from '../order/pending-operation.ts'
import type { UnconfirmedWrite } from '../order/unconfirmed-writes.ts'
import { ClusterView, type ClusterViewOptions } from './cluster-view.ts'
import type { DirectReads } from './direct-reads.ts'
import { noPrimaryError } from './link-table.ts'
import type { NodeLink } from './node-link.ts'
import { exceedsTimeout, type Reachability, TAKEOVER_MS_MAX } from './reachability.ts'
import { Refusals } from './refusals.ts'

export interface RouterOptions extends ClusterViewOptions {
  readonly random: Random
  readonly retry: RetryPolicy | undefined
  /** The client has switched to a new cluster, so all state that came from the old cluster is invalid. */
  clusterReplaced(): void
  /** An operation has failed for good. */
  countError(code: ErrorCode): void
  /** Answers reads without a link, if a node runs in this process. */
  readonly direct?: DirectReads | undefined
}

/** What subscriptions need to know of the connections. */
export interface RouterListener {
  /** A newer topology was adopted. */
  topologyChanged(): void
  /** The operations stream to a node has ended, so the node has dropped this client's subscriptions. */
  streamLost(link: NodeLink): void
  messages(from: NodeLink, r: ByteReader): void
}

/** Keeps calls from seeing the entries whose removal has failed and is still to be repeated (src/client/removals). */
export interface RemovalGate {
  /** Answers a new read as a miss, if the client owes the delete of its key. Returns whether it did. */
  answerAsMissing(call: Call, slot: number): boolean
  /** Whether the operation has to wait for a repeat. */
  holds(call: OrderedCall, slot: number, partition: number): boolean
  /** Whether an owed removal may concern the key, and is later than the call with this number. */
  hasRemovalAfter(region: RegionHandle, key: string, number: number): boolean
}

/** An operation that waits for the repeat of a removal is routed again at least this often. */
const REPEAT_POLL_MS = 50
/** A former primary may still owe messages and the answers to them. It is given up when it is this late. */
const GRACE_MS = 1000
const OWN_STALL_MS = 100

export class Router {
  /** Set once the client has published or subscribed. */
  listener: RouterListener | undefined
  /** Set while the client owes removals. */
  removalGate: RemovalGate | undefined
  readonly order: CallOrder
  readonly #options: RouterOptions
  readonly #view: ClusterView
  readonly #target: Target
  readonly #reachability: Reachability
  readonly #retries: RetryQueue
  readonly #retryPolicy: RetryPolicy
  readonly #refusals: Refusals
  readonly #graceTimers = new Map<NodeLink, Timer>()
  #roundRobinCounter = 0

  constructor(options: RouterOptions) {
    this.#options = options
    this.#retryPolicy = options.retry ?? defaultRetryPolicy(options.random)
    this.#retries = new RetryQueue(options.scheduler, (call, slot) => this.#submitAgain(call, slot))
    this.order = new CallOrder({
      ...options.ports,
      brokenRules: options.brokenRules,
      readKindOf: ({ readKind, region }) =>
        readKindOf(readKind, this.topology.regions.find(({ name }) => name === region.name)?.read),
      resume: (call, slot) => this.#submitAgain(call, slot),
      fail: (call, slot, error) => this.failed(call, slot, error, 'unsent'),
    })
    this.#refusals = new Refusals(options.scheduler)
    this.#view = new ClusterView(options, {
      operations: {
        failed: (call, slot, error, stage) => this.failed(call, slot, error, stage),
        answeredLate: (ring, requestId) => this.order.unconfirmed.end(ring, requestId, true),
        replaced: (ring) => this.order.unconfirmed.endAll(ring),
        messages: (from, r) => this.listener?.messages(from, r),
      },
      streamLost: (link) => this.listener?.streamLost(link),
      primariesUpdated: () => this.order.unconfirmed.endWhere(this.#isFencedByTopology),
      nodeFailed: (link) =>
        this.#grantGrace(link) || link.giveUp(`node ${link.name} was declared dead by the cluster`),
      primaryReplaced: (former) => this.#moveUnanswered(former, this.#grantGrace(former)),
      topologyChanged: () => {
        this.#retries.topologyChanged()
        this.listener?.topologyChanged()
      },
      clusterReplaced: (error) => this.#onClusterReplaced(error),
    })
    this.#target = this.#view.target
    this.#reachability = this.#view.reachability
  }

  get topology(): Topology {
    return this.#target.topology
  }

  get hasTopology(): boolean {
    return this.#view.hasTopology
  }

  get isClosed(): boolean {
    return this.#view.isClosed
  }

  /** Whether no node has served for so long that calls fail at once. */
  get isClusterAway(): boolean {
    return this.#reachability.isAway
  }

  /** Why no node serves this client. */
  get outageError(): CacheError {
    return this.#reachability.error
  }

  /** One link per node of the cluster, in the topology's order. */
  get nodes(): readonly NodeLink[] {
    return this.#view.nodes
  }

  /** The link to the primary of a partition, if it has one. */
  primaryOf(partition: number): NodeLink | undefined {
    return this.#view.primaries[partition]
  }

  /** The link to a node by its configured name. */
  link(nodeId: string): NodeLink | undefined {
    return this.#view.links.byNodeIndex.find((link) => link?.name === nodeId)
  }

  /**
   * Opens links to these addresses. `onContact` is called with each failure, and without an error once a topology is
   * known.
   */
  start(
    addresses: readonly string[],
    onContact: (error: CacheError | undefined, address: string) => void,
  ): void {
    this.#view.start(addresses, onContact)
  }

  /** Whether a node answers at this address, even if it has no topology yet. */
  isConnectedTo(address: string): boolean {
    return this.#view.links.all.some((link) => link.address === address && link.operations.isReady)
  }

  /** Sends the operation, unless the cluster is unreachable. Errors are reported to the call. */
  submit(call: Call, slot: number): void {
    const { near } = this.#options
    if (near !== undefined && call.isWrite) call.forget?.(near, slot, undefined)
    if (this.removalGate?.answerAsMissing(call, slot) === true) return
    if (this.#reachability.needsAdmission) {
      const refusal = this.#reachability.admit(call.deadlineMs)
      if (refusal !== undefined) {
        this.#rejectUnsent(call, slot, refusal)
        return
      }
    }
    this.#send(call, slot, true)
  }

  /**
   * Answers a `get` without options from a node in this process. Returns undefined if the call must be submitted
   * instead.
   */
  tryDirectGet(region: RegionHandle, key: string, readKind: number): Promise<unknown> | undefined {
    const { direct } = this.#options
    if (direct === undefined || this.#reachability.needsAdmission || this.order.writeReservationCount > 0)
      return undefined
    return this.removalGate === undefined ? direct.get(region, key, readKind, this.#target) : undefined
  }

  /** Routes the operations again that wait for another primary or for the repeat of a removal. */
  retryWaiting(): void {
    this.#retries.topologyChanged()
  }

  #send(call: QueuedCall, slot: number, isNew: boolean): void {
    const target = this.#target
    try {
      if (isNew) call.enqueue?.(this.order, slot)
      call.locate(slot, target)
      if (call.onLocated !== undefined) {
        call.onLocated()
        return
      }
      const { order } = this
      if (
        isNew &&
        order.writeReservationCount === 0 &&
        this.removalGate === undefined &&
        this.#options.direct?.tryAnswer(call, slot, target) === true
      )
        return
      const readKind = readKindOf(call.readKind, target.regionRead)
      const failedLink = call.link && this.#linkIfFailed(call.link)
      const connectionError =
        failedLink && !this.#graceTimers.has(failedLink) ? failedLink.operations.lastError : undefined
      if (connectionError !== undefined) throw connectionError
      const link = call.link ?? this.#chooseLink(target, readKind)
      if (this.#reachability.needsAdmission)
        this.#reachability.requireResponsive(link, call.deadlineMs, isNew)
      const pending = call.pendingOf?.(slot)
      // A link that is down throws at once, which is better than holding the operation behind earlier calls.
      if (
        pending !== undefined &&
        !link.isDown &&
        !order.admitOrHold(pending, readKind, link, target.partitionEpoch)
      )
        return
      if (this.removalGate?.holds(call, slot, target.partition) === true) this.#awaitRepeat(call, slot, link)
      else link.submit(call, slot, target)
    } catch (error) {
      const reason = toCacheError(error)
      // Before the first contact no region is known.
      const lacksTopology = reason.code === 'UNKNOWN_REGION' && !this.hasTopology
      const isLastAttempt =
        isNew && isTransient(reason) && this.#reachability.isLastAttempt(call.deadlineMs, true)
      if (isLastAttempt || (isNew && this.#shouldFailFast(call, reason, 'unsent')))
        this.#rejectUnsent(call, slot, reason)
      else this.failed(call, slot, lacksTopology ? this.#reachability.error : reason, 'unsent')
    }
  }

  /** Lets an operation wait for the repeat of a removal. @throws CacheError if it cannot wait */
  #awaitRepeat(call: Call, slot: number, link: Link): void {
    const { budget } = this.#options.ports
    const nowMs = this.#options.clock.nowMs()
    const text =
      'the call has to follow a removal that failed in an outage, and this client has not been able to repeat that removal yet: try again, or run `ringcache status`'
    const error = new CacheError('UNAVAILABLE', text, { node: link.name })
    if (link.isDown || nowMs >= call.deadlineMs) throw error
    // The last place in the budget is left to the repeat.
    if (budget.count + 1 >= budget.max && budget.count > 0) throw overloadedError(budget)
    reserve(budget)
    this.#retries.add(call, slot, nowMs, Math.min(REPEAT_POLL_MS, Math.ceil(call.deadlineMs - nowMs)), error)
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
    // Count the outage only from the last recovery or topology change, after which the keys may soon be served again.
    const changedMs = Math.max(this.#view.topologyChangedAtMs, this.#reachability.recoveredAtMs)
    let outageMs = nowMs - Math.max(changedMs, link?.unansweredSinceMs ?? 0)
    // An isolated node does answer, but refuses everything, so its outage counts from its first refusal.
    if (stage === 'answered') outageMs = link?.recordRefusal() ?? 0
    return (
      outageMs >= Math.max(TAKEOVER_MS_MAX, timeoutMs) && !exceedsTimeout(call.deadlineMs - nowMs, timeoutMs)
    )
  }

  /** Handles a failed attempt: schedules a retry if that may help, and otherwise rejects the operation. */
  failed(call: OrderedCall, slot: number, error: CacheError, stage: FailureStage): void {
    if (call.isSettled(slot)) return
    if (stage === 'lost' || error.code === 'OUTCOME_UNKNOWN') call.lost(slot)
    const pending = call.pendingOf?.(slot)
    if (stage === 'lost') this.#recordUnconfirmed(pending)
    if (isTransient(error) && !this.#view.isClosed && this.#retryLater(call, slot, error, stage)) return
    const busyKeyError =
      error.code === 'TIMEOUT' && pending !== undefined ? explainTimeout(pending) : undefined
    this.#reject(call, slot, finalError(call, slot, busyKeyError ?? this.#withOwnStall(call, error), stage))
  }

  /** A timeout that is noticed long after its deadline shows that this process was busy, whatever the node did. */
  #withOwnStall(call: Call, error: CacheError): CacheError {
    const { code, message, node } = error
    const lateMs = code === 'TIMEOUT' ? Math.round(this.#options.clock.nowMs() - call.deadlineMs) : 0
    if (lateMs < OWN_STALL_MS || node === undefined) return error
    const text = `the event loop of this process was blocked until ${lateMs} ms after the deadline, which may be the only reason why ${message}: look for long computations in the application`
    return new CacheError(code, text, { node, cause: error })
  }

  /** Tells all links that the client's authentication token has changed, or that it no longer has a valid one. */
  renewToken(): void {
    const { current } = this.#options.credentials
    const token = typeof current === 'string' ? current : undefined
    for (const link of this.#view.links.all) link.renewToken(token)
  }

  /** Abandons every operation of this call. */
  abandon(call: Call, error: CacheError): void {
    for (const link of this.#view.links.all) link.abandon(call, error)
  }

  close(): void {
    if (this.#view.isClosed) return
    const error = new CacheError('CLOSED', 'the client was closed')
    this.#view.close(error)
    for (const timer of this.#graceTimers.values()) timer.cancel()
    for (const { call, slot } of [...this.#retries.takeAll(), ...this.order.takeAll()]) {
      this.#options.ports.budget.count--
      this.failed(call, slot, error, 'unsent')
    }
    this.#view.links.clear(error)
  }

  /**
   * Records a write whose last attempt got no answer. The node may still apply it, so later writes of the key must
   * wait.
   */
  #recordUnconfirmed(operation: PendingOperation | undefined): void {
    if (operation?.access === 'write' && !this.#isFencedByTopology(operation))
      this.order.unconfirmed.add(operation)
  }

  /**
   * Whether the present topology keeps this attempt of a write from overtaking a later one. If the same primary has
   * another link now, that link holds back all operations until the attempt's stream is closed (stream-fences.ts).
   */
  readonly #isFencedByTopology = ({
    link,
    partition,
    partitionEpoch,
  }: PendingOperation | UnconfirmedWrite): boolean =>
    this.#view.primaries[partition] !== link ||
    this.topology.partitions[partition]?.partitionEpoch !== partitionEpoch

  #rejectUnsent(call: Call, slot: number, error: CacheError): void {
    this.#options.countError(error.code)
    this.#refusals.refuse(call, slot, this.#view.links.withAdvice(error, this.topology))
  }

  #reject(call: Call, slot: number, error: CacheError): void {
    this.#options.countError(error.code)
    call.reject(slot, this.#view.links.withAdvice(error, this.topology))
  }

  #retryLater(call: Call, slot: number, error: CacheError, stage: FailureStage): boolean {
    // A node requested by name has no substitute. A full local queue is not worth a retry.
    if (call.link !== undefined && (call.link.isDown || this.#linkIfFailed(call.link))) return false
    if (error.code === 'OVERLOADED' && error.node === undefined) return false
    const nowMs = this.#options.clock.nowMs()
    const attempt = call.nextAttempt(slot)
    if (attempt === 1 && stage === 'answered' && this.#shouldFailFast(call, error, stage)) return false
    if (this.#reachability.isLastAttempt(call.deadlineMs, attempt === 1)) return false
    const delayMs = this.#retryDelayMs(attempt, error)
    if (delayMs === false || !(delayMs >= 0) || nowMs + delayMs >= call.deadlineMs) return false
    const { budget } = this.#options.ports
    if (budget.count >= budget.max) return false
    reserve(budget)
    this.#retries.add(call, slot, nowMs, delayMs, error)
    return true
  }

  /**
   * Returns the link if the topology lists its node as failed. Calls for that very node do not wait for it, because a
   * node that has left refuses them for as long as it saves its snapshot.
   */
  #linkIfFailed(link: Call['link']): NodeLink | undefined {
    return this.#view.links.byNodeIndex.find(
      (candidate, index) => candidate === link && this.topology.nodes[index]?.state === 'failed',
    )
  }

  /** The retry policy's answer. A custom policy that throws counts as giving up, so that the call always settles. */
  #retryDelayMs(attempt: number, error: CacheError): number | false {
    try {
      return this.#retryPolicy(attempt, error)
    } catch {
      return false
    }
  }

  /** @param lostWriteError if given, a write that may have been applied fails with it instead of being sent again */
  #submitAgain(call: Call, slot: number, lostWriteError?: CacheError): void {
    this.#options.ports.budget.count--
    if (call.isSettled(slot)) return
    const mustFail = lostWriteError !== undefined && call.isWrite && call.wasLost(slot)
    const refusal = mustFail ? lostWriteError : this.#reachability.admitRetry(call.deadlineMs)
    if (refusal === undefined) this.#send(call, slot, false)
    else this.#reject(call, slot, finalError(call, slot, refusal, 'unsent'))
  }

  #chooseLink(target: Target, readKind: number): NodeLink {
    const { topology } = target
    const primary = this.#view.primaries[target.partition]
    if (primary === undefined) {
      if (this.#view.isClosed) throw new CacheError('CLOSED', 'the client was closed')
      throw noPrimaryError(topology, target.partition)
    }
    if (needsPrimary(readKind)) return requireRole(primary)
    const inSync = topology.partitions[target.partition]?.inSync ?? []
    if (readKind === ReadCode.replica)
      return this.#nextRoundRobin(inSync.length > 1 ? inSync.slice(1) : inSync) ?? requireRole(primary)
    return this.#nearestOf(inSync) ?? requireRole(primary)
  }

  /** Round-robin over the nodes, connected ones first. */
  #nextRoundRobin(nodeIndexes: readonly number[]): NodeLink | undefined {
    const first = this.#roundRobinCounter++
    let fallback: NodeLink | undefined
    for (let i = 0; i < nodeIndexes.length; i++) {
      const link = this.#view.links.byNodeIndex[nodeIndexes[(first + i) % nodeIndexes.length] as number]
      if (link?.hasRole !== true) continue
      if (link.operations.isReady) return link
      if (link.operations.downError === undefined) fallback ??= link
    }
    return fallback
  }

  #nearestOf(nodeIndexes: readonly number[]): NodeLink | undefined {
    let best = this.#nextRoundRobin(nodeIndexes)
    if (best === undefined || !best.operations.isReady) return best
    for (const index of nodeIndexes) {
      const link = this.#view.links.byNodeIndex[index]
      if (link?.hasRole !== true || !link.operations.isReady) continue
      // Prefer a node only if it is at least 25 % faster, because smaller differences are noise.
      if (link.operations.batcher.inFlight.latencyMs < best.operations.batcher.inFlight.latencyMs * 0.75)
        best = link
    }
    return best
  }

  /**
   * Sends the waiting operations to the new cluster. A write that the old cluster may have applied fails instead: the
   * new cluster does not know its operation id, but may have restored its result from a backup.
   */
  #onClusterReplaced(error: CacheError): void {
    this.#options.clusterReplaced()
    for (const { call, slot } of [...this.#retries.takeAll(), ...this.order.takeAll()])
      this.#submitAgain(call, slot, error)
    this.listener?.topologyChanged()
  }

  /**
   * Reroutes the unanswered operations of a former primary to the new primaries. The former primary may hang, or be cut
   * off from its cluster, and never answer. Writes keep their operation ids, so they take effect once (R67).
   */
  #moveUnanswered(link: NodeLink, leavesMessages: boolean): void {
    for (const { call, slot, wasSent } of link.takeMoved(
      (call, slot) => !(leavesMessages && call.mayBePublished) && !this.#isResponsible(link, call, slot),
    )) {
      if (wasSent) call.lost(slot)
      this.#send(call, slot, false)
    }
  }

  /** Returns whether a former primary gets time to finish with this client's messages. */
  #grantGrace(link: NodeLink): boolean {
    if (this.listener === undefined || !link.operations.isReady) return false
    const { clock, scheduler } = this.#options
    const leftMs = GRACE_MS - Math.max(0, clock.nowMs() - link.operations.batcher.inFlight.unansweredSinceMs)
    if (leftMs <= 0) return false
    this.#graceTimers.get(link)?.cancel()
    const end = (): void => {
      this.#graceTimers.delete(link)
      this.#linkIfFailed(link)?.giveUp(`node ${link.name} was declared dead by the cluster`)
      this.#moveUnanswered(link, false)
    }
    this.#graceTimers.set(link, scheduler.after(leftMs, end))
    return true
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
    if (this.#view.primaries[target.partition] === link) return true
    const replicaIndexes = needsPrimary(readKindOf(call.readKind, target.regionRead))
      ? []
      : target.topology.partitions[target.partition]?.inSync
    return replicaIndexes?.some((node) => this.#view.links.byNodeIndex[node] === link) ?? false
  }
}

function readKindOf(readKind: number, regionRead: Target['regionRead'] = 'primary'): number {
  return readKind === ReadCode.region ? ReadCode[regionRead] : readKind
}

/**
 * @throws CacheError NO_ROLE when the node's process is not the one in the topology, or the reason why it cannot be
 * reached.
 */
function requireRole(link: NodeLink): NodeLink {
  if (link.hasRole) return link
  const downError = link.operations.downError
  if (downError !== undefined) throw downError
  throw new CacheError(
    'NO_ROLE',
    `node ${link.name} restarted and holds no replicas: its partitions wait for the cluster to choose other primaries`,
    { node: link.name },
  )
}
