/**
 * Golden samples of a topology change that affects only partitions, as it is sent to clients and as it is stored on
 * disk.
 */

import { ConsensusStore } from '../../../src/consensus/consensus-store.ts'
import { ByteReader, ByteWriter } from '../../../src/kernel/bytes.ts'
import type { Epoch, PartitionEpoch } from '../../../src/kernel/ids.ts'
import { MemoryStore } from '../../../src/kernel/storage/memory-store.ts'
import { encodeTopology } from '../../../src/topology/codec.ts'
import {
  changedPartitions,
  readPartitionChanges,
  writePartitionChanges,
} from '../../../src/topology/partition-changes.ts'
import type { Topology } from '../../../src/topology/topology.ts'
import { beginFrame, FrameType, finishFrame, openFrame } from '../../../src/wire/frames.ts'
import { makeTopology } from '../../support/clusters/topologies.ts'
import type { Sample } from './golden-file.ts'

export async function partitionChangeSamples(): Promise<readonly Sample[]> {
  const before: Topology = { ...makeTopology({ nodes: 3, partitions: 300 }), featureLevel: 4 }
  const partitions = before.partitions.map((record, p) =>
    p === 2 || p === 299
      ? { ...record, partitionEpoch: 130 as PartitionEpoch, primary: 1, inSync: [1, 0] }
      : record,
  )
  const after: Topology = { ...before, epoch: 200 as Epoch, partitions }
  const w = new ByteWriter(64)
  beginFrame(w, FrameType.topologyChange)
  writePartitionChanges(w, before, after, changedPartitions(before, after, 'client') ?? [], 'client')
  const read = (body: Uint8Array): unknown => readPartitionChanges(new ByteReader(body, 1), before, 'client')
  const frame = { name: 'TOPOLOGY_CHANGE', bytes: openFrame(finishFrame(w)), read, value: after }
  return [frame, ...(await diskSamples(before, after))]
}

async function diskSamples(before: Topology, after: Topology): Promise<readonly Sample[]> {
  const disk = new MemoryStore()
  const random = { uint32: () => 1 }
  const store = await ConsensusStore.open(disk, random)
  for (const topology of [before, after])
    await store.saveRecord(topology, () => encodeTopology(topology, 'node'), { sync: true })
  const changes = await disk.entries('register/change/')
  return changes.map(([key, bytes]) => ({
    name: key,
    bytes,
    read: async (value) => {
      await disk.write([{ key, value }])
      return (await ConsensusStore.open(disk, random)).kept.topology
    },
    value: after,
  }))
}
