/**
 * Lets several subscribers of one process share a subscription, so that each message reaches the process only once.
 * The nodes count the subscription as that many receivers, which is its weight.
 */

import type { RegionCalls } from '../calls/region-calls.ts'
import type { OpenSubscription } from './messaging.ts'
import { type ChannelPattern, openSubscription } from './messaging-calls.ts'

export interface SharingSubscriber {
  /** Called when messages for this subscriber may have been lost. */
  interrupted(): void
}

export class SharedSubscription<T, Subscriber extends SharingSubscriber> {
  /** Call `update` after each change of this set. */
  readonly subscribers: Set<Subscriber> = new Set()
  readonly #calls: RegionCalls
  readonly #target: string | ChannelPattern
  readonly #deliver: (subscribers: ReadonlySet<Subscriber>, message: T, channel: string) => void
  readonly #opening = new AbortController()
  #shared: OpenSubscription | undefined
  #closing: Promise<void> | undefined
  /** Only one update runs at a time, and changes made meanwhile are combined into the next one. */
  #lastUpdate: Promise<void> = Promise.resolve()
  /** The timeout of the next update, or 0 if none is due. */
  #dueTimeoutMs = 0

  constructor(
    calls: RegionCalls,
    target: string | ChannelPattern,
    deliver: (subscribers: ReadonlySet<Subscriber>, message: T, channel: string) => void,
  ) {
    this.#calls = calls
    this.#target = target
    this.#deliver = deliver
  }

  /**
   * Resolves once the nodes know the number of subscribers. Without subscribers, the subscription ends for good.
   * Combined updates have the longest of their timeouts.
   */
  update(timeoutMs: number = this.#calls.core.timeoutMs(undefined)): Promise<void> {
    // The subscription ends at once, because the running update may be waiting for a silent node.
    if (this.subscribers.size === 0) {
      this.#closing ??= this.#shared?.inbox.close()
      this.#opening.abort()
    }
    if (this.#dueTimeoutMs === 0) this.#lastUpdate = this.#lastUpdate.then(this.#update, this.#update)
    this.#dueTimeoutMs = Math.max(this.#dueTimeoutMs, timeoutMs)
    return this.#lastUpdate
  }

  readonly #update = async (): Promise<void> => {
    const options = { timeout: this.#dueTimeoutMs, signal: this.#opening.signal }
    this.#dueTimeoutMs = 0
    const { subscribers } = this
    const [calls, target] = [this.#calls, this.#target]
    const weight = subscribers.size
    const onMissed = (): void => {
      for (const one of subscribers) one.interrupted()
    }
    const handler = (message: T, channel: string): void => this.#deliver(subscribers, message, channel)
    if (weight === 0) await this.#closing
    else if (this.#shared !== undefined)
      await this.#shared.registration.setWeight(weight, calls.core.deadline(options))
    else this.#shared = await openSubscription(calls, target, handler, { ...options, onMissed }, weight)
  }
}
