/**
 * The client's link to one node. It has an operations stream for ordinary requests, and a bulk stream for large values
 * that is opened on first use. It also allocates the operation ids of writes. The link outlives its streams.
 */

import type { ByteReader } from '../../kernel/bytes.ts'
import { CacheError } from '../../kernel/errors.ts'
import { randomHex } from '../../kernel/random.ts'
import type { Scheduler } from '../../kernel/scheduler.ts'
import { MEDIUM_UNDER_WAY_BYTES_MAX, PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN } from '../../wire/frames.ts'
import { encodeHello, type Welcome } from '../../wire/handshake.ts'
import type { Located } from '../../wire/tunnel.ts'
import { OperationIds } from '../calls/operation-ids.ts'
import { type Call, type FailureStage, type ReroutedOperation, reserve } from '../calls/pending.ts'
import type { Target } from '../calls/target.ts'
import type { NearCaches } from '../near-caches/near-caches.ts'
import type { NearStream } from '../near-caches/near-stream.ts'
import { readsKeys } from '../order/pending-operation.ts'
import { type BulkCall, type BulkHost, BulkTransfers } from './bulk.ts'
import { Connection } from './connection.ts'
import type { ConnectionEvents, ConnectionPorts } from './connection-ports.ts'
import type { Credentials } from './credentials.ts'
import type { RouteContext } from './route-context.ts'
import type { TurnClock } from './turn-clock.ts'
import { UnconfirmedMessages } from './unconfirmed-messages.ts'

/** UNAVAILABLE answers that are further apart than this count as separate outages. */
const OUTAGE_GAP_MS = 60_000
/** Concurrent transfers on the bulk stream. */
const BULK_TRANSFERS_MAX = 4

export interface LinkOptions {
  readonly ports: ConnectionPorts
  readonly clientName: string
  /** Timeout of operations without one of their own, in milliseconds. */
  readonly timeoutMs: number
  readonly near: NearCaches | undefined
  readonly credentials: Credentials
}

/** A stream that a process has accepted. */
export interface WelcomedStream {
  readonly link: NodeLink
  readonly connection: Connection
  readonly incarnation: string
  /** Encodes a HELLO frame that ends this stream and all later abandoned ones, but no later one that is in use. */
  hello(token: string): Uint8Array
}

export interface LinkEvents extends Pick<ConnectionEvents, 'answeredLate' | 'replaced'> {
  readonly relays: {
    readonly isEnabled: boolean
    contextOf(link: NodeLink, lane: 'operations' | 'bulk'): RouteContext
    onLocated(relay: NodeLink, located: Located): void
  }
  readonly fences: {
    onWelcome(stream: WelcomedStream): void
    onEnd(connection: Connection): void
    review(): void
  }
  /** The id of the cluster that the client expects on the next stream, or '' to accept any cluster. */
  clusterId(link: NodeLink, lane: 'operations' | 'bulk'): string
  /** The node belongs to another cluster. @returns the error with which the stream ends */
  wrongCluster(link: NodeLink, error: CacheError): CacheError
  /** Returns the id by which all nodes know this client. It is the session of the first link that calls this method. */
  clientId(session: string): string
  /** @throws CacheError when the node must not be used. */
  welcomed(link: NodeLink, welcome: Welcome): void
  topology(link: NodeLink, bytes: Uint8Array): void
  topologyChange(link: NodeLink, r: ByteReader): void
  /** `isRefusing` has changed. */
  refusing(link: NodeLink): void
  messages(from: NodeLink, r: ByteReader): void
  failed(call: Call, slot: number, error: CacheError, stage: FailureStage): void
  lost(link: NodeLink, error: CacheError): void
}

