/**
 * A bus for BentoCache, which notifies the in-memory cache layers of other processes about changes through a ringcache
 * channel.
 *
 * The bus implements the `Transport` interface of `@boringnode/bus`, which BentoCache uses. BentoCache does not wait
 * for the subscription, so `subscribe` keeps retrying while no node answers.
 *
 * If messages were lost, the missed changes are unknown. The bus then empties the memory layers, as if another process
 * had cleared the cache. Namespaces in which the bus has seen a change are emptied immediately. Any other namespace is
 * emptied when the bus first sees a change in it.
 */

import { systemScheduler } from '../adapters/system/scheduler.ts'
import type { Cache } from '../client/cache.ts'
import type { Subscription } from '../client/messages/subscription.ts'
import { toCacheError } from '../kernel/errors.ts'
import { refuseUnknown } from '../kernel/option-checks.ts'
import { sleep } from '../kernel/timing/sleep.ts'
import { RunningReads } from './bentocache-reads.ts'
import { type CacheOrOptions, CacheSource, checkCacheOption } from './cache-source.ts'

/** The maximum total length of the keys in one message, in characters. Earlier releases take only 64 KiB. */
const KEYS_LENGTH_MAX = 16_000
const RETRY_MS = 1000
/**
 * The memory limit for the list of known namespaces. Above the limit, the least recently changed namespaces are
 * forgotten.
 */
const SEEN_BYTES_MAX = 16 * 1024 * 1024

/**
 * The number of drivers that this process has created for a second layer, and their reads. BentoCache does not tell a
 * bus about its layers.
 */
export const secondLayers: { count: number; readonly reads: RunningReads } = {
  count: 0,
  reads: new RunningReads(),
}

export interface RingcacheBusOptions {
  /** An open cache, or the options of `connect`. `disconnect` does not close a cache that was passed in. */
  readonly cache: CacheOrOptions
  /** BentoCache's settings for changes that could not be sent. */
  readonly retryQueue?: { enabled?: boolean; maxSize?: number; retryInterval?: number | string | false }
}

/** A change notification, as BentoCache publishes it on the bus. */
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

/** Creates the bus configuration to pass to BentoCache's `useBus`. */
export function ringcacheBus(options: RingcacheBusOptions): {
  options: RingcacheBusOptions
  factory: (config: unknown) => RingcacheBus
} {
  checkCacheOption(options, 'ringcacheBus')
  refuseUnknown(options, ['cache', 'retryQueue'], 'ringcacheBus')
  refuseUnknown(options.retryQueue, ['enabled', 'maxSize', 'retryInterval'], 'retryQueue')
  return { options, factory: () => new RingcacheBus(new CacheSource(options.cache, 'ringcacheBus')) }
}

export class RingcacheBus {
  readonly #source: CacheSource
  readonly #subscriptions = new Map<string, Subscription>()
  readonly #layers = new Map<string, Layers>()
  /** The layers of each channel whose first subscription is still under way. */
  readonly #unsubscribed = new Map<string, Layers>()
  readonly #reconnected: (() => void)[] = []
  /** The last question whether other processes use a channel. */
  #probe: Promise<void> | undefined
  #id = ''
  #closed = false
  #hasWarned = false

  /** Applications call `ringcacheBus` instead of this constructor. */
  constructor(source: CacheSource) {
    this.#source = source
  }

  /** Sets the id by which the bus recognizes the messages that this process has sent. */
  setId(id: string): this {
    this.#id = id
    return this
  }

  /**
   * Registers a callback for when messages arrive again after an interruption. BentoCache then resends the changes that
   * it could not send.
   */
  onReconnect(callback: () => void): void {
    this.#reconnected.push(callback)
  }

