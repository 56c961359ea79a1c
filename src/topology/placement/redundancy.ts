/**
 * Whether a partition has all its copies. If so, changes of its replicas only move copies, and restore none.
 */

import { isUp, type PartitionRecord, type Topology } from '../topology.ts'
import { groupOfPartition } from './groups.ts'

/** Whether as many in-sync members are up as the group requires. */
export function hasAllCopies(topology: Topology, partition: number): boolean {
  const record = topology.partitions[partition]
  if (record === undefined) return false
  let copies = 0
  for (const node of record.inSync) if (isUp(topology.nodes[node]?.state)) copies++
  return copies >= (groupOfPartition(topology, partition)?.replicationFactor ?? Number.POSITIVE_INFINITY)
}

/** Whether fewer nodes than the group requires are replicas or learners of the partition. */
export function lacksReplica(topology: Topology, record: PartitionRecord, partition: number): boolean {
  const group = groupOfPartition(topology, partition)
  return record.inSync.length + record.learners.length < (group?.replicationFactor ?? 0)
}
