/** Finds memory problems for `cluster check`: region sizes that do not fit, and unevenly filled nodes or regions. */

import { type Finding, findingIfAny } from '../../control/rebalance/findings.ts'
import type { NodeIndex, Topology } from '../../topology/topology.ts'
import type { MemoryReport } from './memory-reports.ts'
import { checkRegionFills } from './region-fill.ts'

/** A node's memory report, together with what the topology assigns to the node. */
interface NodeMemory extends MemoryReport {
  readonly nodeId: string
  readonly copies: number
  readonly primaries: number
  /** The node's share of the configured sizes of all regions. */
  readonly budgetBytes: number
}

/** Nodes count as uneven if the fullest has more than this many times as much as the emptiest. */
const UNEVEN_RATIO = 1.25
/**
 * A few entries never spread evenly, so unevenness is reported only once a node has filled this share of its memory.
 */
const FILLED_SHARE = 0.5

export function checkMemory(topology: Topology, reports: ReadonlyMap<NodeIndex, MemoryReport>): Finding[] {
  const nodes = [...reports]
    .sort(([a], [b]) => a - b)
    .map(([node, report]) => memoryOf(topology, node, report))
    .filter(({ copies }) => copies > 0)
  const isFilled = nodes.some((node) => fillRatioOf(node) > FILLED_SHARE)
  const hasAllRegions = topology.partitions.every(({ primary }) => reports.has(primary))
  const regionFills = hasAllRegions ? nodes.flatMap(({ regions }) => regions) : []
  return [
    ...checkBudgets(nodes),
    ...checkRegionFills(topology.regions, regionFills),
    ...(isFilled ? [...checkPartitionSizes(nodes), ...checkFillLevels(nodes)] : []),
  ]
}

function checkBudgets(nodes: readonly NodeMemory[]): Finding[] {
  const overcommittedNodes = nodes.filter(({ budgetBytes, roomBytes }) => budgetBytes > roomBytes)
  const nodeTexts = overcommittedNodes.map(
    (one) => `${one.nodeId} needs ${mibText(one.budgetBytes)} and has ${mibText(one.roomBytes)}`,
  )
  const cause = `the sizes of the regions do not fit into the memory for entries (${nodeTexts.join(', ')})`
  return findingIfAny(
    'budgets-exceed-memory',
    overcommittedNodes.length,
    cause,
    'lower them, raise memory.limit, or add nodes',
  )
}

function checkPartitionSizes(nodes: readonly NodeMemory[]): Finding[] {
  const perPartition = (node: NodeMemory): number => node.primaryBytes / node.primaries
  const extremes = unevenExtremes(
    nodes.filter(({ primaries }) => primaries > 0),
    perPartition,
  )
  if (extremes === undefined) return []
  const [most, least] = extremes.map(
    (one) => `${one.nodeId} leads ${mibText(one.primaryBytes)} in ${one.primaries} partitions`,
  )
  const advice = 'look for many keys with one hash tag, or a group with few partitions'
  return findingIfAny('holdings-uneven', 1, `${most}, ${least}`, advice)
}

function checkFillLevels(nodes: readonly NodeMemory[]): Finding[] {
  const extremes = unevenExtremes(nodes, fillRatioOf)
  if (extremes === undefined) return []
  const [most, least] = extremes.map(
    (one) =>
      `${one.nodeId} uses ${mibText(one.heldBytes)} of ${mibText(Math.max(one.heldBytes, one.roomBytes))}`,
  )
  const advice = 'the fullest node limits the cluster, so raise its memory.limit or lower its weight'
  return findingIfAny('memory-uneven', 1, `${most} for entries, ${least}`, advice)
}

/** Returns the nodes with the highest and the lowest value, if these values are too far apart. */
function unevenExtremes(
  nodes: readonly NodeMemory[],
  measure: (node: NodeMemory) => number,
): NodeMemory[] | undefined {
  const sorted = [...nodes].sort((a, b) => measure(b) - measure(a))
  const [most, least] = [sorted[0], sorted.at(-1)]
  return most !== undefined && least !== undefined && measure(most) > UNEVEN_RATIO * measure(least)
    ? [most, least]
    : undefined
}

function memoryOf(topology: Topology, node: NodeIndex, report: MemoryReport): NodeMemory {
  let [copies, primaries, budgetBytes] = [0, 0, 0]
  for (const { name, firstPartition, partitionCount } of topology.groups) {
    const heldPartitions = topology.partitions
      .slice(firstPartition, firstPartition + partitionCount)
      .filter(({ inSync, learners }) => inSync.includes(node) || learners.some((one) => one.node === node))
    copies += heldPartitions.length
    primaries += heldPartitions.filter(({ primary }) => primary === node).length
    for (const { group, sizeBytes } of topology.regions)
      if (group === name) budgetBytes += (sizeBytes * heldPartitions.length) / partitionCount
  }
  return { ...report, nodeId: topology.nodes[node]?.nodeId ?? '', copies, primaries, budgetBytes }
}

function fillRatioOf({ heldBytes, roomBytes }: MemoryReport): number {
  return heldBytes / roomBytes
}

function mibText(bytes: number): string {
  return `${Math.round(bytes / 2 ** 20)}mb`
}
