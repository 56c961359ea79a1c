/**
 * Lets Redis connections share one cluster subscription if they use the same token and the same channel or pattern.
 *
 * Invariants:
 * - A subscriber gets every readable message between `join` and `leave`, or is notified that messages may have been
 *   lost.
 * - Once `join` or `leave` has resolved, the nodes know how many subscribers share the subscription. This number is
 *   sent as the subscription's weight.
 *
 * Nodes with a protocol version below 10 ignore weights, and count each subscription as one subscriber. While the
 * cluster has such a node, the proxy adds a placeholder subscription for each further subscriber. Placeholders have
 * weight 0, so old and new nodes arrive at the same count.
 */

import { RegionCalls } from '../../client/calls/region-calls.ts'
import { RegionHandle } from '../../client/calls/target.ts'
import type { ClientCore } from '../../client/client-core.ts'
import type { OpenSubscription } from '../../client/messages/messaging.ts'
import {
  type ChannelPattern,
  countSubscribers,
  openSubscription,
} from '../../client/messages/messaging-calls.ts'
import { WEIGHTS_VERSION } from '../../wire/messages.ts'
import { channelOf, channelPatternOf, nameOf } from '../data/names.ts'
import { bytesOf, type Value } from '../data/values.ts'
import { type Binary, encodeReply, type Protocol } from '../resp/reply.ts'

/**
 * The database whose region carries all published messages. Channels belong to no database in Redis, but they belong to
 * a region in ringcache.
 */
export const MESSAGE_DATABASE = 0

/**
 * The prefix that turns the Redis words `subscribe` and `message` into `psubscribe` and `pmessage`. The prefix is `p`
 * for patterns and empty for channels.
 */
export type Prefix = '' | 'p'

export type EncodedPush = Readonly<Record<Protocol, Binary>>

export interface Subscriber {
  /** Sends a message to the Redis client, after the replies that are already queued. */
  push(message: EncodedPush): void
  /** Called when a message was skipped because it is encrypted, or when the outcome of a PUBLISH is unknown. */
  missed(): void
  /** Called when messages for this subscriber may have been lost. */
  interrupted(): void
  /**
   * Called when the cluster is unreachable or rejects the token. A Redis client that only waits for messages would not
   * otherwise notice the problem.
   */
  disconnected(): void
}

interface Topic {
  readonly prefix: Prefix
  readonly name: Binary
  readonly target: string | ChannelPattern
  readonly subscribers: Set<Subscriber>
  shared?: OpenSubscription
  readonly placeholders: OpenSubscription[]
  /**
   * The latest request that updates this subscription on the nodes. Only one such request runs at a time, and changes
   * made meanwhile are combined into the next request.
   */
  lastUpdate: Promise<void>
  isUpdateDue: boolean
}

export class FanOut {
  readonly #calls: RegionCalls
  readonly #topics = { '': new Map<Binary, Topic>(), p: new Map<Binary, Topic>() }

  constructor(core: ClientCore, region: string) {
    this.#calls = new RegionCalls(core, new RegionHandle(region, '', true))
  }

  /** Adds a subscriber to a channel or pattern. The caller must call `leave` even if `join` fails. */
  async join(prefix: Prefix, name: Binary, subscriber: Subscriber): Promise<void> {
    const topic: Topic = this.#topics[prefix].get(name) ?? {
      prefix,
      name,
      target: prefix === 'p' ? { pattern: channelPatternOf(name) } : channelOf(name),
      subscribers: new Set(),
      placeholders: [],
      lastUpdate: Promise.resolve(),
      isUpdateDue: false,
    }
    this.#topics[prefix].set(name, topic)
    topic.subscribers.add(subscriber)
    await this.#updateSoon(topic)
  }

  /**
   * Removes a subscriber, which immediately stops receiving messages. A failure to inform a node is ignored, because
   * the node learns the new number of subscribers when the connection is restored.
   */
  async leave(prefix: Prefix, name: Binary, subscriber: Subscriber): Promise<void> {
    const topic = this.#topics[prefix].get(name)
    if (!topic?.subscribers.delete(subscriber)) return
    if (topic.subscribers.size === 0) this.#topics[prefix].delete(name)
    await this.#updateSoon(topic).catch(() => {})
  }

  /**
   * Counts the subscribers of a channel across all proxies and other clients. Pattern subscriptions are not counted.
   */
  async count(name: Binary): Promise<number> {
    return await countSubscribers(this.#calls, channelOf(name))
  }

  disconnected(): void {
    for (const topics of Object.values(this.#topics))
      for (const { subscribers } of topics.values()) for (const one of subscribers) one.disconnected()
  }

  #updateSoon(topic: Topic): Promise<void> {
    const update = (): Promise<void> => this.#update(topic)
    if (!topic.isUpdateDue) topic.lastUpdate = topic.lastUpdate.then(update, update)
    topic.isUpdateDue = true
    return topic.lastUpdate
  }

  async #update(topic: Topic): Promise<void> {
    topic.isUpdateDue = false
    const { target, subscribers, shared, placeholders } = topic
    const weight = subscribers.size
    const onMissed = (): void => {
      for (const one of subscribers) one.interrupted()
    }
    const handler = (message: Value, channel: string): void => deliver(topic, message, channel)
    await Promise.all(placeholders.splice(Math.max(0, weight - 1)).map(({ inbox }) => inbox.close()))
    if (weight === 0) await shared?.inbox.close()
    else if (shared !== undefined) await shared.registration.setWeight(weight)
    else topic.shared = await openSubscription(this.#calls, target, handler, { onMissed }, weight)
    const hasOlderNode = this.#calls.core.router.nodes.some(
      ({ protocolVersion }) => protocolVersion > 0 && protocolVersion < WEIGHTS_VERSION,
    )
    while (hasOlderNode && placeholders.length < weight - 1)
      placeholders.push(await openSubscription(this.#calls, target, () => {}, undefined, 0))
  }
}

function deliver({ prefix, name, subscribers }: Topic, message: Value, channel: string): void {
  const items = prefix === 'p' ? ['pmessage', name, nameOf(channel)] : ['message', name]
  try {
    items.push(bytesOf(message))
  } catch {
    // Skip an encrypted message, because it is not meant for Redis clients.
    for (const one of subscribers) one.missed()
    return
  }
  const text = encodeReply(items, 2)
  const encoded = { 2: text, 3: `>${text.slice(1)}` }
  for (const one of subscribers) one.push(encoded)
}
