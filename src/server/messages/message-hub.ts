/**
 * Implements publish and subscribe on one node (docs/internals/replication/messages.md).
 *
 * A channel belongs to a partition like a key, and only the partition's primary delivers its messages. So all
 * subscribers see the same order, without coordination between nodes. Nothing is stored: a message exists only until it
 * is written to the subscribers' streams.
 *
 * Cost: one look-up for the channel, and a comparison with each pattern of the region.
 */

import { ByteWriter } from '../../kernel/bytes.ts'
import type { Clock } from '../../kernel/clock.ts'
import { CacheError, invalidArgument } from '../../kernel/errors.ts'
import { Glob } from '../../kernel/glob/glob.ts'
import { Shares } from '../../kernel/memory/shares.ts'
import { type BrokenRules, isRuleEnabled } from '../../kernel/rule-switch.ts'
import type { Replicator } from '../../replication/replicator.ts'
import { Outcome, type OutcomeSink } from '../../replication/state/clients/outcome.ts'
import type { Replica } from '../../replication/state/replicas/replica.ts'
import { groupOf } from '../../topology/topology.ts'
import { encodeMessage, MESSAGE_BYTES_MAX } from '../../wire/messages.ts'
import { Flag, NameKind, type Operation } from '../../wire/operations.ts'
import { Status, writeResult } from '../../wire/results.ts'
import type { OperationContext } from '../operation-context.ts'
import type { MessageBudget, MessageOutbox, StreamSubscription } from './message-outbox.ts'

/** The most subscriptions of one stream, and how many of them may be patterns. */
export const STREAM_SUBSCRIPTIONS_MAX: number = 10_000
export const STREAM_PATTERNS_MAX: number = 100
/**
 * The limits for the whole node. Patterns are few, because each message is compared with all patterns of its region.
 */
const NODE_SUBSCRIPTIONS_MAX = 100_000
const NODE_PATTERNS_MAX = 1000
/** Queued messages may take QUEUE_MEMORY_SHARE of the node's memory limit, or this many bytes if that is more. */
const QUEUE_BYTES_MIN = 16 * 1024 * 1024
const QUEUE_MEMORY_SHARE = 1 / 16

export interface MessageHubPorts {
  readonly replicator: Replicator
  readonly clock: Clock
  readonly memoryLimitBytes: number
  /** The replica of the operation's channel or partition. @throws CacheError when this node does not serve it */
  primaryOf(op: Operation, body: Uint8Array): Replica
  readonly brokenRules?: BrokenRules | undefined
}

/** What the client that subscribes may receive at the moment. */
export interface ChannelAccess {
  mayReceive(regionId: number, bytes: Uint8Array, channelStart: number, channelEnd: number): boolean
}

interface Subscription extends StreamSubscription {
  readonly access: ChannelAccess | undefined
  readonly regionId: number
  /** The channel or pattern, with one character for each byte. */
  readonly name: string
  /** The compiled pattern, or undefined if the name is a channel. */
  readonly pattern: Glob | undefined
  /** How many subscribers in the client share this subscription. With 0, it gets no messages. */
  weight: number
}

/** The contents of one PUBLISH request. They are queued if the primary has to renew its lease before delivery. */
interface Publication {
  readonly replica: Replica
  readonly regionId: number
  readonly body: Uint8Array
  readonly channelStart: number
  readonly channelEnd: number
  readonly valueStart: number
  readonly count: number
  readonly reachesPatterns: boolean
}

interface DelayedPublication {
  readonly publication: Publication
  readonly answer: Outcome
}

export class MessageHub {
  readonly #ports: MessageHubPorts
  readonly #queueBudget: MessageBudget
  readonly #writer = new ByteWriter(1024)
  /** The subscriptions to channels, by `channelKey`. */
  readonly #channels = new Map<string, Set<Subscription>>()
  /** The subscriptions to patterns, by region id. */
  readonly #patterns = new Map<string, Set<Subscription>>()
  /** The subscriptions of each stream, by their id. */
  readonly #streams = new Map<MessageOutbox, Map<number, Subscription>>()
  /** The publications that wait for the confirmation that this node is still primary, in order. */
  readonly #delayedPublications = new Map<Replica, DelayedPublication[]>()
  /** This is false only in tests that break the rule. */
  readonly #needsLease: boolean
  /** Counts the subscriptions of each client host, so that one host cannot use up the node's limit. */
  readonly #subscriptionShares = new Shares(NODE_SUBSCRIPTIONS_MAX)
  readonly #patternShares = new Shares(NODE_PATTERNS_MAX)

