/**
 * Decides whether a node has started so completely that the next node may be stopped
 * (docs/internals/decisions/0027-one-statefulset.md).
 *
 * The answer stays positive once it has been positive. Until then, at most two checks run in a second, because probes
 * need no credentials and a check asks the other nodes.
 */

import { isUp } from '../../topology/topology.ts'
import type { AdminApi } from '../../wire/services/admin.ts'
import type { NodeContext } from '../node-context.ts'

interface ProbedProcess {
  readonly config: { readonly nodes: readonly unknown[] }
  readonly readiness: { readonly obstacle: string | undefined }
  readonly admin: { readonly api: Pick<AdminApi, 'clusterSafe'> }
}

const CHECK_PAUSE_MS = 500
const UNSAFE = 'it is not safe yet to stop another node; run `ringcache cluster safe`'

export class StartupProbe {
  readonly #node: NodeContext
  readonly #host: ProbedProcess
  #hasStarted = false
  #check: Promise<boolean> | undefined
  #nextCheckMs = Number.NEGATIVE_INFINITY

  constructor(node: NodeContext, host: ProbedProcess) {
    this.#node = node
    this.#host = host
  }

  /** Returns why the start is not complete, or undefined if it is. The text names no node. */
  async obstacle(): Promise<string | undefined> {
    if (this.#hasStarted) return undefined
    const obstacle = this.#host.readiness.obstacle
    if (obstacle !== undefined) return obstacle
    const { topology, self } = this.#node.control
    if (!isUp(topology?.nodes[self]?.state)) return 'the cluster has not admitted the node yet'
    if (this.#canBeSafe() && !(await this.#isSafe())) return UNSAFE
    this.#hasStarted = true
    return undefined
  }

  /** A cluster of fewer than three nodes, or with a single copy of some partitions, is never safe. */
  #canBeSafe(): boolean {
    const groups = this.#node.control.topology?.groups ?? []
    return (
      this.#host.config.nodes.length >= 3 &&
      groups.every(({ replicationFactor, nodes }) => replicationFactor > 1 && nodes?.length !== 1)
    )
  }

  #isSafe(): Promise<boolean> {
    const { clock } = this.#node.ports
    if (this.#check === undefined || clock.monotonicMs() >= this.#nextCheckMs) {
      this.#nextCheckMs = Number.POSITIVE_INFINITY
      this.#check = this.#host.admin.api
        .clusterSafe({})
        .then(
          ({ safe }) => safe,
          () => false,
        )
        .finally(() => {
          this.#nextCheckMs = clock.monotonicMs() + CHECK_PAUSE_MS
        })
    }
    return this.#check
  }
}
