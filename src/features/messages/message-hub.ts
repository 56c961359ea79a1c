/**
 * Implements publish and subscribe on one node (docs/internals/features/messages.md).
 *
 * A channel belongs to a partition like a key, and only the partition's primary delivers its messages. So all
 * subscribers see the same order, without coordination between nodes. Nothing is stored: a message exists only until it
 * is written to the subscribers' streams.
 *
 * Cost: one look-up for the channel, and a comparison with each pattern of the region.
 */

import type { LargeValue } from '../../engine/engine.ts'
import { ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import type { Clock } from '../../kernel/clock.ts'
import { CacheError, invalidArgument } from '../../kernel/errors.ts'
import type { ConnectionBudget } from '../../kernel/memory/connection-budget.ts'
import { type BrokenRules, isRuleEnabled } from '../../kernel/rule-switch.ts'
import { checkKey } from '../../replication/primary/write-limits.ts'
import { Outcome, type OutcomeSink } from '../../replication/state/clients/outcome.ts'
import type { Replica } from '../../replication/state/replicas/replica.ts'
import type { OperationContext } from '../../server/operation-context.ts'
import type { ReplicaAccess } from '../../server/replica-access.ts'
import { groupOf } from '../../topology/topology.ts'
import { INLINE_VALUE_BYTES_MAX } from '../../wire/frames.ts'
import { encodeMessage, encodeSignal, MESSAGE_BYTES_MAX } from '../../wire/messages.ts'
import { Flag, NameKind, Opcode, type Operation } from '../../wire/operations.ts'
import { Status, writeResult } from '../../wire/results.ts'
import type { MessageOutbox } from './message-outbox.ts'
import { SharedMessages } from './shared-messages.ts'
import { SubscriberHandover, type SubscriberHandoverPorts } from './subscriber-handover.ts'
import { type Destination, type Subscription, SubscriptionTable } from './subscription-table.ts'

/** A publication waits for subscribers that are moving for this long at most, and for half of its timeout. */
const HOLD_MS_MAX = 1000

export interface MessageHubPorts extends Pick<SubscriberHandoverPorts, 'replicator' | 'scheduler' | 'calls'> {
  readonly clock: Clock
  readonly connections: ConnectionBudget
  readonly replicas: ReplicaAccess
  readonly keyBytesMax: number
  readonly brokenRules?: BrokenRules | undefined
}

/** The contents of one PUBLISH request. They wait if the primary has to renew its lease, or subscribers are moving. */
interface Publication extends Destination {
  readonly replica: Replica
  readonly valueStart: number
  readonly count: number
  /** The uploaded message, whose value must be released. */
  readonly large: { readonly codec: number; readonly value: LargeValue } | undefined
}

interface DelayedPublication {
  readonly publication: Publication
  readonly answer: Outcome
}

export class MessageHub {
  readonly #ports: MessageHubPorts
  readonly #writer = new ByteWriter(1024)
  readonly #table = new SubscriptionTable()
  readonly #messages: SharedMessages
  readonly handover: SubscriberHandover
  /** The publications that wait for the confirmation that this node is still primary, in order. */
  readonly #delayedPublications = new Map<Replica, DelayedPublication[]>()
  /** This is false only in tests that break the rule. */
  readonly #needsLease: boolean

  constructor(ports: MessageHubPorts) {
    this.#ports = ports
    this.#messages = new SharedMessages(ports.connections)
    this.handover = new SubscriberHandover({
      ...ports,
      signal: (replica, signal, epoch) => this.#signal(replica, signal, epoch),
      released: (replica) => this.#proceed(replica),
    })
    this.#needsLease = isRuleEnabled(ports.brokenRules, 'message-under-lease')
  }

  /** The number of subscriptions of all streams. */
  get subscriptions(): number {
    return this.#table.count
  }

  /**
   * PUBLISH: passes the messages on, and answers with the number of subscribers.
   * @throws CacheError when nothing was passed on
   */
  publish(context: OperationContext): void {
    const { op, body, requestId, results: w, sink, timeoutMs } = context
    const replica = this.#primaryOf(op, body)
    checkMessages(op, body)
    const publication: Publication = {
      replica,
      regionId: op.regionId,
      body,
      channelStart: op.keyStart,
      channelEnd: op.keyEnd,
      valueStart: op.valueStart,
      count: op.count,
      large: op.flags & Flag.uploadedMessage ? { codec: op.codec, value: takeMessage(context) } : undefined,
      reachesPatterns: (op.flags & Flag.withoutPatterns) === 0,
    }
    const isHeld = this.handover.isHeld(replica.partition)
    if (isHeld) this.handover.openWithin(replica.partition, Math.min(HOLD_MS_MAX, timeoutMs / 2))
    else if (!this.#delayedPublications.has(replica) && this.#mayDeliver(replica)) {
      const receivers = this.#deliver(publication)
      writeResult(w, requestId, Status.ok)
      w.varint(receivers)
      return
    }
    const deadlineMs = this.#ports.clock.monotonicMs() + timeoutMs
    const answer = new Outcome(sink, requestId, op.opcode, deadlineMs)
    // A waiting publication copies only its own part of the frame. Those bytes count towards the stream's flow control.
    const bodyCopy = body.slice(op.keyStart, op.valueEnd)
    const offsets = {
      channelStart: 0,
      channelEnd: op.keyEnd - op.keyStart,
      valueStart: op.valueStart - op.keyStart,
    }
    answer.wait(bodyCopy.length)
    this.#deliverLater({ ...publication, ...offsets, body: bodyCopy }, answer)
  }

  /**
   * SUBSCRIBE: registers a subscription. The answer lists the partitions of this node that can hold a matching channel,
   * each with its term (the epoch since which this node is its primary). A changed term tells the client that it may
   * have missed messages.
   */
  subscribe({ op, body, requestId, results: w, access }: OperationContext, outbox: MessageOutbox): void {
    const replica = this.#primaryOf(op, body)
    const isPattern = op.mode === NameKind.pattern
    if (!isPattern && op.mode !== NameKind.channel)
      throw invalidArgument(`a subscription is to a channel (0) or a pattern (1), not ${op.mode}`)
    if (this.#ports.replicator.region(op.regionId) === undefined)
      throw new CacheError('UNKNOWN_REGION', `there is no region ${op.regionId}`)
    // The name is copied, so that the subscription does not keep the frame in memory.
    const name = new Uint8Array(body.subarray(op.keyStart, op.keyEnd))
    this.#table.register(op, replica.partition, name, isPattern, outbox, access)
    const primaries = isPattern ? this.#primariesOf(op.regionId) : [replica]
    writeResult(w, requestId, Status.ok)
    w.varint(primaries.length)
    for (const { partition, termEpoch } of primaries) {
      w.varint(partition)
      w.varint(termEpoch)
      if (op.flags & Flag.handover) w.uint8(Number(this.handover.isHeld(partition)))
    }
  }

  unsubscribe({ op, body, requestId, results: w }: OperationContext, outbox: MessageOutbox): void {
    const subscription = this.#table.ofStream(outbox)?.get(op.subscription)
    if (subscription !== undefined && op.flags & Flag.moved) {
      const r = new ByteReader(body, op.valueStart, op.valueEnd)
      this.handover.moved(subscription, new Set(Array.from({ length: op.count }, () => r.uint16())))
    } else if (subscription !== undefined) this.#remove(subscription)
    writeResult(w, requestId, subscription === undefined ? Status.absent : Status.ok)
  }

  /** Refuses the publications that wait, because the node stops. Their clients send them to the next primary. */
  endWaits(): void {
    for (const replica of [...this.#delayedPublications.keys()])
      this.#onConfirmationFailed(
        replica,
        new CacheError('NOT_READY', 'this node is stopping: another one takes over in a moment'),
      )
  }

  /** Removes the subscriptions of a stream that has ended. */
  removeStream(outbox: MessageOutbox): void {
    for (const subscription of [...(this.#table.ofStream(outbox)?.values() ?? [])]) this.#remove(subscription)
  }

  /**
   * The replica that a channel belongs to, or that SUBSCRIBE names.
   * @throws CacheError when this node is not its primary
   */
  #primaryOf(op: Operation, body: Uint8Array): Replica {
    const { replicas } = this.#ports
    checkKey(op, this.#ports.keyBytesMax)
    const isPattern = op.opcode === Opcode.subscribe && op.mode === NameKind.pattern
    if (isPattern) replicas.checkPartition(op)
    return replicas.primaryOf(isPattern ? op.partition : replicas.partitionOf(op, body), op)
  }

  #remove(subscription: Subscription): void {
    this.#table.remove(subscription)
    this.handover.moved(subscription)
  }

  #signal({ partition, termEpoch }: Replica, signal: number, epoch: number): Subscription[] {
    const subscriptions = this.#table
      .ofPartition(partition, (regionId) => this.#isInRegion(partition, regionId))
      .filter(({ flags }) => flags & Flag.handover)
    const message = this.#messages.add(encodeSignal(this.#writer, partition, termEpoch, signal, epoch))
    for (const subscription of subscriptions) subscription.outbox.add(subscription, message)
    message.release()
    return subscriptions
  }

  /** The replicas of the region's partitions of which this node is the primary. */
  #primariesOf(regionId: number): Replica[] {
    return [...this.#ports.replicator.replicas()].filter(
      ({ partition, role }) => role === 'primary' && this.#isInRegion(partition, regionId),
    )
  }

  #isInRegion(partition: number, regionId: number): boolean {
    const { replicator } = this.#ports
    const region = replicator.region(regionId)
    if (region === undefined || replicator.topology === undefined) return false
    const { firstPartition, partitionCount } = groupOf(replicator.topology, region)
    return partition >= firstPartition && partition < firstPartition + partitionCount
  }

  /**
   * Messages are delivered only under the primary's lease. Without it, the subscribers may have moved to another node
   * (R80).
   */
  #mayDeliver(replica: Replica): boolean {
    return !this.#needsLease || this.#ports.replicator.reads.hasLease(replica)
  }

  /**
   * Delivers a publication once a quorum has confirmed that this node is still primary. Later publications of the
   * partition queue behind it, to preserve the order.
   */
  #deliverLater(publication: Publication, answer: Outcome): void {
    const { replica } = publication
    const queue = this.#delayedPublications.get(replica)
    if (queue !== undefined) {
      queue.push({ publication, answer })
      return
    }
    this.#delayedPublications.set(replica, [{ publication, answer }])
    if (!this.handover.isHeld(replica.partition)) this.#requestConfirmation(replica, answer)
  }

  /** Asks a quorum to confirm this primary. @param oldest the longest-waiting answer, whose deadline applies */
  #requestConfirmation(replica: Replica, oldest: Outcome): void {
    const sink: OutcomeSink = {
      waits: () => {},
      completed: () => this.#proceed(replica),
      failed: (_, error) => this.#onConfirmationFailed(replica, error),
    }
    const round = new Outcome(sink, oldest.requestId, oldest.opcode, oldest.deadlineMs)
    round.applied = false
    this.#ports.replicator.reads.admit(replica, round, 'lease')
  }

  /** Delivers the waiting publications, if nothing holds them back any more. */
  #proceed(replica: Replica): void {
    if (replica.role !== 'primary') {
      this.#onConfirmationFailed(replica, new CacheError('NOT_PRIMARY', 'another node became primary'))
      return
    }
    if (this.handover.isHeld(replica.partition)) return
    const queue = this.#delayedPublications.get(replica) ?? []
    // The quorum's answer renews the lease. If it was so slow that the lease has run out again, ask once more.
    if (!this.#mayDeliver(replica)) {
      const [first] = queue
      if (first !== undefined) this.#requestConfirmation(replica, first.answer)
      return
    }
    this.#delayedPublications.delete(replica)
    for (const { publication, answer } of queue) answer.number = this.#deliver(publication)
    // The answers come last, because an answer may start the next request of its client.
    for (const { answer } of queue) answer.complete()
  }

  /**
   * Fails the waiting publications because another node is primary, or no quorum confirmed in time. After a timeout,
   * publications with a later deadline go on waiting.
   */
  #onConfirmationFailed(replica: Replica, error: CacheError): void {
    const queue = this.#delayedPublications.get(replica) ?? []
    this.#delayedPublications.delete(replica)
    const nowMs = this.#ports.clock.monotonicMs()
    const keepsWaiting = ({ deadlineMs }: Outcome): boolean => error.code === 'TIMEOUT' && deadlineMs > nowMs
    for (const { publication, answer } of queue)
      if (keepsWaiting(answer)) this.#deliverLater(publication, answer)
      else publication.large?.value.release()
    for (const { answer } of queue) if (!keepsWaiting(answer)) answer.fail(error)
  }

  /** @returns the number of subscribers */
  #deliver(publication: Publication): number {
    const { replica, body, channelStart, channelEnd, valueStart, count, large } = publication
    const receivers = this.#table.receivers(publication)
    if (receivers.length === 0) {
      large?.value.release()
      return 0
    }
    const channel = body.subarray(channelStart, channelEnd)
    if (large !== undefined) {
      const head = encodeMessage(
        this.#writer,
        replica.partition,
        replica.termEpoch,
        channel,
        Uint8Array.of(large.codec),
      )
      const message = this.#messages.add(head, large.value)
      for (const receiver of receivers)
        if (receiver.flags & Flag.pieces) receiver.outbox.add(receiver, message)
        else receiver.outbox.lose(receiver)
      message.release()
    }
    let start = valueStart
    for (let i = 0; i < count; i++) {
      const end = endOfMessage(body, start)
      const value = body.subarray(start, end)
      const message = this.#messages.add(
        encodeMessage(this.#writer, replica.partition, replica.termEpoch, channel, value),
      )
      for (const receiver of receivers) receiver.outbox.add(receiver, message)
      message.release()
      start = end
    }
    return receivers.reduce((sum, { weight }) => sum + weight, 0)
  }
}

