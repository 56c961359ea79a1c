/** The channels and patterns to which one connection has subscribed. */

import { SUBSCRIPTION_BYTES, SUBSCRIPTIONS_MAX } from '../limits.ts'
import { Refusal } from '../resp/errors.ts'
import type { Binary, Reply } from '../resp/reply.ts'
import type { FanOut, Prefix, Subscriber } from './fan-out.ts'

export class Subscriptions {
  readonly #subscriber: Subscriber
  /** The subscribed channels and patterns, including subscriptions that the nodes have not confirmed yet. */
  readonly #open = { '': new Set<Binary>(), p: new Set<Binary>() }
  #fanOut: FanOut | undefined
  #received = 0
  heldBytes = 0

  constructor(subscriber: Subscriber) {
    this.#subscriber = {
      ...subscriber,
      push: (message) => {
        this.#received++
        subscriber.push(message)
      },
    }
  }

  get count(): number {
    return this.#open[''].size + this.#open.p.size
  }

  /** Subscribes to the channels or patterns in `names`. If any subscription fails, all new subscriptions are undone. */
  async add(fanOut: FanOut, prefix: Prefix, names: readonly Binary[]): Promise<Reply> {
    const open = this.#open[prefix]
    const fresh = [...new Set(names)].filter((name) => !open.has(name))
    if (this.count + fresh.length > SUBSCRIPTIONS_MAX)
      throw new Refusal(`ERR a connection may have at most ${SUBSCRIPTIONS_MAX} subscriptions`)
    this.#fanOut = fanOut
    const received = this.#received
    for (const name of fresh) this.heldBytes += name.length + SUBSCRIPTION_BYTES
    const items = names.map((name) => {
      open.add(name)
      return this.#confirmation(`${prefix}subscribe`, name)
    })
    try {
      await Promise.all(fresh.map((name) => fanOut.join(prefix, name, this.#subscriber)))
    } catch (error) {
      await this.remove(prefix, fresh)
      // Subscribing has failed, but some published messages may already be queued for the client. If the client has no
      // other subscription, it would mistake these messages for command replies, so close the connection.
      if (this.count === 0 && this.#received > received) this.#subscriber.disconnected()
      throw error
    }
    return { type: 'several', items }
  }

  /** Unsubscribes from `names`. An empty list means all channels or all patterns, depending on `prefix`. */
  async remove(prefix: Prefix, names: readonly Binary[]): Promise<Reply> {
    const open = this.#open[prefix]
    const chosen = names.length > 0 ? names : [...open]
    if (chosen.length === 0) return this.#confirmation(`${prefix}unsubscribe`, null)
    const ended = [...new Set(chosen)].filter((name) => open.has(name))
    const items = chosen.map((name) => {
      if (open.delete(name)) this.heldBytes -= name.length + SUBSCRIPTION_BYTES
      return this.#confirmation(`${prefix}unsubscribe`, name)
    })
    await Promise.all(ended.map((name) => this.#fanOut?.leave(prefix, name, this.#subscriber)))
    return { type: 'several', items }
  }

  async close(): Promise<void> {
    await Promise.all([this.remove('', []), this.remove('p', [])])
  }

  #confirmation(kind: string, name: Binary | null): Reply {
    return { type: 'push', items: [kind, name, this.count] }
  }
}
