/**
 * Channels of one node: who has subscribed, and what is passed on to them (docs/internals/replication.md, "Messages").
 *
 * A channel belongs to a partition like a key, and only the primary of the partition passes its messages on. So there
 * is one order of messages in a channel, and nodes need not tell each other. Nothing is stored: a message exists until
 * it is written to the streams of those who have subscribed.
 *
 * Cost: one look-up for the channel, and a comparison with each pattern of the region.
 */

import { ByteWriter } from '../../kernel/bytes.ts'
import type { Clock } from '../../kernel/clock.ts'
import { CacheError, invalidArgument } from '../../kernel/errors.ts'
import { Glob } from '../../kernel/glob.ts'
import { type BrokenRules, keeps } from '../../kernel/rule-switch.ts'
import { Shares } from '../../kernel/shares.ts'
import type { Replicator } from '../../replication/replicator.ts'
import { Outcome, type OutcomeSink } from '../../replication/state/clients/outcome.ts'
import type { Replica } from '../../replication/state/replicas/replica.ts'
import { groupOf } from '../../topology/topology.ts'
import { encodeMessage, MESSAGE_BYTES_MAX } from '../../wire/messages.ts'
import { Flag, NameKind, type Operation } from '../../wire/operations.ts'
import { Status, writeResult } from '../../wire/results.ts'
import type { OperationContext } from '../operation-context.ts'
import type { MessageOutbox, MessageRoom, StreamSubscription } from './message-outbox.ts'

/** The most subscriptions of one stream, and how many of them may be patterns. */
export const STREAM_SUBSCRIPTIONS_MAX: number = 10_000
export const STREAM_PATTERNS_MAX: number = 100
/**
 * The limits for the whole node. Patterns are few, because each message is compared with all patterns of its region.
 */
const NODE_SUBSCRIPTIONS_MAX = 100_000
const NODE_PATTERNS_MAX = 1000
/** Room for messages that wait: a share of the memory limit, but at least this many bytes. */
const ROOM_BYTES_MIN = 16 * 1024 * 1024
const ROOM_SHARE = 1 / 16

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

/** What one PUBLISH asks for, kept while the primary has no lease. */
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

interface Delayed {
  readonly publication: Publication
  readonly answer: Outcome
}

export class MessageHub {
  readonly #ports: MessageHubPorts
  readonly #room: MessageRoom
  readonly #writer = new ByteWriter(1024)
  /** The subscriptions to channels, by `channelKey`. */
  readonly #channels = new Map<string, Set<Subscription>>()
  /** The subscriptions to patterns, by region id. */
  readonly #patterns = new Map<string, Set<Subscription>>()
  /** The subscriptions of each stream, by their id. */
  readonly #streams = new Map<MessageOutbox, Map<number, Subscription>>()
  /** The publications that wait for the confirmation that this node is still primary, in order. */
  readonly #delayed = new Map<Replica, Delayed[]>()
  /** This is false only in tests that break the rule. */
  readonly #needsLease: boolean
  /** Counts the subscriptions of each client host, so that one host cannot use up the node's limit. */
  readonly #subscriptions = new Shares(NODE_SUBSCRIPTIONS_MAX)
  readonly #patternShares = new Shares(NODE_PATTERNS_MAX)

  constructor(ports: MessageHubPorts) {
    this.#ports = ports
    this.#room = { bytesMax: Math.max(ROOM_BYTES_MIN, ports.memoryLimitBytes * ROOM_SHARE), heldBytes: 0 }
    this.#needsLease = keeps(ports.brokenRules, 'message-under-lease')
  }

  /** The number of subscriptions of all streams. */
  get subscriptions(): number {
    return this.#subscriptions.used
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
    if (!this.#delayed.has(replica) && this.#mayDeliver(replica)) {
      const receivers = this.#deliver(publication)
      writeResult(w, requestId, Status.ok)
      w.varint(receivers)
      return
    }
    const deadlineMs = this.#ports.clock.monotonicMs() + timeoutMs
    const answer = new Outcome(sink, requestId, op.opcode, deadlineMs)
    // A waiting publication copies only its own part of the frame. Those bytes count towards the stream's flow control.
    const own = body.slice(op.keyStart, op.valueEnd)
    const at = {
      channelStart: 0,
      channelEnd: op.keyEnd - op.keyStart,
      valueStart: op.valueStart - op.keyStart,
    }
    answer.wait(own.length)
    this.#deliverLater({ ...publication, ...at, body: own }, answer)
  }

