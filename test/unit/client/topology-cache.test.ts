/** Tests that `TopologyCache` decodes a topology only once if it receives the same bytes repeatedly. */

import { expect, it } from 'vitest'
import { TopologyCache } from '../../../src/client/connection/topology-cache.ts'
import type { ClusterId, Epoch, PartitionEpoch } from '../../../src/kernel/ids.ts'
import { decodeTopology, encodeTopology } from '../../../src/topology/codec.ts'
import { NO_RING, type Topology } from '../../../src/topology/topology.ts'
import { makeTopology, withPartition } from '../../support/clusters/topologies.ts'

function encoded(epoch: number): Uint8Array {
  const topology: Topology = {
    clusterId: 'c' as ClusterId,
    clusterName: 'test',
    epoch: epoch as Epoch,
    hashKey: undefined,
    nextRegionId: 0,
    voters: [],
    ring: NO_RING,
    nodes: [],
    groups: [],
    regions: [],
    partitions: [],
  }
  return encodeTopology(topology, 'client')
}

it('TopologyCache returns the cached topology for equal bytes, and notices new bytes in a reused buffer', () => {
  const topologies = new TopologyCache()
  const first = topologies.decode(encoded(1))
  expect(topologies.decode(encoded(1))).toBe(first)
  const buffer = encoded(2)
  expect(topologies.decode(buffer)).toEqual(decodeTopology(encoded(2)))
  buffer.set(encoded(3))
  expect(topologies.decode(buffer).epoch).toBe(3)
})

it('TopologyCache does not cache bytes that are not a valid topology', () => {
  const topologies = new TopologyCache()
  for (let i = 0; i < 2; i++)
    expect(() => topologies.decode(new Uint8Array([99]))).toThrow('unknown topology format')
})

it('TopologyCache reuses the objects of unchanged partitions when it decodes a newer topology', () => {
  const before = makeTopology({ nodes: 4, partitions: 16 })
  const after: Topology = {
    ...withPartition(before, 3, { partitionEpoch: 9 as PartitionEpoch }),
    epoch: (before.epoch + 1) as Epoch,
  }
  const other = withPartition(after, 7, { primary: 2, inSync: [2, 0, 3] })
  const topologies = new TopologyCache()
  const first = topologies.decode(encodeTopology(before, 'client'))
  const bytes = encodeTopology(other, 'client')
  const second = topologies.decode(bytes)
  expect(second).toEqual(decodeTopology(bytes))
  const kept = second.partitions.flatMap((one, at) => (one === first.partitions[at] ? [at] : []))
  expect(kept).toEqual([0, 1, 2, 4, 5, 6, 8, 9, 10, 11, 12, 13, 14, 15])
})
