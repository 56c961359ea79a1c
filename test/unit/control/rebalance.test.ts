/**
 * Tests rebalancing when nodes join, leave, fail and return. The partition table must follow the hash ring, and
 * rebalancing must never reduce the number of replicas.
 */

import { describe, expect, it } from 'vitest'
import { EtaEstimator, progressOf } from '../../../src/control/rebalance/progress.ts'
import {
  cancelledRing,
  drainedRing,
  fullRing,
  ringChange,
} from '../../../src/control/rebalance/ring-change.ts'
import type { RingNode } from '../../../src/topology/topology.ts'
import { RebalanceCluster } from '../../support/clusters/rebalance-cluster.ts'

const names = (nodes: readonly RingNode[]): string[] => nodes.map(({ nodeId }) => nodeId)

function setRing(cluster: RebalanceCluster, nodes: readonly RingNode[]): void {
  const change = ringChange(cluster.topology, nodes)
  if (change === undefined) throw new Error('the ring is so already')
  cluster.commit(change)
}

/**
 * Asserts after every step that each partition has at least `copies` in-sync replicas, and that no node receives more
 * than `movesMax` partitions at once.
 */
function checkEveryStep(cluster: RebalanceCluster, copies: number, movesMax: number): void {
  const step = cluster.step.bind(cluster)
  cluster.step = () => {
    step()
    const incoming = new Map<number, number>()
    const { partitions } = cluster.topology
    expect(Math.min(...partitions.map(({ inSync }) => inSync.length))).toBeGreaterThanOrEqual(copies)
    for (const { learners } of partitions) {
      for (const { node } of learners) incoming.set(node, (incoming.get(node) ?? 0) + 1)
    }
    expect(Math.max(0, ...incoming.values())).toBeLessThanOrEqual(movesMax)
  }
}

describe('a new cluster', () => {
  it('needs no rebalancing', () => {
    const cluster = new RebalanceCluster({ nodes: 3, partitions: 60 })
    cluster.run(10_000)
    expect(cluster.topology.epoch).toBe(1)
    expect(progressOf(cluster.topology)).toMatchObject({ state: 'idle', copiesTotal: 0, copiesLeft: 0 })
  })
})

describe('nodes that join', () => {
  it('get their share of partitions a few at a time, while every partition keeps all its replicas', () => {
    const cluster = new RebalanceCluster({ nodes: 3, partitions: 120 })
    checkEveryStep(cluster, 3, 2)
    cluster.join('n3')
    cluster.step()
    cluster.join('n4')
    cluster.run()
    expect(cluster.isDone).toBe(true)
    // The 360 replicas are spread over 5 nodes, which makes about 72 per node.
    for (const name of ['n0', 'n1', 'n2', 'n3', 'n4'])
      expect(Math.abs(cluster.held(name) - 72)).toBeLessThan(5)
    expect(cluster.copies).toBeLessThanOrEqual(1.1 * 144)
    expect(progressOf(cluster.topology)).toMatchObject({ state: 'idle', copiesLeft: 0, handoversLeft: 0 })
    // Both new nodes were added in a single change of the ring.
    expect(names(cluster.topology.ring.previous)).toEqual(['n0', 'n1', 'n2'])
  })

  it('get their share of partitions even if the rebalance driver is replaced after every step', () => {
    const cluster = new RebalanceCluster({ nodes: 3, partitions: 40 }, { joinSettleMs: 0 })
    checkEveryStep(cluster, 3, 2)
    cluster.join('n3')
    for (let i = 0; i < 300; i++) {
      cluster.replaceDriver()
      cluster.step()
    }
    expect(cluster.isDone).toBe(true)
    expect(cluster.held('n3')).toBeGreaterThan(25)
  })

  it('pausing the rebalance stops the partition moves, and cancelling it restores the old placement', () => {
    const cluster = new RebalanceCluster({ nodes: 3, partitions: 120 })
    const before = cluster.topology.partitions.map(({ inSync }) => [...inSync].sort())
    cluster.join('n3')
    cluster.run(2500)
    const held = cluster.held('n3')
    expect(held).toBeGreaterThan(5)
    expect(progressOf(cluster.topology)).toMatchObject({ state: 'running', copiesTotal: expect.any(Number) })
    cluster.commit({ kind: 'RingPaused', paused: true })
    cluster.run(5000)
    expect(cluster.held('n3') - held).toBeLessThanOrEqual(2)
    expect(progressOf(cluster.topology).state).toBe('paused')
    cluster.commit({ kind: 'RingPaused', paused: false })
    setRing(cluster, cancelledRing(cluster.topology))
    checkEveryStep(cluster, 3, 2)
    cluster.run()
    expect(cluster.held('n3')).toBe(0)
    expect(cluster.isDone).toBe(true)
    expect(cluster.topology.partitions.map(({ inSync }) => [...inSync].sort())).toEqual(before)
    // Node n3 holds no partitions until it is put back on the ring.
    setRing(cluster, fullRing(cluster.topology, 'take back'))
    cluster.run()
    expect(cluster.held('n3')).toBeGreaterThan(80)
  })
})