  /**
   * SUBSCRIBE: from now on the client gets what is published here. Answers with the partitions that the name may belong
   * to and that this node serves, each with its term (the epoch since which this node is its primary). A client that
   * knows all terms knows whether it may have missed messages.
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
    const served = isPattern ? this.#served(op.regionId) : [replica]
    writeResult(w, requestId, Status.ok)
    w.varint(served.length)
    for (const { partition, termEpoch } of served) {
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
  gone(outbox: MessageOutbox): void {
    for (const subscription of [...(this.#streams.get(outbox)?.values() ?? [])]) this.#remove(subscription)
  }

  #register(
    op: Operation,
    name: Uint8Array,
    isPattern: boolean,
    outbox: MessageOutbox,
    access: ChannelAccess | undefined,
  ): void {
    const own = this.#streams.get(outbox) ?? new Map<number, Subscription>()
    const former = own.get(op.subscription)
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
    if (former !== undefined) {
      former.weight = op.weight
      // A repeated request keeps the existing subscription, whose lost messages still have to be reported.
      const [there, here] = [this.#placeOf(former), this.#placeOf(subscription)]
      if (former.name === subscription.name && there[0] === here[0] && there[1] === here[1]) return
      this.#remove(former)
    }
    this.#checkLimits(own, isPattern, outbox.host)
    this.#streams.set(outbox, own)
    own.set(subscription.id, subscription)
    this.#subscriptions.add(outbox.host, 1)
    if (isPattern) this.#patternShares.add(outbox.host, 1)
    const [map, key] = this.#placeOf(subscription)
    const others = map.get(key)
    if (others === undefined) map.set(key, new Set([subscription]))
    else others.add(subscription)
  }

  #checkLimits(own: ReadonlyMap<number, Subscription>, isPattern: boolean, host: string): void {
    const refuse = (max: number, what: string): never => {
      throw new CacheError('OVERLOADED', `${what} has ${max} subscriptions: close some first`)
    }
    if (own.size >= STREAM_SUBSCRIPTIONS_MAX) refuse(STREAM_SUBSCRIPTIONS_MAX, 'this client')
    if (!this.#subscriptions.allows(host)) refuse(NODE_SUBSCRIPTIONS_MAX, 'this node')
    if (!isPattern) return
    if (!this.#patternShares.allows(host)) refuse(NODE_PATTERNS_MAX, 'for patterns, this node')
    if (own.size < STREAM_PATTERNS_MAX) return
    const patterns = [...own.values()].filter(({ pattern }) => pattern !== undefined).length
    if (patterns >= STREAM_PATTERNS_MAX) refuse(STREAM_PATTERNS_MAX, 'for patterns, this client')
  }

  #remove(subscription: Subscription): void {
    const { outbox, id, pattern } = subscription
    const own = this.#streams.get(outbox)
    own?.delete(id)
    if (own?.size === 0) this.#streams.delete(outbox)
    this.#subscriptions.add(outbox.host, -1)
    if (pattern !== undefined) this.#patternShares.add(outbox.host, -1)
    const [map, key] = this.#placeOf(subscription)
    const others = map.get(key)
    others?.delete(subscription)
    if (others?.size === 0) map.delete(key)
  }

  /** The map in which a publication looks for this subscription, and the subscription's key in that map. */
  #placeOf({ regionId, name, pattern }: Subscription): [Map<string, Set<Subscription>>, string] {
    return pattern === undefined
      ? [this.#channels, channelKey(regionId, name)]
      : [this.#patterns, String(regionId)]
  }

  /** The replicas of the region's group that this node serves as their primary. */
  #served(regionId: number): Replica[] {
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
   * Passes the messages on once a quorum has confirmed that this node is still primary. Later ones of the partition
   * wait behind them, so that the order is kept.
   */
  #deliverLater(publication: Publication, answer: Outcome): void {
    const { replica } = publication
    const queue = this.#delayed.get(replica)
    if (queue !== undefined) {
      queue.push({ publication, answer })
      return
    }
    this.#delayed.set(replica, [{ publication, answer }])
    this.#confirm(replica, answer)
  }

  /** Asks a quorum to confirm this primary. @param oldest the longest-waiting answer, whose deadline applies */
  #confirm(replica: Replica, oldest: Outcome): void {
    const sink: OutcomeSink = {
      waits: () => {},
      completed: () => this.#confirmed(replica),
      failed: (_, error) => this.#refused(replica, error),
    }
    const round = new Outcome(sink, oldest.requestId, oldest.opcode, oldest.deadlineMs)
    round.applied = false
    this.#ports.replicator.reads.admit(replica, round, 'lease')
  }

  #confirmed(replica: Replica): void {
    const queue = this.#delayed.get(replica) ?? []
    // The quorum's answer renews the lease. If it was so slow that the lease has run out again, ask once more.
    if (!this.#mayDeliver(replica)) {
      const [first] = queue
      if (first !== undefined) this.#confirm(replica, first.answer)
      return
    }
    this.#delayed.delete(replica)
    for (const { publication, answer } of queue) answer.number = this.#deliver(publication)
    // The answers come last, because an answer may start the next request of its client.
    for (const { answer } of queue) answer.complete()
  }

  /**
   * Fails the waiting publications because another node is primary, or no quorum confirmed in time. After a timeout,
   * publications with a later deadline go on waiting.
   */
  #refused(replica: Replica, error: CacheError): void {
    const queue = this.#delayed.get(replica) ?? []
    this.#delayed.delete(replica)
    const nowMs = this.#ports.clock.monotonicMs()
    const waitsOn = ({ deadlineMs }: Outcome): boolean => error.code === 'TIMEOUT' && deadlineMs > nowMs
    for (const { publication, answer } of queue) if (waitsOn(answer)) this.#deliverLater(publication, answer)
    for (const { answer } of queue) if (!waitsOn(answer)) answer.fail(error)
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
      for (const receiver of receivers) receiver.outbox.add(receiver, message, this.#room)
      start = end
    }
    return receivers.reduce((sum, { weight }) => sum + weight, 0)
  }

  #receivers(publication: Publication): readonly Subscription[] {
    const { regionId, body, channelStart: start, channelEnd: end, reachesPatterns } = publication
    const exact = this.#channels.get(channelKey(regionId, latin1(body, start, end)))
    const receivers = exact === undefined ? [] : [...exact]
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
  let at = start + 1
  let bytes = 0
  for (let factor = 1; ; factor *= 128) {
    const byte = body[at++] as number
    bytes += (byte & 0x7f) * factor
    if (byte < 0x80) return at + bytes
  }
}

function channelKey(regionId: number, channel: string): string {
  return `${regionId} ${channel}`
}

/** Decodes each byte as one character, so that any name can be the key of a map. */
function latin1(bytes: Uint8Array, start: number, end: number): string {
  return Buffer.from(bytes.buffer, bytes.byteOffset + start, end - start).toString('latin1')
}
