/**
 * Gathers the findings of `cluster check` that the topology does not show. It calls other nodes and reads files, which
 * can take seconds.
 */

import { checkMinInSync, checkPartitionCounts } from '../../control/rebalance/cluster-check.ts'
import type { Finding } from '../../control/rebalance/findings.ts'
import type { Topology } from '../../topology/topology.ts'
import { checkMemory } from '../admin/memory-check.ts'
import { gatherMemoryReports } from '../admin/memory-reports.ts'
import type { NodeContext } from '../node-context.ts'
import type { ProcessContext } from './process-context.ts'

export async function survey(
  node: NodeContext,
  host: ProcessContext,
  topology: Topology,
): Promise<Finding[]> {
  const [conditionFindings, memoryReports, replicaFindings, configFindings = []] = await Promise.all([
    node.conditions.findings(topology),
    gatherMemoryReports(node.control.calls, topology),
    node.replicaChecks.findings(topology),
    host.configWatch?.findings(topology),
  ])
  return [
    ...conditionFindings,
    ...checkMemory(topology, memoryReports),
    ...checkPartitionCounts(topology),
    ...checkMinInSync(topology, host.configWatch?.regionsWithMinInSync ?? []),
    ...replicaFindings,
    ...configFindings,
  ]
}
