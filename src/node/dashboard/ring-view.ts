/** Computes the partition counts and pending moves that the dashboard draws on the hash ring. */

import { wantedPlacement } from '../../topology/placement/placement.ts'
import { isUp, type Topology } from '../../topology/topology.ts'
import { isBlocked } from '../../topology/validity.ts'
import type { Move, NodeRow } from '../../wire/services/dashboard.ts'

/**
 * Counts how many of the partitions led by `nodeId` lack copies (`incomplete`) or do not serve (`blocked`).
 * @param silentNodeIds the nodes that do not answer. Their copies do not count, even if the nodes are listed as up.
 */
export function partitionsOf(
  topology: Topology,
  nodeId: string,
  silentNodeIds: ReadonlySet<string>,
): Pick<NodeRow, 'incomplete' | 'blocked'> {
  const { nodes, partitions } = topology
  const placement = wantedPlacement(topology)
  const isReachable = (node: number): boolean =>
    isUp(nodes[node]?.state) && !silentNodeIds.has(nodes[node]?.nodeId ?? '')
  const counts = { incomplete: 0, blocked: 0 }
  partitions.forEach((record, partition) => {
    const primary = nodes[record.primary]
    if (primary?.nodeId !== nodeId || primary.state === 'gone') return
    const isServed = !isBlocked(topology, record) && isReachable(record.primary)
    if (!isServed) counts.blocked++
    if (
      !isServed ||
      !placement[partition]?.every((node) => record.inSync.includes(node) && isReachable(node))
    )
      counts.incomplete++
  })
  return counts
}

/** Counts the partitions still to be copied or handed over, for each pair of nodes, with the largest count first. */
export function movesOf(topology: Topology): Move[] {
  const { nodes, partitions } = topology
  const placement = wantedPlacement(topology)
  const moves = new Map<string, Move>()
  partitions.forEach(({ primary, inSync, learners }, partition) => {
    placement[partition]?.forEach((node, rank) => {
      const isInPlace = rank === 0 ? node === primary : inSync.includes(node)
      if (isInPlace || !isUp(nodes[node]?.state)) return
      const move = moves.get(`${primary} ${node}`)
      moves.set(`${primary} ${node}`, {
        from: nodes[primary]?.nodeId ?? '',
        to: nodes[node]?.nodeId ?? '',
        partitions: (move?.partitions ?? 0) + 1,
        running: (move?.running ?? 0) + Number(learners.some((learner) => learner.node === node)),
      })
    })
  })
  return [...moves.values()].sort((a, b) => b.partitions - a.partitions)
}
