/** Registers the loads and locks of one client in the process's wait graph, which detects calls that would deadlock. */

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
  /** Identifies this client in the graph. It also replaces the cluster id in names until that id is known. */
  readonly #clientNumber = ++clients
  #running = 0
  /** The number of store write functions that are running while there is no graph, as in a test cluster. */
  #untrackedStores = 0
  readonly #ended = (): void => void this.#running--

  /** @param graph undefined turns deadlock detection off */
  constructor(graph: WaitGraph | undefined, clusterId: () => string, watcher?: WorkWatcher) {
    this.#watcher = watcher
    this.#graph = graph
    this.#clusterId = clusterId
  }

  /** Runs a loader or a function of `withLock` as the holder of these keys. */
  run<T>(held: Held, region: RegionHandle, keys: readonly string[], task: () => Promise<T>): Promise<T> {
    const names = [String(this.#clientNumber), ...keys.map((key) => this.#nameOf(held, region, key))]
    const end = this.#graph?.run(names, task) ?? this.#watcher?.watch(task) ?? task()
    this.#running++
    end.then(this.#ended, this.#ended)
    return end
  }

  /** Whether every function passed to `run` has ended, including those whose call has already returned. */
  get isIdle(): boolean {
    return this.#running === 0
  }

  /** Records that the caller waits for the load or lock of the key. Returns a function that ends the wait. */
  wait(held: Held, region: RegionHandle, key: string): (() => void) | undefined {
    return this.#graph?.wait(this.#nameOf(held, region, key))
  }

  /** Whether the caller would wait for itself. */
  isOwn(held: Held, region: RegionHandle, key: string): boolean {
    return this.#graph?.isOwn(this.#nameOf(held, region, key)) === true
  }

  /** Whether the caller is a loader of this client, or a function of `withLock`. */
  get isWithinCall(): boolean {
    return this.#graph?.isWithin(String(this.#clientNumber)) === true
  }

  /** Runs the function with which a store writes. */
  runStore<T>(task: () => Promise<T>): Promise<T> {
    if (this.#graph !== undefined) return this.#graph.run([`store ${this.#clientNumber}`], task)
    this.#untrackedStores++
    return (this.#watcher?.watch(task) ?? task()).finally(() => this.#untrackedStores--)
  }

  /**
   * Whether the caller runs inside a store's write function. Writes wait for that function, so it must not wait for
   * them.
   */
  get isWithinStore(): boolean {
    return this.#graph?.isWithin(`store ${this.#clientNumber}`) === true
  }

  /**
   * Whether the caller may be inside a store's write function. Without a graph, this is true whenever one is running.
   */
  get mayBeWithinStore(): boolean {
    return this.#untrackedStores > 0 || this.isWithinStore
  }

  #nameOf(held: Held, region: RegionHandle, key: string): string {
    return `${held} ${this.#clusterId() || this.#clientNumber}\0${region.name}\0${region.prefix}${key}`
  }
}
