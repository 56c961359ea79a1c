/**
 * Starts and stops a node's features, such as snapshots, jobs, backups and the gateway. Each feature implements
 * `NodeModule` and is registered in one of two lists:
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

/** The hooks of a feature. Apart from `start`, they are called only between a successful `start` and `close`. */
export interface NodeModule {
  /** If `start` fails, the node stops without calling this module's `close`, so `start` must clean up after itself. */
  start?(): void | Promise<void>
  /**
   * Called when the data plane has adopted a newer topology.
   * @param self the index of this process in the topology, or −1 if it is not listed
   */
  onTopology?(topology: Topology, self: NodeIndex): void
  /** A peer or this node is about to stop, and has asked this one to compare its replicas (last-comparison.ts). */
  onNodeStopping?(): void
  metrics?(families: FamilyBuilder): void
  /** The node is stopping: begin no new work. Called once, always before `close`. */
  drain?(): void
  close?(): void | Promise<void>
}

export class NodeModules {
  readonly #log: Log
  readonly #unstartedModules: NodeModule[] = []
  readonly #runningModules: NodeModule[] = []
  #starting: Promise<void> | undefined
  #closing: Promise<void> | undefined
  #isDraining = false

  constructor(log: Log) {
    this.#log = log
  }

  /** Appends modules to the list. Call it before `start`. */
  add(...modules: readonly NodeModule[]): void {
    this.#unstartedModules.push(...modules)
  }

  /** Idempotent. If a module fails, the promise rejects with its error once the earlier modules are closed. */
  start(): Promise<void> {
    this.#starting ??= this.#start()
    return this.#starting
  }

  onTopology(topology: Topology, self: NodeIndex): void {
    for (const module of this.#runningModules) module.onTopology?.(topology, self)
  }

  onNodeStopping(): void {
    for (const module of this.#runningModules) module.onNodeStopping?.()
  }

  metrics(families: FamilyBuilder): void {
    for (const module of this.#runningModules) module.metrics?.(families)
  }

  /** Drains the modules, once. If a module fails, the error is logged and the remaining modules are still drained. */
  drain(): void {
    if (this.#isDraining) return
    this.#isDraining = true
    for (const module of this.#runningModules.toReversed()) {
      try {
        module.drain?.()
      } catch (error) {
        this.#logStopFailure(error)
      }
    }
  }

  /** Closes the modules, once. Errors are logged and do not end the loop. Do not call it while `start` is pending. */
  close(): Promise<void> {
    this.#closing ??= this.#close()
    return this.#closing
  }

  async #start(): Promise<void> {
    try {
      for (const module of this.#unstartedModules.splice(0)) {
        const startPromise = module.start?.()
        if (startPromise !== undefined) await startPromise
        this.#runningModules.push(module)
      }
    } catch (error) {
      await this.close()
      throw error
    }
  }

  async #close(): Promise<void> {
    this.drain()
    for (const module of this.#runningModules.toReversed()) {
      this.#runningModules.pop()
      try {
        const closePromise = module.close?.()
        if (closePromise !== undefined) await closePromise
      } catch (error) {
        this.#logStopFailure(error)
      }
    }
  }

  #logStopFailure(error: unknown): void {
    this.#log.warn('a module of the node failed to stop', { reason: toCacheError(error).message })
  }
}
