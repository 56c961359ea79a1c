/**
 * Tracks which nodes are stopping in an orderly way, and whether any node is still loading its snapshots. The topology
 * shows neither phase. The coordinator needs to know them, because restarting a partition from another copy at such a
 * time would lose that node's data (docs/internals/replication/recovery.md, "Orderly stops").
 *
 * A node announces its phase repeatedly to all others, so a new coordinator learns it soon. Memory is bounded: only the
 * last announcement of each node in the topology is stored.
 */

import type { Clock } from '../kernel/clock.ts'
import * as is from '../kernel/shapes.ts'
import { isUp, majorityOf, type NodeIndex, type Topology } from '../topology/topology.ts'
import type { NodeCalls, Topic } from './node-calls.ts'

/**
 * The call by which a process announces that it is stopping. Its field `heirs` lists the handoff targets. The answer
 * says whether the called process is stopping too.
 */
export const STOPPING_TOPIC: Topic<StopNotice, { isStopping: boolean; incarnation: string }> = {
  name: 'snapshots.stopping',
  request: { nodeId: is.optional(is.text), incarnation: is.optional(is.text), heirs: is.optional(is.pairs) },
  reply: { isStopping: is.flag, incarnation: is.text },
}
/** The call by which a node announces that it is still loading its snapshots. */
export const LOADING_TOPIC: Topic<object, object> = { name: 'snapshots.loading', request: {}, reply: {} }

/** A node counts as loading for this long after its last announcement. */
const LOADING_NOTICE_VALID_MS = 10_000

/** A node that has agreed to take a partition from a stopping node. */
export type HandoffTarget = readonly [partition: number, node: NodeIndex]
export type StopNotice = Partial<ProcessName & { readonly heirs: readonly HandoffTarget[] }>

interface ProcessName {
  readonly nodeId: string
  readonly incarnation: string
}

export interface NodePhasesPorts {
  readonly clock: Clock
  readonly calls: Pick<NodeCalls, 'serve'>
  topology(): Topology | undefined
  /** A process has begun to stop. */
  onNodeStopping(): void
}

export class NodePhases {
  readonly #ports: NodePhasesPorts
  /** The stopping process of each node id, with its handoff targets. */
  readonly #stopping = new Map<
    string,
    { readonly incarnation: string; readonly handoffTargets: readonly HandoffTarget[] }
  >()
  #lastLoadingNoticeMs = Number.NEGATIVE_INFINITY

  constructor(self: ProcessName, ports: NodePhasesPorts) {
    this.#ports = ports
    ports.calls.serve(STOPPING_TOPIC, async ({ nodeId, incarnation, heirs = [] }) => {
      // A caller that does not name itself only asks whether this node is running (node/snapshots/start-limit.ts).
      if (nodeId !== undefined && incarnation !== undefined) this.#noteStopping(nodeId, incarnation, heirs)
      return { isStopping: this.isStopping(self), incarnation: self.incarnation }
    })
    ports.calls.serve(LOADING_TOPIC, async () => {
      this.#lastLoadingNoticeMs = ports.clock.monotonicMs()
      return {}
    })
  }

  get isAnyLoading(): boolean {
    return this.#ports.clock.monotonicMs() - this.#lastLoadingNoticeMs < LOADING_NOTICE_VALID_MS
  }

  isStopping(process: ProcessName | undefined): boolean {
    return process !== undefined && this.#stopping.get(process.nodeId)?.incarnation === process.incarnation
  }

  handoffTargetsOf(process: ProcessName | undefined): readonly HandoffTarget[] {
    const notice = process && this.#stopping.get(process.nodeId)
    return notice?.incarnation === process?.incarnation ? (notice?.handoffTargets ?? []) : []
  }

  #noteStopping(nodeId: string, incarnation: string, handoffTargets: readonly HandoffTarget[]): void {
    const wasStopping = this.isStopping({ nodeId, incarnation })
    this.#stopping.set(nodeId, { incarnation, handoffTargets })
    if (wasStopping) return
    const memberIds = new Set<string>(this.#ports.topology()?.nodes.map((node) => node.nodeId))
    for (const stoppingId of this.#stopping.keys())
      if (!memberIds.has(stoppingId)) this.#stopping.delete(stoppingId)
    this.#ports.onNodeStopping()
  }
}

/** Whether a majority of the voters remains once the leaving nodes are gone. */
export function majorityStays({ nodes, voters }: Topology, isLeaving: (node: NodeIndex) => boolean): boolean {
  const staying = nodes.filter(({ state }, index) => isUp(state) && !isLeaving(index))
  const stayingVoters = voters.filter((voter) =>
    staying.some(({ nodeId, diskId }) => nodeId === voter.nodeId && diskId === voter.diskId),
  )
  return stayingVoters.length >= majorityOf(voters.length)
}
