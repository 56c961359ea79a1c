/** Keeps the write-throughs of one key in the order in which this process began them. At the node, any of them could be next. */

export interface Place {
  /** Resolves when all earlier writes of the key have left. Undefined if there are none. */
  readonly turn: Promise<unknown> | undefined
  leave(): void
}

export class WriteQueue {
  /** By key: resolves when its last write has left, and all before it. */
  readonly #ends = new Map<string, Promise<unknown>>()

  join(key: string): Place {
    const turn = this.#ends.get(key)
    let leave = (): void => {}
    const left = new Promise<void>((resolve) => {
      leave = resolve
    })
    const end: Promise<unknown> = Promise.all([turn, left]).then(() => {
      if (this.#ends.get(key) === end) this.#ends.delete(key)
    })
    this.#ends.set(key, end)
    return { turn, leave }
  }
}
