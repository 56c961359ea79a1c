/** The loads and locks of one client in the wait graph of its process. */

import type { RegionHandle } from '../calls/target.ts'
import type { WaitGraph } from './wait-graph.ts'

type Held = 'load' | 'lock'

/** Runs the loaders, stores and functions of `withLock` of a client, to learn when they begin and end. */
export interface WorkWatcher {
  watch<T>(task: () => Promise<T>): Promise<T>
}

let clients = 0

export class OwnWaits {
  readonly #graph: WaitGraph | undefined
  readonly #watcher: WorkWatcher | undefined
  readonly #clusterId: () => string
  /** Stands for the cluster until that is known. */
  readonly #number = ++clients
  #running = 0
  /** Functions of stores that run without a graph, as in a test cluster. */
  #unseenStores = 0
  readonly #ended = (): void => void this.#running--

  /** @param graph undefined: nothing is found */
  constructor(graph: WaitGraph | undefined, clusterId: () => string, watcher?: WorkWatcher) {
    this.#watcher = watcher
    this.#graph = graph
    this.#clusterId = clusterId
  }

  /** Runs a function of the application that others wait for. */
  run<T>(held: Held, region: RegionHandle, keys: readonly string[], task: () => Promise<T>): Promise<T> {
    const names = [String(this.#number), ...keys.map((key) => this.#nameOf(held, region, key))]
    const end = this.#graph?.run(names, task) ?? this.#watcher?.watch(task) ?? task()
    this.#running++
    end.then(this.#ended, this.#ended)
    return end
  }

  /** Whether no such function runs, also none that has outlived its call. */
  get isIdle(): boolean {
    return this.#running === 0
  }

  /** @returns what ends the wait */
  wait(held: Held, region: RegionHandle, key: string): (() => void) | undefined {
    return this.#graph?.wait(this.#nameOf(held, region, key))
  }

  /** Whether the caller would wait for itself. */
  isOwn(held: Held, region: RegionHandle, key: string): boolean {
    return this.#graph?.isOwn(this.#nameOf(held, region, key)) === true
  }

  /** Whether the caller is a loader of this client, or a function of `withLock`. */
  get isWithinCall(): boolean {
    return this.#graph?.isWithin(String(this.#number)) === true
  }

  /** Runs the function with which a store writes. */
  runStore<T>(task: () => Promise<T>): Promise<T> {
    if (this.#graph !== undefined) return this.#graph.run([`store ${this.#number}`], task)
    this.#unseenStores++
    return (this.#watcher?.watch(task) ?? task()).finally(() => this.#unseenStores--)
  }

  /** Whether the caller is such a function. Writes wait for it, so it must not wait for them. */
  get isWithinStore(): boolean {
    return this.#graph?.isWithin(`store ${this.#number}`) === true
  }

  /** Without a graph, any caller may be the function that is running. */
  get mayBeWithinStore(): boolean {
    return this.#unseenStores > 0 || this.isWithinStore
  }

  #nameOf(held: Held, region: RegionHandle, key: string): string {
    return `${held} ${this.#clusterId() || this.#number}\0${region.name}\0${region.prefix}${key}`
  }
}
