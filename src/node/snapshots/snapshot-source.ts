/** What a running node puts into its snapshots. */

import type { FullDataPlane } from '../../features/features.ts'
import { foldDigest } from '../../replication/state/replicas/digests.ts'
import type { SnapshotPosition } from '../../snapshot/manifest.ts'
import type { SnapshotSource } from '../../snapshot/snapshot-writer.ts'

/**
 * Provides the partitions of which this node has a complete copy.
 * @param withSpares includes spare copies, which the node holds without being a replica. A stop saves them, because
 *   they may be the last copies in the cluster.
 */
export function snapshotSourceOf(plane: FullDataPlane, withSpares: boolean): SnapshotSource {
  const { engine, replicator } = plane
  const position = (partition: number): SnapshotPosition | undefined => {
    const copy = replicator.spares.copyOf(partition)
    if (copy?.source !== 'memory' || (!withSpares && replicator.spares.complete.has(partition)))
      return undefined
    const { partitionEpoch = copy.epoch } = replicator.replica(partition) ?? {}
    const clockMs = replicator.timeMs({ clock: engine.clock(partition) })
    return { partitionEpoch, lastEpoch: copy.epoch, lastSequence: copy.sequence, clockMs }
  }
  return {
    engine,
    partitions: () => engine.partitions().filter((partition) => position(partition) !== undefined),
    position,
    regions: () => plane.topology.regions,
  }
}

/**
 * Marks a partition as saved by a process that accepts no more writes. With the mark, the next start can tell that the
 * copy is current (docs/internals/replication/recovery.md, R177), and resume the replication to other sites.
 */
export function shutdownStateOf(
  { replicator, topology, features }: FullDataPlane,
  partition: number,
): SnapshotPosition['stop'] {
  const { startOvers, self } = replicator
  const replica = replicator.replica(partition)
  const recoveredAt = topology.partitions[partition]?.recoveredAt ?? 0
  if (replica?.hasAllEntries !== true) return undefined
  startOvers.recordSaved(replica)
  return {
    incarnation: topology.nodes[self]?.incarnation ?? '',
    members: [],
    ...(startOvers.resumes(partition, recoveredAt) && { resumedAt: recoveredAt }),
    log: Buffer.from(features.savedLogs.save(replica)).toString('base64'),
  }
}

/** A fingerprint that changes whenever the content of a snapshot would. It is empty if there is nothing to write. */
export function fingerprintOf(source: SnapshotSource): string {
  const positions = source.partitions().map((partition) => {
    const { lastEpoch = 0, lastSequence = 0 } = source.position(partition) ?? {}
    // The digest is included because a repair changes the entries without changing the log position.
    return `${partition}/${lastEpoch}/${lastSequence}/${foldDigest(source.engine.digest(partition)).low}`
  })
  return positions.length === 0 ? '' : `${positions.join(' ')} ${source.invalidationStamps?.changes}`
}
