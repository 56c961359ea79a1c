/**
 * Checks whether a partition has its full number of copies. This distinguishes a routine move of a replica from a
 * repair, which replaces a lost replica.
 */

import { isUp, type PartitionRecord, type Topology } from '../topology.ts'
import { groupOfPartition } from './groups.ts'

/** Returns whether the number of live in-sync members reaches the replication factor of the partition's group. */
export function hasAllCopies(topology: Topology, partition: number): boolean {
  const record = topology.partitions[partition]
  if (record === undefined) return false
  let copies = 0
  for (const node of record.inSync) if (isUp(topology.nodes[node]?.state)) copies++
  return copies >= (groupOfPartition(topology, partition)?.replicationFactor ?? Number.POSITIVE_INFINITY)
}

/** Returns whether the partition's in-sync members and learners together are fewer than its replication factor. */
export function lacksReplica(topology: Topology, record: PartitionRecord, partition: number): boolean {
  const group = groupOfPartition(topology, partition)
  return record.inSync.length + record.learners.length < (group?.replicationFactor ?? 0)
}