describe('a node that leaves', () => {
  it('hands over its data first, and is then removed from the cluster', () => {
    const cluster = new RebalanceCluster({ nodes: 5, partitions: 60 })
    checkEveryStep(cluster, 3, 2)
    cluster.commit({ kind: 'NodeLeaving', process: cluster.process('n4'), leaving: true })
    cluster.run()
    expect(cluster.topology.nodes[4]?.state).toBe('gone')
    expect(names(cluster.topology.ring.nodes)).toEqual(['n0', 'n1', 'n2', 'n3'])
    expect(cluster.isDone).toBe(true)
  })

  it('a drained node stays in the cluster without data until the drain is undone', () => {
    const cluster = new RebalanceCluster({ nodes: 4, partitions: 60 })
    const held = cluster.held('n1')
    setRing(cluster, drainedRing(cluster.topology, cluster.node('n1'), true))
    cluster.run()
    expect([cluster.held('n1'), cluster.node('n1').state, cluster.isDone]).toEqual([0, 'active', true])
    cluster.restart('n1')
    cluster.run()
    expect(cluster.held('n1')).toBe(0)
    setRing(cluster, drainedRing(cluster.topology, cluster.node('n1'), false))
    cluster.run()
    expect(cluster.held('n1')).toBe(held)
  })
})

describe('a node that fails', () => {
  it('is taken off the ring after 30 s, and gets its share of partitions back when it returns', () => {
    const cluster = new RebalanceCluster({ nodes: 5, partitions: 60 })
    const held = cluster.held('n2')
    cluster.fail('n2')
    cluster.run(29_000)
    expect(names(cluster.topology.ring.nodes)).toContain('n2')
    cluster.run(20_000)
    expect(names(cluster.topology.ring.nodes)).not.toContain('n2')
    expect(cluster.isDone).toBe(true)
    expect(cluster.topology.partitions.every(({ inSync }) => inSync.length === 3)).toBe(true)
    cluster.restart('n2')
    cluster.run()
    expect(cluster.held('n2')).toBe(held)
    expect(cluster.isDone).toBe(true)
  })

  it('gets the same partitions back if it restarts before being taken off the hash ring', () => {
    const cluster = new RebalanceCluster({ nodes: 4, partitions: 60 })
    const wanted = cluster.topology.ring.placement
    const held = cluster.held('n2')
    cluster.fail('n2')
    cluster.run(5000)
    expect(cluster.topology.partitions.some(({ inSync }) => inSync.length < 3)).toBe(true)
    cluster.restart('n2')
    const tookMs = cluster.run()
    expect(cluster.topology.ring.placement).toBe(wanted)
    expect(cluster.held('n2')).toBe(held)
    expect(cluster.isDone).toBe(true)
    // The restarted node gets its replicas back quickly, because missing replicas are copied with more parallelism than
    // ordinary moves.
    expect(tookMs).toBeLessThan(6000)
  })

  it('the cluster doubles its wait before replacing a node that keeps failing', () => {
    const waits = { replaceAfterMs: 3000, replaceAfterMaxMs: 60_000 }
    const cluster = new RebalanceCluster({ nodes: 5, partitions: 30 }, waits)
    const replacedAfter = (): number => {
      cluster.fail('n1')
      const startMs = cluster.nowMs
      while (names(cluster.topology.ring.nodes).includes('n1')) cluster.step()
      return cluster.nowMs - startMs
    }
    for (const seconds of [3, 6, 12, 24]) {
      expect(Math.round(replacedAfter() / 1000)).toBe(seconds)
      cluster.back('n1')
      cluster.run()
    }
    cluster.run(70_000)
    expect(Math.round(replacedAfter() / 1000)).toBe(3)
  })

  it('is not replaced if too few nodes remain to hold its replicas', () => {
    const cluster = new RebalanceCluster({ nodes: 3, partitions: 30 })
    cluster.fail('n1')
    cluster.run(120_000)
    expect(names(cluster.topology.ring.nodes)).toContain('n1')
  })

  it('a node that failed while receiving partitions copies them again after its restart', () => {
    const cluster = new RebalanceCluster({ nodes: 3, partitions: 30 }, { joinSettleMs: 0 })
    cluster.stalled = true
    cluster.join('n3')
    cluster.run(1000)
    expect(progressOf(cluster.topology).copiesRunning).toBe(2)
    cluster.restart('n3')
    expect(progressOf(cluster.topology).copiesRunning).toBe(0)
    cluster.stalled = false
    cluster.run()
    expect(cluster.isDone).toBe(true)
    expect(cluster.held('n3')).toBeGreaterThan(20)
  })
})

describe('EtaEstimator', () => {
  it('treats a small increase in the remaining steps as part of the current rebalance', () => {
    const pace = new EtaEstimator()
    pace.observe(100, 0)
    pace.observe(40, 6000)
    expect([pace.total, pace.etaMs(6000)]).toEqual([100, 4000])
    pace.observe(42, 7000)
    expect([pace.total, pace.etaMs(7000)]).toEqual([102, 4900])
    pace.observe(0, 12_000)
    expect([pace.total, pace.etaMs(12_000)]).toEqual([0, undefined])
  })

  it('estimates the remaining time, and starts over for a new rebalance', () => {
    const pace = new EtaEstimator()
    for (let s = 0; s <= 10; s++) pace.observe(100 - 5 * s, s * 1000)
    expect(pace.etaMs(10_000)).toBe(10_000)
    pace.observe(200, 11_000)
    expect(pace.etaMs(11_000)).toBeUndefined()
    pace.observe(190, 12_000)
    expect(pace.etaMs(12_000)).toBe(19_000)
  })
})
