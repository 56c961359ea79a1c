/** Builds the overview of a cluster. Each node is asked directly for its version. */

import type { NodeViewMessage, StatusReply } from '../wire/services/admin.ts'
import type { AdminLink } from './link.ts'

export interface ClusterStatus extends StatusReply {
  /** The nodes of the cluster. A node that did not answer has no `version`. */
  readonly members: readonly (NodeViewMessage & { readonly version?: string })[]
}

/**
 * The time limit for fetching a node's version. The limit is short, so that a hanging node does not delay the overview
 * for long.
 */
const VERSION_TIMEOUT_MS = 1000

export async function clusterStatus({ nodes }: AdminLink): Promise<ClusterStatus> {
  const status = await nodes.any().status({})
  const members = await nodes.list()
  const running = members.filter(({ liveness }) => liveness !== 'dead' && liveness !== 'left')
  const { answers } = await nodes.gather(
    'status',
    ({ nodeId }) =>
      nodeId !== status.nodeId && running.some((one) => one.nodeId === nodeId) ? {} : undefined,
    VERSION_TIMEOUT_MS,
  )
  const replies = [status, ...answers].filter(({ clusterId }) => clusterId === status.clusterId)
  return {
    ...status,
    members: members.map((member) => {
      const reply = replies.find(({ nodeId }) => nodeId === member.nodeId)
      return reply === undefined ? member : { ...member, version: reply.version }
    }),
  }
}
