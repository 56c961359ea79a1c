import { describe, expect, it } from 'vitest'
import { canApplyGradually, pauseMs } from '../../../src/consensus/commit-batching.ts'
import type { PartitionEpoch } from '../../../src/kernel/ids.ts'
import type { TopologyChange } from '../../../src/topology/changes.ts'
import { makeTopology, withPartition } from '../../support/clusters/topologies.ts'

const AT = { partition: 5, partitionEpoch: 1 as PartitionEpoch }
const NODE_AT = { ...AT, node: 3 }
const STEPS: readonly TopologyChange[] = [
  { kind: 'LearnerAdded', learners: [NODE_AT] },
  { kind: 'ReplicaRemoved', replicas: [NODE_AT] },
  { kind: 'Settled', partitions: [AT] },
]
const HANDOVER: TopologyChange = { kind: 'PrimaryMoved', moves: [NODE_AT] }

describe('the delay for batching topology changes', () => {
  it('applies to rebalancing steps, but not to changes that end an outage', () => {
    const topology = makeTopology({ nodes: 4, partitions: 1024 })
    for (const step of STEPS) expect(pauseMs(topology, step)).toBeGreaterThan(50)
    const urgent: readonly TopologyChange[] = [
      { kind: 'InSyncShrunk', members: [NODE_AT] },
      { kind: 'Recovered', partitions: [NODE_AT] },
    ]
    for (const change of urgent) {
      expect(pauseMs(topology, change)).toBe(0)
      expect(canApplyGradually(change)).toBe(false)
    }
  })

  it('is short for a handover of the primary role, and zero during an unfinished takeover', () => {
    const settled = makeTopology({ nodes: 4, partitions: 1024 })
    expect(pauseMs(settled, HANDOVER)).toBeGreaterThan(0)
    expect(pauseMs(settled, HANDOVER)).toBeLessThan(100)
    expect(canApplyGradually(HANDOVER)).toBe(false)
    const unsettled = withPartition(settled, 5, { unsettled: [{ primary: 0, members: [0, 1] }] })
    expect(pauseMs(unsettled, HANDOVER)).toBe(0)
  })

  it('grows with the number of partitions, up to 200 ms', () => {
    for (const step of STEPS) {
      const few = pauseMs(makeTopology({ nodes: 3, partitions: 8 }), step)
      const many = pauseMs(makeTopology({ nodes: 3, partitions: 4096 }), step)
      expect(few).toBeLessThan(50)
      expect(many).toBeGreaterThan(few)
      expect(many).toBeLessThanOrEqual(200)
    }
  })
})
