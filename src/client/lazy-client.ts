/**
 * A client that exists before its first contact with the cluster. Calls of keys wait for the topology like any other
 * operation that can't be sent yet. Calls that are planned from the topology wait for it here.
 */

import { CacheError } from '../kernel/errors.ts'
import type { KeyRing } from '../security/key-ring.ts'
import { CacheClient } from './cache-client.ts'
import { OneCall, watchSignal } from './calls/call.ts'
import type { Call } from './calls/pending.ts'
import { checkSignal } from './calls/signals.ts'
import { RegionHandle, type Target } from './calls/target.ts'
import { ClientCore, type ClientPorts } from './client-core.ts'
import type { ChannelPattern, SubscribeOptions } from './messages/messaging-calls.ts'
import type { MessageHandler, Subscription } from './messages/subscription.ts'
import type { Stats } from './operations/stats.ts'
import type { CallOptions, ClientSettings, ScanOptions, WriteOptions } from './options/client-options.ts'
import type { ReencryptOptions, ReencryptProgress } from './reencryption/reencryption.ts'
import type { Scan } from './searches/scan.ts'
import type { InvalidateTagsOptions } from './searches/tag-invalidation.ts'
import type { KeyPattern, Watch, WatchOptions } from './watching/watch.ts'

/**
 * Opens a client that connects in the background, until it succeeds or is closed.
 * @param keys for `settings.encryption`
 */
export function openLazyClient<V>(
  ports: ClientPorts,
  settings: ClientSettings,
  onClose: () => Promise<void> = async () => {},
  keys?: KeyRing,
): CacheClient<V> {
  const region = new RegionHandle(settings.region, settings.keyPrefix, settings.hashesLongKeys)
  const core = new ClientCore(ports, settings, onClose, keys)
  core.contactInBackground()
  return new LazyClient<V>(core, region)
}

class LazyClient<V> extends CacheClient<V> {
  readonly #core: ClientCore
  readonly #region: RegionHandle

  constructor(core: ClientCore, region: RegionHandle) {
    super(core, region)
    this.#core = core
    this.#region = region
  }

  override region<T = V>(name: string): CacheClient<T> {
    return new LazyClient<T>(this.#core, this.#region.sibling(name))
  }

  override async clear(options?: WriteOptions): Promise<number> {
    await this.#contact(options)
    return super.clear(options)
  }

  override async invalidateTags(
    tags: string | readonly string[],
    options?: InvalidateTagsOptions,
  ): Promise<void> {
    await this.#contact(options)
    return super.invalidateTags(tags, options)
  }

  override async invalidate(strategy: string, ...args: readonly unknown[]): Promise<void> {
    if (!this.#core.strategies.has(strategy)) await this.#contact(undefined)
    return super.invalidate(strategy, ...args)
  }

  override async reencrypt(options?: ReencryptOptions): Promise<ReencryptProgress> {
    await this.#contact(options)
    return super.reencrypt(options)
  }

  override async stats(options?: CallOptions): Promise<Stats> {
    await this.#contact(options)
    return super.stats(options)
  }

  override async keys(pattern?: string, options?: ScanOptions): Promise<string[]> {
    await this.#contact(options)
    return super.keys(pattern, options)
  }

  override async subscribe<T = unknown>(
    name: string | ChannelPattern,
    handler?: MessageHandler<T>,
    options?: SubscribeOptions,
  ): Promise<Subscription<T>> {
    await this.#contact(options)
    return super.subscribe(name, handler, options)
  }

  override async watch<T = V>(name: string | KeyPattern, options?: WatchOptions): Promise<Watch<T>> {
    await this.#contact(options)
    return super.watch<T>(name, options)
  }

  override scan(pattern?: string, options?: ScanOptions): Scan {
    const scan = super.scan(pattern, options)
    const iterate = scan[Symbol.asyncIterator].bind(scan)
    const contact = (): Promise<void> => this.#contact(options)
    scan[Symbol.asyncIterator] = async function* (): AsyncGenerator<string> {
      await contact()
      yield* { [Symbol.asyncIterator]: iterate }
    }
    return scan
  }

  /** Resolves once the region can be located. Rejects like any call that could not be sent in time. */
  async #contact(options: CallOptions | undefined): Promise<void> {
    const core = this.#core
    if (core.router.topology.epoch > 0) return
    checkSignal(options?.signal)
    const call = new ContactCall(this.#region, core.budget(options).deadlineMs)
    if (options?.signal !== undefined) watchSignal(call, options.signal, core)
    if (!call.settled) core.router.submit(call, 0)
    await call.promise
  }
}

/** An operation that is complete as soon as it has a target. */
class ContactCall extends OneCall<void> implements Call {
  readonly isWrite = false
  readonly lane = 'operations'
  readonly readKind = 1
  readonly slots = 1
  readonly operation = 'connect'
  readonly #region: RegionHandle

  constructor(region: RegionHandle, deadlineMs: number) {
    super(deadlineMs, undefined)
    this.#region = region
  }

  locate(_slot: number, target: Target): void {
    target.setPartition(this.#region, 0)
    this.resolve()
    // Ends the submission: there is nothing to send.
    throw new CacheError('ABORTED', 'the topology is known')
  }

  encode(): void {}

  result(): void {}
}
