/** What the drawing of the ring needs from the topology. */

import { wantedPlacement } from '../../topology/placement/placement.ts'
import { isUp, type Topology } from '../../topology/topology.ts'
import { isBlocked } from '../../topology/validity.ts'
import type { Move, NodeRow } from '../../wire/dashboard.ts'

/**
 * Counts the partitions led by this node that lack copies, and those that do not serve.
 * @param silent the nodes that do not answer. Their copies do not count, even if the topology lists them as up.
 */
export function partitionsOf(
  topology: Topology,
  nodeId: string,
  silent: ReadonlySet<string>,
): Pick<NodeRow, 'incomplete' | 'blocked'> {
  const { nodes, partitions } = topology
  const wanted = wantedPlacement(topology)
  const answers = (node: number): boolean =>
    isUp(nodes[node]?.state) && !silent.has(nodes[node]?.nodeId ?? '')
  const counts = { incomplete: 0, blocked: 0 }
  partitions.forEach((record, partition) => {
    const primary = nodes[record.primary]
    if (primary?.nodeId !== nodeId || primary.state === 'gone') return
    const isServed = !isBlocked(topology, record) && answers(record.primary)
    if (!isServed) counts.blocked++
    if (!isServed || !wanted[partition]?.every((node) => record.inSync.includes(node) && answers(node)))
      counts.incomplete++
  })
  return counts
}

/** The partitions that a primary still has to copy or hand over to another node. The largest moves first. */
export function movesOf(topology: Topology): Move[] {
  const { nodes, partitions } = topology
  const wanted = wantedPlacement(topology)
  const moves = new Map<string, Move>()
  partitions.forEach(({ primary, inSync, learners }, partition) => {
    wanted[partition]?.forEach((node, place) => {
      const isThere = place === 0 ? node === primary : inSync.includes(node)
      if (isThere || !isUp(nodes[node]?.state)) return
      const known = moves.get(`${primary} ${node}`)
      moves.set(`${primary} ${node}`, {
        from: nodes[primary]?.nodeId ?? '',
        to: nodes[node]?.nodeId ?? '',
        partitions: (known?.partitions ?? 0) + 1,
        running: (known?.running ?? 0) + Number(learners.some((learner) => learner.node === node)),
      })
    })
  })
  return [...moves.values()].sort((a, b) => b.partitions - a.partitions)
}
