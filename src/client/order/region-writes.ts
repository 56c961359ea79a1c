/**
 * Tells a call on a whole region when the writes that were pending at its start have ended, and whether it may have
 * overtaken one. Writes are only counted, in generations: each such call ends one.
 */

export class Generation {
  count = 0
  readonly #writes: RegionWrites
  /** Set once a call waits for it. */
  #ended: (() => void) | undefined

  constructor(writes: RegionWrites) {
    this.#writes = writes
  }

  /** One of its writes may take effect after what has been sent so far. */
  late(): void {
    if (this.#ended !== undefined) this.#writes.overtaken++
  }

  /** One of its writes has ended. */
  remove(): void {
    if (--this.count === 0) this.#ended?.()
  }

  /** No write is added afterwards. */
  close(): Promise<void> {
    return new Promise((resolve) => {
      this.#ended = resolve
    })
  }
}

export class RegionWrites {
  /** Rises whenever a call on the whole region may have overtaken an earlier write. */
  overtaken = 0
  #current = new Generation(this)
  /** The end of all closed generations. */
  #end: Promise<unknown> | undefined

  add(): Generation {
    this.#current.count++
    return this.#current
  }

  /** Counts a write of several steps, until it calls the returned function. */
  addSteps(): () => void {
    const generation = this.add()
    return () => {
      generation.late()
      generation.remove()
    }
  }

  /** Resolves once the writes that are pending now have ended. Undefined if there are none. */
  end(): Promise<unknown> | undefined {
    if (this.#current.count === 0) return this.#end
    const end: Promise<unknown> = Promise.all([this.#end, this.#current.close()]).then(() => {
      if (this.#end === end) this.#end = undefined
    })
    this.#end = end
    this.#current = new Generation(this)
    return end
  }
}