  constructor(ports: MessageHubPorts) {
    this.#ports = ports
    this.#queueBudget = {
      bytesMax: Math.max(QUEUE_BYTES_MIN, ports.memoryLimitBytes * QUEUE_MEMORY_SHARE),
      heldBytes: 0,
    }
    this.#needsLease = isRuleEnabled(ports.brokenRules, 'message-under-lease')
  }

  /** The number of subscriptions of all streams. */
  get subscriptions(): number {
    return this.#subscriptionShares.used
  }

  /**
   * PUBLISH: passes the messages on, and answers with the number of subscribers.
   * @throws CacheError when nothing was passed on
   */
  publish({ op, body, requestId, results: w, sink, timeoutMs }: OperationContext): void {
    const replica = this.#ports.primaryOf(op, body)
    checkMessages(op, body)
    const publication: Publication = {
      replica,
      regionId: op.regionId,
      body,
      channelStart: op.keyStart,
      channelEnd: op.keyEnd,
      valueStart: op.valueStart,
      count: op.count,
      reachesPatterns: (op.flags & Flag.withoutPatterns) === 0,
    }
    if (!this.#delayedPublications.has(replica) && this.#mayDeliver(replica)) {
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
  subscribe({ op, body, requestId, results: w, outbox, access }: OperationContext): void {
    const replica = this.#ports.primaryOf(op, body)
    const isPattern = op.mode === NameKind.pattern
    if (!isPattern && op.mode !== NameKind.channel)
      throw invalidArgument(`a subscription is to a channel (0) or a pattern (1), not ${op.mode}`)
    if (this.#ports.replicator.region(op.regionId) === undefined)
      throw new CacheError('UNKNOWN_REGION', `there is no region ${op.regionId}`)
    // The name is copied, so that the subscription does not keep the frame in memory.
    const name = new Uint8Array(body.subarray(op.keyStart, op.keyEnd))
    this.#register(op, name, isPattern, outbox, access)
    const primaries = isPattern ? this.#primariesOf(op.regionId) : [replica]
    writeResult(w, requestId, Status.ok)
    w.varint(primaries.length)
    for (const { partition, termEpoch } of primaries) {
      w.varint(partition)
      w.varint(termEpoch)
    }
  }

  unsubscribe({ op, requestId, results: w, outbox }: OperationContext): void {
    const subscription = this.#streams.get(outbox)?.get(op.subscription)
    if (subscription !== undefined) this.#remove(subscription)
    writeResult(w, requestId, subscription === undefined ? Status.absent : Status.ok)
  }

  /** Removes the subscriptions of a stream that has ended. */
  removeStream(outbox: MessageOutbox): void {
    for (const subscription of [...(this.#streams.get(outbox)?.values() ?? [])]) this.#remove(subscription)
  }

  #register(
    op: Operation,
    name: Uint8Array,
    isPattern: boolean,
    outbox: MessageOutbox,
    access: ChannelAccess | undefined,
  ): void {
    const streamSubscriptions = this.#streams.get(outbox) ?? new Map<number, Subscription>()
    const existing = streamSubscriptions.get(op.subscription)
    const subscription: Subscription = {
      id: op.subscription,
      outbox,
      access,
      lost: 0,
      weight: op.weight,
      regionId: op.regionId,
      name: latin1(name, 0, name.length),
      pattern: isPattern ? new Glob(name) : undefined,
    }
    if (existing !== undefined) {
      existing.weight = op.weight
      // A repeated request keeps the existing subscription, whose lost messages still have to be reported.
      const [oldPlace, newPlace] = [this.#placeOf(existing), this.#placeOf(subscription)]
      if (existing.name === subscription.name && oldPlace[0] === newPlace[0] && oldPlace[1] === newPlace[1])
        return
      this.#remove(existing)
    }
    this.#checkLimits(streamSubscriptions, isPattern, outbox.host)
    this.#streams.set(outbox, streamSubscriptions)
    streamSubscriptions.set(subscription.id, subscription)
    this.#subscriptionShares.add(outbox.host, 1)
    if (isPattern) this.#patternShares.add(outbox.host, 1)
    const [map, key] = this.#placeOf(subscription)
    const subscriptions = map.get(key)
    if (subscriptions === undefined) map.set(key, new Set([subscription]))
    else subscriptions.add(subscription)
  }

  #checkLimits(
    streamSubscriptions: ReadonlyMap<number, Subscription>,
    isPattern: boolean,
    host: string,
  ): void {
    const refuse = (max: number, what: string): never => {
      throw new CacheError('OVERLOADED', `${what} has ${max} subscriptions: close some first`)
    }
    if (streamSubscriptions.size >= STREAM_SUBSCRIPTIONS_MAX) refuse(STREAM_SUBSCRIPTIONS_MAX, 'this client')
    if (!this.#subscriptionShares.allows(host)) refuse(NODE_SUBSCRIPTIONS_MAX, 'this node')
    if (!isPattern) return
    if (!this.#patternShares.allows(host)) refuse(NODE_PATTERNS_MAX, 'for patterns, this node')
    if (streamSubscriptions.size < STREAM_PATTERNS_MAX) return
    const patterns = [...streamSubscriptions.values()].filter(({ pattern }) => pattern !== undefined).length
    if (patterns >= STREAM_PATTERNS_MAX) refuse(STREAM_PATTERNS_MAX, 'for patterns, this client')
  }

  #remove(subscription: Subscription): void {
    const { outbox, id, pattern } = subscription
    const streamSubscriptions = this.#streams.get(outbox)
    streamSubscriptions?.delete(id)
    if (streamSubscriptions?.size === 0) this.#streams.delete(outbox)
    this.#subscriptionShares.add(outbox.host, -1)
    if (pattern !== undefined) this.#patternShares.add(outbox.host, -1)
    const [map, key] = this.#placeOf(subscription)
    const subscriptions = map.get(key)
    subscriptions?.delete(subscription)
    if (subscriptions?.size === 0) map.delete(key)
  }

  /** The map in which a publication looks for this subscription, and the subscription's key in that map. */
  #placeOf({ regionId, name, pattern }: Subscription): [Map<string, Set<Subscription>>, string] {
    return pattern === undefined
      ? [this.#channels, channelKey(regionId, name)]
      : [this.#patterns, String(regionId)]
  }

  /** The replicas of the region's partitions of which this node is the primary. */
  #primariesOf(regionId: number): Replica[] {
    const { replicator } = this.#ports
    const region = replicator.region(regionId)
    const { topology } = replicator
    if (region === undefined || topology === undefined) return []
    const { firstPartition, partitionCount } = groupOf(topology, region)
    return [...replicator.replicas()].filter(
      ({ partition, role }) =>
        role === 'primary' && partition >= firstPartition && partition < firstPartition + partitionCount,
    )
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
    this.#requestConfirmation(replica, answer)
  }

  /** Asks a quorum to confirm this primary. @param oldest the longest-waiting answer, whose deadline applies */
  #requestConfirmation(replica: Replica, oldest: Outcome): void {
    const sink: OutcomeSink = {
      waits: () => {},
      completed: () => this.#onConfirmed(replica),
      failed: (_, error) => this.#onConfirmationFailed(replica, error),
    }
    const round = new Outcome(sink, oldest.requestId, oldest.opcode, oldest.deadlineMs)
    round.applied = false
    this.#ports.replicator.reads.admit(replica, round, 'lease')
  }

  #onConfirmed(replica: Replica): void {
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
    for (const { answer } of queue) if (!keepsWaiting(answer)) answer.fail(error)
  }

  /** @returns the number of subscribers */
  #deliver(publication: Publication): number {
    const { replica, body, channelStart, channelEnd, valueStart, count } = publication
    const receivers = this.#receivers(publication)
    if (receivers.length === 0) return 0
    const channel = body.subarray(channelStart, channelEnd)
    let start = valueStart
    for (let i = 0; i < count; i++) {
      const end = endOfMessage(body, start)
      const value = body.subarray(start, end)
      const message = encodeMessage(this.#writer, replica.partition, replica.termEpoch, channel, value)
      for (const receiver of receivers) receiver.outbox.add(receiver, message, this.#queueBudget)
      start = end
    }
    return receivers.reduce((sum, { weight }) => sum + weight, 0)
  }

  #receivers(publication: Publication): readonly Subscription[] {
    const { regionId, body, channelStart: start, channelEnd: end, reachesPatterns } = publication
    const channelSubscriptions = this.#channels.get(channelKey(regionId, latin1(body, start, end)))
    const receivers = channelSubscriptions === undefined ? [] : [...channelSubscriptions]
    for (const subscription of this.#patterns.get(String(regionId)) ?? []) {
      if (reachesPatterns && subscription.pattern?.matches(body, start, end) === true)
        receivers.push(subscription)
    }
    return receivers.filter(
      ({ access, weight }) => weight > 0 && access?.mayReceive(regionId, body, start, end) !== false,
    )
  }
}

/** @throws CacheError VALUE_TOO_LARGE */
function checkMessages(op: Operation, body: Uint8Array): void {
  for (let start = op.valueStart; start < op.valueEnd; ) {
    const end = endOfMessage(body, start)
    const bytes = end - start
    if (bytes > MESSAGE_BYTES_MAX + HEADER_BYTES_MAX)
      throw new CacheError(
        'VALUE_TOO_LARGE',
        `a message of ${bytes} bytes; at most ${MESSAGE_BYTES_MAX} are allowed: store the value under a key and publish the key`,
      )
    start = end
  }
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

function channelKey(regionId: number, channel: string): string {
  return `${regionId} ${channel}`
}

/** Decodes each byte as one character, so that any name can be the key of a map. */
function latin1(bytes: Uint8Array, start: number, end: number): string {
  return Buffer.from(bytes.buffer, bytes.byteOffset + start, end - start).toString('latin1')
}
