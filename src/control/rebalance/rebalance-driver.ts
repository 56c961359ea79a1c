/**
 * Keeps the ring in line with the nodes, and the table of partitions in line with the ring. This is a state machine
 * without clock or network: the coordinator calls `changes` regularly with the newest topology and proposes the result.
 *
 * A new coordinator can continue at any point, because all state is in the topology record. Only the waits for failed
 * nodes begin again. Proposing a change twice is harmless, because each change names the state that it expects.
 *
 * - Nodes that join are added to the ring. Joins within `joinSettleMs` of each other share one change.
 * - A leaving node is removed from the ring, and from the record once it holds nothing.
 * - A failed node is removed from the ring after `replaceAfterMs` if enough others are left, and added again when it
 *   returns. It stays on the ring while partitions wait for its return, which happens if the others had no room for
 *   them when it stopped.
 * - A restarted node becomes a learner of all partitions that the ring places on it.
 */

import { isReferenced } from '../../topology/apply-nodes.ts'
import type { TopologyChange } from '../../topology/changes.ts'
import { waitingFor } from '../../topology/kept-partitions.ts'
import { dataNodesOf } from '../../topology/placement/groups.ts'
import type { GroupRecord, RingNode, Topology } from '../../topology/topology.ts'
import { Absence, type AbsenceOptions } from './absence.ts'
import { NO_STOPS, nextMoves, type StoppingNodes, type TransferLimits } from './plan.ts'
import { fullRing, ringChange } from './ring-change.ts'

export interface RebalanceOptions extends AbsenceOptions, TransferLimits {
  /** Time to wait for further nodes after a join, so that data moves only once. */
  readonly joinSettleMs: number
  /** A change that was not committed within this time is proposed again. */
  readonly repeatMs: number
  /** Minimum interval between two plans, since planning is expensive. */
  readonly planIntervalMs: number
}

const REBALANCE_DEFAULTS: RebalanceOptions = {
  replaceAfterMs: 30_000,
  replaceAfterMaxMs: 600_000,
  movesPerNodeMax: 64,
  repairsPerNodeMax: 256,
  joinSettleMs: 1000,
  repeatMs: 1000,
  planIntervalMs: 50,
}

export type IsAlive = (nodeId: string, incarnation: string) => boolean

export class RebalanceDriver {
  readonly #options: RebalanceOptions
  readonly #absence: Absence
  /** Identifies the processes that wait to be added to the ring. The wait restarts whenever this key changes. */
  #joiningKey = ''
  #joiningChangedMs = 0
  #plannedEpoch = -1
  #plannedMs = Number.NEGATIVE_INFINITY
  #proposedMs = Number.NEGATIVE_INFINITY
  /** The last inputs for which nothing had to move. Planning is skipped while they stay the same. */
  #lastIdleInputs: { readonly topology: Topology; readonly nodeStatesKey: string } | undefined

  constructor(options: Partial<RebalanceOptions> = {}) {
    this.#options = { ...REBALANCE_DEFAULTS, ...options }
    this.#absence = new Absence(this.#options)
  }