  /**
   * Publishes a change, split into several messages if necessary.
   * @throws CacheError if a message may not have been sent, in which case BentoCache sends the change again
   */
  async publish(channel: string, payload: unknown): Promise<void> {
    this.#unsubscribed.get(channel)?.sawEarly(payload as Change)
    const repeated = this.#layers.get(channel)?.repeatAfterReads(payload as Change)
    const cache = await this.#source.cache()
    const messages = splitChange(payload as Change).map((part) => ({ busId: this.#id, payload: part }))
    await Promise.all(messages.map((message) => cache.publish(channel, message)))
    // The answer may empty the memory layer, which should not hit the caller's next write too.
    await this.#probe
    await repeated
  }

  /**
   * Subscribes to the channel, retrying after failures. Resolves once the subscription exists or the bus is
   * disconnected.
   */
  async subscribe(channel: string, handler: Handler): Promise<void> {
    const layers = new Layers(handler as (change: Change) => unknown)
    this.#layers.set(channel, layers)
    this.#unsubscribed.set(channel, layers)
    for (let attempt = 0; !this.#closed; attempt++) {
      try {
        const cache = await this.#source.cache()
        let wasDisconnected = cache.status === 'disconnected'
        const stopListening = cache.on('disconnected', () => {
          wasDisconnected = true
        })
        const subscription = await cache
          .subscribe<Envelope>(
            channel,
            ({ busId, payload }) => {
              if (busId === this.#id) layers.saw(payload)
              else layers.apply(payload)
            },
            { onMissed: () => this.#missed(layers) },
          )
          .finally(stopListening)
        if (this.#closed) await subscription.close()
        else this.#subscriptions.set(channel, subscription)
        this.#unsubscribed.delete(channel)
        if (this.#closed || (attempt === 0 && !layers.hasEarlyCopies)) return
        // The layers may hold copies whose changes were announced before the subscription. Without a second layer they
        // are the only copies, so they stay if this process is alone.
        if (attempt > 0 || wasDisconnected || secondLayers.count > 0) this.#missed(layers)
        else this.#probe = this.#clearUnlessAlone(cache, channel, layers)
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
    this.#layers.delete(channel)
    await subscription?.close()
  }

  /** Closes the cache if the bus opened it. */
  async disconnect(): Promise<void> {
    this.#closed = true
    await Promise.all([...this.#subscriptions.keys()].map((channel) => this.unsubscribe(channel)))
    await this.#source.close()
  }

  /** Counts the subscribers with a change of an unknown type, which BentoCache ignores. */
  async #clearUnlessAlone(cache: Cache, channel: string, layers: Layers): Promise<void> {
    const nothing: Envelope = { busId: this.#id, payload: { type: 'none', keys: [] } }
    const count = await cache.publish(channel, nothing).catch(() => undefined)
    if (count !== 1 && !this.#closed) this.#missed(layers)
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

/**
 * Applies changes to BentoCache's in-memory layers in this process. The class also remembers the namespace of each
 * change, so that it can empty those namespaces if bus messages are lost.
 */
class Layers {
  hasEarlyCopies = false
  readonly #handler: (change: Change) => unknown
  /**
   * Records for each namespace how many message losses (`#gaps`) had occurred when the namespace was last up to date.
   */
  readonly #seen = new Map<string | undefined, number>()
  #seenBytes = 0
  #gaps = 0

  constructor(handler: (change: Change) => unknown) {
    this.#handler = handler
  }

  /** Notes a change that this process has made without being subscribed. */
  sawEarly(change: Change): void {
    this.hasEarlyCopies = true
    this.saw(change)
  }

  /** Passes a change from another process to BentoCache. */
  apply(change: Change): void {
    this.saw(change)
    this.#handler(copyOf(change))
    void this.repeatAfterReads(change)
  }

  /** Applies a change again after the running reads of its keys, which may copy an older value into the layer. */
  repeatAfterReads(change: Change): Promise<unknown> | undefined {
    const end = secondLayers.reads.endOf(change.type === 'clear' ? undefined : change.keys)
    return end?.then(() => this.#handler(copyOf(change)))
  }

  saw({ namespace }: Change): void {
    const isCurrent = (this.#seen.get(namespace) ?? 0) === this.#gaps
    if (!this.#seen.delete(namespace)) this.#seenBytes += bytesOf(namespace)
    this.#seen.set(namespace, this.#gaps)
    if (!isCurrent) this.#empty(namespace)
    if (this.#seenBytes <= SEEN_BYTES_MAX) return
    // Evict many namespaces at once, because each new Map iterator must skip the slots of all previously deleted keys.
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
    const change = { type: 'clear', keys: [], ...(namespace === undefined ? {} : { namespace }) }
    this.#handler(copyOf(change))
    void this.repeatAfterReads(change)
  }
}

/** Estimates the bytes needed to remember a namespace. */
function bytesOf(namespace: string | undefined): number {
  return 64 + 2 * (namespace?.length ?? 0)
}

/** Copies a change, because BentoCache modifies the objects that it receives. */
function copyOf(change: Change): Change {
  return { ...change }
}

/** Splits a change of many keys, so that each part fits into a message. */
function splitChange(change: Change): Change[] {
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
