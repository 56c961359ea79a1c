/**
 * Models the possible values of a key that only one client writes, assuming that the client's calls take effect in the
 * order in which they were made. A write with an unknown outcome may take effect at any time before the next successful
 * write, or never.
 */

/** The value of the key, or undefined if it has no entry. */
export type Held = number | undefined

export interface Change {
  after(held: Held): Held
  /** Returns the expected result of the call. It is omitted if the result reveals nothing about the previous value. */
  result?(held: Held): unknown
}

interface State {
  readonly held: Held
  /** The index of the first write with an unknown outcome that may still take effect. */
  readonly next: number
}

export class OrderModel {
  #states: State[] = [{ held: undefined, next: 0 }]
  #unknown: Change[] = []

  get possible(): Held[] {
    return [...new Set(this.#states.map(({ held }) => held))]
  }

  /** @returns false if no possible value of the key explains the result */
  wrote(change: Change, told?: { readonly result: unknown }): boolean {
    const fitting = this.possible.filter(
      (held) => !told || !change.result || change.result(held) === told.result,
    )
    const after = new Set((fitting.length > 0 ? fitting : this.possible).map((held) => change.after(held)))
    this.#states = [...after].map((held) => ({ held, next: 0 }))
    this.#unknown = []
    return fitting.length > 0
  }

  mayHaveWritten(change: Change): void {
    const next = this.#unknown.push(change)
    for (const held of new Set(this.possible.map((one) => change.after(one))))
      this.#states.push({ held, next })
  }

  /**
   * Records that a linearizable read has returned `value`.
   * @returns false if the key cannot have that value
   */
  read(value: Held): boolean {
    const fitting = this.#states.filter(({ held }) => held === value)
    if (fitting.length === 0) return false
    this.#states = fitting
    for (const [i, change] of this.#unknown.entries()) {
      const before = new Set(
        this.#states.filter(({ next }) => next <= i).map(({ held }) => change.after(held)),
      )
      for (const held of before) this.#states.push({ held, next: i + 1 })
    }
    return true
  }
}
