/**
 * The life cycle of a node's features: snapshots, jobs, backups, the gateway and others. A feature is a folder with a
 * `NodeModule`, and one line in a list.
 *
 * - `CORE_MODULES` (node-core.ts) reach the clock, network and disk only through injected interfaces, so they also run
 *   in embedded nodes and in the simulation.
 * - `PROCESS_MODULES` (cache-node.ts) follow them in a node that listens on a port. They may use adapters.
 *
 * Modules start in list order before the node joins its cluster, and close in reverse order after it has left. So a
 * module may use every module before it. Hooks that return no promise run in the caller's turn of the event loop.
 */

import { toCacheError } from '../kernel/errors.ts'
import type { Log } from '../kernel/log.ts'
import type { FamilyBuilder } from '../observability/metric-families.ts'
import type { NodeIndex, Topology } from '../topology/topology.ts'

/** The other hooks are called only after `start` has succeeded, and none is called after `close`. */
export interface NodeModule {
  /** A failure stops the node. The module must then release what it has acquired, because it is not closed. */
  start?(): void | Promise<void>
  /**
   * Called when the data plane has adopted a newer topology.
   * @param self the index of this process in the topology, or −1 if it is not listed
   */
  onTopology?(topology: Topology, self: NodeIndex): void
  metrics?(families: FamilyBuilder): void
  /** The node is stopping: begin no new work. Called once, always before `close`. */
  drain?(): void
  close?(): void | Promise<void>
}

export class NodeModules {
  readonly #log: Log
  readonly #waiting: NodeModule[] = []
  readonly #running: NodeModule[] = []
  #starting: Promise<void> | undefined
  #closing: Promise<void> | undefined
  #isDraining = false

  constructor(log: Log) {
    this.#log = log
  }

  /** Appends modules to the list. Call it before `start`. */
  add(...modules: readonly NodeModule[]): void {
    this.#waiting.push(...modules)
  }

  /** Idempotent. If a module fails, the promise rejects with its error once the earlier modules are closed. */
  start(): Promise<void> {
    this.#starting ??= this.#start()
    return this.#starting
  }

  onTopology(topology: Topology, self: NodeIndex): void {
    for (const module of this.#running) module.onTopology?.(topology, self)
  }

  metrics(families: FamilyBuilder): void {
    for (const module of this.#running) module.metrics?.(families)
  }

  /** Idempotent. A failure is logged and skips no other module. */
  drain(): void {
    if (this.#isDraining) return
    this.#isDraining = true
    for (const module of this.#running.toReversed()) {
      try {
        module.drain?.()
      } catch (error) {
        this.#stopFailed(error)
      }
    }
  }

  /** Idempotent. A failure is logged and skips no other module. `start` must not be pending. */
  close(): Promise<void> {
    this.#closing ??= this.#close()
    return this.#closing
  }

  async #start(): Promise<void> {
    try {
      for (const module of this.#waiting.splice(0)) {
        const started = module.start?.()
        if (started !== undefined) await started
        this.#running.push(module)
      }
    } catch (error) {
      await this.close()
      throw error
    }
  }

  async #close(): Promise<void> {
    this.drain()
    for (const module of this.#running.toReversed()) {
      this.#running.pop()
      try {
        const closed = module.close?.()
        if (closed !== undefined) await closed
      } catch (error) {
        this.#stopFailed(error)
      }
    }
  }

  #stopFailed(error: unknown): void {
    this.#log.warn('a module of the node failed to stop', { reason: toCacheError(error).message })
  }
}
