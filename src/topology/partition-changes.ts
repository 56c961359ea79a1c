/**
 * Encodes the step from one topology to a later one in which only partitions changed, as nearly all commits do. Clients
 * receive such steps, and nodes keep them on their disks.
 *
 * A step applies to every topology from `fromEpoch` on. A partition that differs from an intermediate topology has
 * changed since `fromEpoch` too, because its epoch never falls.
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
 * The partitions that differ for this audience. Clients see only the primary and the in-sync set.
 * @returns undefined if more than partitions changed: then the whole topology is needed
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

/** @param changed as `changedPartitions` returned it */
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
 * The topology after the step, or the given one if it is as new.
 * @throws CacheError PROTOCOL_ERROR if the step is malformed, steps between the topology and it are missing, or it
 * disproves the topology of a client. A new stream then brings the whole topology.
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

/** Whether a topology that claims to be no later knows a later epoch of a partition. One of the two is false (R101). */
export function disproves(earlier: Topology, later: Topology): boolean {
  return earlier.partitions.some((record, p) => isAhead(record, later.partitions[p]))
}

/** As `disproves`, for the partitions of an earlier step. */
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
