/**
 * Tests the control plane of complete nodes on virtual time: how the topology changes when nodes die, return, join and
 * are cut off.
 */

import { describe, expect, it, onTestFinished } from 'vitest'
import { createTestCluster, TestCluster, type TestNode } from '../../../src/testing/test-cluster.ts'
import { FrameType } from '../../../src/wire/frames.ts'

const epochs = (cluster: TestCluster): number[] => cluster.nodes.map((node) => node.core?.control.epoch ?? 0)

/** Returns the topology on which all running nodes agree, or undefined while they disagree. */
function agreedTopology(cluster: TestCluster) {
  const planes = cluster.nodes.flatMap((node) => (node.core === undefined ? [] : [node.core.control]))
  const [first] = planes
  return planes.every((plane) => plane.epoch === first?.epoch && plane.recordHash === first?.recordHash)
    ? first?.topology
    : undefined
}

const stateOf = (cluster: TestCluster, nodeId: string): string | undefined =>
  agreedTopology(cluster)?.nodes.findLast((node) => node.nodeId === nodeId && node.state !== 'gone')?.state

describe('the control plane', () => {
  it('forms a cluster whose topology all nodes agree on', async () => {
    const cluster = await createTestCluster({ nodes: 3, seed: 1 })
    expect(agreedTopology(cluster)?.voters.map((voter) => voter.nodeId)).toEqual([
      'node-1',
      'node-2',
      'node-3',
    ])
    cluster.close()
  })

  it.each([0, 1, 2])('forms a cluster as soon as its last node, node %i, has started', async (last) => {
    const cluster = new TestCluster({ nodes: 3, seed: 40 + last })
    cluster.nodes.forEach((node, i) => {
      if (i !== last) cluster.startNode(node)
    })
    // Wait until the other nodes have backed off to one connection attempt per second.
    await cluster.time.advance(20_000)
    const startedMs = cluster.time.monotonicMs()
    cluster.startNode(cluster.nodes[last] as TestNode)
    await cluster.waitFor(() => cluster.isServing(), 5000)
    expect(cluster.time.monotonicMs() - startedMs).toBeLessThan(100)
    cluster.close()
  })

  it.each([0, 1, 2])('commits the failure of node %i within 300 ms of its death', async (victim) => {
    const cluster = await createTestCluster({ nodes: 3, seed: 10 + victim })
    const node = cluster.nodes[victim]
    if (node === undefined) throw new Error('no such node')
    const killedMs = cluster.time.monotonicMs()
    cluster.killNode(node)
    await cluster.waitFor(() => stateOf(cluster, node.nodeId) === 'failed', 2000)
    expect(cluster.time.monotonicMs() - killedMs).toBeLessThan(300)
    const primaries = agreedTopology(cluster)?.partitions.map((partition) => partition.primary)
    expect(primaries).not.toContain(victim)
    cluster.close()
  })

  it('readmits a restarted node under its new incarnation', async () => {
    const cluster = await createTestCluster({ nodes: 3, seed: 20 })
    const node = cluster.nodes[1]
    if (node === undefined) throw new Error('no such node')
    cluster.killNode(node)
    await cluster.waitFor(() => stateOf(cluster, node.nodeId) === 'failed', 2000)
    cluster.startNode(node)
    await cluster.waitFor(() => stateOf(cluster, node.nodeId) === 'active', 3000)
    const record = agreedTopology(cluster)?.nodes.findLast(
      (one) => one.nodeId === node.nodeId && one.state === 'active',
    )
    expect(record?.incarnation).toBe(node.core?.incarnation)
    expect(epochs(cluster).every((epoch) => epoch > 2)).toBe(true)
    cluster.close()
  })
})

