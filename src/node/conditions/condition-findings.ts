/** Turns what the nodes report about themselves into findings. */

import { type Finding, found } from '../../control/rebalance/findings.ts'
import { isUp, majorityOf, type Topology } from '../../topology/topology.ts'
import type { Duplicate } from './duplicate-watch.ts'

/** What only the node itself knows. */
export interface ConditionReport {
  /** Why the node's data directory cannot be written. */
  readonly diskFailure?: string | undefined
  /** Why the node is not a member of a working cluster. */
  readonly obstacle?: string | undefined
  readonly duplicates: readonly Duplicate[]
  /** The members from which the node has received nothing for several seconds. */
  readonly unheard: readonly string[]
  /** The members to which the node hands over no primaries, because they were repeatedly silent (R69). */
  readonly unsteady: readonly string[]
}

/** The report of each node, by node id. */
export type ConditionReports = ReadonlyMap<string, ConditionReport>

const LINKS_NAMED_MAX = 6

/** Finds the problems that endanger the next failover. @param isAlive whether gossip considers the node alive */
export function checkDangers(
  topology: Topology,
  reports: ConditionReports,
  isAlive: (nodeId: string) => boolean,
): Finding[] {
  return [
    ...checkDisks(topology, reports, isAlive),
    ...checkDuplicates(reports),
    ...checkLinks(reports, isAlive),
  ]
}

/** Reports the processes that run, but take no part in the cluster. */
export function checkStarts(reports: ConditionReports): Finding[] {
  return [...reports].flatMap(([nodeId, { obstacle }]) =>
    obstacle === undefined ? [] : found('node-waiting', 1, `${nodeId} runs, but does not serve: ${obstacle}`),
  )
}

function checkDisks(
  { nodes, voters }: Topology,
  reports: ConditionReports,
  isAlive: (nodeId: string) => boolean,
): Finding[] {
  const failing = [...reports].filter(([, { diskFailure }]) => diskFailure !== undefined)
  const ids = failing.map(([nodeId]) => nodeId)
  const [first] = failing
  if (first === undefined) return []
  const cause = `${ids.join(', ')} cannot write to disk`
  const remedy = `free some space or repair the disk (${first[0]}: ${first[1].diskFailure})`
  if (!voters.some(({ nodeId }) => ids.includes(nodeId)))
    return found('disks-unwritable', ids.length, cause, remedy)
  const able = voters.filter(
    ({ nodeId }) =>
      !ids.includes(nodeId) &&
      isAlive(nodeId) &&
      nodes.some((node) => node.nodeId === nodeId && isUp(node.state)),
  ).length
  const needed = majorityOf(voters.length)
  const votes = `${cause}, so ${able} of ${voters.length} voters can vote`
  if (able < needed)
    return found('voters-unwritable', ids.length, `${votes}, and nothing can be changed or fail over`, remedy)
  if (able > needed) return found('disks-unwritable', ids.length, votes, remedy)
  return found('disks-unwritable', ids.length, `${votes}, and the next failure may be an outage`, remedy).map(
    (finding) => ({ ...finding, unsafe: true }),
  )
}

function checkDuplicates(reports: ConditionReports): Finding[] {
  const all = [...reports.values()].flatMap(({ duplicates }) => duplicates)
  return [...new Set(all.map(({ nodeId }) => nodeId))].flatMap((nodeId) => {
    const addresses = new Set(all.flatMap((one) => (one.nodeId === nodeId ? one.addresses : [])))
    return found(
      'node-duplicated',
      1,
      `${nodeId} runs twice: two processes with this node id replace each other, at ${[...addresses].join(' and ')}`,
      'stop one of them, or give it an id and an empty data directory of its own',
    )
  })
}

/**
 * Reports pairs of running nodes that cannot reach each other. A node that nobody reaches is left out, because other
 * findings report it as failed or silent.
 */
function checkLinks(reports: ConditionReports, isAlive: (nodeId: string) => boolean): Finding[] {
  const runs = (nodeId: string): boolean =>
    isAlive(nodeId) ||
    [...reports.values()].some(({ obstacle, unheard }) => obstacle === undefined && !unheard.includes(nodeId))
  const pairs = [...reports].flatMap(([nodeId, { unheard }]) =>
    unheard.filter(runs).map((other) => [nodeId, other].sort().join(' and ')),
  )
  const cut = [...new Set(pairs)].sort()
  const more = cut.length > LINKS_NAMED_MAX ? `, and ${cut.length - LINKS_NAMED_MAX} more pairs` : ''
  return found(
    'links-cut',
    cut.length,
    `no connection between ${cut.slice(0, LINKS_NAMED_MAX).join(', between ')}${more}`,
    'they run, but cannot copy or hand over partitions to each other, so check the network and its firewalls',
  )
}
