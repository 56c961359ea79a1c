/**
 * Lets Redis connections share one cluster subscription if they use the same token and the same channel or pattern.
 *
 * Invariants:
 * - A subscriber gets every readable message between `join` and `leave`, or is notified that messages may have been
 *   lost.
 * - Once `join` or `leave` has resolved, the nodes know how many subscribers share the subscription. This number is
 *   sent as the subscription's weight.
 */

import { RegionCalls } from '../../client/calls/region-calls.ts'
import { RegionHandle } from '../../client/calls/target.ts'
import type { ClientCore } from '../../client/client-core.ts'
import { countSubscribers } from '../../client/messages/messaging-calls.ts'
import { SharedSubscription, type SharingSubscriber } from '../../client/messages/shared-subscription.ts'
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

export interface Subscriber extends SharingSubscriber {
  /** Sends a message to the Redis client, after the replies that are already queued. */
  push(message: EncodedPush): void
  /** Called when a message was skipped because it is encrypted, or when the outcome of a PUBLISH is unknown. */
  missed(): void
  /**
   * Called when the cluster is unreachable or rejects the token. A Redis client that only waits for messages would not
   * otherwise notice the problem.
   */
  disconnected(): void
}

type Topic = SharedSubscription<Value, Subscriber>

export class FanOut {
  readonly #calls: RegionCalls
  readonly #topics = { '': new Map<Binary, Topic>(), p: new Map<Binary, Topic>() }

  constructor(core: ClientCore, region: string) {
    this.#calls = new RegionCalls(core, new RegionHandle(region, '', true))
  }

  /** Adds a subscriber to a channel or pattern. The caller must call `leave` even if `join` fails. */
  async join(prefix: Prefix, name: Binary, subscriber: Subscriber): Promise<void> {
    const topic: Topic =
      this.#topics[prefix].get(name) ??
      new SharedSubscription(
        this.#calls,
        prefix === 'p' ? { pattern: channelPatternOf(name) } : channelOf(name),
        (subscribers, message, channel) => {
          const head = prefix === 'p' ? ['pmessage', name, nameOf(channel)] : ['message', name]
          deliver(subscribers, head, message)
        },
      )
    this.#topics[prefix].set(name, topic)
    topic.subscribers.add(subscriber)
    await topic.update()
  }

  /**
   * Removes a subscriber, which immediately stops receiving messages. A failure to inform a node is ignored, because
   * the node learns the new number of subscribers when the connection is restored.
   */
  async leave(prefix: Prefix, name: Binary, subscriber: Subscriber): Promise<void> {
    const topic = this.#topics[prefix].get(name)
    if (!topic?.subscribers.delete(subscriber)) return
    if (topic.subscribers.size === 0) this.#topics[prefix].delete(name)
    await topic.update().catch(() => {})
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
}

/** @param items the items of the reply that precede the message */
function deliver(subscribers: ReadonlySet<Subscriber>, items: Binary[], message: Value): void {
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
