/**
 * Finds calls that would wait for themselves: a loader that asks for its own key, `withLock` inside itself, and two
 * such functions that wait for each other. It knows the loaders and locks of one process.
 */

import type { ContextSlot } from '../../kernel/context-slot.ts'

/** A function of the application that runs while others wait for its end. */
export interface Work {
  /** The names of the resources that the function holds, such as locks and keys that it loads. */
  readonly names: readonly string[]
  /** The enclosing function, from which this one was called. */
  outer: Work | undefined
  /** The names of the resources that calls inside the function wait for, with one element for each call. */
  readonly awaited: string[]
  isOver: boolean
}

export class WaitGraph {
  readonly #slot: ContextSlot<Work>
  /** The function that holds each resource, by the resource's name. */
  readonly #holders = new Map<string, Work>()
  #running = 0

  constructor(slot: ContextSlot<Work>) {
    this.#slot = slot
  }

  /** Runs `task` as the holder of these names. */
  async run<T>(names: readonly string[], task: () => T | Promise<T>): Promise<T> {
    const work: Work = { names, outer: this.#slot.getStore(), awaited: [], isOver: false }
    for (const name of names) this.#holders.set(name, work)
    this.#running++
    try {
      return await this.#slot.run(work, task)
    } finally {
      work.isOver = true
      work.outer = undefined
      for (const name of names) if (this.#holders.get(name) === work) this.#holders.delete(name)
      if (--this.#running === 0) this.#slot.disable()
    }
  }

  /** Records that the caller waits for the named resource. Returns a function that ends the wait. */
  wait(name: string): () => void {
    const works = this.#callers()
    for (const { awaited } of works) awaited.push(name)
    return () => {
      for (const { awaited } of works) awaited.splice(awaited.indexOf(name), 1)
    }
  }

  /**
   * Whether waiting for the resource would deadlock: its holder is the caller, or waits directly or indirectly for the
   * caller.
   */
  isOwn(name: string): boolean {
    const callers = this.#callers()
    if (callers.length === 0) return false
    const names = new Set([name])
    for (const next of names) {
      const holder = this.#holders.get(next)
      if (holder === undefined) continue
      if (callers.includes(holder)) return true
      for (const awaited of holder.awaited) names.add(awaited)
    }
    return false
  }

  /** Whether the caller runs within a holder of the name. */
  isWithin(name: string): boolean {
    return this.#callers().some(({ names }) => names.includes(name))
  }

  #callers(): Work[] {
    const works: Work[] = []
    for (let work = this.#slot.getStore(); work?.isOver === false; work = work.outer) works.push(work)
    return works
  }
}
