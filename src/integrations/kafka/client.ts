/**
 * Creates a Kafka client on demand, and replaces it after each failure. The new client looks up the topic's brokers
 * again.
 */

import { systemScheduler } from '../../adapters/system/scheduler.ts'
import { within } from '../../kernel/timing/sleep.ts'

interface Closable {
  close(): Promise<void>
}

const CLOSE_MS_MAX = 1_000

export class Client<C extends Closable> {
  readonly #make: (signal: AbortSignal) => Promise<C>
  readonly #closed = new AbortController()
  #made: Promise<C> | undefined

  constructor(make: (signal: AbortSignal) => Promise<C>) {
    this.#make = make
  }

  async use<T>(work: (client: C) => Promise<T>): Promise<T> {
    this.#closed.signal.throwIfAborted()
    this.#made ??= this.#make(this.#closed.signal)
    const made = this.#made
    try {
      return await work(await made)
    } catch (error) {
      if (this.#made === made) void this.#drop()
      throw error
    }
  }

  /** Closes the current Kafka client and prevents further use. The promise never rejects. */
  close(): Promise<void> {
    this.#closed.abort()
    return this.#drop()
  }

  async #drop(): Promise<void> {
    const made = this.#made
    this.#made = undefined
    await made?.then(closeClient, () => {})
  }
}

/** Closes a Kafka client, waiting at most `CLOSE_MS_MAX` in case a broker is unreachable. The promise never rejects. */
export function closeClient(client: Closable): Promise<void> {
  const closed = client.close().catch(() => {})
  return within(systemScheduler, CLOSE_MS_MAX, closed, () => {})
}
