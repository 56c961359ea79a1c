import { CacheError } from '../../kernel/errors.ts'
import { Glob } from '../../kernel/glob/glob.ts'
import { Shares } from '../../kernel/memory/shares.ts'
import type { Operation } from '../../wire/operations.ts'
import type { MessageOutbox, StreamSubscription } from './message-outbox.ts'

/** The most subscriptions of one stream, and how many of them may be patterns. */
export const STREAM_SUBSCRIPTIONS_MAX: number = 10_000
export const STREAM_PATTERNS_MAX: number = 100
/**
 * The limits for the whole node. Patterns are few, because each message is compared with all patterns of its region.
 */
const NODE_SUBSCRIPTIONS_MAX = 100_000
const NODE_PATTERNS_MAX = 1000

/** What the client that subscribes may receive at the moment. */
interface ChannelAccess {
  mayReceive(regionId: number, bytes: Uint8Array, channelStart: number, channelEnd: number): boolean
}

export interface Subscription extends StreamSubscription {
  readonly access: ChannelAccess | undefined
  readonly regionId: number
  /** The partition of the channel. It means nothing for a pattern. */
  readonly partition: number
  /** The flags of its SUBSCRIBE. */
  readonly flags: number
  /** The channel or pattern, with one character for each byte. */
  readonly name: string
  /** The compiled pattern, or undefined if the name is a channel. */
  readonly pattern: Glob | undefined
  /** How many subscribers in the client share this subscription. With 0, it gets no messages. */
  weight: number
}

/** The channel of a publication, whose name lies in `body`. */
export interface Destination {
  readonly regionId: number
  readonly body: Uint8Array
  readonly channelStart: number
  readonly channelEnd: number
  readonly reachesPatterns: boolean
}

export class SubscriptionTable {
  /** The subscriptions to channels, by `channelKey`. */
  readonly #channels = new Map<string, Set<Subscription>>()
  /** The subscriptions to patterns, by region id. */
  readonly #patterns = new Map<string, Set<Subscription>>()
  /** The subscriptions of each stream, by their id. */
  readonly #streams = new Map<MessageOutbox, Map<number, Subscription>>()
  /** The subscriptions to channels, by partition. */
  readonly #partitions = new Map<number, Set<Subscription>>()
  /** Counts the subscriptions of each client host, so that one host cannot use up the node's limit. */
  readonly #subscriptionShares = new Shares(NODE_SUBSCRIPTIONS_MAX)
  readonly #patternShares = new Shares(NODE_PATTERNS_MAX)

  get count(): number {
    return this.#subscriptionShares.used
  }

  ofStream(outbox: MessageOutbox): ReadonlyMap<number, Subscription> | undefined {
    return this.#streams.get(outbox)
  }

  /** Returns the subscriptions that a channel of this partition can match. */
  ofPartition(partition: number, isInRegion: (regionId: number) => boolean): Subscription[] {
    const patterns = [...this.#patterns].flatMap(([regionId, all]) =>
      isInRegion(Number(regionId)) ? [...all] : [],
    )
    return [...(this.#partitions.get(partition) ?? []), ...patterns]
  }

  receivers(destination: Destination): readonly Subscription[] {
    const { regionId, body, channelStart: start, channelEnd: end, reachesPatterns } = destination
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

  register(
    op: Operation,
    partition: number,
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
      partition,
      flags: op.flags,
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
      this.remove(existing)
    }
    this.#checkLimits(streamSubscriptions, isPattern, outbox.host)
    this.#streams.set(outbox, streamSubscriptions)
    streamSubscriptions.set(subscription.id, subscription)
    this.#subscriptionShares.add(outbox.host, 1)
    if (isPattern) this.#patternShares.add(outbox.host, 1)
    else
      this.#partitions.set(
        partition,
        (this.#partitions.get(partition) ?? new Set<Subscription>()).add(subscription),
      )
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

  remove(subscription: Subscription): void {
    const { outbox, id, pattern } = subscription
    const streamSubscriptions = this.#streams.get(outbox)
    streamSubscriptions?.delete(id)
    if (streamSubscriptions?.size === 0) this.#streams.delete(outbox)
    this.#subscriptionShares.add(outbox.host, -1)
    if (pattern !== undefined) this.#patternShares.add(outbox.host, -1)
    this.#partitions.get(subscription.partition)?.delete(subscription)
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
}

function channelKey(regionId: number, channel: string): string {
  return `${regionId} ${channel}`
}

/** Decodes each byte as one character, so that any name can be the key of a map. */
function latin1(bytes: Uint8Array, start: number, end: number): string {
  return Buffer.from(bytes.buffer, bytes.byteOffset + start, end - start).toString('latin1')
}
