/**
 * Tracks two phases of nodes with snapshots that the topology does not show: stopping in an orderly way, and still
 * loading. During both, the coordinator does not restart a partition from another copy, because that would lose the
 * node's data (docs/internals/replication.md, "Orderly stops").
 *
 * A node repeats its phase to all others, so a new coordinator learns it soon. Memory is bounded by one call's content
 * for each node of the topology.
 */

import type { Clock } from '../kernel/clock.ts'
import { isUp, majorityOf, type NodeIndex, type Topology } from '../topology/topology.ts'
import type { NodeCalls } from './node-calls.ts'

/**
 * The call by which a process announces that it is stopping. Its field `heirs` lists the handoff targets. The answer
 * says whether the called process is stopping too.
 */
export const STOPPING: string = 'snapshots.stopping'
/** The call of a node that has been loading its snapshots for a while. */
export const LOADING: string = 'snapshots.loading'

/** A node counts as loading for this long after its last LOADING call. */
const LOADING_MS = 10_000

/** A node that has agreed to take a partition from a stopping node. */
export type HandoffTarget = readonly [partition: number, node: NodeIndex]

interface ProcessName {
  readonly nodeId: string
  readonly incarnation: string
}

export interface NodePhasesPorts {
  readonly clock: Clock
  readonly calls: Pick<NodeCalls, 'serve'>
  topology(): Topology | undefined
  /** A process has begun to stop. */
  changed(): void
}

export class NodePhases {
  readonly #ports: NodePhasesPorts
  /** The stopping process of each node id, with its handoff targets. */
  readonly #stopping = new Map<
    string,
    { readonly incarnation: string; readonly handoffTargets: readonly HandoffTarget[] }
  >()
  #loadingMs = Number.NEGATIVE_INFINITY

  constructor(self: ProcessName, ports: NodePhasesPorts) {
    this.#ports = ports
    ports.calls.serve(STOPPING, async (request) => {
      // A node of an earlier release does not name itself. It only asks whether this node is stopping.
      if ('nodeId' in request && 'incarnation' in request) {
        const handoffTargets = 'heirs' in request && Array.isArray(request.heirs) ? request.heirs : []
        this.#noteStopping(String(request.nodeId), String(request.incarnation), handoffTargets)
      }
      return { isStopping: this.isStopping(self), incarnation: self.incarnation }
    })
    ports.calls.serve(LOADING, async () => {
      this.#loadingMs = ports.clock.monotonicMs()
      return {}
    })
  }

  get isAnyLoading(): boolean {
    return this.#ports.clock.monotonicMs() - this.#loadingMs < LOADING_MS
  }

  isStopping(process: ProcessName | undefined): boolean {
    return process !== undefined && this.#stopping.get(process.nodeId)?.incarnation === process.incarnation
  }

  handoffTargetsOf(process: ProcessName | undefined): readonly HandoffTarget[] {
    const announced = process && this.#stopping.get(process.nodeId)
    return announced?.incarnation === process?.incarnation ? (announced?.handoffTargets ?? []) : []
  }

  #noteStopping(nodeId: string, incarnation: string, handoffTargets: readonly HandoffTarget[]): void {
    const isKnown = this.isStopping({ nodeId, incarnation })
    this.#stopping.set(nodeId, { incarnation, handoffTargets })
    if (isKnown) return
    const known = new Set<string>(this.#ports.topology()?.nodes.map((node) => node.nodeId))
    for (const one of this.#stopping.keys()) if (!known.has(one)) this.#stopping.delete(one)
    this.#ports.changed()
  }
}

/** Whether the cluster can still decide once the nodes for which `goes` holds are gone. */
export function majorityStays({ nodes, voters }: Topology, goes: (node: NodeIndex) => boolean): boolean {
  const staying = nodes.filter(({ state }, index) => isUp(state) && !goes(index))
  const votes = voters.filter((voter) =>
    staying.some(({ nodeId, diskId }) => nodeId === voter.nodeId && diskId === voter.diskId),
  )
  return votes.length >= majorityOf(voters.length)
}
