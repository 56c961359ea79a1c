/**
 * Limits the total weight of running async tasks. They are admitted in the order of the calls, so a heavy one cannot starve. The
 * caller has to bound the number of waiting tasks.
 */

export class Semaphore {
  readonly #waiting: { readonly weight: number; readonly begin: () => void }[] = []
  #free: number

  constructor(capacity: number) {
    this.#free = capacity
  }

  /** Whether `run` would begin a task of this weight before it returns. */
  hasRoom(weight: number): boolean {
    return this.#waiting.length === 0 && weight <= this.#free
  }

  /** @param weight at most the capacity */
  async run<T>(task: () => T | Promise<T>, weight = 1): Promise<T> {
    if (this.hasRoom(weight)) this.#free -= weight
    else await new Promise<void>((begin) => this.#waiting.push({ weight, begin }))
    try {
      return await task()
    } finally {
      this.#free += weight
      this.#admit()
    }
  }

  #admit(): void {
    for (
      let next = this.#waiting[0];
      next !== undefined && next.weight <= this.#free;
      next = this.#waiting[0]
    ) {
      this.#waiting.shift()
      this.#free -= next.weight
      next.begin()
    }
  }
}
