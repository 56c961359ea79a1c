/**
 * A bus for BentoCache: tells the memory layers of other processes what has changed, through a channel of ringcache.
 *
 * It implements the `Transport` of `@boringnode/bus`, which BentoCache uses. BentoCache does not wait until it is
 * subscribed, so `subscribe` goes on trying while no node answers.
 *
 * After a gap nobody knows which changes were missed. Then the memory layers are emptied, as if another process had cleared
 * the cache: those of which a change was seen before. Others are emptied with the first change that is seen of them.
 */

import { systemScheduler } from '../adapters/system/scheduler.ts'
import type { Subscription } from '../client/messages/subscription.ts'
import { toCacheError } from '../kernel/errors.ts'
import { warnOfUnknown } from '../kernel/option-checks.ts'
import { sleep } from '../kernel/sleep.ts'
import { type CacheOrOptions, CacheSource, checkCacheOption } from './cache-source.ts'

/** Keys in one message take at most this many characters; a message has at most 64 KiB. */
const KEYS_LENGTH_MAX = 16_000
const RETRY_MS = 1000
/** Beyond this, the namespaces that changed longest ago count as never seen. */
const SEEN_BYTES_MAX = 16 * 1024 * 1024

export interface RingcacheBusOptions {
  /** An open cache, which stays open after `disconnect`, or the options of `connect`. */
  readonly cache: CacheOrOptions
  /** BentoCache's settings for changes that could not be sent. */
  readonly retryQueue?: { enabled?: boolean; maxSize?: number; retryInterval?: number | string | false }
}

/** What BentoCache sends. */
interface Change {
  readonly type: string
  readonly keys: readonly string[]
  readonly namespace?: string
}

type Handler = (change: never) => unknown

interface Envelope {
  readonly busId: string
  readonly payload: Change
}

/** For `useBus`. */
export function ringcacheBus(options: RingcacheBusOptions): {
  options: RingcacheBusOptions
  factory: (config: unknown) => RingcacheBus
} {
  checkCacheOption(options, 'ringcacheBus')
  warnOfUnknown(options, ['cache', 'retryQueue'], 'ringcacheBus')
  warnOfUnknown(options.retryQueue, ['enabled', 'maxSize', 'retryInterval'], 'retryQueue')
  return { options, factory: () => new RingcacheBus(new CacheSource(options.cache, 'ringcacheBus')) }
}

export class RingcacheBus {
  readonly #source: CacheSource
  readonly #subscriptions = new Map<string, Subscription>()
  readonly #reconnected: (() => void)[] = []
  #id = ''
  #closed = false
  #hasWarned = false

  /** Use `ringcacheBus`. */
  constructor(source: CacheSource) {
    this.#source = source
  }

  /** Messages with this id are those of this process. */
  setId(id: string): this {
    this.#id = id
    return this
  }

  /** `callback` is called when messages arrive again after a gap: BentoCache then sends what it could not send. */
  onReconnect(callback: () => void): void {
    this.#reconnected.push(callback)
  }

  /** @throws CacheError when the message was not sent for certain; BentoCache sends it again */
  async publish(channel: string, payload: unknown): Promise<void> {
    const cache = await this.#source.cache()
    const messages = parts(payload as Change).map((part) => ({ busId: this.#id, payload: part }))
    await Promise.all(messages.map((message) => cache.publish(channel, message)))
  }

  /** Resolves once it is subscribed, or disconnected. */
  async subscribe(channel: string, handler: Handler): Promise<void> {
    const layers = new Layers(handler as (change: Change) => unknown)
    while (!this.#closed) {
      try {
        const cache = await this.#source.cache()
        const subscription = await cache.subscribe<Envelope>(
          channel,
          ({ busId, payload }) => {
            if (busId === this.#id) layers.saw(payload)
            else layers.apply(payload)
          },
          { onMissed: () => this.#missed(layers) },
        )
        if (this.#closed) await subscription.close()
        else this.#subscriptions.set(channel, subscription)
        return
      } catch (error) {
        this.#warn(error)
        await sleep(systemScheduler, RETRY_MS)
      }
    }
  }

  async unsubscribe(channel: string): Promise<void> {
    const subscription = this.#subscriptions.get(channel)
    this.#subscriptions.delete(channel)
    await subscription?.close()
  }

  /** Closes the cache if the bus opened it. */
  async disconnect(): Promise<void> {
    this.#closed = true
    await Promise.all([...this.#subscriptions.keys()].map((channel) => this.unsubscribe(channel)))
    await this.#source.close()
  }

  #missed(layers: Layers): void {
    layers.clear()
    for (const callback of this.#reconnected) callback()
  }

  #warn(error: unknown): void {
    if (this.#hasWarned || this.#closed) return
    this.#hasWarned = true
    process.emitWarning(
      `the bus of BentoCache is not connected yet, and tries again (${toCacheError(error).message}): until then this process does not learn what others change`,
      'CacheWarning',
    )
  }
}

/** The memory layers of one process, by namespace, as far as changes of them were seen. */
class Layers {
  readonly #handler: (change: Change) => unknown
  /** The number of gaps after which each was last known to be right. */
  readonly #seen = new Map<string | undefined, number>()
  #seenBytes = 0
  #gaps = 0

  constructor(handler: (change: Change) => unknown) {
    this.#handler = handler
  }

  /** A change by another process. */
  apply(change: Change): void {
    this.saw(change)
    this.#handler(copyOf(change))
  }

  saw({ namespace }: Change): void {
    const isCurrent = (this.#seen.get(namespace) ?? 0) === this.#gaps
    if (!this.#seen.delete(namespace)) this.#seenBytes += bytesOf(namespace)
    this.#seen.set(namespace, this.#gaps)
    if (!isCurrent) this.#empty(namespace)
    if (this.#seenBytes <= SEEN_BYTES_MAX) return
    // Many at once: each new iterator of a Map walks over the places of the keys that were deleted before.
    for (const oldest of this.#seen.keys()) {
      if (this.#seenBytes <= SEEN_BYTES_MAX * 0.9) return
      this.#seen.delete(oldest)
      this.#seenBytes -= bytesOf(oldest)
    }
  }

  clear(): void {
    this.#gaps++
    for (const namespace of this.#seen.keys()) {
      this.#seen.set(namespace, this.#gaps)
      this.#empty(namespace)
    }
  }

  #empty(namespace: string | undefined): void {
    this.#handler({ type: 'clear', keys: [], ...(namespace === undefined ? {} : { namespace }) })
  }
}

/** Estimate of what it takes to remember a namespace. */
function bytesOf(namespace: string | undefined): number {
  return 64 + 2 * (namespace?.length ?? 0)
}

/** BentoCache writes to what it receives. */
function copyOf(change: Change): Change {
  return { ...change }
}

/** Splits a change of many keys, so that each part fits into a message. */
function parts(change: Change): Change[] {
  const split: Change[] = []
  let keys: string[] = []
  let length = 0
  for (const key of change.keys) {
    if (length + key.length > KEYS_LENGTH_MAX && keys.length > 0) {
      split.push({ ...change, keys })
      keys = []
      length = 0
    }
    keys.push(key)
    length += key.length + 5
  }
  return [...split, { ...change, keys }]
}