export class NodeLink implements BulkHost {
  readonly address: string
  /** The only node that may answer on this link. By default, the link serves whichever node answers. */
  readonly requiredNodeId: string | undefined
  /** Whether the address has led to two nodes at the same time, as that of a load balancer does. */
  isBalanced = false
  /** Whether the node may still receive requests from a stream of another link (stream-fences.ts). */
  awaitsFence = false
  readonly ids: OperationIds
  readonly operations: Connection
  readonly bulk: BulkTransfers
  /** The node's configured name; its address until the name is known. */
  name: string
  /** The id of the node on the open operations stream, once that node has proved to be in the client's cluster. */
  connectedNodeId: string | undefined
  /** The id of the node that has welcomed the open operations stream. The bulk stream may have reached another one. */
  welcomedNodeId: string | undefined
  /**
   * Identifies the run of the node's process, as given in its last WELCOME frame. It is '' before the first WELCOME.
   */
  incarnation = ''
  /**
   * False while the node's process is not the one that the topology lists, as after a restart. Such a process holds no
   * replicas until a newer topology includes it.
   */
  hasRole = true
  protocolVersion = 0
  /** Largest value that the node accepts, in bytes; 0 until known. */
  valueBytesMax = 0
  /**
   * Uploads of medium-sized values, up to `#mediumBytesMax`, which use the operations stream instead of the bulk
   * stream.
   */
  readonly #mediumUploads: BulkTransfers
  readonly #unconfirmedMessages = new UnconfirmedMessages()
  #mediumBytesMax = 0
  readonly #options: LinkOptions
  readonly #events: LinkEvents
  #streamCount = 0
  /** The process that has welcomed the last bulk stream. */
  #bulkIncarnation = ''
  #previousNearStream: NearStream | undefined
  /**
   * Since when the node has been disconnected or without a role in the cluster. Undefined while it has both a stream
   * and a role.
   */
  #absentSinceMs: number | undefined
  /** Since when the node has served no calls, if it has said that it refuses them. */
  #refusingSinceMs = Number.POSITIVE_INFINITY
  /** When the node began to answer operations with UNAVAILABLE, and when it last did. */
  #firstRefusedMs = 0
  #lastRefusedMs = Number.NEGATIVE_INFINITY

  constructor(address: string, options: LinkOptions, events: LinkEvents, requiredNodeId?: string) {
    this.address = address
    this.requiredNodeId = requiredNodeId
    this.name = address
    this.#options = options
    this.#events = events
    this.#absentSinceMs = options.ports.clock.nowMs()
    this.ids = new OperationIds(randomHex(options.ports.random, 16))
    this.#mediumUploads = new BulkTransfers(this, Number.POSITIVE_INFINITY, () => this.operations)
    this.operations = this.#createConnection('operations', this.#mediumUploads)
    this.bulk = new BulkTransfers(this, BULK_TRANSFERS_MAX, (transfers) =>
      this.#createConnection('bulk', transfers),
    )
  }

  get near(): NearStream | undefined {
    return this.operations.near
  }

  /** Whether the operations stream is open, and goes through no relay. */
  get isDirect(): boolean {
    return this.operations.isReady && this.operations.route.relayAddress === undefined
  }

  get clock(): TurnClock {
    return this.#options.ports.clock
  }

  get scheduler(): Scheduler {
    return this.#options.ports.scheduler
  }

  /** Counts an operation that waits outside a batcher. @throws CacheError OVERLOADED. */
  reserve(partition: number): void {
    const { budget } = this.#options.ports
    reserve(budget)
    budget.places?.add(partition)
  }

  release(partition: number): void {
    const { budget } = this.#options.ports
    budget.count--
    budget.places?.remove(partition)
  }

  /** Reports a failed operation to the router, which retries or rejects it. */
  reportFailure(call: Call, slot: number, error: CacheError, stage: FailureStage): void {
    this.#events.failed(call, slot, error, stage)
  }

