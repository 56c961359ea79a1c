/** Determines which processes can lose their memory without losing any acknowledged write. */

import type { TestCluster } from '../../../src/testing/test-cluster.ts'
import type { Topology } from '../../../src/topology/topology.ts'
import { setsToHold, validInSync } from '../../../src/topology/validity.ts'

/**
 * Returns whether this process can lose its memory without any acknowledged write being lost. The remaining live
 * replicas of every partition must be certain to hold all such writes.
 */
export function mayLose(cluster: TestCluster, topology: Topology | undefined, incarnation: string): boolean {
  if (topology === undefined) return false
  const alive = new Set<string>()
  for (const { core, disk } of cluster.nodes)
    if (core !== undefined && core.incarnation !== incarnation && !disk.full) alive.add(core.incarnation)
  return topology.partitions.every((partition, index) => {
    const sets = setsToHold(partition)
    const left = partition.inSync.filter((node) => alive.has(topology.nodes[node]?.incarnation ?? ''))
    if (!validInSync(sets, left)) return false
    // Repeat the check as if every proposed removal from the in-sync set had already happened. A proposed removal may
    // still be committed after its proposer has died.
    const stays = partition.inSync.filter((node) => !isBeingRemoved(cluster, index, node))
    const present = { primary: partition.primary, members: stays }
    return validInSync(
      [...sets, present],
      left.filter((node) => stays.includes(node)),
    )
  })
}

function isBeingRemoved(cluster: TestCluster, partition: number, node: number): boolean {
  return cluster.nodes.some(({ core }) => {
    const replica = core?.dataPlane?.replicator.replica(partition)
    return replica?.members.some((member) => member.node === node && member.removalProposedMs > 0) ?? false
  })
}
