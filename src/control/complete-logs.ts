/**
 * Decides whether the copies that nodes have loaded from snapshots hold every write of a partition. They do if all
 * processes that may have accepted a write stopped in an orderly way (docs/internals/sites.md, X15).
 *
 * The topology names the last primary that was known to hold all earlier writes, and every primary since. Each of them
 * must have saved the partition after it stopped accepting writes. A node may have saved it before it became primary,
 * and missed writes that another member accepted meanwhile. So the members of its in-sync set at that time must have
 * stopped in an orderly way too. If the node has received log records since it saved, it leaves the earlier primaries
 * in the topology (replication/failover/failover.ts), so that they are checked as well.
 */

import type { StoppedBy } from '../replication/state/replicas/spare-copies.ts'
import type { Topology } from '../topology/topology.ts'
import { setsToHold } from '../topology/validity.ts'

/**
 * @param stops for each loaded copy of the partition, the process that saved it when stopping, and its in-sync set
 * @param stopped the incarnations of all processes that saved a copy of any partition when stopping
 */
export function isLogComplete(
  { nodes, partitions }: Topology,
  partition: number,
  stops: readonly StoppedBy[],
  stopped: ReadonlySet<string>,
): boolean {
  const record = partitions[partition]
  return (
    record !== undefined &&
    setsToHold(record).every(({ primary }) =>
      stops.some(
        ({ incarnation, members }) =>
          incarnation === nodes[primary]?.incarnation && members.every((member) => stopped.has(member)),
      ),
    )
  )
}
