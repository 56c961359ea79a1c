/** The operations of messages: PUBLISH, SUBSCRIBE, UNSUBSCRIBE. */

import type { ByteWriter } from '../../kernel/bytes.ts'
import { CacheError } from '../../kernel/errors.ts'
import type { Topology } from '../../topology/topology.ts'
import { INLINE_VALUE_BYTES_MAX } from '../../wire/frames.ts'
import { Flag, NameKind, Opcode } from '../../wire/operations.ts'
import { Status } from '../../wire/results.ts'
import type { Deadline } from '../calls/call.ts'
import { type CallDescription, DescribedCall } from '../calls/described-call.ts'
import type { Call, Link } from '../calls/pending.ts'
import type { RegionHandle } from '../calls/target.ts'
import { PooledCopy } from '../connection/copy-pool.ts'

export function channelIdOf({ name, prefix }: RegionHandle, channel: string): string {
  return `${name}\n${prefix}${channel}`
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
export class PublishCall extends DescribedCall<number> {
  // A large message is alone in its batch, and is uploaded like a value. These fields make the call a `BulkCall`.
  override readonly lane: Call['lane']
  readonly upload: PooledCopy | undefined
  readonly origin: unknown = this
  uploadId = 0
  readonly channel: string
  /** Whether a node may have published the messages, or may still do so. */
  mayBePublished = false

  constructor(
    {
      region,
      channel,
      key,
    }: { readonly region: RegionHandle; readonly channel: string; readonly key: string },
    messages: readonly EncodedMessage[],
    deadline: Deadline,
  ) {
    const value = messages[0]?.value
    const upload =
      value && value.length > INLINE_VALUE_BYTES_MAX ? new PooledCopy(value, () => {}) : undefined
    const { timeoutMs } = deadline
    super(deadline, {
      operation: 'publish',
      key: channel,
      opcode: Opcode.publish,
      region,
      at: (target) => {
        if (this.wasLost(0)) throw new CacheError('OUTCOME_UNKNOWN', 'the channel has another primary')
        target.setKey(region, channel)
      },
      address: 'key',
      flags: upload === undefined ? 0 : Flag.uploadedMessage,
      timeoutMs: () => timeoutMs,
      write: (w) => this.#writeMessages(w, messages),
      read: (r) => r.varint(),
      explain: (error, wasLost) => (wasLost ? outcomeUnknownError(error) : error),
    })
    this.upload = upload
    this.channel = key
    this.lane = upload === undefined ? 'operations' : 'bulk'
  }

  /** Prepares a retry. Unless its answer was lost, the failed attempt is known to have published nothing. */
  override nextAttempt(slot: number): number {
    if (!this.wasLost(slot)) this.mayBePublished = false
    return super.nextAttempt(slot)
  }

  #writeMessages(w: ByteWriter, batch: readonly EncodedMessage[]): void {
    const messages = batch.filter((message) => !message.settled || this.upload !== undefined)
    if (this.upload === undefined) w.varint(messages.length)
    for (const { codec, value } of messages) {
      w.uint8(codec)
      if (this.upload === undefined) w.blob(value)
      else w.uint32(this.uploadId)
    }
    this.mayBePublished = true
  }
}

/** Counts the subscribers of a channel with a PUBLISH that has no messages, and so can be repeated. */
export function describeSubscriberCount(region: RegionHandle, channel: string): CallDescription<number> {
  return {
    operation: 'publish',
    opcode: Opcode.publish,
    region,
    at: channel,
    flags: Flag.withoutPatterns,
    write: (w) => w.varint(0),
    read: (r) => r.varint(),
  }
}

/** The error of a message that some subscribers may have received. */
export function outcomeUnknownError(cause: CacheError): CacheError {
  const text = `the message was sent but not confirmed (${cause.message}): subscribers may have received it`
  return new CacheError('OUTCOME_UNKNOWN', text, { cause, node: cause.node })
}

export interface Term {
  readonly term: number
  /** Whether the primary still waits for subscribers, and so has passed no message on. */
  readonly isHeld: boolean
}

/** What SUBSCRIBE needs of the subscription that it registers. */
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
export function describeSubscribe(subscription: SubscriptionState, partition: number): CallDescription<void> {
  const { id, region, channel, pattern } = subscription
  let sent: { readonly topology: Topology; readonly revision: number }
  return {
    operation: 'subscribe',
    opcode: Opcode.subscribe,
    region,
    at(target) {
      if (subscription.isClosed) throw new CacheError('CLOSED', 'the subscription was closed')
      if (channel === undefined) target.setPartition(region, partition)
      else target.setKey(region, channel)
    },
    flags: () =>
      Flag.handover |
      (subscription.takesPieces ? Flag.pieces : 0) |
      (subscription.weight === 1 ? 0 : Flag.weight),
    write(w, target, link) {
      sent = { topology: target.topology, revision: subscription.revision }
      subscription.onSubscribeSend(link)
      w.varint(id)
      w.uint8(channel === undefined ? NameKind.pattern : NameKind.channel)
      w.blob(channel === undefined ? pattern : target.key.subarray(0, target.keyEnd))
      if (subscription.weight !== 1) w.uint32(subscription.weight)
    },
    read(r, { link, call }) {
      const terms = new Map<number, Term>()
      for (let left = r.varint(); left > 0; left--)
        terms.set(r.varint(), { term: r.varint(), isHeld: r.uint8() === 1 })
      // Record this synchronously, because the stream may end before the promise's callbacks run.
      if (!call.settled) subscription.onSubscribeConfirmed(link, terms, sent.topology, sent.revision)
    },
  }
}

/**
 * Ends a subscription at one node. It is never retried, because a retry could end a newer registration there.
 * @param movedPartitions if they are given, the subscription stays, and the call only reports their move
 */
export function describeUnsubscribe(
  link: Link,
  { id, region }: SubscriptionState,
  movedPartitions?: readonly number[],
): CallDescription<void> {
  let isSent = false
  return {
    operation: 'close',
    opcode: Opcode.unsubscribe,
    link,
    region,
    at() {
      if (isSent) throw new CacheError('CLOSED', 'the subscription ended with its stream')
      isSent = true
    },
    address: 'none',
    flags: movedPartitions === undefined ? 0 : Flag.moved,
    write(w) {
      w.varint(id)
      if (movedPartitions === undefined) return
      w.varint(movedPartitions.length)
      for (const partition of movedPartitions) w.uint16(partition)
    },
    otherStatus: Status.absent,
    read: () => {},
  }
}
