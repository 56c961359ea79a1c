/** The findings of `cluster check` about memory: budgets that do not fit, and nodes that are filled unevenly. */

import { type Finding, found } from '../../control/rebalance/findings.ts'
import type { NodeIndex, Topology } from '../../topology/topology.ts'
import type { MemoryReport } from './memory-reports.ts'

/** What the record gives a node to hold, and what it reports. */
interface NodeMemory extends MemoryReport {
  readonly nodeId: string
  readonly copies: number
  readonly primaries: number
  /** Its share of the sizes of all regions. */
  readonly budgetBytes: number
}

/** The fullest may have this many times what the emptiest has. */
const UNEVEN = 1.25
/** Differences matter from this share of a node's room on. Few entries are never spread evenly. */
const FILLED_SHARE = 0.5

export function checkMemory(topology: Topology, reports: ReadonlyMap<NodeIndex, MemoryReport>): Finding[] {
  const nodes = [...reports]
    .sort(([a], [b]) => a - b)
    .map(([node, report]) => memoryOf(topology, node, report))
    .filter(({ copies }) => copies > 0)
  const isFilled = nodes.some((node) => fillOf(node) > FILLED_SHARE)
  return [...budgets(nodes), ...(isFilled ? [...holdings(nodes), ...fills(nodes)] : [])]
}

function budgets(nodes: readonly NodeMemory[]): Finding[] {
  const short = nodes.filter(({ budgetBytes, roomBytes }) => budgetBytes > roomBytes)
  const each = short.map((one) => `${one.nodeId} needs ${mib(one.budgetBytes)} and has ${mib(one.roomBytes)}`)
  const cause = `the sizes of the regions do not fit into the memory for entries (${each.join(', ')})`
  return found('budgets-exceed-memory', short.length, cause, 'lower them, raise memory.limit, or add nodes')
}

function holdings(nodes: readonly NodeMemory[]): Finding[] {
  const perPartition = (node: NodeMemory): number => node.primaryBytes / node.primaries
  const ends = unevenEnds(
    nodes.filter(({ primaries }) => primaries > 0),
    perPartition,
  )
  if (ends === undefined) return []
  const [most, least] = ends.map(
    (one) => `${one.nodeId} leads ${mib(one.primaryBytes)} in ${one.primaries} partitions`,
  )
  const advice = 'look for many keys with one hash tag, or a group with few partitions'
  return found('holdings-uneven', 1, `${most}, ${least}`, advice)
}

function fills(nodes: readonly NodeMemory[]): Finding[] {
  const ends = unevenEnds(nodes, fillOf)
  if (ends === undefined) return []
  const [most, least] = ends.map((one) => `${one.nodeId} uses ${mib(one.heldBytes)} of ${mib(one.roomBytes)}`)
  const advice = 'the fullest node limits the cluster, so raise its memory.limit or lower its weight'
  return found('memory-uneven', 1, `${most} for entries, ${least}`, advice)
}

/** The nodes with the most and the least, if they are too far apart. */
function unevenEnds(
  nodes: readonly NodeMemory[],
  of: (node: NodeMemory) => number,
): NodeMemory[] | undefined {
  const sorted = [...nodes].sort((a, b) => of(b) - of(a))
  const [most, least] = [sorted[0], sorted.at(-1)]
  return most !== undefined && least !== undefined && of(most) > UNEVEN * of(least)
    ? [most, least]
    : undefined
}

function memoryOf(topology: Topology, node: NodeIndex, report: MemoryReport): NodeMemory {
  let [copies, primaries, budgetBytes] = [0, 0, 0]
  for (const { name, firstPartition, partitionCount } of topology.groups) {
    const held = topology.partitions
      .slice(firstPartition, firstPartition + partitionCount)
      .filter(({ inSync, learners }) => inSync.includes(node) || learners.some((one) => one.node === node))
    copies += held.length
    primaries += held.filter(({ primary }) => primary === node).length
    for (const { group, sizeBytes } of topology.regions)
      if (group === name) budgetBytes += (sizeBytes * held.length) / partitionCount
  }
  return { ...report, nodeId: topology.nodes[node]?.nodeId ?? '', copies, primaries, budgetBytes }
}

function fillOf({ heldBytes, roomBytes }: MemoryReport): number {
  return heldBytes / roomBytes
}

function mib(bytes: number): string {
  return `${Math.round(bytes / 2 ** 20)}mb`
}
