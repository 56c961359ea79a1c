/** Takes the members of a list that the application passed, some at a time. */

import { CacheError } from '../../kernel/errors.ts'
import type { Scheduler } from '../../kernel/scheduler.ts'
import { nextTurn } from '../../kernel/sleep.ts'

/** Members checked in one event-loop turn. */
const CHECKED_MAX = 8192

export class Members<T> {
  readonly #list: Iterable<T> | AsyncIterable<T>
  readonly #check: (member: T) => void
  #isChecked = false
  #iterator: Iterator<T> | AsyncIterator<T> | undefined

  /** @param check throws if a member is invalid */
  constructor(list: Iterable<T> | AsyncIterable<T>, check: (member: T) => void) {
    // Later changes of the array have no effect.
    if (Array.isArray(list)) this.#list = list.slice()
    else this.#list = list instanceof Set && list.size <= CHECKED_MAX ? [...list] : list
    this.#check = check
  }

  /**
   * Checks all members of an array. Those of other lists are checked as they are taken.
   * @returns undefined when that is done, as for every short array: the caller then sends the first portion at once, so
   * that no later call overtakes it.
   */
  checkAll(scheduler: Scheduler): Promise<void> | undefined {
    return Array.isArray(this.#list) ? this.#checkFrom(this.#list, 0, scheduler) : undefined
  }

  /**
   * Passes members to `add` until it returns false, or none is left.
   * @returns undefined when that is done; a promise only for lists that are read asynchronously
   * @throws CacheError of the check or the list; INVALID_ARGUMENT with any other error of the list as its cause.
   */
  take(add: (member: T) => boolean): Promise<void> | undefined {
    const list = this.#list
    if (Symbol.asyncIterator in list) return this.#takeAsync(list, add)
    this.#iterator ??= list[Symbol.iterator]()
    const iterator = this.#iterator as Iterator<T>
    for (;;) {
      let step: IteratorResult<T>
      try {
        step = iterator.next()
      } catch (cause) {
        throw failureOfList(cause)
      }
      if (!this.#add(step, add)) return undefined
    }
  }

  /** Tells the list that nothing more is taken. */
  async close(): Promise<void> {
    try {
      await this.#iterator?.return?.()
    } catch {
      // The call has failed already.
    }
  }

  #checkFrom(list: readonly T[], start: number, scheduler: Scheduler): Promise<void> | undefined {
    const end = Math.min(list.length, start + CHECKED_MAX)
    for (let i = start; i < end; i++) this.#check(list[i] as T)
    if (end < list.length) return nextTurn(scheduler).then(() => this.#checkFrom(list, end, scheduler))
    this.#isChecked = true
    return undefined
  }

  async #takeAsync(list: AsyncIterable<T>, add: (member: T) => boolean): Promise<void> {
    this.#iterator ??= list[Symbol.asyncIterator]()
    for (;;) {
      let step: IteratorResult<T>
      try {
        step = await this.#iterator.next()
      } catch (cause) {
        throw failureOfList(cause)
      }
      if (!this.#add(step, add)) return
    }
  }

  /** Returns whether to go on. */
  #add(step: IteratorResult<T>, add: (member: T) => boolean): boolean {
    if (step.done === true) return false
    if (!this.#isChecked) this.#check(step.value)
    return add(step.value)
  }
}

function failureOfList(cause: unknown): CacheError {
  if (cause instanceof CacheError) return cause
  return new CacheError('INVALID_ARGUMENT', 'the list threw an error in place of its next member', { cause })
}
