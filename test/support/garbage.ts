/** Finds out whether something is still in memory. */

import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'

export class Garbage {
  readonly #watched: WeakRef<object>[] = []

  /** Returns the object. The test must not keep it in a variable. */
  watch<T extends object>(object: T): T {
    this.#watched.push(new WeakRef(object))
    return object
  }

  /** For each watched object, whether it survives a collection. */
  async kept(): Promise<boolean[]> {
    // A WeakRef keeps its object until the end of the turn.
    await new Promise((resolve) => setImmediate(resolve))
    setFlagsFromString('--expose-gc')
    runInNewContext('gc')()
    return this.#watched.map((watched) => watched.deref() !== undefined)
  }
}
