/** Lets drivers run one at a time, in short turns, because the speed of a shared machine changes from second to second. */

export const TURN_SECONDS = 0.25

export class Turns {
  #drivers: number
  readonly #waiting: (() => void)[] = []

  constructor(drivers: number) {
    this.#drivers = drivers
  }

  /** Ends the caller's turn, and resolves at its next one. A turn begins only while all other drivers wait. */
  next(): Promise<void> {
    return new Promise((resolve) => {
      this.#waiting.push(resolve)
      this.#goOn()
    })
  }

  /** A driver has ended. */
  leave(): void {
    this.#drivers--
    this.#goOn()
  }

  #goOn(): void {
    if (this.#waiting.length >= this.#drivers) this.#waiting.shift()?.()
  }
}
