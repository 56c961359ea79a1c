/** Step-by-step tests of takeovers: which node becomes the serving primary after each fault, and with which data. */

import { afterEach, describe, expect, it } from 'vitest'
import type { LinearizableReads } from '../../../src/replication/primary/linearizable-reads.ts'
import type { Replica } from '../../../src/replication/state/replicas/replica.ts'
import { ReadCode } from '../../../src/wire/operations.ts'
import { setResultOf, shown, text } from '../../support/clusters/cluster-bench.ts'
import { ReplicaCluster, type ReplicaClusterOptions } from '../../support/replicas/replica-cluster.ts'

const ONE = 1

describe('takeovers', () => {
  let cluster: ReplicaCluster
  afterEach(() => cluster.close())

  async function start(options: ReplicaClusterOptions = {}): Promise<void> {
    cluster = new ReplicaCluster({ network: { slowShare: 0 }, ...options })
    await cluster.start()
  }

  async function serving(at: number, limitMs?: number): Promise<void> {
    await cluster.waitFor(() => cluster.replica(at)?.role === 'primary', limitMs)
  }

  it('the test cluster replicates a write to all replicas when nothing fails', async () => {
    await start()
    const client = await cluster.client(0)
    expect(setResultOf(await cluster.run(client.set('k', text('v'), { durability: 3 })))).toBe(1)
    expect([0, 1, 2].map((at) => cluster.replica(at)?.lastSequence)).toEqual([1, 1, 1])
  })

  it('a promoted follower serves the acknowledged writes under the next epoch, and continues the sequence', async () => {
    await start()
    const client = await cluster.client(0)
    for (let i = 1; i <= 5; i++)
      expect(setResultOf(await cluster.run(client.set(`k${i}`, text(`v${i}`))))).toBe(i)
    const dead = cluster.crash(0)
    cluster.fail(dead as NonNullable<typeof dead>)
    const next = cluster.primaryOf()
    await serving(next)
    const again = await cluster.client(next)
    expect(shown(await cluster.run(again.get('k5')))).toBe('v5')
    // The write gets sequence number 7, because the new primary began its epoch with a log record of its own.
    expect(setResultOf(await cluster.run(again.set('k6', text('v6'))))).toBe(7)
    const other = next === 1 ? 2 : 1
    expect(cluster.replica(next)).toMatchObject({ partitionEpoch: 2, lastSequence: 7, commitSequence: 7 })
    expect(cluster.replica(other)).toMatchObject({ partitionEpoch: 2, role: 'backup', lastSequence: 7 })
    await cluster.waitFor(() => cluster.register.topology.partitions[0]?.unsettled.length === 0)
  })

  it('the new primary fetches records that only one follower has, and sends them to the other followers', async () => {
    await start({ nodes: 4, replicas: 4 })
    // Cut two followers off, so that only node 3 receives the last writes of node 0.
    cluster.cut(0, 1)
    cluster.cut(0, 2)
    const client = await cluster.client(0)
    for (let i = 1; i <= 3; i++) await cluster.run(client.set(`k${i}`, text(`v${i}`), { durability: ONE }))
    await cluster.time.advance(50)
    expect([1, 2, 3].map((at) => cluster.replica(at)?.lastSequence)).toEqual([0, 0, 3])
    const dead = cluster.crash(0)
    cluster.fail(dead as NonNullable<typeof dead>)
    const next = cluster.primaryOf()
    expect(next).not.toBe(3)
    await serving(next)
    expect(cluster.replica(next)?.lastSequence).toBe(4)
    await cluster.time.advance(100)
    expect([1, 2, 3].map((at) => cluster.replica(at)?.lastSequence)).toEqual([4, 4, 4])
    const again = await cluster.client(next)
    expect(shown(await cluster.run(again.get('k3')))).toBe('v3')
    expect(cluster.nodes.map((node) => node?.plane?.replicator.counters.diverged ?? 0)).toEqual([0, 0, 0, 0])
  })

  it('a replaced primary answers an unreplicated write with OUTCOME_UNKNOWN, and becomes a follower', async () => {
    await start()
    const client = await cluster.client(0)
    await cluster.run(client.set('k', text('v'), { durability: 3 }))
    cluster.cut(0, 1)
    cluster.cut(0, 2)
    const waiting = client.set('k', text('w'))
    await cluster.time.advance(20)
    cluster.commit({ kind: 'PrimaryMoved', moves: [{ partition: 0, partitionEpoch: 1 as never, node: 1 }] })
    await cluster.time.advance(300)
    // The old primary is cut off and has not learned of the move. The new primary cannot reach the old primary, and
    // must therefore wait for the old lease to expire.
    expect(cluster.replica(0)?.role).toBe('primary')
    cluster.network.healAll()
    expect((await cluster.run(waiting)).error?.code).toBe('OUTCOME_UNKNOWN')
    await serving(1)
    // The unacknowledged write survives, because the old primary had the longest log.
    const again = await cluster.client(1)
    expect(shown(await cluster.run(again.get('k')))).toBe('w')
    expect(cluster.replica(0)).toMatchObject({ role: 'backup', partitionEpoch: 2 })
  })

  it('a takeover does not complete with answers from replicas that have since moved to a newer epoch', async () => {
    await start({ nodes: 4, replicas: 4 })
    cluster.register.refuses = () => true
    // Nodes 0 and 2 answer at once. The answer of node 3 is held up.
    cluster.network.cut('n3', 'n1')
    cluster.commit({ kind: 'PrimaryMoved', moves: [{ partition: 0, partitionEpoch: 1 as never, node: 1 }] })
    await cluster.time.advance(100)
    expect(cluster.replica(1)).toMatchObject({ role: 'taking-over', partitionEpoch: 2 })
    cluster.register.reaches = (host) => host.name !== 'n1'
    cluster.fail(cluster.node(1))
    await serving(cluster.primaryOf())
    const roles = new Set<string | undefined>()
    cluster.time.afterEvent = () => roles.add(cluster.replica(1)?.role)
    cluster.network.healAll()
    await cluster.time.advance(1000)
    expect([...roles]).toEqual(['taking-over'])
  })

  it('the new primary queries a replica again if the stream to that replica is replaced', async () => {
    await start({ nodes: 4, replicas: 4 })
    cluster.register.refuses = () => true
    // Nodes 0 and 2 answer at once. The answer of node 3 is held up.
    cluster.network.cut('n3', 'n1')
    cluster.commit({ kind: 'PrimaryMoved', moves: [{ partition: 0, partitionEpoch: 1 as never, node: 1 }] })
    await cluster.time.advance(100)
    const awaited = new Set<number>()
    cluster.time.afterEvent = () => {
      const { state } = cluster.replica(1) as Replica
      if (state.kind === 'taking-over') for (const node of state.takeover.awaitedNodes) awaited.add(node)
    }
    cluster.network.reset('n1', 'n2')
    await cluster.time.advance(500)
    expect([...awaited]).toEqual([3, 2])
    cluster.network.healAll()
    await serving(1)
    const client = await cluster.client(1)
    expect(setResultOf(await cluster.run(client.set('k', text('v'), { durability: 3 })))).toBeGreaterThan(0)
  })

  it("the new primary waits out the old primary's lease, even if the granting follower has left and rejoined", async () => {
    await start()
    const old = await cluster.client(0)
    await cluster.run(old.set('k', text('v'), { durability: 3 }))
    // Node 0 gets its lease from node 2 alone, and learns of none of the following topology changes.
    cluster.register.refuses = () => true
    cluster.cut(0, 1)
    await cluster.time.advance(1200)
    cluster.cut(0, 2)
    cluster.register.reaches = (host) => host.name !== 'n0'
    cluster.fail(cluster.node(2))
    await cluster.waitFor(() => cluster.replica(2)?.role === 'kept')
    cluster.rejoin(2)
    cluster.fail(cluster.node(0))
    expect(cluster.register.topology.partitions[0]).toMatchObject({ primary: 1, inSync: [1, 2] })
    const former = cluster.replica(0) as Replica
    const reads = cluster.node(0).plane?.replicator.reads as LinearizableReads
    await cluster.waitFor(() => cluster.replica(2)?.primary === 1)
    expect(reads.hasLease(former)).toBe(true)
    await serving(1)
    expect(reads.hasLease(former)).toBe(false)
    const next = await cluster.client(1)
    expect(setResultOf(await cluster.run(next.set('k', text('w'))))).toBeGreaterThan(1)
    const read = await cluster.run(old.get('k', ReadCode.linearizable << 2))
    expect(shown(read)).toBe('TIMEOUT')
  })

  it('a primary that keeps its role serves without interruption while its in-sync set changes', async () => {
    await start()
    const client = await cluster.client(0)
    await cluster.run(client.set('k', text('v')))
    const dead = cluster.crash(2)
    cluster.fail(dead as NonNullable<typeof dead>)
    let answered = 0
    for (let i = 0; i < 40; i++) {
      const result = await cluster.run(client.set('k', text(`v${i}`)))
      if (setResultOf(result) !== 'NOT_ENOUGH_REPLICAS') answered++
      await cluster.time.advance(2)
    }
    expect(answered).toBe(40)
    expect(cluster.replica(0)).toMatchObject({ role: 'primary', partitionEpoch: 2 })
    expect(cluster.node(0).plane?.replicator.takeovers).toBe(0)
    await cluster.waitFor(() => cluster.register.topology.partitions[0]?.unsettled.length === 0)
  })

  it('a takeover completes at once if there is no replica to query and no lease to wait for', async () => {
    await start()
    for (const dead of [cluster.crash(1), cluster.crash(0)]) cluster.fail(dead ?? expect.fail())
    const learn = () => cluster.node(2).learned(cluster.register.topology, cluster.time.monotonicMs())
    learn()
    const { partitionEpoch } = cluster.register.topology.partitions[0] ?? expect.fail()
    cluster.commit({ kind: 'Recovered', partitions: [{ partition: 0, partitionEpoch, node: 2 }] })
    expect(cluster.replica(2)?.role).toBe('backup')
    learn()
    expect(cluster.replica(2)?.role).toBe('primary')
  })
})