  submit(call: Call, slot: number, target: Target): void {
    if (this.awaitsFence && !readsKeys(call)) throw this.operations.downError ?? this.#fenceError()
    if (call.channel !== undefined && !this.#unconfirmedMessages.isEmpty)
      this.#requireOrder(call, call.channel)
    if (call.lane !== 'bulk') {
      this.operations.submit(call, slot, target)
      return
    }
    // The operations stream decides whether the node is down. The bulk stream may be unopened, or not have noticed yet.
    const downError = this.operations.downError
    if (downError !== undefined) throw downError
    const transfers = this.#isMedium(call as BulkCall) ? this.#mediumUploads : this.bulk
    transfers.submit(call, slot, target)
  }

  abandon(call: Call, error: CacheError): void {
    this.operations.batcher.abandon(call, error)
    this.#mediumUploads.abandon(call, error)
    this.bulk.abandon(call, error)
  }

  /**
   * Since when the client has waited for an answer other than a refusal, in monotonic milliseconds. It is `Infinity` if
   * the client waits for nothing.
   */
  get unansweredSinceMs(): number {
    const unansweredMs = this.#absentSinceMs ?? this.operations.batcher.inFlight.unansweredSinceMs
    return Math.min(unansweredMs, this.#refusingSinceMs)
  }

  /** Whether the node last said that it refuses calls: it is stopping, or reaches no majority of the voters. */
  get isRefusing(): boolean {
    return this.#refusingSinceMs !== Number.POSITIVE_INFINITY
  }

  /** Whether a stream is open to a node that has a role in the cluster. */
  get isPresent(): boolean {
    return this.#absentSinceMs === undefined
  }

  /** The node sent a topology in which it has a role. */
  markPresent(): void {
    this.#absentSinceMs = undefined
    this.#lastRefusedMs = Number.NEGATIVE_INFINITY
  }

  /** The node answered UNAVAILABLE. @returns for how long it has done so, in milliseconds. */
  recordRefusal(): number {
    const nowMs = this.clock.nowMs()
    if (nowMs - this.#lastRefusedMs > OUTAGE_GAP_MS) this.#firstRefusedMs = nowMs
    this.#lastRefusedMs = nowMs
    return nowMs - this.#firstRefusedMs
  }

  get isDown(): boolean {
    return this.operations.downError !== undefined
  }

  /** Connects at once instead of waiting for the backoff. */
  retryNow(): void {
    this.operations.retryNow()
    this.bulk.retryNow()
  }

  /** Passes on the client's new authentication token, which is undefined if it no longer has a valid one. */
  renewToken(token: string | undefined): void {
    this.operations.renewToken(token)
    this.bulk.renewToken(token)
  }

  /** Takes back the unanswered operations for which another node is responsible. */
  takeMoved(isMoved: (call: Call, slot: number) => boolean): ReroutedOperation[] {
    const isMovedInline = (call: Call, slot: number): boolean =>
      call.lane === 'operations' && isMoved(call, slot)
    const inlineOperations = this.operations.batcher.takeMoved(isMovedInline)
    return [...inlineOperations, ...this.#mediumUploads.takeMoved(isMoved), ...this.bulk.takeMoved(isMoved)]
  }

  /** Fails all unanswered operations, as if the streams had broken, and reopens the streams. */
  giveUp(why: string): void {
    this.operations.giveUp(why)
    this.bulk.giveUp(why)
  }

  close(error: CacheError): void {
    this.awaitsFence = false
    this.operations.close(error)
    this.#mediumUploads.lost(error)
    this.bulk.close(error)
  }

  #fenceError(): CacheError {
    const what = `node ${this.name} has not confirmed the end of this client's earlier connection`
    return new CacheError(
      'UNAVAILABLE',
      `${what}: check that new connections to ${this.address} reach it, and that it is below limits.streams`,
      {
        node: this.name,
      },
    )
  }

  /** @throws CacheError OVERLOADED, so that the message is tried again, if it could overtake an earlier one */
  #requireOrder(call: Call, channel: string): void {
    const isBulk = call.lane === 'bulk' && !this.#isMedium(call as BulkCall)
    const connection = isBulk ? this.bulk.connection : this.operations
    if (!this.#unconfirmedMessages.holdsBack(channel, connection?.batcher.ring)) return
    const text = `an earlier message of this channel is still on its way to node ${this.name}: raise timeout for large messages`
    throw new CacheError('OVERLOADED', text, { node: this.name })
  }

  /** Whether the call has a value to upload for which the stream of operations has room. */
  #isMedium({ upload }: BulkCall): boolean {
    if (upload === undefined || !this.operations.isReady) return false
    const { length } = upload.bytes
    return (
      length <= this.#mediumBytesMax && this.#mediumUploads.uploadBytes + length <= MEDIUM_UNDER_WAY_BYTES_MAX
    )
  }

  #createConnection(lane: 'operations' | 'bulk', transfers: BulkTransfers): Connection {
    const { fences } = this.#events
    let streamNumber = 0
    const connection: Connection = new Connection(this, lane, this.#options.ports, {
      relays: this.#events.relays.contextOf(this, lane),
      onLocated: (located) => this.#events.relays.onLocated(this, located),
      transfersWaitSinceMs: () => transfers.waitingSinceMs,
      token: () => this.#options.credentials.current,
      onTokenRefused: (token) => this.#options.credentials.recordRefusal(token),
      hello: (_, token) => {
        streamNumber = ++this.#streamCount
        return this.#encodeHello(lane, streamNumber, token)
      },
      onWrongCluster: (error) => this.#events.wrongCluster(this, error),
      onWelcome: (welcome) => {
        const { incarnation } = welcome
        const welcomedNumber = streamNumber
        const hello = (token: string): Uint8Array => {
          const abandonedNumber = connection.hasStream ? streamNumber - 1 : streamNumber
          return this.#encodeHello(lane, Math.max(welcomedNumber, abandonedNumber), token)
        }
        fences.onWelcome({ link: this, connection, incarnation, hello })
        this.#requireOwnNode(welcome)
        if (lane === 'bulk') this.#bulkIncarnation = incarnation
        else if (this.bulk.connection?.isReady && this.#bulkIncarnation !== incarnation)
          this.bulk.giveUp(`${this.address} leads to another process now`)
        if (lane === 'bulk') this.#requireSameNode(welcome)
        else this.welcomedNodeId = welcome.nodeId
        this.#options.credentials.recordAcceptance()
        this.incarnation = incarnation
        this.#setProtocolVersion(welcome)
        if (lane === 'operations') this.#setRefusing(welcome.isRefusing === true)
        this.#events.welcomed(this, welcome)
        this.name = welcome.nodeId
        this.valueBytesMax = welcome.valueBytesMax
        if (lane === 'operations') this.#mediumBytesMax = welcome.mediumBytesMax ?? 0
      },
      onTopology: (bytes) => this.#events.topology(this, bytes),
      onTopologyChange: (r) => this.#events.topologyChange(this, r),
      onRefusingChanged: (isRefusing) => {
        this.#setRefusing(isRefusing)
        this.#events.refusing(this)
      },
      onMessages: (r) => this.#events.messages(this, r),
      onReady: () => {
        transfers.onReady()
        if (lane !== 'operations') return
        if (this.awaitsFence) fences.review()
        this.#openNearStream()
        // The bulk stream follows at once, so that a large value does not wait for a second detection of the silence.
        const { relayAddress } = this.operations.route
        if (relayAddress !== undefined) this.bulk.connection?.route.turnTo(relayAddress)
      },
      onWriteAnswered: (call, slot, stream) => {
        const { near } = this.#options
        if (near !== undefined) call.forget?.(near, slot, stream)
      },
      onFailure: (call, slot, error, stage) => {
        if (stage === 'lost') this.#unconfirmedMessages.add(call, connection.batcher.ring)
        if (call.lane === 'operations') this.reportFailure(call, slot, error, stage)
        else transfers.onFailure(call, error, stage)
      },
      answeredLate: (ring, requestId) => {
        this.#unconfirmedMessages.onAnswer(ring.find(requestId)?.call)
        this.#events.answeredLate(ring, requestId)
      },
      replaced: (ring) => {
        this.#unconfirmedMessages.onReplaced(ring)
        this.#events.replaced(ring)
      },
      onValueChunk: (requestId, bytes) => {
        if (lane !== 'bulk') throw new CacheError('PROTOCOL_ERROR', 'a VALUE frame outside a bulk stream')
        transfers.onValueChunk(requestId, bytes)
      },
      onDrained: () => transfers.onDrained(),
      onStreamEnding: () => fences.onEnd(connection),
      onStreamLost: (error) => {
        transfers.lost(error)
        if (lane !== 'operations') return
        this.connectedNodeId = undefined
        this.welcomedNodeId = undefined
        this.#closeNearStream()
        this.#absentSinceMs ??= Math.min(
          this.clock.nowMs(),
          this.operations.batcher.lastStreamUnansweredSinceMs,
        )
        this.#events.lost(this, error)
      },
    })
    return connection
  }

