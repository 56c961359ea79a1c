/** Turns what the nodes report about themselves into findings, the problems that `ringcache cluster check` lists. */

import { type Finding, findingIfAny } from '../../control/rebalance/findings.ts'
import { isUp, majorityOf, type Topology } from '../../topology/topology.ts'
import type { Duplicate } from './duplicate-watch.ts'

/** The problems that a node reports because other nodes cannot observe them. */
export interface ConditionReport {
  /** Why the node's data directory cannot be written. */
  readonly diskFailure?: string | undefined
  /** Why the node is not a member of a working cluster. */
  readonly obstacle?: string | undefined
  readonly duplicates: readonly Duplicate[]
  /** The members from which the node has received nothing for several seconds, or to which it cannot connect. */
  readonly unheard: readonly string[]
  /** The members to which the node hands over no primaries, because they were repeatedly silent (R69). */
  readonly unsteady: readonly string[]
  readonly proxies?: readonly RefusingProxy[]
}

/** A Redis proxy, and the commands that it keeps refusing. */
export interface RefusingProxy {
  readonly host: string
  readonly commands: readonly string[]
  /** The latest error of one of them. */
  readonly reason?: string | undefined
}

/** The report of each node, by node id. */
export type ConditionReports = ReadonlyMap<string, ConditionReport>

const LINKS_NAMED_MAX = 6
const NAMES_MAX = 8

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
    obstacle === undefined
      ? []
      : findingIfAny('node-waiting', 1, `${nodeId} runs, but does not serve: ${obstacle}`),
  )
}

export function checkProxies(reports: ConditionReports): Finding[] {
  const all = [...reports.values()].flatMap(({ proxies = [] }) => proxies)
  const hosts = [...new Set(all.map(({ host }) => host))].sort()
  const commands = [...new Set(all.flatMap((proxy) => proxy.commands))].sort()
  const reason = all.find((proxy) => proxy.reason !== undefined)?.reason
  const listed = (names: string[]): string =>
    names.slice(0, NAMES_MAX).join(', ') + (names.length > NAMES_MAX ? ' and others' : '')
  return findingIfAny(
    'commands-refused',
    hosts.length,
    `the Redis proxy on ${listed(hosts)} keeps refusing ${listed(commands.map((name) => name.toUpperCase()))}${reason === undefined ? '' : ` (${reason})`}`,
    "the application may hide these errors, so read the proxy's log, and change the application or keep Redis for this use",
  )
}

function checkDisks(
  { nodes, voters }: Topology,
  reports: ConditionReports,
  isAlive: (nodeId: string) => boolean,
): Finding[] {
  const failing = [...reports].filter(([, { diskFailure }]) => diskFailure !== undefined)
  const failingIds = failing.map(([nodeId]) => nodeId)
  const [first] = failing
  if (first === undefined) return []
  const cause = `${failingIds.join(', ')} cannot write to disk`
  const remedy = `free some space or repair the disk (${first[0]}: ${first[1].diskFailure})`
  if (!voters.some(({ nodeId }) => failingIds.includes(nodeId)))
    return findingIfAny('disks-unwritable', failingIds.length, cause, remedy)
  const workingVoters = voters.filter(
    ({ nodeId }) =>
      !failingIds.includes(nodeId) &&
      isAlive(nodeId) &&
      nodes.some((node) => node.nodeId === nodeId && isUp(node.state)),
  ).length
  const needed = majorityOf(voters.length)
  const causeWithVotes = `${cause}, so ${workingVoters} of ${voters.length} voters can vote`
  if (workingVoters < needed)
    return findingIfAny(
      'voters-unwritable',
      failingIds.length,
      `${causeWithVotes}, and nothing can be changed or fail over`,
      remedy,
    )
  if (workingVoters > needed)
    return findingIfAny('disks-unwritable', failingIds.length, causeWithVotes, remedy)
  return findingIfAny(
    'disks-unwritable',
    failingIds.length,
    `${causeWithVotes}, and the next failure may be an outage`,
    remedy,
  ).map((finding) => ({ ...finding, unsafe: true }))
}

function checkDuplicates(reports: ConditionReports): Finding[] {
  const all = [...reports.values()].flatMap(({ duplicates }) => duplicates)
  return [...new Set(all.map(({ nodeId }) => nodeId))].flatMap((nodeId) => {
    const addresses = new Set(
      all.flatMap((duplicate) => (duplicate.nodeId === nodeId ? duplicate.addresses : [])),
    )
    return findingIfAny(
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
  const isRunning = (nodeId: string): boolean =>
    isAlive(nodeId) ||
    [...reports.values()].some(({ obstacle, unheard }) => obstacle === undefined && !unheard.includes(nodeId))
  const pairs = [...reports].flatMap(([nodeId, { unheard }]) =>
    unheard.filter(isRunning).map((other) => [nodeId, other].sort().join(' and ')),
  )
  const cutPairs = [...new Set(pairs)].sort()
  const overflowText =
    cutPairs.length > LINKS_NAMED_MAX ? `, and ${cutPairs.length - LINKS_NAMED_MAX} more pairs` : ''
  return findingIfAny(
    'links-cut',
    cutPairs.length,
    `no connection between ${cutPairs.slice(0, LINKS_NAMED_MAX).join(', between ')}${overflowText}`,
    'they run, but cannot copy or hand over partitions to each other, so check the network and its firewalls',
  )
}
