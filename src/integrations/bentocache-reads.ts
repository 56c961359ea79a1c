/**
 * BentoCache copies what it reads from the second layer into its memory layer, even if the key has changed during the
 * read. That old copy would stay until it expires. So the drivers note their reads here, and the bus applies a change
 * to the memory layer again once the reads that it overlaps have ended.
 *
 * Keys are noted without their namespace. A change of the same key in another namespace costs one more read.
 */

import { systemScheduler } from '../adapters/system/scheduler.ts'
import { nextTurn } from '../kernel/timing/sleep.ts'

export class RunningReads {
  /** For each key, a promise of the moment at which all its reads so far have reached the memory layer. */
  readonly #ends = new Map<string, Promise<unknown>>()

  /** Notes a read, and returns it. */
  addRead<T>(key: string, read: Promise<T>): Promise<T> {
    // BentoCache makes its copy in the event-loop turn in which it gets the value.
    const end = read.then((value) => (value === undefined ? undefined : nextTurn(systemScheduler)))
    this.#extend(key, end)
    return read
  }

  /**
   * Keeps the reads that a write of this process overlaps until BentoCache has given that write to the bus.
   * @param keys undefined for a write of all keys
   */
  addWrite<T>(keys: readonly string[] | undefined, write: Promise<T>): Promise<T> {
    const handOver = (): Promise<void> => nextTurn(systemScheduler)
    for (const key of this.#beingRead(keys)) this.#extend(key, write.then(handOver, handOver))
    return write
  }

  /** Returns the end of the running reads of these keys or of all keys, or undefined if there are none. */
  endOf(keys: readonly string[] | undefined): Promise<unknown> | undefined {
    const ends = this.#beingRead(keys).map((key) => this.#ends.get(key))
    return ends.length === 0 ? undefined : Promise.all(ends)
  }

  #beingRead(keys: readonly string[] | undefined): string[] {
    return keys?.map(String).filter((key) => this.#ends.has(key)) ?? [...this.#ends.keys()]
  }

  #extend(name: string, until: Promise<unknown>): void {
    const key = String(name)
    const end: Promise<unknown> = Promise.allSettled([this.#ends.get(key), until]).then(
      () => this.#ends.get(key) === end && this.#ends.delete(key),
    )
    this.#ends.set(key, end)
  }
}
