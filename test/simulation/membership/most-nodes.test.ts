/**
 * Tests that a cluster serves while a majority of its voters run, even if the other voters stay down or a link stays
 * cut.
 */

import { describe, expect, it, vi } from 'vitest'
import type { NodeCore } from '../../../src/node/node-core.ts'
import type { TestNode } from '../../../src/testing/test-cluster.ts'
import { ScriptedCluster } from '../harness/scripted-cluster.ts'

function votersOf(cluster: ScriptedCluster): string[] {
  return cluster.record.voters.map(({ nodeId }) => nodeId).sort()
}

function setLink(cluster: ScriptedCluster, how: 'cut' | 'heal', a: TestNode, b: TestNode): void {
  cluster.network[how](a.nodeId, b.nodeId)
  cluster.network[how](b.nodeId, a.nodeId)
}

describe('the set of voters', () => {
  it('a long-absent node remains a voter, so its return restores the majority after a second node crashes', async () => {
    const cluster = await ScriptedCluster.start()
    await cluster.fill(['key'], 'value')
    cluster.killNode(cluster.node(0))
    await cluster.time.advance(45_000)
    cluster.killNode(cluster.node(1))
    await cluster.time.advance(3000)
    cluster.startNode(cluster.node(0))
    expect(await cluster.read(['key'])).toEqual(['value'])
  })

  it('a non-voting node is made a voter to replace a voter that stays down', async () => {
    const cluster = await ScriptedCluster.start({ nodes: 4 })
    cluster.killNode(cluster.node(0))
    await cluster.waitFor(() => !votersOf(cluster).includes('node-1'), 45_000)
    expect(votersOf(cluster)).toEqual(['node-2', 'node-3', 'node-4'])
  })

  it('an outdated proposal cannot reduce the voters from three to two', async () => {
    const cluster = await ScriptedCluster.start()
    for (const { nodeId, diskId } of cluster.record.voters)
      cluster.node(2).core?.control.propose({ kind: 'VoterRemoved', nodeId, diskId })
    await cluster.time.advance(20_000)
    expect(cluster.record.epoch).toBe(1)
  })
})

describe('a permanently cut link between two replicas', () => {
  const two = { node: { partitionCount: 1, replicationFactor: 2 } }

  it('a partition with only these two replicas still accepts writes', async () => {
    const cluster = await ScriptedCluster.start(two)
    const [primary, follower] = cluster.replicas()
    setLink(cluster, 'cut', primary, follower)
    await cluster.time.advance(9000)
    expect(cluster.replicas()).toEqual([primary, follower])
    await cluster.fill(['key'], 'value')
    expect(cluster.replicas()).toEqual([primary])
    setLink(cluster, 'heal', primary, follower)
    await cluster.healed()
    expect(cluster.content(follower).size).toBe(1)
  })

  it('a primary does not drop its only follower right after regaining contact with the voters', async () => {
    const cluster = await ScriptedCluster.start(two)
    const [primary, follower] = cluster.replicas()
    const third = cluster.nodes.find((node) => node !== primary && node !== follower) as TestNode
    third.host.pause()
    setLink(cluster, 'cut', primary, follower)
    await cluster.time.advance(30_000)
    const propose = vi.spyOn((primary.core as NodeCore).control, 'propose')
    third.host.resume()
    await cluster.time.advance(3000)
    expect(propose.mock.calls.map(([{ kind }]) => kind)).not.toContain('InSyncShrunk')
  })

  it('a new primary takes over without the unreachable replica if it does not need that replica', async () => {
    const cluster = await ScriptedCluster.start({ node: { partitionCount: 1 } })
    await cluster.fill(['key'], 'value')
    const [former, next, third] = cluster.replicas()
    setLink(cluster, 'cut', next, third)
    await cluster.waitFor(() =>
      cluster.plane(former).replicator.movePrimary(0, cluster.plane(next).replicator.self),
    )
    await cluster.waitFor(() => cluster.replicas()[0] === next)
    expect(await cluster.read(['key'])).toEqual(['value'])
    expect(cluster.replicas()).not.toContain(third)
  })

  it('a new primary waits if the unreachable replica may hold the only copy of an acknowledged write', async () => {
    const cluster = await ScriptedCluster.start({ node: { partitionCount: 1 } })
    const [former, a, b] = cluster.replicas()
    setLink(cluster, 'cut', a, b)
    await cluster.fill(['key'], 'value')
    cluster.killNode(former)
    cluster.startNode(former)
    await cluster.time.advance(40_000)
    expect(cluster.plane(cluster.replicas()[0]).replicator.replica(0)?.role).toBe('taking-over')
    setLink(cluster, 'heal', a, b)
    expect(await cluster.read(['key'])).toEqual(['value'])
  })
})
