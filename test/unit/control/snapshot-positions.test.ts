/**
 * Tests the choice of the node on which a lost partition is recovered. The choice uses the log positions that nodes
 * report after loading their snapshots.
 */

import { describe, expect, it } from 'vitest'
import { CopyPositions } from '../../../src/control/copy-positions.ts'
import { CacheError } from '../../../src/kernel/errors.ts'
import type { NodeState, Topology } from '../../../src/topology/topology.ts'
import { makeTopology } from '../../support/clusters/topologies.ts'

function topologyOf(...states: NodeState[]): Topology {
  const nodes = states.map((state, i) => ({ nodeId: `node-${i}`, incarnation: `process-${i}`, state }))
  return { nodes, partitions: [] } as unknown as Topology // `CopyPositions` reads no other field.
}

const all = [0, 1, 2]
const linked = (): boolean => true
const away = (): boolean => false

describe('CopyPositions', () => {
  it('returns the nodes with the newest log position, compared by epoch and then by sequence', () => {
    const memories = new CopyPositions({ call: () => Promise.reject() })
    const topology = topologyOf('active', 'active', 'active')
    memories.recordReport('node-0', 'process-0', [{ partition: 7, epoch: 2, sequence: 900 }])
    memories.recordReport('node-1', 'process-1', [{ partition: 7, epoch: 3, sequence: 5 }])
    memories.recordReport('node-2', 'process-2', [{ partition: 7, epoch: 3, sequence: 4 }])
    expect(memories.newestHolders(topology, 7, all)).toEqual([1])
    expect(memories.newestHolders(topology, 7, [0, 2])).toEqual([2])
    expect(memories.newestHolders(topology, 8, all)).toEqual([])
    memories.recordReport('node-2', 'process-2', [{ partition: 7, epoch: 3, sequence: 5 }])
    expect(memories.newestHolders(topology, 7, all)).toEqual([1, 2])
  })

  it('queries the nodes with a longer timeout after a query has timed out', async () => {
    const memories = new CopyPositions({
      async call(_nodeId, _topic, _request, { timeoutMs }) {
        if (timeoutMs < 3000) throw new CacheError('TIMEOUT', 'too slow')
        return { incarnation: 'process-0', copies: [] } as never
      },
    })
    const topology = { ...topologyOf('active'), partitions: makeTopology({ nodes: 3 }).partitions }
    expect(await memories.survey(topology)).toEqual(['node-0'])
    memories.recordReport('node-0', 'process-0', [{ partition: 7, epoch: 2, sequence: 900 }])
    expect(await memories.survey(topology)).toEqual([])
  })

  it('ignores log positions that an earlier incarnation of a node reported', () => {
    const memories = new CopyPositions({ call: () => Promise.reject() })
    memories.recordReport('node-0', 'an earlier process', [{ partition: 7, epoch: 9, sequence: 9 }])
    expect(memories.newestHolders(topologyOf('active'), 7, [0])).toEqual([])
  })

  it('waits longer for the log positions of a connected node than of a disconnected node', () => {
    const memories = new CopyPositions({ call: () => Promise.reject() })
    const topology = topologyOf('active', 'active')
    expect(memories.waitMs(topology, away)).toBe(10_000)
    expect(memories.waitMs(topology, linked)).toBe(30_000)
    memories.recordReport('node-0', 'process-0', [])
    expect(memories.waitMs(topology, linked)).toBe(30_000)
    memories.recordReport('node-1', 'process-1', [])
    expect(memories.waitMs(topology, linked)).toBe(0)
    expect(memories.waitMs(topologyOf('active', 'active', 'gone'), linked)).toBe(0)
  })

  it('keeps the reported log positions of at most 100 nodes that have not joined yet', () => {
    const memories = new CopyPositions({ call: () => Promise.reject() })
    for (let i = 0; i <= 100; i++)
      memories.recordReport(`node-${i}`, `process-${i}`, [{ partition: 7, epoch: 1, sequence: 1 }])
    memories.dropDeparted(topologyOf())
    expect(memories.newestHolders(topologyOf('active', 'active'), 7, [0, 1])).toEqual([1])
  })

  it('forgets the reports of nodes that are gone', () => {
    const memories = new CopyPositions({ call: () => Promise.reject() })
    memories.recordReport('node-0', 'process-0', [{ partition: 7, epoch: 1, sequence: 1 }])
    memories.dropDeparted(topologyOf('gone'))
    expect(memories.newestHolders(topologyOf('active'), 7, [0])).toEqual([])
  })
})