describe('a client', () => {
  it.each([30, 31, 32, 33])('sees no failed call when a primary dies (seed %i)', async (seed) => {
    const cluster = await createTestCluster({ nodes: 3, seed })
    const cache = await cluster.connect()
    const keys = Array.from({ length: 32 }, (_, i) => `k${i}`)
    await cluster.run(cache.mset(keys.map((key) => [key, 0] as const)))
    const victim = cluster.nodes[seed % 3]
    if (victim === undefined) throw new Error('no such node')
    let worstMs = 0
    const failures: unknown[] = []
    const load = async (): Promise<void> => {
      for (let round = 1; round <= 40; round++) {
        const begunMs = cluster.time.monotonicMs()
        await Promise.all(
          keys.map(async (key) => {
            try {
              await cache.set(key, round)
              expect(await cache.get(key)).toBe(round)
            } catch (error) {
              failures.push(error)
            }
          }),
        )
        worstMs = Math.max(worstMs, cluster.time.monotonicMs() - begunMs)
      }
    }
    const running = load()
    await cluster.time.advance(20)
    cluster.killNode(victim)
    await cluster.run(running)
    expect(failures).toEqual([])
    expect(worstMs).toBeLessThan(500)
    cluster.close()
  })
})

describe('topology changes', () => {
  it('a new node joins the cluster and receives replicas', async () => {
    const cluster = await createTestCluster({ nodes: 3, seed: 40 })
    const node = cluster.addNode()
    cluster.startNode(node)
    await cluster.waitFor(() => stateOf(cluster, node.nodeId) === 'active', 3000)
    await cluster.waitFor(
      () => agreedTopology(cluster)?.partitions.some((partition) => partition.inSync.includes(3)) === true,
      20_000,
    )
    expect(node.core?.status().state).toBe('serving')
    cluster.close()
  })

  it('a change is committed exactly once if the coordinator dies while proposing it', async () => {
    for (let seed = 50; seed < 62; seed++) {
      const cluster = await createTestCluster({ nodes: 5, seed })
      const [driver, second] = cluster.nodes
      if (driver === undefined || second === undefined) throw new Error('five nodes')
      const before = agreedTopology(cluster)?.regions.length ?? 0
      const region = { ...(agreedTopology(cluster)?.regions[0] as object), name: 'late' } as never
      second.core?.control.propose({ kind: 'RegionCreated', region })
      // Each seed kills the coordinator at a different moment of the proposal.
      await cluster.time.advance((seed - 50) * 0.7)
      cluster.killNode(driver)
      await cluster.waitFor(
        () =>
          agreedTopology(cluster)?.regions.length === before + 1 && stateOf(cluster, 'node-1') === 'failed',
        5000,
      )
      cluster.close()
    }
  })

  it('only the majority commits a change, and an isolated node learns of the change when it reconnects', async () => {
    const cluster = await createTestCluster({ nodes: 3, seed: 70 })
    const [first, second, third] = cluster.nodes
    if (first === undefined || second === undefined || third === undefined) throw new Error('three nodes')
    for (const other of [second, third]) {
      cluster.network.cut(first.nodeId, other.nodeId)
      cluster.network.cut(other.nodeId, first.nodeId)
    }
    const region = { ...(first.core?.control.topology?.regions[0] as object), name: 'alone' } as never
    first.core?.control.propose({ kind: 'RegionCreated', region })
    await cluster.time.advance(6000)
    expect(first.core?.control.epoch).toBe(1)
    expect(second.core?.control.topology?.nodes[0]?.state).toBe('failed')
    expect(cluster.time.monotonicMs() - (first.core?.control.voterContactMs() ?? 0)).toBeGreaterThan(5000)
    cluster.network.healAll()
    await cluster.waitFor(() => stateOf(cluster, first.nodeId) === 'active', 10_000)
    expect(agreedTopology(cluster)?.nodes.filter((node) => node.state === 'failed')).toEqual([])
    cluster.close()
  })

  it('the cluster keeps its id and raises its epoch when all nodes restart at once', async () => {
    const cluster = await createTestCluster({ nodes: 3, seed: 80 })
    const before = agreedTopology(cluster)
    for (const node of cluster.nodes) cluster.killNode(node)
    await cluster.time.advance(500)
    for (const node of cluster.nodes) cluster.startNode(node)
    await cluster.waitFor(
      () =>
        cluster.nodes.every((node) => node.core?.status().state === 'serving') &&
        agreedTopology(cluster)?.partitions.every((partition) => partition.recoveredAt > 0) === true,
      10_000,
    )
    const after = agreedTopology(cluster)
    expect(after?.clusterId).toBe(before?.clusterId)
    expect(after?.epoch).toBeGreaterThan(before?.epoch ?? 0)
    const cache = await cluster.connect({ timeout: 5000 })
    await cluster.run(cache.set('k', 1))
    expect(await cluster.run(cache.get('k'))).toBe(1)
    cluster.close()
  })

  it('the cluster replaces a voter whose disk was lost', async () => {
    const cluster = await createTestCluster({ nodes: 3, seed: 90 })
    const [, node] = cluster.nodes
    if (node === undefined) throw new Error('no node')
    const before = agreedTopology(cluster)?.voters.find((voter) => voter.nodeId === node.nodeId)
    cluster.killNode(node)
    await cluster.waitFor(() => stateOf(cluster, node.nodeId) === 'failed', 2000)
    cluster.startNode(node, { disk: 'empty' })
    await cluster.waitFor(() => {
      const voters = agreedTopology(cluster)?.voters
      const own = voters?.find((voter) => voter.nodeId === node.nodeId)
      return voters?.length === 3 && own !== undefined && own.diskId !== before?.diskId
    }, 5000)
    cluster.close()
  })

  it('a voter writes a change to disk before acknowledging it', async () => {
    const cluster = await createTestCluster({ nodes: 3, seed: 95 })
    const [first, second, third] = cluster.nodes
    if (first === undefined || second === undefined || third === undefined) throw new Error('three nodes')
    second.disk.full = true
    third.disk.full = true
    const region = { ...(first.core?.control.topology?.regions[0] as object), name: 'unkept' } as never
    first.core?.control.propose({ kind: 'RegionCreated', region })
    await cluster.time.advance(2000)
    expect(epochs(cluster)).toEqual([1, 1, 1])
    third.disk.full = false
    await cluster.waitFor(() => epochs(cluster).every((epoch) => epoch >= 2), 5000)
    cluster.close()
  })
})

