/**
 * Keeps a node running until it is told to stop. If the cluster wrongly declares the running node dead, the node is
 * restarted.
 */

import type { CacheError } from '../kernel/errors.ts'
import type { Scheduler } from '../kernel/scheduler.ts'
import { sleep } from '../kernel/timing/sleep.ts'
import { EXIT } from './exit-codes.ts'

/** Delay before a restart, in milliseconds. */
export const RESTART_DELAY_MS = 1000

export interface RunningNode {
  /** Resolves with the reason when the node cannot continue. */
  readonly failed: Promise<CacheError>
  /** Stops the node gracefully. Idempotent. */
  close(): Promise<void>
}

export interface NodeRunPorts {
  start(): Promise<RunningNode>
  readonly scheduler: Scheduler
  /** Ends the process. */
  exit(code: number): void
  /** Prints an error for the operator. */
  report(error: unknown): void
}

export class NodeRun {
  readonly #ports: NodeRunPorts
  /** The running node, or undefined before the first start and between two runs. */
  #node: RunningNode | undefined
  #stopping = false

  constructor(ports: NodeRunPorts) {
    this.#ports = ports
  }

  /** Resolves when the process should end. @throws CacheError when the node cannot be started */
  async run(): Promise<void> {
    const { start, scheduler, exit, report } = this.#ports
    while (!this.#stopping) {
      const node = await start()
      if (this.#stopping) return
      this.#node = node
      const failure = await node.failed
      if (this.#stopping) return
      // Restart only if the cluster has declared the node dead (CLOSED). Exit after any other failure, because a
      // restart would not fix a broken disk or configuration.
      if (failure.code !== 'CLOSED') {
        report(failure.message)
        exit(failure.code === 'CONFIGURATION' ? EXIT.usage : EXIT.failed)
        return
      }
      // If the shutdown fails, print the error and restart anyway. The restarted node does not need the final snapshot,
      // because it copies its data from the other nodes.
      await node.close().catch(report)
      if (this.#stopping) return
      this.#node = undefined
      await sleep(scheduler, RESTART_DELAY_MS)
    }
  }

  /**
   * Stops the node gracefully. A second signal does not cut the shutdown or its snapshot short, because one user action
   * can cause several signals. For example, npm forwards Ctrl-C, and a closing terminal sends more than one signal.
   */
  readonly stop = (): void => {
    const { exit, report } = this.#ports
    if (this.#stopping) return
    this.#stopping = true
    if (this.#node === undefined) {
      exit(EXIT.done)
      return
    }
    this.#node.close().then(
      () => exit(EXIT.done),
      (error: unknown) => {
        report(error)
        exit(EXIT.failed)
      },
    )
  }
}
