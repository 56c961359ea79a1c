/**
 * Detects deadlocks among the loaders and locks of one process. Examples are a loader that asks for its own key, nested
 * `withLock` calls for one key, and two loaders that ask for each other's keys.
 */

import type { ContextSlot } from '../../kernel/context-slot.ts'

/** A running application function, such as a loader or a `withLock` callback, that other calls may wait for. */
export interface HolderTask {
  /** The names of the resources that the function holds, such as locks and keys that it loads. */
  readonly names: readonly string[]
  /** The enclosing function, from which this one was called. */
  outer: HolderTask | undefined
  /** The names of the resources that calls inside the function wait for, with one element for each call. */
  readonly awaitedNames: string[]
  isOver: boolean
}

export class WaitGraph {
  readonly #asyncContext: ContextSlot<HolderTask>
  /** The function that holds each resource, by the resource's name. */
  readonly #holders = new Map<string, HolderTask>()

  constructor(slot: ContextSlot<HolderTask>) {
    this.#asyncContext = slot
  }

  /** Runs `task` as the holder of these names. */
  async run<T>(names: readonly string[], task: () => T | Promise<T>): Promise<T> {
    const work: HolderTask = { names, outer: this.#asyncContext.getStore(), awaitedNames: [], isOver: false }
    for (const name of names) this.#holders.set(name, work)
    try {
      return await this.#asyncContext.run(work, task)
    } finally {
      work.isOver = true
      work.outer = undefined
      for (const name of names) if (this.#holders.get(name) === work) this.#holders.delete(name)
    }
  }

  /** Records that the caller waits for the named resource. Returns a function that ends the wait. */
  wait(name: string): () => void {
    const tasks = this.#enclosingTasks()
    for (const { awaitedNames } of tasks) awaitedNames.push(name)
    return () => {
      for (const { awaitedNames } of tasks) awaitedNames.splice(awaitedNames.indexOf(name), 1)
    }
  }

  /**
   * Whether waiting for the resource would deadlock: its holder is the caller, or waits directly or indirectly for the
   * caller.
   */
  wouldDeadlock(name: string): boolean {
    const callers = this.#enclosingTasks()
    if (callers.length === 0) return false
    const names = new Set([name])
    for (const next of names) {
      const holder = this.#holders.get(next)
      if (holder === undefined) continue
      if (callers.includes(holder)) return true
      for (const awaited of holder.awaitedNames) names.add(awaited)
    }
    return false
  }

  /** Whether the calling code runs inside a function that holds the named resource. */
  isWithin(name: string): boolean {
    return this.#enclosingTasks().some(({ names }) => names.includes(name))
  }

  #enclosingTasks(): HolderTask[] {
    const tasks: HolderTask[] = []
    for (let work = this.#asyncContext.getStore(); work?.isOver === false; work = work.outer) tasks.push(work)
    return tasks
  }
}