describe('a proposal whose coordinator gets no further', () => {
  /** Lets node-1 propose a change, which only it and `reached` get to accept. */
  async function stalledProposal(reached: string) {
    const cluster = await createTestCluster({ nodes: 7, network: { slowShare: 0 } })
    onTestFinished(() => cluster.close())
    await cluster.time.advance(3000)
    let isStalled = false
    cluster.network.hold(({ from, to, lane, type }) => {
      if (from !== 'node-1' || lane !== 'control') return false
      isStalled ||= type === FrameType.acceptValue
      return isStalled && to !== reached
    })
    const group = { name: 'pair', replicationFactor: 2, partitionCount: 2 }
    cluster.nodes[0]?.core?.control.propose({ kind: 'GroupCreated', group })
    await cluster.waitFor(() => isStalled)
    return cluster
  }

  it('is completed by a voter that has accepted it, although its own promise always comes last', async () => {
    const cluster = await stalledProposal('node-2')
    const { disk, core } = cluster.nodes[1] as TestNode
    cluster.network.hold(
      ({ from, type }) => from === 'node-1' && (type === FrameType.vote || type === FrameType.propose),
    )
    disk.slowness = 200
    await cluster.time.advance(5000)
    expect(core?.control.topology?.groups.map(({ name }) => name)).toContain('pair')
  })

  it('is not sent to a node without a vote, when a stream to that node opens', async () => {
    const cluster = await stalledProposal('node-7')
    expect(agreedTopology(cluster)?.voters.map(({ nodeId }) => nodeId)).not.toContain('node-7')
    const types: number[] = []
    cluster.network.onDelivery = (_, to, [type = 0]) => to === 'node-7' && types.push(type)
    cluster.network.reset('node-1', 'node-7', 'control')
    await cluster.time.advance(300)
    expect(types).toContain(FrameType.peerHello)
    expect(types).not.toContain(FrameType.acceptValue)
  })
})
