/** The operations of messages: PUBLISH, SUBSCRIBE, UNSUBSCRIBE. */

import type { ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import { CacheError } from '../../kernel/errors.ts'
import type { Topology } from '../../topology/topology.ts'
import { INLINE_VALUE_BYTES_MAX } from '../../wire/frames.ts'
import { SIGNALS_VERSION, WEIGHTS_VERSION } from '../../wire/messages.ts'
import { Flag, NameKind, Opcode, ReadCode, writeOperationStart, writeTarget } from '../../wire/operations.ts'
import { Status } from '../../wire/results.ts'
import { type Deadline, OneCall, PrimaryCall } from '../calls/call.ts'
import type { Call, Link } from '../calls/pending.ts'
import { requireOpcodeSupport, requireProtocolVersion } from '../calls/protocol-version.ts'
import { expectStatus } from '../calls/read-call.ts'
import type { RegionHandle, Target } from '../calls/target.ts'
import { PooledCopy } from '../connection/copy-pool.ts'

/** The base of all message operations. They go to a primary, but change no entry. */
abstract class MessageCall<T> extends PrimaryCall<T> {
  readonly isWrite = false
}

/** Whether the node is known to have no handovers of subscribers. */
function isEarlier({ streamVersion }: Link): boolean {
  return streamVersion > 0 && streamVersion < SIGNALS_VERSION
}

/** A message, encoded. */
export interface EncodedMessage {
  readonly codec: number
  readonly value: Uint8Array
  /** Whether the message's `publish` call has ended, for example by a timeout. The message is then not sent. */
  readonly settled: boolean
}

/**
 * Publishes a batch of messages to one channel. If a node may have executed the request, it is not retried, because
 * subscribers would get the messages twice (R83).
 */
export class PublishCall extends OneCall<number> implements Call {
  readonly isWrite = false
  readonly readKind: number = ReadCode.primary
  // A large message is alone in its batch, and is uploaded like a value. These fields make the call a `BulkCall`.
  readonly lane: Call['lane']
  readonly upload: PooledCopy | undefined
  readonly origin: unknown = this
  uploadId = 0
  readonly #timeoutMs: number
  readonly operation = 'publish'
  readonly #region: RegionHandle
  readonly #channel: string
  readonly #messages: readonly EncodedMessage[]
  #isUnderWay = false

  constructor(
    region: RegionHandle,
    channel: string,
    messages: readonly EncodedMessage[],
    { deadlineMs, timeoutMs }: Deadline,
  ) {
    super(deadlineMs, undefined)
    const value = messages[0]?.value
    this.upload = value && value.length > INLINE_VALUE_BYTES_MAX ? new PooledCopy(value, () => {}) : undefined
    this.lane = this.upload === undefined ? 'operations' : 'bulk'
    this.#timeoutMs = timeoutMs
    this.#region = region
    this.#channel = channel
    this.#messages = messages
  }

  /** Whether a node may have published the messages, or may still do so. */
  get mayBePublished(): boolean {
    return this.#isUnderWay
  }

  override keyOf(): string {
    return this.#channel
  }

  locate(_slot: number, target: Target): void {
    if (this.wasLost(0)) throw new CacheError('OUTCOME_UNKNOWN', 'the channel has another primary')
    target.setKey(this.#region, this.#channel)
  }

  encode(_slot: number, w: ByteWriter, target: Target, link: Link): void {
    requireOpcodeSupport(Opcode.publish, link)
    const messages = this.#messages.filter((message) => !message.settled || this.upload !== undefined)
    if (this.upload !== undefined && link.protocolVersion < SIGNALS_VERSION)
      throw new CacheError(
        'VALUE_TOO_LARGE',
        `node ${link.name} takes messages of at most ${INLINE_VALUE_BYTES_MAX} bytes: upgrade it, or store the value under a key and publish the key`,
      )
    writeOperationStart(
      w,
      Opcode.publish,
      this.upload ? Flag.uploadedMessage : 0,
      isEarlier(link) ? 0 : this.#timeoutMs,
    )
    writeTarget(w, target.regionId, target.partitionEpoch, target.key, 0, target.keyEnd)
    if (this.upload === undefined) w.varint(messages.length)
    for (const { codec, value } of messages) {
      w.uint8(codec)
      if (this.upload === undefined) w.blob(value)
      else w.uint32(this.uploadId)
    }
    this.#isUnderWay = true
  }

  result(_slot: number, status: number, r: ByteReader): void {
    expectStatus(status, Status.ok)
    this.resolve(r.varint())
  }

  /** Prepares a retry. Unless its answer was lost, the failed attempt is known to have published nothing. */
  override nextAttempt(slot: number): number {
    if (!this.wasLost(slot)) this.#isUnderWay = false
    return super.nextAttempt(slot)
  }

  override reject(slot: number, error: CacheError): void {
    super.reject(slot, this.wasLost(slot) ? outcomeUnknownError(error) : error)
  }
}

/** Counts the subscribers of a channel with a PUBLISH that has no messages, and so can be repeated. */
export class CountSubscribersCall extends MessageCall<number> implements Call {
  readonly operation = 'publish'
  readonly #region: RegionHandle
  readonly #channel: string

  constructor(region: RegionHandle, channel: string, deadline: Deadline) {
    super(deadline.deadlineMs, undefined)
    this.#region = region
    this.#channel = channel
  }

  locate(_slot: number, target: Target): void {
    target.setKey(this.#region, this.#channel)
  }

  encode(_slot: number, w: ByteWriter, target: Target, link: Link): void {
    requireProtocolVersion(WEIGHTS_VERSION, link)
    writeOperationStart(w, Opcode.publish, Flag.withoutPatterns, 0)
    writeTarget(w, target.regionId, target.partitionEpoch, target.key, 0, target.keyEnd)
    w.varint(0)
  }

  result(_slot: number, status: number, r: ByteReader): void {
    expectStatus(status, Status.ok)
    this.resolve(r.varint())
  }
}

/** The error of a message that some subscribers may have received. */
export function outcomeUnknownError(cause: CacheError): CacheError {
  const { node } = cause
  return new CacheError(
    'OUTCOME_UNKNOWN',
    `the message was sent but not confirmed (${cause.message}): subscribers may have received it`,
    { cause, ...(node === undefined ? {} : { node }) },
  )
}

export interface Term {
  readonly term: number
  /** Whether the primary still waits for subscribers, and so has passed no message on. */
  readonly isHeld: boolean
}

/** What a SubscribeCall needs of the subscription that it registers. */
export interface SubscriptionState {
  /** The subscription's number on every stream of this client. */
  readonly id: number
  readonly region: RegionHandle
  readonly isClosed: boolean
  readonly takesPieces: boolean
  /** The channel, or undefined if the subscription is for a pattern. */
  readonly channel: string | undefined
  /** The encoded pattern, including the client's key prefix. */
  readonly pattern: Uint8Array
  /** How much this subscription adds to the receiver count that `publish` returns. */
  readonly weight: number
  /** Rises whenever the weight is set. */
  readonly revision: number
  /** Called just before the request is sent to this node. */
  onSubscribeSend(link: Link): void
  /**
   * Called when the node confirms that it forwards the messages of the partitions in `terms`. A term identifies an
   * uninterrupted period in which the node is a partition's primary.
   * @param topologyAtSend the topology when the node was asked
   * @param revision the revision of the weight that was sent to the node
   */
  onSubscribeConfirmed(
    link: Link,
    terms: ReadonlyMap<number, Term>,
    topologyAtSend: Topology,
    revision: number,
  ): void
}

/** Subscribes at the primary of one partition, which answers for all partitions that it serves. */
export class SubscribeCall extends MessageCall<void> implements Call {
  readonly operation = 'subscribe'
  readonly #subscription: SubscriptionState
  readonly #partition: number
  readonly #timeoutMs: number
  #topologyAtSend: Topology | undefined
  #revision = 0
  #asksForSignals = false

  constructor(subscription: SubscriptionState, partition: number, deadline: Deadline) {
    super(deadline.deadlineMs, undefined)
    this.#subscription = subscription
    this.#partition = partition
    this.#timeoutMs = deadline.timeoutMs
  }

  locate(_slot: number, target: Target): void {
    const { region, channel, isClosed } = this.#subscription
    if (isClosed) throw new CacheError('CLOSED', 'the subscription was closed')
    if (channel === undefined) target.setPartition(region, this.#partition)
    else target.setKey(region, channel)
  }

  encode(_slot: number, w: ByteWriter, target: Target, link: Link): void {
    requireOpcodeSupport(Opcode.subscribe, link)
    const { id, channel, pattern, weight, revision } = this.#subscription
    const hasWeight = weight !== 1 && link.protocolVersion >= WEIGHTS_VERSION
    this.#revision = revision
    this.#subscription.onSubscribeSend(link)
    this.#topologyAtSend = target.topology
    // A request that is encoded before the node has answered has these flags too. Earlier versions ignore them.
    const flags = isEarlier(link) ? 0 : Flag.handover | (this.#subscription.takesPieces ? Flag.pieces : 0)
    this.#asksForSignals = flags !== 0
    writeOperationStart(w, Opcode.subscribe, flags | (hasWeight ? Flag.weight : 0), this.#timeoutMs)
    w.varint(target.regionId)
    w.varint(target.partitionEpoch)
    w.varint(target.partition)
    w.varint(id)
    if (channel === undefined) {
      w.uint8(NameKind.pattern)
      w.blob(pattern)
    } else {
      w.uint8(NameKind.channel)
      w.varint(target.keyEnd)
      w.raw(target.key, 0, target.keyEnd)
    }
    if (hasWeight) w.uint32(weight)
  }

  result(_slot: number, status: number, r: ByteReader, link: Link): void {
    expectStatus(status, Status.ok)
    const terms = new Map<number, Term>()
    for (let left = r.varint(); left > 0; left--)
      terms.set(r.varint(), {
        term: r.varint(),
        isHeld: this.#asksForSignals && link.protocolVersion >= SIGNALS_VERSION && r.uint8() === 1,
      })
    // Record this synchronously, because the stream may end before the promise's callbacks run.
    if (!this.settled && this.#topologyAtSend !== undefined)
      this.#subscription.onSubscribeConfirmed(link, terms, this.#topologyAtSend, this.#revision)
    this.resolve()
  }
}

/** Ends a subscription at one node. It is never retried, because a retry could end a newer registration there. */
export class UnsubscribeCall extends MessageCall<void> implements Call {
  readonly operation = 'close'
  readonly #id: number
  readonly #movedPartitions: readonly number[] | undefined
  #isSent = false

  /** @param movedPartitions if they are given, the subscription stays, and the call only reports their move */
  constructor(link: Link, id: number, deadline: Deadline, movedPartitions?: readonly number[]) {
    super(deadline.deadlineMs, link)
    this.#movedPartitions = movedPartitions
    this.#id = id
  }

  locate(): void {
    if (this.#isSent) throw new CacheError('CLOSED', 'the subscription ended with its stream')
    this.#isSent = true
  }

  encode(_slot: number, w: ByteWriter, _target: Target, link: Link): void {
    requireOpcodeSupport(Opcode.unsubscribe, link)
    writeOperationStart(w, Opcode.unsubscribe, this.#movedPartitions === undefined ? 0 : Flag.moved, 0)
    w.varint(this.#id)
    if (this.#movedPartitions === undefined) return
    w.varint(this.#movedPartitions.length)
    for (const partition of this.#movedPartitions) w.uint16(partition)
  }

  result(_slot: number, status: number): void {
    if (status !== Status.absent) expectStatus(status, Status.ok)
    this.resolve()
  }
}
