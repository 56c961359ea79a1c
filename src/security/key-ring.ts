/**
 * The master keys of one process, read from a provider: when it starts, when they are old, and when data names a key that
 * is not among them.
 *
 * - Reading them anew never takes a key away by accident: if it fails, those there are stay in use.
 * - One reading at a time, each with a deadline. Unknown ids, which anybody can write, cause one per ASK_PAUSE_MS
 *   at most.
 */

import type { Clock } from '../kernel/clock.ts'
import { CacheError, toCacheError } from '../kernel/errors.ts'
import type { Scheduler } from '../kernel/scheduler.ts'
import { sleep, within } from '../kernel/sleep.ts'
import { requireKeyWrap } from './data-keys.ts'
import { type KeyProvider, type MasterKey, readKeys } from './encryption-keys.ts'

export interface KeyRingPorts {
  readonly clock: Clock
  readonly scheduler: Scheduler
  /** Keys could not be read anew; those there are stay in use. Called once until it works again. */
  readonly failed: (error: CacheError) => void
}

export interface KeyRingOptions {
  readonly provider: KeyProvider
  /** Limit for one reading of the keys. */
  readonly timeoutMs: number
  /** Age from which the keys are read anew. */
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
  /** The next answer to those who miss a key. */
  #asking: Promise<void> | undefined
  #askedMs: number = Number.NEGATIVE_INFINITY
  /** Ids that the last answer did not contain. */
  readonly #missed = new Set<string>()
  /** Why the last reading failed. */
  #failure: CacheError | undefined

  private constructor(options: KeyRingOptions, ports: KeyRingPorts) {
    this.#options = options
    this.#ports = ports
  }

  /** @throws CacheError CONFIGURATION or TIMEOUT if there are no usable keys, or no cipher for them */
  static async open(options: KeyRingOptions, ports: KeyRingPorts): Promise<KeyRing> {
    requireKeyWrap()
    const ring = new KeyRing(options, ports)
    await ring.#read()
    return ring
  }

  /** The key that encrypts. */
  get current(): MasterKey {
    return this.#current as MasterKey
  }

  find(id: string): MasterKey | undefined {
    return this.#keys.get(id)
  }

  /** Ids, the one that encrypts first. */
  get ids(): readonly string[] {
    return [...this.#keys.keys()]
  }

  /** Reads the keys anew in the background if they are old. Costs a comparison otherwise. */
  renew(nowMs: number): void {
    if (nowMs - this.#readMs < this.#options.refreshMs || this.#reading !== undefined) return
    // After a failure, the next attempt waits as long.
    this.#readMs = nowMs
    void this.refresh()
  }

  /** Reads the keys anew. Settles once that is done, or has failed. */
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

  /** Reads the keys as they are after this call. @throws CacheError CONFIGURATION, TIMEOUT */
  async reload(): Promise<void> {
    await this.#reading
    await this.refresh()
    if (this.#failure !== undefined) throw this.#failure
  }

  /**
   * For data that names a key which is not there: another process may have had it first. Asks the provider, at most once per
   * ASK_PAUSE_MS.
   */
  async learn(id: string): Promise<MasterKey | undefined> {
    this.#asking ??= this.#ask()
    await this.#asking
    const found = this.find(id)
    if (found === undefined && this.#missed.size < MISSED_MAX) this.#missed.add(id)
    return found
  }

  /** Whether asking for an unknown key may help: not if the provider has just said that there is none. */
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
    const keys = readKeys(await this.#given())
    for (const { id, key } of keys) {
      const known = this.#keys.get(id)
      if (known !== undefined && !known.key.equals(key))
        throw new CacheError(
          'CONFIGURATION',
          `the encryption key ${id} differs from the one that had this id before: give a new key a new id, and keep the old one`,
        )
    }
    // Known keys stay the same objects.
    this.#keys = new Map(keys.map((one) => [one.id, this.#keys.get(one.id) ?? one]))
    this.#current = this.#keys.get((keys[0] as MasterKey).id)
    this.#readMs = this.#ports.clock.monotonicMs()
  }

  #given(): Promise<unknown> {
    const { provider, timeoutMs } = this.#options
    // The provider runs in a microtask. It may use the client, whose codec can be in the middle of a value right now.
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
