/**
 * Reports what a drain or a rebalance waits for (R164). The admin client stops waiting if only an operator can remove
 * the cause. The text of such a cause must begin with the id of the node that is to give up its copies or its vote,
 * because the client reads from it whose drain is blocked.
 */

import { wantedPlacement } from '../../topology/placement/placement.ts'
import { isUp, type NodeIndex, type Topology } from '../../topology/topology.ts'
import { nextVoterChange } from '../../topology/voters.ts'
import { type Finding, findingIfAny, startCommand } from './findings.ts'
import { wantedHandover } from './plan.ts'
import { mayReplace } from './rebalance-driver.ts'

export interface MoveObservations {
  /** The nodes that were repeatedly silent, so that at least one primary refuses to hand partitions over to them. */
  readonly unsteady: readonly string[]
  /** Whether the topology has not changed for several seconds. */
  readonly isStill: boolean
}

/** A partition that is not where the ring wants it. Nodes are given by id. */
interface Move {
  readonly primary: string
  /** The nodes that hold a replica which is to be removed. */
  readonly holders: readonly string[]
  /** The failed nodes among those on which the ring places the partition. */
  readonly failed: readonly string[]
  /** The running nodes that should hold the partition, but have no copy in sync yet. */
  readonly receivers: readonly string[]
  /** The next primary, or undefined if the primary stays. */
  readonly successor: string | undefined
  /** Whether the move needs a copy that cannot begin because the rebalance is paused. */
  readonly isPaused: boolean
}

export function checkMoves(topology: Topology, { unsteady, isStill }: MoveObservations): Finding[] {
  const moves = pendingMoves(topology)
  const causes = [
    ...checkPause(moves),
    ...checkFailed(topology, moves),
    ...checkVotes(topology),
    ...checkUnsteady(moves, unsteady),
  ]
  return causes.length === 0 && isStill && !topology.ring.paused ? checkStalled(moves) : causes
}

function pendingMoves(topology: Topology): Move[] {
  const { nodes, partitions, ring } = topology
  const wanted = wantedPlacement(topology)
  const isNodeUp = (node: NodeIndex): boolean => isUp(nodes[node]?.state)
  const idOf = (node: NodeIndex): string => nodes[node]?.nodeId ?? ''
  return partitions.flatMap(({ primary, inSync, learners }, partition) => {
    const wantedNodes = wanted[partition] ?? []
    const holders = inSync.filter((node) => isNodeUp(node) && !wantedNodes.includes(node))
    const receivers = wantedNodes.filter((node) => isNodeUp(node) && !inSync.includes(node))
    const [wantedPrimary = primary] = wantedNodes
    const needsHandover = wantedPrimary !== primary && isNodeUp(wantedPrimary)
    const successor =
      wantedHandover(topology, partition, wanted) ?? (needsHandover ? wantedPrimary : undefined)
    if (holders.length + receivers.length === 0 && successor === undefined) return []
    const isRepair = inSync.filter(isNodeUp).length < wantedNodes.length
    return {
      primary: idOf(primary),
      holders: holders.map(idOf),
      failed: wantedNodes.filter((node) => !isNodeUp(node)).map(idOf),
      receivers: receivers.map(idOf),
      successor: successor === undefined ? undefined : idOf(successor),
      isPaused: ring.paused && !isRepair && receivers.length > learners.length,
    }
  })
}

function checkPause(moves: readonly Move[]): Finding[] {
  const resume = 'ringcache cluster resume'
  return distinct(moves.flatMap(({ isPaused, holders }) => (isPaused ? holders : []))).flatMap((holder) =>
    findingIfAny(
      'moves-paused',
      1,
      `${holder} keeps its copies while the rebalance is paused`,
      `run \`${resume}\``,
      [resume],
    ),
  )
}

