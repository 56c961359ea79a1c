/** A first-in, first-out list of tasks. `Array.shift` would free and allocate the array's memory for each single task. */

interface Item {
  readonly task: () => void
  next: Item | undefined
}

export class TaskList {
  length = 0
  #first: Item | undefined
  #last: Item | undefined

  add(task: () => void): void {
    const item = { task, next: undefined }
    if (this.#last === undefined) this.#first = item
    else this.#last.next = item
    this.#last = item
    this.length++
  }

  /** Removes the oldest task and runs it. */
  runFirst(): void {
    const item = this.#first
    if (item === undefined) return
    this.#first = item.next
    if (item.next === undefined) this.#last = undefined
    // In V8's old generation, a dead item would keep all later ones alive until a full collection.
    item.next = undefined
    this.length--
    item.task()
  }
}
