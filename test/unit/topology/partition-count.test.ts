import { readFileSync } from 'node:fs'
import { expect, it } from 'vitest'
import { checkPartitionCounts } from '../../../src/control/rebalance/cluster-check.ts'
import { balancedNodesMax, partitionCountFor } from '../../../src/topology/placement/partition-count.ts'
import { type PlacedRing, placeOnRing } from '../../../src/topology/placement/placement.ts'
import type { RingNode, RingRecord } from '../../../src/topology/topology.ts'

const nodesOf = (length: number, zoneCount = length) =>
  Array.from(
    { length },
    (_, i) => ({ nodeId: `node${i + 1}`, weight: 1, zone: `zone${i % zoneCount}` }) as RingNode,
  )
const groupsOf = (partitionCount: number, replicationFactor = 3) => [
  { name: 'default', firstPartition: 0, partitionCount, replicationFactor },
]

function expectBalanced(placement: number[][], nodeCount: number) {
  for (const holders of [placement.flat(), placement.map(([primary]) => primary)])
    for (const node of new Set(holders))
      expect(holders.filter((holder) => holder === node).length).toBeLessThanOrEqual(
        (1.15 * holders.length) / nodeCount,
      )
}

it.each([
  [64, 1],
  [64, 2],
  [64, 3],
  [128, 3],
])(
  "%d partitions with %d replicas each keep every node's load within 15 percent of the mean",
  (partitionCount, factor) => {
    const groups = groupsOf(partitionCount, factor)
    let earlier: PlacedRing | undefined
    for (let nodeCount = 1; nodeCount <= balancedNodesMax(partitionCount); nodeCount++) {
      const nodes = nodesOf(nodeCount)
      const placement = placeOnRing(nodes, groups, earlier)
      earlier = { nodes, placement }
      expectBalanced(placement, nodeCount)
      expectBalanced(placeOnRing(nodesOf(nodeCount, nodeCount % 3 === 0 ? 3 : 1), groups), nodeCount)
    }
  },
)

it('`partitionCountFor` gives larger clusters more partitions', () => {
  expect([1, 7, 8, 100].map(partitionCountFor)).toEqual([64, 64, 128, 2048])
})

it('`checkPartitionCounts` reports a cluster that has too many nodes for its partition count', () => {
  const findings = (nodeCount: number) =>
    checkPartitionCounts({
      groups: groupsOf(64),
      ring: { nodes: nodesOf(nodeCount) } as unknown as RingRecord,
    })
  expect(findings(14)).toEqual([])
  expect(findings(15)).toMatchObject([
    { cause: expect.stringContaining('17 %'), advice: expect.stringContaining('256') },
  ])
})

it.each([
  'cluster',
  'docker/cluster',
  'docker/one-node',
  ...['catalogue', 'shop', 'sites/eu', 'sites/us'].map((name) => `examples/${name}/cluster`),
])(
  '%s.yaml uses the partition count of a new cluster, and says how many nodes that count is enough for',
  (name) => {
    const text = readFileSync(new URL(`../../../${name}.yaml`, import.meta.url), 'utf8')
    expect(text).toContain(`partitions: ${partitionCountFor(3)}`)
    expect(text).toContain(`up to ${balancedNodesMax(partitionCountFor(3))} nodes`)
  },
)
