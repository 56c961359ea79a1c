/** Finds out why this process is not a member of a working cluster, from its own streams to the other nodes. */

import type { ControlPlane } from '../../control/control-plane.ts'
import type { ControlLink } from '../../control/links/control-link.ts'
import { strangers } from '../../control/links/control-links.ts'
import { type Finding, findingIfAny } from '../../control/rebalance/findings.ts'
import { REJOIN_ADVICE, refusingCluster } from '../../control/wrong-cluster.ts'
import type { ErrorCode } from '../../kernel/errors.ts'
import type { StartObstacle } from '../../kernel/start-obstacle.ts'
import { isUp, majorityOf, type Topology } from '../../topology/topology.ts'
import type { NodeContext } from '../node-context.ts'

/** These errors are permanent: another attempt with the same configuration and data directory fails too. */
const PERMANENT_ERROR_CODES: readonly (ErrorCode | undefined)[] = ['WRONG_CLUSTER', 'UNAUTHENTICATED']
const STRAY_CAUSE = 'has formed a cluster of its own, apart from most nodes of its configuration'

/**
 * Returns the obstacle, or undefined if the process is a member and reaches a majority of the voters. An obstacle of
 * the kind `passing` is temporary, and may end without an operator.
 */
export function startObstacle(node: NodeContext, isLoading: boolean): StartObstacle | undefined {
  const { control } = node
  const { topology } = control
  if (topology === undefined) return noClusterObstacle(node)
  if (control.isRemoved) return removalObstacle(node, topology)
  if (isStray(node)) return { kind: 'refused', reason: `it ${STRAY_CAUSE}: ${REJOIN_ADVICE}` }
  if (!control.hasMajority) return noMajorityObstacle(node, topology)
  if (isUp(topology.nodes[control.self]?.state)) return undefined
  if (isLoading) return { kind: 'passing', reason: 'it is loading its snapshots' }
  return { kind: 'passing', reason: ['the voters have not admitted it', ...missingLinks(node)].join('; ') }
}

/**
 * Whether most nodes of this node's own configuration belong to one other cluster of the same name. Only the answers to
 * its own streams count, so a foreign node that connects to it has no influence.
 */
export function isStray({ control, options }: NodeContext): boolean {
  const clusterIds = strangers(options, control.topology).flatMap(
    ({ address }) => refusingCluster(control.links.find((link) => link.address === address)?.lastError) ?? [],
  )
  return clusterIds.some((id) => clusterIds.filter((other) => other === id).length > options.nodes.length / 2)
}

export function strayFindings({ options }: NodeContext): Finding[] {
  return findingIfAny('node-stray', 1, `${options.nodeId} ${STRAY_CAUSE}`, REJOIN_ADVICE, [])
}

/** Reports the members at whose address a process refuses this node. They look dead, but cannot simply be started. */
export function refusalFindings({ control }: NodeContext, { nodes }: Topology): Finding[] {
  return control.links.filter(isRefused).flatMap(({ address, lastError }) => {
    const nodeId = nodes.find((node) => node.address === address && node.state !== 'gone')?.nodeId
    if (nodeId === undefined) return []
    const cause = `${nodeId} runs, but cannot take part in this cluster`
    return findingIfAny(
      'node-refusing',
      1,
      cause,
      `the connection was refused (${lastError?.message})`,
      [],
    ).map((finding) => ({ ...finding, nodeId }))
  })
}

/** Describes each node to which no stream is open, as a part of a log message. */
export function missingLinks({ control, options }: NodeContext): string[] {
  const knownNodes = [...(control.topology?.nodes ?? []), ...options.nodes]
  return control.links
    .filter(({ peer }) => peer === undefined)
    .map(({ address, lastError }) => {
      const name = knownNodes.find((candidate) => candidate.address === address)?.nodeId ?? address
      return `no connection to ${name}${lastError === undefined ? '' : ` (${lastError.message})`}`
    })
}

function noClusterObstacle(node: NodeContext): StartObstacle {
  const { links } = node.control
  return {
    kind: links.length > 0 && links.every(isRefused) ? 'refused' : 'passing',
    reason: ['it has found no cluster', ...missingLinks(node)].join('; '),
  }
}

function removalObstacle({ options }: NodeContext, { nodes }: Topology): StartObstacle {
  const replacement = nodes.find(({ nodeId, state }) => nodeId === options.nodeId && state !== 'gone')
  const reason =
    replacement === undefined
      ? 'it was removed from the cluster'
      : `another process with its node id has taken its place, at ${replacement.address}`
  return { kind: 'removed', reason }
}

function noMajorityObstacle(node: NodeContext, { voters }: Topology): StartObstacle {
  const { control, options } = node
  const votersWithNewDisk = voters.filter(({ nodeId, diskId }) => {
    const currentDiskId = nodeId === options.nodeId ? control.diskId : diskOf(control, nodeId)
    return currentDiskId !== undefined && currentDiskId !== diskId
  })
  const refusingVoters = voters.filter(({ address }) =>
    control.links.some((link) => link.address === address && isRefused(link)),
  )
  const tolerableLosses = voters.length - majorityOf(voters.length)
  const reason = [
    'it reaches no majority of the voters',
    ...votersWithNewDisk.map(({ nodeId }) => `${nodeId} has another data directory than the one that voted`),
    ...missingLinks(node),
  ].join('; ')
  if (votersWithNewDisk.length > tolerableLosses) return { kind: 'votes-lost', reason }
  return {
    kind: votersWithNewDisk.length + refusingVoters.length > tolerableLosses ? 'refused' : 'passing',
    reason,
  }
}

function diskOf(control: ControlPlane, nodeId: string): string | undefined {
  return control.links.find(({ peer }) => peer?.nodeId === nodeId)?.peer?.diskId
}

function isRefused({ lastError }: Pick<ControlLink, 'lastError'>): boolean {
  return PERMANENT_ERROR_CODES.includes(lastError?.code)
}
