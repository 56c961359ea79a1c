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

import type { Topology } from '../topology/topology.ts'
import { setsToHold } from '../topology/validity.ts'

/** @param savers the incarnations of the processes that saved one of the loaded copies when they stopped */
export function isLogComplete(
  { nodes, partitions }: Topology,
  partition: number,
  savers: readonly string[],
): boolean {
  const record = partitions[partition]
  return (
    record !== undefined &&
    setsToHold(record).every(({ primary }) => savers.some((saver) => saver === nodes[primary]?.incarnation))
  )
}
