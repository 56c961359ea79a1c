/**
 * Fuzz targets for the topology record, for topology changes, and for the values on which the voters reach consensus.
 */

import { decodeValue } from '../../../src/consensus/decided-value.ts'
import { ByteReader, ByteWriter } from '../../../src/kernel/bytes.ts'
import { CHANGES, decodeChanges, encodeChanges } from '../../../src/topology/change-codec.ts'
import { decodeTopology, encodeTopology } from '../../../src/topology/codec.ts'
import {
  changedPartitions,
  readPartitionChanges,
  writePartitionChanges,
} from '../../../src/topology/partition-changes.ts'
import type { Topology } from '../../../src/topology/topology.ts'
import { makeTopology } from '../../support/clusters/topologies.ts'
import { type Target, target } from '../target.ts'
import { golden } from './golden.ts'

const record = target<Topology>({
  name: 'topology records',
  headBytes: 34,
  samples: () => golden('topology.txt', 'record'),
  refusals: ['PROTOCOL_ERROR', 'VERSION_MISMATCH'],
  read: (bytes) => decodeTopology(bytes),
  write: (topology) => encodeTopology(topology, topology.hashKey === undefined ? 'client' : 'node'),
})

const changes = target({
  name: 'topology changes',
  headBytes: 2,
  samples: () => golden('topology.txt', 'change'),
  refusals: ['PROTOCOL_ERROR'],
  read: decodeChanges,
  write: encodeChanges,
})

const decided = target({
  name: 'decided values',
  headBytes: 18,
  samples: () => golden('topology.txt', 'decided value'),
  refusals: ['PROTOCOL_ERROR'],
  read: decodeValue,
  write: ({ hash, changes: list }) => {
    const w = new ByteWriter(256)
    w.uint8(1)
    w.text(hash)
    CHANGES.write(w, list)
    return w.toBytes()
  },
})

const known: Topology = { ...makeTopology({ nodes: 3, partitions: 300 }), featureLevel: 4 }

const partitions = target<Topology>({
  name: 'TOPOLOGY_CHANGE',
  headBytes: 1,
  samples: () => golden('topology-changes.txt', 'TOPOLOGY_CHANGE'),
  refusals: ['PROTOCOL_ERROR'],
  read: (body) => readPartitionChanges(new ByteReader(body, Math.min(1, body.length)), known, 'client'),
  write: (topology) => {
    const changed = known.partitions.flatMap((one, p) => (one === topology.partitions[p] ? [] : [p]))
    const forClient = changedPartitions(known, topology, 'client')
    if (forClient === undefined) throw new Error('a change of partitions changed something else')
    const w = new ByteWriter(256)
    w.uint8(0x86)
    writePartitionChanges(w, known, topology, changed, 'client')
    return w.toBytes()
  },
})

export const topologyTargets: readonly Target[] = [record, changes, decided, partitions]
