/** The refusal between nodes of two clusters with the same name. Both nodes log it, so it names both. */

import { CacheError } from '../kernel/errors.ts'

interface Member {
  readonly nodeId: string
  readonly clusterId: string
}

/** How a node leaves the wrong cluster and joins the right one. */
export const REJOIN_ADVICE =
  'stop it, move its data directory away, and start it with a cluster.yaml that lists the other nodes'

export function wrongCluster(self: Member, peer: Member): CacheError {
  return new CacheError(
    'WRONG_CLUSTER',
    `${self.nodeId} belongs to cluster ${self.clusterId}, and ${peer.nodeId} to cluster ${peer.clusterId}. These clusters have the same name, but were created separately. Find the node that is in the wrong one, ${REJOIN_ADVICE}`,
  )
}

/** The cluster id of the node that sent such a refusal. Only the text carries it, after the same words in every release. */
export function refusingCluster(error: CacheError | undefined): string | undefined {
  return error?.code === 'WRONG_CLUSTER'
    ? /belongs to cluster ([\da-f]{32})/.exec(error.message)?.[1]
    : undefined
}
