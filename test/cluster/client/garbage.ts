/** Checks whether objects have been garbage-collected. */

import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'

export class Garbage {
  readonly #watched: WeakRef<object>[] = []

  /** Starts to track an object, and returns it. The test must not keep the object in a variable. */
  watch<T extends object>(object: T): T {
    this.#watched.push(new WeakRef(object))
    return object
  }

  /** Runs the garbage collector, and returns for each tracked object whether it has survived. */
  async kept(): Promise<boolean[]> {
    // Wait for the next event-loop turn, because a WeakRef keeps its object alive until the current turn ends.
    await new Promise((resolve) => setImmediate(resolve))
    setFlagsFromString('--expose-gc')
    runInNewContext('gc')()
    return this.#watched.map((watched) => watched.deref() !== undefined)
  }
}
