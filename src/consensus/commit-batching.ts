/**
 * Delays topology changes that are not urgent, so that several of them can be committed together. Each commit costs
 * every node and every client some time, and a rebalance consists of thousands of changes. The coordinator therefore
 * collects non-urgent changes for a short time after each commit. The time is kept short, because many small commits
 * disturb clients less than a few commits that change hundreds of partitions.
 *
 * Changes that end an outage never wait. A planned handover of the primary role blocks writes, so it waits only a few
 * milliseconds.
 */

import type { PartitionAt, TopologyChange } from '../topology/changes.ts'
import type { Topology } from '../topology/topology.ts'

/**
 * Copying a partition takes several topology changes. These constants set how long such a change may wait to be batched
 * with others. The delay grows with the number of partitions, up to a maximum.
 */
const STEP_PAUSE_PER_PARTITION_MS = 0.2
const STEP_PAUSE_MAX_MS = 200
/**
 * How long a handover of the primary role may wait to be committed together with other handovers. Several nodes tend to
 * request their handovers at about the same time.
 */
const HANDOVER_PAUSE_PER_PARTITION_MS = 0.04
const HANDOVER_PAUSE_MAX_MS = 40

/**
 * Returns how long after the latest commit this change may wait to be batched with other changes. A result of 0 means
 * no delay.
 */
export function pauseMs(topology: Topology, change: TopologyChange): number {
  const { length } = topology.partitions
  // Delay a change of primary only if it is a planned handover, where the replicas are known to hold every acknowledged
  // write (`isSettled`). Any other change of primary is part of a failover, and must not wait.
  if (change.kind === 'PrimaryMoved' && change.moves.every((move) => isSettled(topology, move)))
    return Math.min(HANDOVER_PAUSE_MAX_MS, HANDOVER_PAUSE_PER_PARTITION_MS * length)
  return isStep(change) ? Math.min(STEP_PAUSE_MAX_MS, STEP_PAUSE_PER_PARTITION_MS * length) : 0
}

/**
 * Returns whether the nodes may apply the change at different times instead of all at once. A change qualifies if it is
 * not urgent, and if requests that reach a lagging node are simply retried.
 *
 * A handover of the primary role does not qualify. The partition would be unavailable while the old primary has applied
 * the change and the new primary has not.
 */
export function canApplyGradually(change: TopologyChange): boolean {
  return change.kind === 'RingChanged' || isStep(change)
}

function isSettled({ partitions }: Topology, { partition }: PartitionAt): boolean {
  return partitions[partition]?.unsettled.length === 0
}

/** Returns whether the change is a step in copying a partition, which can be delayed without harm. */
function isStep({ kind }: TopologyChange): boolean {
  switch (kind) {
    case 'LearnerAdded':
    case 'LearnerDropped':
    case 'LearnerPromoted':
    case 'ReplicaRemoved':
    case 'Settled':
      return true
    default:
      return false
  }
}
