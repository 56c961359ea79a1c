/**
 * Holds the master keys of one process. The keys are read from a provider at startup and after `refreshMs`. They are
 * also reloaded when the process finds data that was encrypted with an unknown key.
 *
 * - If a reload fails, the current keys stay in use.
 * - Reloads run one at a time, each with a deadline.
 * - Unknown key ids cause at most one reload per ASK_PAUSE_MS, because anybody can write data with such an id.
 */

import type { Clock } from '../kernel/clock.ts'
import { CacheError, toCacheError } from '../kernel/errors.ts'
import type { Scheduler } from '../kernel/scheduler.ts'
import { sleep, within } from '../kernel/timing/sleep.ts'
import { requireKeyWrap } from './data-keys.ts'
import { type KeyProvider, type MasterKey, readKeys } from './encryption-keys.ts'

export interface KeyRingPorts {
  readonly clock: Clock
  readonly scheduler: Scheduler
  /** Called when reloading the keys fails. Consecutive failures cause only one call. The current keys stay in use. */
  readonly failed: (error: CacheError) => void
}

export interface KeyRingOptions {
  readonly provider: KeyProvider
  /** The time limit for one call of the provider. */
  readonly timeoutMs: number
  /** The age at which the keys are reloaded. */
  readonly refreshMs: number
}

const ASK_PAUSE_MS = 1000
const MISSED_MAX = 1000

export class KeyRing {
  readonly #options: KeyRingOptions
  readonly #ports: KeyRingPorts
  #keys: ReadonlyMap<string, MasterKey> = new Map()
  #current: MasterKey | undefined
  #readMs = 0
  #reading: Promise<void> | undefined
  /** The pending reload, shared by all calls of `learn` that wait for an unknown key. */
  #asking: Promise<void> | undefined
  #askedMs: number = Number.NEGATIVE_INFINITY
  /** The key ids that `learn` did not find in its latest reload. */
  readonly #missed = new Set<string>()
  /** The error of the latest reload, or undefined if that reload succeeded. */
  #failure: CacheError | undefined

  private constructor(options: KeyRingOptions, ports: KeyRingPorts) {
    this.#options = options
    this.#ports = ports
  }

  /**
   * Creates a key ring and reads its keys.
   * @throws CacheError CONFIGURATION or TIMEOUT if there are no usable keys, or if the runtime lacks the cipher
   */
  static async open(options: KeyRingOptions, ports: KeyRingPorts): Promise<KeyRing> {
    requireKeyWrap()
    const ring = new KeyRing(options, ports)
    await ring.#read()
    return ring
  }

  /** The master key that is used to encrypt new data. */
  get current(): MasterKey {
    return this.#current as MasterKey
  }

  find(id: string): MasterKey | undefined {
    return this.#keys.get(id)
  }

  /** The ids of all keys, beginning with the key that encrypts new data. */
  get ids(): readonly string[] {
    return [...this.#keys.keys()]
  }

  /** Starts a background reload if the keys are older than `refreshMs`. Otherwise, the call costs only a comparison. */
  renew(nowMs: number): void {
    if (nowMs - this.#readMs < this.#options.refreshMs || this.#reading !== undefined) return
    // Record the time before the reload, so that the next attempt waits for `refreshMs` even if this reload fails.
    this.#readMs = nowMs
    void this.refresh()
  }

  /** Reloads the keys, or joins a reload in progress. Resolves even if the reload fails. */
  refresh(): Promise<void> {
    this.#reading ??= this.#read()
      .then(
        () => {
          this.#failure = undefined
        },
        (error: unknown) => {
          if (this.#failure === undefined) this.#ports.failed(toCacheError(error))
          this.#failure = toCacheError(error)
        },
      )
      .finally(() => {
        this.#reading = undefined
      })
    return this.#reading
  }

  /**
   * Reloads the keys. Unlike `refresh`, this method never reuses a reload that began before the call, and it rejects on
   * failure.
   * @throws CacheError CONFIGURATION, TIMEOUT
   */
  async reload(): Promise<void> {
    await this.#reading
    await this.refresh()
    if (this.#failure !== undefined) throw this.#failure
  }

  /**
   * Reloads the keys and returns the key with this id, if it now exists. This is needed when another process already
   * encrypts with a new key that this process has not loaded yet. The provider is called at most once per ASK_PAUSE_MS.
   */
  async learn(id: string): Promise<MasterKey | undefined> {
    this.#asking ??= this.#ask()
    await this.#asking
    const found = this.find(id)
    if (found === undefined && this.#missed.size < MISSED_MAX) this.#missed.add(id)
    return found
  }

  /**
   * Returns whether it is worth calling `learn` to reload the keys for this id. Returns false if a very recent reload
   * did not find the id.
   */
  mayLearn(id: string): boolean {
    return !this.#missed.has(id) || this.#ports.clock.monotonicMs() - this.#askedMs >= ASK_PAUSE_MS
  }

  async #ask(): Promise<void> {
    const { clock, scheduler } = this.#ports
    const waitMs = this.#askedMs + ASK_PAUSE_MS - clock.monotonicMs()
    if (waitMs > 0) await sleep(scheduler, waitMs)
    this.#missed.clear()
    await this.refresh()
    this.#askedMs = clock.monotonicMs()
    this.#asking = undefined
  }

  async #read(): Promise<void> {
    const keys = readKeys(await this.#callProvider())
    for (const { id, key } of keys) {
      const known = this.#keys.get(id)
      if (known !== undefined && !known.key.equals(key))
        throw new CacheError(
          'CONFIGURATION',
          `the encryption key ${id} differs from the one that had this id before: give a new key a new id, and keep the old one`,
        )
    }
    // The existing objects are reused for keys that were already known.
    this.#keys = new Map(keys.map((one) => [one.id, this.#keys.get(one.id) ?? one]))
    this.#current = this.#keys.get((keys[0] as MasterKey).id)
    this.#readMs = this.#ports.clock.monotonicMs()
  }

  #callProvider(): Promise<unknown> {
    const { provider, timeoutMs } = this.#options
    // Call the provider in a microtask. The cache client's codec may be in the middle of a value right now, and a
    // provider that uses the client must not re-enter that codec.
    const provided = Promise.resolve().then(() => provider())
    const given = provided.catch((cause: unknown) => {
      if (cause instanceof CacheError) throw cause
      throw new CacheError('CONFIGURATION', `the encryption keys can't be read: ${String(cause)}`, { cause })
    })
    const message = `the encryption keys were not available within ${timeoutMs} ms`
    return within(this.#ports.scheduler, timeoutMs, given, () =>
      Promise.reject(new CacheError('TIMEOUT', message)),
    )
  }
}