  /**
   * Queued operations were encoded for the version of the last stream. If the node has returned to the previous release,
   * it would misread them, so they go back to the router, which encodes them again.
   */
  #setProtocolVersion({ version, nodeId: node }: Welcome): void {
    const hasFallen = version < this.protocolVersion
    this.protocolVersion = version
    if (!hasFallen) return
    const text = `node ${node} has returned to an earlier release: repeat the call`
    this.operations.batcher.failUnsent(new CacheError('UNAVAILABLE', text, { node }))
  }

  /**
   * Records whether the node refuses calls. If it was silent before, its outage counts from the start of the silence.
   */
  #setRefusing(isRefusing: boolean): void {
    const sinceMs = Math.min(this.clock.nowMs(), this.unansweredSinceMs)
    this.#refusingSinceMs = isRefusing ? sinceMs : Number.POSITIVE_INFINITY
    if (!isRefusing) this.#lastRefusedMs = Number.NEGATIVE_INFINITY
  }

  #requireOwnNode({ nodeId }: Welcome): void {
    if (this.requiredNodeId !== undefined && this.requiredNodeId !== nodeId)
      throw new CacheError('UNAVAILABLE', `${this.address} leads to ${nodeId}`)
  }

  /**
   * Checks that the bulk stream reached the same node as the operations stream, which a load balancer may not ensure.
   * If not, the bulk stream tries the node's own address, and then a relay. The operations stream stays, with its
   * subscriptions and near caches, unless there are no relays to fall back on.
   */
  #requireSameNode({ nodeId }: Welcome): void {
    if (this.welcomedNodeId === undefined || this.welcomedNodeId === nodeId) return
    const why = `${this.address} leads to several nodes: give the client an address for each node`
    this.isBalanced ||= this.#events.relays.isEnabled
    if (!this.isBalanced) this.operations.giveUp(why)
    throw new CacheError('UNAVAILABLE', why)
  }

  #openNearStream(): void {
    const { near } = this.#options
    if (near === undefined) return
    const { operations } = this
    this.operations.near = near.onStreamOpen(
      {
        get isReady(): boolean {
          return operations.isReady
        },
        ask: () => operations.batcher.probe(),
        send: (message) => operations.send(message),
      },
      this.#previousNearStream,
    )
  }

  #closeNearStream(): void {
    const { near } = this.operations
    if (near !== undefined) this.#options.near?.onStreamClose(near)
    this.#previousNearStream = near ?? this.#previousNearStream
    this.operations.near = undefined
  }

  #encodeHello(lane: 'operations' | 'bulk', streamNumber: number, token: string): Uint8Array {
    return encodeHello({
      versionMin: PROTOCOL_VERSION_MIN,
      versionMax: PROTOCOL_VERSION_MAX,
      lane,
      session: this.ids.session,
      streamNumber,
      clusterId: this.#events.clusterId(this, lane),
      clientName: this.#options.clientName,
      token,
      timeoutMs: this.#options.timeoutMs,
      clientId: this.#events.clientId(this.ids.session),
    })
  }
}