  /** The changes to propose now; mostly none. */
  changes(
    topology: Topology,
    isAlive: IsAlive,
    nowMs: number,
    stops: StoppingNodes = NO_STOPS,
  ): TopologyChange[] {
    const { planIntervalMs, repeatMs } = this.#options
    if (nowMs - this.#plannedMs < planIntervalMs) return []
    this.#plannedMs = nowMs
    const { nodes } = topology
    this.#absence.observe(
      new Map(
        nodes
          .filter(({ state }) => state !== 'gone')
          .map(({ nodeId, state }) => [nodeId, state === 'failed']),
      ),
      nowMs,
    )
    const ring = ringChange(topology, this.#nextRing(topology, nowMs))
    // While the record is unchanged, the earlier proposals are still under way.
    if (topology.epoch === this.#plannedEpoch && nowMs - this.#proposedMs < repeatMs) return []
    const changes = this.#nextMoves(topology, isAlive, stops)
    if (ring !== undefined) changes.unshift(ring)
    changes.push(...emptyNodeRemovals(topology))
    if (changes.length > 0) {
      this.#plannedEpoch = topology.epoch
      this.#proposedMs = nowMs
    }
    return changes
  }

  #nextMoves(topology: Topology, isAlive: IsAlive, stops: StoppingNodes): TopologyChange[] {
    const alive = topology.nodes.map(({ nodeId, incarnation }) => isAlive(nodeId, incarnation))
    const nodeStatesKey = `${alive.join()} ${stops.nodes.join()} ${stops.handoffTargets.join()}`
    if (this.#lastIdleInputs?.topology === topology && this.#lastIdleInputs.nodeStatesKey === nodeStatesKey)
      return []
    const moves = nextMoves(topology, this.#options, (node) => alive[node] === true, stops)
    if (moves.length === 0) this.#lastIdleInputs = { topology, nodeStatesKey }
    return moves
  }

  #nextRing(topology: Topology, nowMs: number): readonly RingNode[] {
    const { nodes, ring } = topology
    const state = new Map(
      nodes.filter((node) => node.state !== 'gone').map((node) => [node.nodeId, node.state]),
    )
    const ringNodeIds = new Set(ring.nodes.map(({ nodeId }) => nodeId))
    const joining = nodes.filter((node) => node.state === 'active' && !ringNodeIds.has(node.nodeId))
    const joiningKey = joining.map(({ nodeId, incarnation }) => `${nodeId}/${incarnation}`).join()
    if (joiningKey !== this.#joiningKey) {
      this.#joiningKey = joiningKey
      this.#joiningChangedMs = nowMs
    }
    const haveJoinsSettled =
      joining.length > 0 && nowMs - this.#joiningChangedMs >= this.#options.joinSettleMs
    const next = (haveJoinsSettled ? fullRing(topology, 'keep') : ring.nodes).filter(({ nodeId }) =>
      state.has(nodeId),
    )
    const withLeaversDrained = next.map((node) =>
      state.get(node.nodeId) === 'leaving' ? { ...node, weight: 0 } : node,
    )
    const remainingNodes = this.#withoutAbsent(topology, withLeaversDrained, nowMs)
    return remainingNodes.some(({ weight }) => weight > 0) ? remainingNodes : ring.nodes
  }

  /**
   * Removes long-absent nodes from the ring if at least one affected placement group can then place all its copies. One
   * group is enough, so that a group with too few nodes does not block the repair of the others.
   */
  #withoutAbsent(topology: Topology, ring: readonly RingNode[], nowMs: number): readonly RingNode[] {
    const isAwaited = (nodeId: string): boolean =>
      topology.nodes.some((node) => node.nodeId === nodeId && waitingFor(topology, node).length > 0)
    const gone = ring.filter(
      ({ nodeId, weight }) => weight > 0 && this.#absence.shouldReplace(nodeId, nowMs) && !isAwaited(nodeId),
    )
    if (gone.length === 0) return ring
    return mayReplace(topology, ring, gone) ? ring.filter((node) => !gone.includes(node)) : ring
  }
}

/** Whether a group with copies on the nodes in `gone` could place all its copies on the others. */
export function mayReplace(
  { groups }: Topology,
  ring: readonly RingNode[],
  gone: readonly RingNode[],
): boolean {
  const stayingNodes = ring.filter((node) => !gone.includes(node))
  const isRepairable = (group: GroupRecord): boolean =>
    dataNodesOf(ring, group).some((node) => gone.includes(node)) &&
    dataNodesOf(stayingNodes, group).length >= group.replicationFactor
  return groups.some(isRepairable)
}

/** The changes that remove leaving nodes which no longer hold a replica or a vote. */
function emptyNodeRemovals({ nodes, partitions, voters }: Topology): TopologyChange[] {
  return nodes.flatMap(({ nodeId, incarnation, state }, i): TopologyChange[] => {
    if (state !== 'leaving' || voters.some((voter) => voter.nodeId === nodeId)) return []
    return isReferenced(partitions, i) ? [] : [{ kind: 'NodeRemoved', process: { nodeId, incarnation } }]
  })
}
