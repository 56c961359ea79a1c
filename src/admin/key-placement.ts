/**
 * Works out which nodes store a key. The hash of the region and the key (kernel/key.ts) selects a partition, and the
 * topology lists the nodes that hold copies of that partition.
 */

import { RegionHandle, Target } from '../client/calls/target.ts'
import { isUp, type RegionRecord, type Topology } from '../topology/topology.ts'
import { isBlocked } from '../topology/validity.ts'

/** The role of a copy. A `learner` is still being filled, and does not count as a replica yet. */
export type CopyRole = 'primary' | 'backup' | 'learner'

export interface KeyCopy {
  readonly nodeId: string
  readonly address: string
  readonly role: CopyRole
  readonly isUp: boolean
}

export interface KeyPlacement {
  readonly region: RegionRecord
  /** The zero-based index of the partition within its placement group. */
  readonly partition: number
  readonly partitionCount: number
  readonly group: string
  /** The part of the key that is hashed: the text in braces if there is any, and otherwise the whole key. */
  readonly hashed: string
  /** Whether no node may serve the partition, because too many copies are lost. */
  readonly isBlocked: boolean
  /** The copies of the partition, starting with the primary. */
  readonly copies: readonly KeyCopy[]
}

const HASH_TAG = /^[^{]*\{([^}]+)\}/

/** @throws CacheError UNKNOWN_REGION, or INVALID_ARGUMENT or KEY_TOO_LARGE for a key that cannot exist */
export function placementOf(topology: Topology, regionName: string, key: string): KeyPlacement {
  const handle = new RegionHandle(regionName, '')
  const target = new Target(topology)
  target.setKey(handle, key)
  const { name, firstPartition, partitionCount } = handle.group(topology)
  const record = topology.partitions[target.partition]
  const copy = (index: number, role: CopyRole): KeyCopy => {
    const node = topology.nodes[index]
    return { nodeId: node?.nodeId ?? '', address: node?.address ?? '', role, isUp: isUp(node?.state) }
  }
  return {
    region: handle.record(topology),
    partition: target.partition - firstPartition,
    partitionCount,
    group: name,
    hashed: HASH_TAG.exec(key)?.[1] ?? key,
    isBlocked: record === undefined || isBlocked(topology, record),
    copies: [
      ...(record?.inSync ?? []).map((index) => copy(index, index === record?.primary ? 'primary' : 'backup')),
      ...(record?.learners ?? []).map(({ node }) => copy(node, 'learner')),
    ],
  }
}
