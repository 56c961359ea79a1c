/**
 * A backup store with a timeout. Each step, which reads or writes one piece, ends with UNAVAILABLE after `stallMs`
 * without progress, even if the underlying store hangs. The requested operation may still take effect.
 */

import { CacheError } from '../kernel/errors.ts'
import type { Scheduler } from '../kernel/scheduler.ts'
import type {
  BackupCallOptions,
  BackupRange,
  BackupStore,
  PutOptions,
  StoredObject,
} from '../snapshot/backup-store.ts'

export class WatchedStore implements BackupStore {
  readonly where: string
  readonly #store: BackupStore
  readonly #scheduler: Scheduler
  readonly #stallMs: number

  private constructor(store: BackupStore, scheduler: Scheduler, stallMs: number) {
    this.where = store.where
    this.#store = store
    this.#scheduler = scheduler
    this.#stallMs = stallMs
  }

  /**
   * Waits for a store to open, and wraps it with the timeout.
   * @throws CacheError from opening the store, or UNAVAILABLE if opening takes too long
   */
  static async open(
    opening: Promise<BackupStore>,
    scheduler: Scheduler,
    stallMs: number,
    signal?: AbortSignal,
  ): Promise<BackupStore> {
    const watch = new Watch(scheduler, stallMs, 'opening the backup location', signal)
    watch.begin()
    try {
      return new WatchedStore(await watch.end(opening), scheduler, stallMs)
    } catch (error) {
      // Close the store if it finishes opening after the timeout.
      opening.then((store) => store.close()).catch(() => {})
      throw error
    }
  }

  async put(name: string, content: AsyncIterable<Uint8Array>, options: PutOptions = {}): Promise<number> {
    const watch = new Watch(
      this.#scheduler,
      this.#stallMs,
      `writing ${name} to ${this.where}`,
      options.signal,
    )
    const observed = async function* (): AsyncIterable<Uint8Array> {
      // Pause the timeout while the store waits for the first piece of content.
      watch.pause()
      try {
        for await (const piece of content) {
          watch.begin()
          yield piece
          // Pause the timeout while the store waits for the next piece of content.
          watch.pause()
        }
      } finally {
        watch.begin()
      }
    }
    watch.begin()
    return watch.end(this.#store.put(name, observed(), { ...options, signal: watch.signal }))
  }

  async *get(name: string, options: BackupRange = {}): AsyncIterable<Uint8Array> {
    const what = `reading ${name} from ${this.where}`
    yield* this.#each(what, options.signal, (signal) => this.#store.get(name, { ...options, signal }))
  }

  async *list(prefix: string, options: BackupCallOptions = {}): AsyncIterable<StoredObject> {
    const what = `listing ${this.where}`
    yield* this.#each(what, options.signal, (signal) => this.#store.list(prefix, { signal }))
  }

  delete(names: readonly string[], options: BackupCallOptions = {}): Promise<void> {
    const watch = new Watch(this.#scheduler, this.#stallMs, `removing from ${this.where}`, options.signal)
    watch.begin()
    return watch.end(this.#store.delete(names, { signal: watch.signal }))
  }

  close(): Promise<void> {
    return this.#store.close()
  }

  async *#each<T>(
    what: string,
    signal: AbortSignal | undefined,
    open: (signal: AbortSignal) => AsyncIterable<T>,
  ): AsyncIterable<T> {
    const watch = new Watch(this.#scheduler, this.#stallMs, what, signal)
    const iterator = open(watch.signal)[Symbol.asyncIterator]()
    let isDone = false
    try {
      for (;;) {
        watch.begin()
        const { done, value } = await watch.race(iterator.next())
        watch.pause()
        if (done === true) {
          isDone = true
          return
        }
        yield value
      }
    } finally {
      watch.close()
      // Do not await `iterator.return`, because it would never resolve if the underlying store hangs.
      if (!isDone) iterator.return?.()?.catch(() => {})
    }
  }
}

/** Aborts an operation if a step takes too long. */
class Watch {
  readonly #scheduler: Scheduler
  readonly #stallMs: number
  readonly #what: string
  readonly #abort = new AbortController()
  readonly #outer: AbortSignal | undefined
  readonly #forward = (): void => this.#fail(aborted(this.#outer))
  #timer: { cancel(): void } | undefined
  #reject: ((error: CacheError) => void) | undefined

  constructor(scheduler: Scheduler, stallMs: number, what: string, outer: AbortSignal | undefined) {
    this.#scheduler = scheduler
    this.#stallMs = stallMs
    this.#what = what
    this.#outer = outer
    if (outer?.aborted === true) this.#forward()
    else outer?.addEventListener('abort', this.#forward, { once: true })
  }

  get signal(): AbortSignal {
    return this.#abort.signal
  }

  /** Starts or restarts the timeout within which the store must make progress. */
  begin(): void {
    this.#timer?.cancel()
    this.#timer = this.#scheduler.after(this.#stallMs, () =>
      this.#fail(
        new CacheError(
          'UNAVAILABLE',
          `${this.#what} made no progress for ${this.#stallMs} ms: check that the backup location is reachable`,
        ),
      ),
    )
  }

  pause(): void {
    this.#timer?.cancel()
  }

  /**
   * Awaits `work`, but rejects on a timeout or abort. `Promise.race` is avoided, because racing every step against one
   * long-lived promise would keep all results in memory.
   */
  race<T>(work: Promise<T>): Promise<T> {
    return new Promise((resolve, reject) => {
      this.#reject = reject
      work.then(resolve, reject)
      if (this.signal.aborted) reject(this.signal.reason)
    })
  }

  async end<T>(work: Promise<T>): Promise<T> {
    work.catch(() => {})
    try {
      return await this.race(work)
    } finally {
      this.close()
    }
  }

  close(): void {
    this.#timer?.cancel()
    this.#outer?.removeEventListener('abort', this.#forward)
  }

  #fail(error: CacheError): void {
    this.#reject?.(error)
    this.#abort.abort(error)
  }
}

function aborted(signal: AbortSignal | undefined): CacheError {
  const { reason } = signal ?? {}
  if (reason instanceof CacheError) return reason
  return new CacheError('ABORTED', 'the backup operation was aborted', { cause: reason })
}
