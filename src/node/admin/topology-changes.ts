/** Reads and changes the topology for admin calls. */

import type { ClusterControl } from '../../control/cluster-control.ts'
import { CacheError } from '../../kernel/errors.ts'
import { applyAll } from '../../topology/apply-change.ts'
import type { TopologyChange } from '../../topology/changes.ts'
import type { Topology } from '../../topology/topology.ts'

const ATTEMPTS_MAX = 5

/** @throws CacheError NOT_READY */
export function requireTopology(control: ClusterControl): Topology {
  const topology = control.topology()
  if (topology === undefined)
    throw new CacheError('NOT_READY', 'the cluster is still starting: no topology is agreed on yet')
  return topology
}

/**
 * Commits the changes that `changesFor` returns, and repeats that with the newest topology until the list is empty.
 * Concurrent admin calls therefore take effect as if they had run one after the other.
 * @throws CacheError INVALID_ARGUMENT when the topology refuses a change, UNAVAILABLE when concurrent changes prevent
 *   every attempt
 */
export async function commitChanges(
  control: ClusterControl,
  changesFor: (topology: Topology) => (TopologyChange | undefined)[],
): Promise<void> {
  for (let attempt = 0; ; attempt++) {
    const topology = requireTopology(control)
    const changes = changesFor(topology).filter((change) => change !== undefined)
    if (changes.length === 0) return
    if (attempt === ATTEMPTS_MAX)
      throw new CacheError('UNAVAILABLE', 'the topology keeps being changed concurrently: try again')
    const reason = applyAll(topology, changes).refused.find((one) => one !== undefined)
    if (reason !== undefined) throw new CacheError('INVALID_ARGUMENT', reason)
    await control.propose(changes)
  }
}
