/**
 * Lets the driver processes run one at a time, in short time slices ("turns"), because the speed of a shared machine
 * changes from second to second.
 */

export const TURN_SECONDS = 0.25

export class Turns {
  #drivers: number
  readonly #waiting: (() => void)[] = []

  constructor(drivers: number) {
    this.#drivers = drivers
  }

  /**
   * Ends the caller's time slice, and resolves when its next slice begins. A slice begins only when all other drivers
   * are waiting.
   */
  next(): Promise<void> {
    return new Promise((resolve) => {
      this.#waiting.push(resolve)
      this.#startNextTurn()
    })
  }

  /** Removes a driver that has exited from the rotation. */
  leave(): void {
    this.#drivers--
    this.#startNextTurn()
  }

  #startNextTurn(): void {
    if (this.#waiting.length >= this.#drivers) this.#waiting.shift()?.()
  }
}
