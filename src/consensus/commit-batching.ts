/**
 * Delays topology changes that are not urgent, so that they share a commit. Each commit costs every node and every
 * client some time, and moving data takes thousands of steps. The coordinator therefore collects non-urgent steps for a
 * short time after each commit. The time is kept short, because many small commits disturb clients less than a few
 * commits that change hundreds of partitions.
 *
 * Changes that end an outage never wait. Handovers of primaries, which block writes, wait only a few milliseconds.
 */

import type { PartitionAt, TopologyChange } from '../topology/changes.ts'
import type { Topology } from '../topology/topology.ts'

/**
 * The batching delay for the steps of copying a partition. The delay grows with the number of partitions, up to a
 * maximum.
 */
const STEP_PAUSE_PER_PARTITION_MS = 0.2
const STEP_PAUSE_MAX_MS = 200
/**
 * The batching delay for handovers of primaries. The handovers of several nodes become due together, and can then share
 * a commit.
 */
const HANDOVER_PAUSE_PER_PARTITION_MS = 0.04
const HANDOVER_PAUSE_MAX_MS = 40

/**
 * Returns how long after the latest commit this change may wait to be batched with other changes. A result of 0 means
 * no delay.
 */
export function pauseMs(topology: Topology, change: TopologyChange): number {
  const { length } = topology.partitions
  // Delay a handover only if its partitions are settled. A handover with unsettled earlier replica sets is part of a
  // takeover, which ends an outage and must not wait.
  if (change.kind === 'PrimaryMoved' && change.moves.every((move) => isSettled(topology, move)))
    return Math.min(HANDOVER_PAUSE_MAX_MS, HANDOVER_PAUSE_PER_PARTITION_MS * length)
  return isStep(change) ? Math.min(STEP_PAUSE_MAX_MS, STEP_PAUSE_PER_PARTITION_MS * length) : 0
}

/**
 * Returns whether nodes may apply the change one after another instead of all at once. This requires that the new state
 * is not urgent, and that a request to a node which has not applied the change yet is retried. A handover does not
 * qualify, because once the old primary has applied it, the partition is blocked until the new primary applies it too.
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