/** @throws CacheError VALUE_TOO_LARGE */
function checkMessages(op: Operation, body: Uint8Array): void {
  for (let start = op.valueStart; start < op.valueEnd;) {
    const end = endOfMessage(body, start)
    const bytes = end - start
    if (bytes > INLINE_VALUE_BYTES_MAX + HEADER_BYTES_MAX)
      throw new CacheError(
        'VALUE_TOO_LARGE',
        `a message of ${bytes} bytes; at most ${INLINE_VALUE_BYTES_MAX} are allowed within a request: upload a larger one first`,
      )
    start = end
  }
}

/** @throws CacheError if the upload was refused, or has the wrong size for a large message */
function takeMessage({ op, takeUpload }: OperationContext): LargeValue {
  const value = takeUpload(op)
  if (value instanceof Uint8Array)
    throw invalidArgument(`a message of ${value.length} bytes belongs into the request`)
  if (value.totalBytes <= MESSAGE_BYTES_MAX) return value
  value.release()
  throw new CacheError('VALUE_TOO_LARGE', `a message may have at most ${MESSAGE_BYTES_MAX} bytes`)
}

/** A codec byte and the length of the value. */
const HEADER_BYTES_MAX = 4

/** The end of the message that begins at `start`: codec byte, length, value. `readOperation` has checked it. */
function endOfMessage(body: Uint8Array, start: number): number {
  let offsets = start + 1
  let bytes = 0
  for (let factor = 1; ; factor *= 128) {
    const byte = body[offsets++] as number
    bytes += (byte & 0x7f) * factor
    if (byte < 0x80) return offsets + bytes
  }
}
