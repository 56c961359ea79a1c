/** The channels and patterns to which one connection has subscribed. */

import type { Cache } from '../../client/cache.ts'
import type { Subscription } from '../../client/messages/subscription.ts'
import { channelOf, channelPatternOf, nameOf } from '../data/names.ts'
import { bytesOf, type Value } from '../data/values.ts'
import { SUBSCRIPTIONS_MAX } from '../limits.ts'
import { Refusal } from '../resp/errors.ts'
import type { Binary, Reply } from '../resp/reply.ts'

export interface SubscriberPorts {
  /** Sends a message behind the replies that are due. */
  push(message: Reply): void
  missed(): void
  /** The cluster is gone or refuses the token, which a subscriber cannot notice by itself. */
  disconnected(): void
}

/** What precedes `subscribe` and `message` in the protocol. */
export type Prefix = '' | 'p'

export class Subscriptions {
  readonly #ports: SubscriberPorts
  readonly #open = { '': new Map<Binary, Subscription<Value>>(), p: new Map<Binary, Subscription<Value>>() }
  #stopListening: (() => void) | undefined
  /** Rises with each `close`, so that a subscription that was under way is not kept. */
  #generation = 0

  constructor(ports: SubscriberPorts) {
    this.#ports = ports
  }

  get count(): number {
    return this.#open[''].size + this.#open.p.size
  }

  /** Subscribes to all names or none. */
  async add(cache: Cache<Value>, prefix: Prefix, names: readonly Binary[]): Promise<Reply> {
    const open = this.#open[prefix]
    const fresh = [...new Set(names)].filter((name) => !open.has(name))
    if (this.count + fresh.length > SUBSCRIPTIONS_MAX)
      throw new Refusal(`ERR a connection may have at most ${SUBSCRIPTIONS_MAX} subscriptions`)
    const generation = this.#generation
    const made = new Map<Binary, Subscription<Value>>()
    const results = await Promise.allSettled(
      fresh.map(async (name) => made.set(name, await this.#subscribe(cache, prefix, name))),
    )
    const failure = results.find((result) => result.status === 'rejected')
    if (failure !== undefined || generation !== this.#generation) {
      await closeAll(made.values())
      throw failure?.reason ?? new Refusal('ERR the connection was closed')
    }
    this.#stopListening?.()
    this.#stopListening = cache.on('disconnected', () => {
      if (this.count > 0) this.#ports.disconnected()
    })
    const items = names.map((name) => {
      const subscription = made.get(name)
      if (subscription !== undefined) open.set(name, subscription)
      return this.#confirmation(`${prefix}subscribe`, name)
    })
    return { type: 'several', items }
  }

  /** Without names, ends all subscriptions of the kind. */
  async remove(prefix: Prefix, names: readonly Binary[]): Promise<Reply> {
    const open = this.#open[prefix]
    const chosen = names.length > 0 ? names : [...open.keys()]
    if (chosen.length === 0) return this.#confirmation(`${prefix}unsubscribe`, null)
    await closeAll(chosen.flatMap((name) => open.get(name) ?? []))
    const items = chosen.map((name) => {
      open.delete(name)
      return this.#confirmation(`${prefix}unsubscribe`, name)
    })
    return { type: 'several', items }
  }

  async close(): Promise<void> {
    this.#generation++
    this.#stopListening?.()
    await Promise.all([this.remove('', []), this.remove('p', [])])
  }

  #subscribe(cache: Cache<Value>, prefix: Prefix, name: Binary): Promise<Subscription<Value>> {
    const { push, missed } = this.#ports
    const deliver = (message: Value, channel: string): void => {
      const head = prefix === 'p' ? ['pmessage', name, nameOf(channel)] : ['message', name]
      try {
        push({ type: 'push', items: [...head, bytesOf(message)] })
      } catch {
        // The message is encrypted.
        missed()
      }
    }
    return cache.subscribe(prefix === 'p' ? { pattern: channelPatternOf(name) } : channelOf(name), deliver, {
      onMissed: missed,
    })
  }

  #confirmation(kind: string, name: Binary | null): Reply {
    return { type: 'push', items: [kind, name, this.count] }
  }
}

async function closeAll(subscriptions: Iterable<Subscription<Value>>): Promise<void> {
  await Promise.allSettled(Array.from(subscriptions, (one) => one.close()))
}
