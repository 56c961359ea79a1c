/**
 * Checks whether a cluster has healed. All nodes must have the same topology, and every partition must be served and
 * fully replicated, with no change of its replicas in progress.
 */

import type { TestCluster } from '../../../src/testing/test-cluster.ts'
import { expectedPlacement } from './regrouping.ts'

/** Returns the remaining problems of the cluster, or an empty list once it has healed. */
export function unhealed(cluster: Pick<TestCluster, 'nodes'>): string[] {
  const problems: string[] = []
  const [first] = cluster.nodes
  const topology = first?.core?.control.topology
  if (topology === undefined) return ['the first node knows no topology']
  for (const { nodeId, core } of cluster.nodes) {
    const status = core?.status()
    if (status?.state !== 'serving') problems.push(`${nodeId} is ${status?.state ?? 'dead'}`)
    else if (status.epoch !== topology.epoch)
      problems.push(`${nodeId} is at epoch ${status.epoch} of ${topology.epoch}`)
  }
  if (problems.length > 0) return problems
  const wanted = topology.groups.flatMap((group) =>
    Array<number>(group.partitionCount).fill(expectedPlacement(topology, group).copies),
  )
  topology.partitions.forEach((partition, index) => {
    const { inSync, learners, unsettled } = partition
    const copies = wanted[index] ?? 0
    if (inSync.length < copies || learners.length > 0 || unsettled.length > 0) {
      problems.push(
        `partition ${index}: ${inSync.length} of ${copies} in sync, ${learners.length} learners, ${unsettled.length} unsettled`,
      )
      return
    }
    const held = inSync.map((node) => {
      const { incarnation } = topology.nodes[node] ?? {}
      const core = cluster.nodes.find((one) => one.core?.incarnation === incarnation)?.core
      return core?.dataPlane?.replicator.replica(index)
    })
    const [primary, ...followers] = held
    if (primary?.role !== 'primary') problems.push(`partition ${index} is not served`)
    else if (primary.waiting > 0)
      problems.push(`partition ${index}: ${primary.waiting} operations still wait`)
    for (const follower of followers) {
      if (follower?.role !== 'backup' || follower.lastSequence !== primary?.lastSequence)
        problems.push(
          `partition ${index}: a follower (${follower?.role}) stands at ${follower?.lastSequence} of ${primary?.lastSequence}`,
        )
    }
  })
  return problems
}
