/** The operations of messages: PUBLISH, SUBSCRIBE, UNSUBSCRIBE. */

import type { ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import { CacheError } from '../../kernel/errors.ts'
import type { Topology } from '../../topology/topology.ts'
import { WEIGHTS_VERSION } from '../../wire/messages.ts'
import { Flag, NameKind, Opcode, writeOperationStart, writeTarget } from '../../wire/operations.ts'
import { Status } from '../../wire/results.ts'
import { type Deadline, PrimaryCall } from '../calls/call.ts'
import type { Call, Link } from '../calls/pending.ts'
import { needOperation, needVersion } from '../calls/protocol-version.ts'
import { expectStatus } from '../calls/read-call.ts'
import type { RegionHandle, Target } from '../calls/target.ts'

/** What all of them have in common. */
abstract class MessageCall<T> extends PrimaryCall<T> {
  readonly isWrite = false
  /** The primary answers. */
}

/** A message, encoded. */
export interface EncodedMessage {
  readonly codec: number
  readonly value: Uint8Array
  /** Whether nobody waits for it any more. */
  readonly settled: boolean
}

/**
 * Publishes messages to one channel, in one step. Once it may have been carried out it is never sent again, because
 * subscribers would get the messages twice (R83).
 */
export class PublishCall extends MessageCall<number> implements Call {
  readonly operation = 'publish'
  readonly #region: RegionHandle
  readonly #channel: string
  readonly #messages: readonly EncodedMessage[]
  #isUnderWay = false

  constructor(
    region: RegionHandle,
    channel: string,
    messages: readonly EncodedMessage[],
    deadlineMs: number,
  ) {
    super(deadlineMs, undefined)
    this.#region = region
    this.#channel = channel
    this.#messages = messages
  }

  /** Whether a node may have carried it out, or may still do so. */
  get isUnderWay(): boolean {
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
    needOperation(Opcode.publish, link)
    const messages = this.#messages.filter((message) => !message.settled)
    writeOperationStart(w, Opcode.publish, 0, 0)
    writeTarget(w, target.regionId, target.partitionEpoch, target.key, 0, target.keyEnd)
    w.varint(messages.length)
    for (const { codec, value } of messages) {
      w.uint8(codec)
      w.blob(value)
    }
    this.#isUnderWay = true
  }

  result(_slot: number, status: number, r: ByteReader): void {
    expectStatus(status, Status.ok)
    this.resolve(r.varint())
  }

  /** It failed without effect, and may be sent again. */
  override nextAttempt(slot: number): number {
    if (!this.wasLost(slot)) this.#isUnderWay = false
    return super.nextAttempt(slot)
  }

  override reject(slot: number, error: CacheError): void {
    super.reject(slot, this.wasLost(slot) ? unconfirmed(error) : error)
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
    needVersion(WEIGHTS_VERSION, link)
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
export function unconfirmed(cause: CacheError): CacheError {
  const { node } = cause
  return new CacheError(
    'OUTCOME_UNKNOWN',
    `the message was sent but not confirmed (${cause.message}): subscribers may have received it`,
    { cause, ...(node === undefined ? {} : { node }) },
  )
}

/** The name that a subscription is for, and where it is registered. */
export interface Subscribing {
  /** The subscription's number on every stream of this client. */
  readonly id: number
  readonly region: RegionHandle
  readonly isClosed: boolean
  /** Undefined for a pattern. */
  readonly channel: string | undefined
  /** As stored, prefix included. */
  readonly pattern: Uint8Array
  /** The number of subscribers that it stands for. */
  readonly weight: number
  /** Rises whenever the weight is set. */
  readonly revision: number
  /** The request is about to be sent to this node. */
  asking(link: Link): void
  /**
   * The node passes on to this client what it publishes in these partitions, each with its term.
   * @param known the topology when the node was asked
   * @param revision the one that the node was sent
   */
  covered(link: Link, terms: ReadonlyMap<number, number>, known: Topology, revision: number): void
}

/** Subscribes at the primary of one partition, which answers for all partitions that it serves. */
export class SubscribeCall extends MessageCall<void> implements Call {
  readonly operation = 'subscribe'
  readonly #for: Subscribing
  readonly #partition: number
  readonly #timeoutMs: number
  #known: Topology | undefined
  #revision = 0

  constructor(subscribing: Subscribing, partition: number, deadline: Deadline) {
    super(deadline.deadlineMs, undefined)
    this.#for = subscribing
    this.#partition = partition
    this.#timeoutMs = deadline.timeoutMs
  }

  locate(_slot: number, target: Target): void {
    const { region, channel, isClosed } = this.#for
    if (isClosed) throw new CacheError('CLOSED', 'the subscription was closed')
    if (channel === undefined) target.setPartition(region, this.#partition)
    else target.setKey(region, channel)
  }

  encode(_slot: number, w: ByteWriter, target: Target, link: Link): void {
    needOperation(Opcode.subscribe, link)
    const { id, channel, pattern, weight, revision } = this.#for
    const hasWeight = weight !== 1 && link.protocolVersion >= WEIGHTS_VERSION
    this.#revision = revision
    this.#for.asking(link)
    this.#known = target.topology
    writeOperationStart(w, Opcode.subscribe, hasWeight ? Flag.weight : 0, this.#timeoutMs)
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
    const terms = new Map<number, number>()
    for (let left = r.varint(); left > 0; left--) terms.set(r.varint(), r.varint())
    // At once: the stream may end in the next turn.
    if (!this.settled && this.#known !== undefined)
      this.#for.covered(link, terms, this.#known, this.#revision)
    this.resolve()
  }
}

/** Ends a subscription at one node. It is sent once: a later one could end the subscription begun meanwhile. */
export class UnsubscribeCall extends MessageCall<void> implements Call {
  readonly operation = 'close'
  readonly #id: number
  #isSent = false

  constructor(link: Link, id: number, deadline: Deadline) {
    super(deadline.deadlineMs, link)
    this.#id = id
  }

  locate(): void {
    if (this.#isSent) throw new CacheError('CLOSED', 'the subscription ended with its stream')
    this.#isSent = true
  }

  encode(_slot: number, w: ByteWriter, _target: Target, link: Link): void {
    needOperation(Opcode.unsubscribe, link)
    writeOperationStart(w, Opcode.unsubscribe, 0, 0)
    w.varint(this.#id)
  }

  result(_slot: number, status: number): void {
    if (status !== Status.absent) expectStatus(status, Status.ok)
    this.resolve()
  }
}
