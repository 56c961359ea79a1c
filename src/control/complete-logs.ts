/**
 * Decides whether the copies that nodes have loaded from snapshots hold every write of a partition. They do if all
 * processes that may have accepted a write stopped in an orderly way (docs/internals/replication/recovery.md, R177).
 *
 * The topology names the last primary that was known to hold all earlier writes, and every primary since. Each of these
 * must have saved the partition after it had stopped accepting writes.
 *
 * A stopping node may save a partition as a follower, receive further writes, and then become its primary. Such a
 * primary leaves the earlier primaries in the topology (replication/failover/failover.ts), so they are checked as well.
 */

import type { NodeIndex, PartitionRecord, Topology } from '../topology/topology.ts'
import { setsToHold } from '../topology/validity.ts'

/**
 * Returns the primaries whose last writes may be missing. The newest copy is complete if there are none.
 * @param savers the incarnations of the processes that saved one of the loaded copies when they stopped
 */
export function unsavedPrimaries(
  { nodes }: Topology,
  record: PartitionRecord,
  savers: readonly string[],
): NodeIndex[] {
  const primaries = new Set(setsToHold(record).map(({ primary }) => primary))
  return [...primaries].filter((primary) => !savers.some((saver) => saver === nodes[primary]?.incarnation))
}
