/** Registers the loads and locks of one client in the process's wait graph, which detects calls that would deadlock. */

import type { RegionHandle } from '../calls/target.ts'
import type { WaitGraph } from './wait-graph.ts'

type ResourceKind = 'load' | 'lock'

/** Wraps a client's loaders, backing-store writes and `withLock` callbacks, to observe when they begin and end. */
export interface WorkWatcher {
  watch<T>(task: () => Promise<T>): Promise<T>
}

let clientCount = 0

export class OwnWaits {
  readonly #graph: WaitGraph | undefined
  readonly #watcher: WorkWatcher | undefined
  readonly #clusterId: () => string
  /** Identifies this client in the graph. Resource names use this number until the cluster id is known. */
  readonly #clientNumber = ++clientCount
  #runningCount = 0
  /** The number of store write functions that are running while there is no graph, as in a test cluster. */
  #untrackedStoreWrites = 0
  readonly #onTaskEnd = (): void => void this.#runningCount--

  /** @param graph undefined turns deadlock detection off */
  constructor(graph: WaitGraph | undefined, clusterId: () => string, watcher?: WorkWatcher) {
    this.#watcher = watcher
    this.#graph = graph
    this.#clusterId = clusterId
  }

  /** Runs a loader or a function of `withLock` as the holder of these keys. */
  run<T>(
    kind: ResourceKind,
    region: RegionHandle,
    keys: readonly string[],
    task: () => Promise<T>,
  ): Promise<T> {
    const names = [String(this.#clientNumber), ...keys.map((key) => this.#nameOf(kind, region, key))]
    const result = this.#graph?.run(names, task) ?? this.#watcher?.watch(task) ?? task()
    this.#runningCount++
    result.then(this.#onTaskEnd, this.#onTaskEnd)
    return result
  }

  /** Whether every function passed to `run` has ended, including those whose call has already returned. */
  get isIdle(): boolean {
    return this.#runningCount === 0
  }

  /** Records that the caller waits for the load or lock of the key. Returns a function that ends the wait. */
  wait(kind: ResourceKind, region: RegionHandle, key: string): (() => void) | undefined {
    return this.#graph?.wait(this.#nameOf(kind, region, key))
  }

  /** Whether waiting for the key's load or lock would deadlock. */
  wouldDeadlock(kind: ResourceKind, region: RegionHandle, key: string): boolean {
    return this.#graph?.wouldDeadlock(this.#nameOf(kind, region, key)) === true
  }

  /** Whether the calling code runs inside a loader or a `withLock` callback of this client. */
  get isWithinCall(): boolean {
    return this.#graph?.isWithin(String(this.#clientNumber)) === true
  }

  /** Runs the application's function that writes to a region's backing store. */
  runStore<T>(task: () => Promise<T>): Promise<T> {
    if (this.#graph !== undefined) return this.#graph.run([`store ${this.#clientNumber}`], task)
    this.#untrackedStoreWrites++
    return (this.#watcher?.watch(task) ?? task()).finally(() => this.#untrackedStoreWrites--)
  }

  /**
   * Whether the calling code runs inside a backing store's write function. Cache writes wait for that function, so it
   * would deadlock if it waited for a cache write.
   */
  get isWithinStore(): boolean {
    return this.#graph?.isWithin(`store ${this.#clientNumber}`) === true
  }

  /**
   * Whether the caller may be inside a store's write function. Without a graph, this is true whenever one is running.
   */
  get mayBeWithinStore(): boolean {
    return this.#untrackedStoreWrites > 0 || this.isWithinStore
  }

  #nameOf(kind: ResourceKind, region: RegionHandle, key: string): string {
    return `${kind} ${this.#clusterId() || this.#clientNumber}\0${region.name}\0${region.prefix}${key}`
  }
}
