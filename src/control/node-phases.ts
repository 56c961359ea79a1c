/**
 * What nodes with snapshots say about themselves, and the record does not show: that they are stopping in order, or still
 * loading. Both make the coordinator hold back a start-over that would lose their data (docs/internals/replication.md, "Orderly stops").
 *
 * Nodes repeat it to all others, so a new coordinator knows it soon. Bounded: one entry for each node of the topology, of the size of a call.
 */

import type { Clock } from '../kernel/clock.ts'
import { isUp, majorityOf, type NodeIndex, type Topology } from '../topology/topology.ts'
import type { NodeCalls } from './node-calls.ts'

/** The call of a process that is stopping. It names that process and its heirs, and the answer says whether the called one stops, too. */
export const STOPPING: string = 'snapshots.stopping'
/** The call of a node that has been loading its snapshots for a while. */
export const LOADING: string = 'snapshots.loading'

/** A node counts as loading for so long after it has said so. */
const LOADING_MS = 10_000

/** A node that has agreed to take a partition from one that stops. */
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
  /** By node. */
  readonly #stopping = new Map<
    string,
    { readonly incarnation: string; readonly heirs: readonly HandoffTarget[] }
  >()
  #loadingMs = Number.NEGATIVE_INFINITY

  constructor(self: ProcessName, ports: NodePhasesPorts) {
    this.#ports = ports
    ports.calls.serve(STOPPING, async (request) => {
      // Earlier releases only ask.
      if ('nodeId' in request && 'incarnation' in request) {
        const heirs = 'heirs' in request && Array.isArray(request.heirs) ? request.heirs : []
        this.#noteStopping(String(request.nodeId), String(request.incarnation), heirs)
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
    const said = process && this.#stopping.get(process.nodeId)
    return said?.incarnation === process?.incarnation ? (said?.heirs ?? []) : []
  }

  #noteStopping(nodeId: string, incarnation: string, heirs: readonly HandoffTarget[]): void {
    const isKnown = this.isStopping({ nodeId, incarnation })
    this.#stopping.set(nodeId, { incarnation, heirs })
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
