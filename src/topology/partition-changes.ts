/**
 * Encodes the delta between two topologies that differ only in their partitions, as is the case after nearly all
 * commits. Clients receive such deltas, and nodes store them on disk.
 *
 * A delta can be applied to any topology from `fromEpoch` on. Partition epochs never fall, so a partition that differs
 * from an intermediate topology has also changed since `fromEpoch`, and is in the delta.
 */

import type { ByteReader, ByteWriter } from '../kernel/bytes.ts'
import { CacheError } from '../kernel/errors.ts'
import type { Epoch } from '../kernel/ids.ts'
import { type Audience, readClientPartition, readPartition, writePartition } from './codec.ts'
import { check, NODES_MAX } from './record-codec.ts'
import type { PartitionRecord, Topology } from './topology.ts'

const SEEN_BY_CLIENTS = ['nodes', 'groups', 'regions'] as const
const KEPT_BY_NODES = [
  ...SEEN_BY_CLIENTS,
  ...(['hashKey', 'voters', 'ring', 'nextRegionId', 'jobs', 'security', 'alerts', 'featureLevel'] as const),
] as const

/**
 * Returns the partitions that have changed in a way that `audience` can see. Clients see only the primary and the
 * in-sync set.
 * @returns undefined if other parts have changed too, in which case the whole topology is needed
 */
export function changedPartitions(
  before: Topology,
  after: Topology,
  audience: Audience,
): readonly number[] | undefined {
  const fields = audience === 'node' ? KEPT_BY_NODES : SEEN_BY_CLIENTS
  const { partitions } = before
  if (fields.some((field) => before[field] !== after[field])) return undefined
  if (partitions.length !== after.partitions.length) return undefined
  const changed: number[] = []
  for (let p = 0; p < partitions.length; p++) {
    const record = after.partitions[p] as PartitionRecord
    const former = partitions[p] as PartitionRecord
    if (record === former) continue
    if (audience === 'node' || record.partitionEpoch !== former.partitionEpoch) changed.push(p)
  }
  return changed
}

/** Writes the delta from `before` to `after`. @param changed the result of `changedPartitions` */
export function writePartitionChanges(
  w: ByteWriter,
  before: Topology,
  after: Topology,
  changed: readonly number[],
  audience: Audience,
): void {
  w.varint(before.epoch)
  w.varint(after.epoch)
  w.varint(changed.length)
  for (const p of changed) {
    w.varint(p)
    writePartition(w, after.partitions[p] as PartitionRecord, audience === 'node')
  }
}

/**
 * Reads a delta and applies it to `topology`. Returns `topology` unchanged if it is at least as new as the delta.
 * @throws CacheError PROTOCOL_ERROR if the delta is malformed, if earlier deltas are missing, or if the delta
 * contradicts a client's topology. A new stream then delivers the whole topology.
 */
export function readPartitionChanges(r: ByteReader, topology: Topology, audience: Audience): Topology {
  const fromEpoch = r.varint()
  const epoch = r.varint() as Epoch
  if (epoch <= topology.epoch) {
    if (audience === 'client') checkIncluded(r, topology)
    return topology
  }
  if (fromEpoch > topology.epoch) {
    throw new CacheError(
      'PROTOCOL_ERROR',
      `a change from epoch ${fromEpoch} of the topology, but epoch ${topology.epoch} is the newest known`,
    )
  }
  const count = r.varint()
  check(count <= topology.partitions.length, `${count} partitions changed`)
  const partitions = topology.partitions.slice()
  const { length: nodeCount } = topology.nodes
  for (let i = 0; i < count; i++) {
    const p = r.varint()
    check(p < partitions.length, `partition ${p} of ${partitions.length}`)
    partitions[p] =
      audience === 'node' ? readPartition(r, nodeCount) : readClientPartition(r, nodeCount, partitions[p])
  }
  check(r.remaining === 0, 'it has trailing bytes')
  return { ...topology, epoch, partitions }
}

/**
 * Returns whether two topologies contradict each other, because some partition has a higher epoch in `earlier` than in
 * `later`. Partition epochs never fall, so one of the topologies must then be wrong (R101).
 */
export function disproves(earlier: Topology, later: Topology): boolean {
  return earlier.partitions.some((record, p) => isAhead(record, later.partitions[p]))
}

/**
 * Throws if an old delta contradicts the known topology, which should already include that delta. They contradict each
 * other if a partition has a higher epoch in the delta than in the topology (compare `disproves`).
 */
function checkIncluded(r: ByteReader, { partitions }: Topology): void {
  for (let left = r.varint(); left > 0; left--) {
    const known = partitions[r.varint()]
    const record = readClientPartition(r, NODES_MAX, known)
    check(!isAhead(record, known), 'an earlier change has a later epoch of a partition')
  }
}

function isAhead(record: PartitionRecord, known: PartitionRecord | undefined): boolean {
  return known !== undefined && record.partitionEpoch > known.partitionEpoch
}