/** Reports moves that wait for failed nodes, since a copy is removed only when all wanted copies are in sync. */
function checkFailed(topology: Topology, moves: readonly Move[]): Finding[] {
  const { nodes, ring } = topology
  const blockedMoves = moves.filter(({ holders, failed }) => holders.length > 0 && failed.length > 0)
  const absent = ring.nodes.filter(
    ({ nodeId, weight }) =>
      weight > 0 && nodes.some((candidate) => candidate.nodeId === nodeId && candidate.state === 'failed'),
  )
  const isIrreplaceable = (nodeId: string): boolean => {
    const onlyThisNode = absent.filter((candidate) => candidate.nodeId === nodeId)
    return !mayReplace(topology, ring.nodes, absent) && !mayReplace(topology, ring.nodes, onlyThisNode)
  }
  return distinct(blockedMoves.flatMap(({ holders }) => holders)).flatMap((holder) => {
    const failed = distinct(
      blockedMoves.flatMap((move) => (move.holders.includes(holder) ? move.failed : [])),
    )
    const needed = failed.filter(isIrreplaceable)
    if (needed.length > 0)
      return missingNodesFinding(
        `${holder} keeps its copies, because too few nodes are up to take them`,
        needed,
      )
    const cause = `${holder} keeps its copies until the failed ${failed.join(', ')} returns or is replaced`
    return findingIfAny(
      'moves-waiting',
      failed.length,
      cause,
      'the cluster replaces a node after 30 s, or later if it fails often',
    )
  })
}

/** Reports leaving voters that must stay, because the other voters would have no majority without them. */
function checkVotes(topology: Topology): Finding[] {
  const { nodes } = topology
  const failed = topology.voters
    .map(({ nodeId }) => nodeId)
    .filter((nodeId) =>
      nodes.some((candidate) => candidate.nodeId === nodeId && candidate.state === 'failed'),
    )
  const leaving = nodes.filter(({ state }) => state === 'leaving')
  if (failed.length === 0 || leaving.length === 0) return []
  const voters = finalVoters(topology)
  return leaving.flatMap(({ nodeId }) =>
    voters.some((voter) => voter.nodeId === nodeId)
      ? missingNodesFinding(`${nodeId} cannot leave, because the other voters would have no majority`, failed)
      : [],
  )
}

/** The voters after all changes that the coordinator makes if no node fails or returns. */
function finalVoters(topology: Topology): Topology['voters'] {
  let { voters } = topology
  // Each node is added or removed once at most.
  for (let steps = topology.nodes.length + voters.length; steps > 0; steps--) {
    const change = nextVoterChange({ ...topology, voters }, () => true)
    if (change?.kind === 'VoterAdded') voters = [...voters, change.voter]
    else if (change?.kind === 'VoterRemoved') voters = voters.filter(({ nodeId }) => nodeId !== change.nodeId)
    else break
  }
  return voters
}

function missingNodesFinding(cause: string, failed: readonly string[]): Finding[] {
  const names = failed.join(', ')
  return findingIfAny(
    'moves-need-node',
    failed.length,
    `${cause} (failed: ${names})`,
    `start ${names} again, add a node, or \`ringcache node remove\` what is gone for good`,
    failed.map(startCommand),
  )
}

function checkUnsteady(moves: readonly Move[], unsteady: readonly string[]): Finding[] {
  return distinct(unsteady).flatMap((nodeId) => {
    const count = moves.filter(
      ({ successor, receivers }) => successor === nodeId || receivers.includes(nodeId),
    ).length
    return findingIfAny(
      'node-unsteady',
      count,
      `${nodeId} was silent several times, which delays the moves of ${count} partitions: it gets primaries once it has answered for up to 20 s without a gap`,
      'if that recurs, look for pauses on its machine, or drain it',
    )
  })
}

/** Reports moves that have stalled without a known cause, with the nodes between which their next steps are due. */
function checkStalled(moves: readonly Move[]): Finding[] {
  const copyMoves = moves.filter(({ receivers }) => receivers.length > 0)
  const steps = copyMoves.length > 0 ? copyMoves : moves.filter(({ successor }) => successor !== undefined)
  const from = distinct(steps.map(({ primary }) => primary)).join(', ')
  const to = distinct(
    steps.flatMap((move) => (copyMoves.length > 0 ? move.receivers : (move.successor ?? []))),
  )
  return findingIfAny(
    'moves-waiting',
    steps.length,
    `the ${copyMoves.length > 0 ? 'copies' : 'handovers'} of ${steps.length} partitions from ${from} to ${to.join(', ')} have not ended for several seconds`,
    'unless another problem explains it, look for large partitions, a slow link or a busy node',
  )
}

function distinct(nodeIds: readonly string[]): string[] {
  return [...new Set(nodeIds)].sort()
}
