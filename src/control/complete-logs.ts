/**
 * Decides whether the copies that nodes have loaded from snapshots hold every write of a partition. They do if all
 * processes that may have accepted a write stopped in an orderly way (docs/internals/features/sites.md, X15).
 *
 * The topology names the last primary that was known to hold all earlier writes, and every primary since. Two
 * conditions must hold for each of these primaries:
 *
 * 1. It saved the partition after it had stopped accepting writes.
 * 2. All nodes that were in sync when it saved also stopped in an orderly way.
 *
 * The second condition is needed because a node may have saved its snapshot before it became primary, and then missed
 * writes that another member accepted. A new primary that has received log records since its snapshot leaves the
 * earlier primaries in the topology (replication/failover/failover.ts), so they are checked as well.
 */

import type { StoppedProcess } from '../replication/state/replicas/spare-copies.ts'
import type { Topology } from '../topology/topology.ts'
import { setsToHold } from '../topology/validity.ts'

/**
 * @param savers for each loaded copy of the partition, the process that saved it when stopping, and its in-sync set
 * @param stoppedIncarnations the incarnations of all processes that saved a copy of any partition when stopping
 */
export function isLogComplete(
  { nodes, partitions }: Topology,
  partition: number,
  savers: readonly StoppedProcess[],
  stoppedIncarnations: ReadonlySet<string>,
): boolean {
  const record = partitions[partition]
  return (
    record !== undefined &&
    setsToHold(record).every(({ primary }) =>
      savers.some(
        ({ incarnation, members }) =>
          incarnation === nodes[primary]?.incarnation &&
          members.every((member) => stoppedIncarnations.has(member)),
      ),
    )
  )
}
