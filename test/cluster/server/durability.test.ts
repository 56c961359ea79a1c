/** Tests whether writes are acknowledged, are refused or have an unknown outcome while replicas fail and return. */

import { afterEach, describe, expect, it } from 'vitest'
import { DurabilityCode } from '../../../src/wire/operations.ts'
import { ClusterBench, partitionOfKey, setResultOf, text } from '../../support/clusters/cluster-bench.ts'

const { one, quorum, all } = DurabilityCode

describe('a write', () => {
  let bench: ClusterBench

  afterEach(() => bench.cluster.close())

  it('is acknowledged with durability `all` only when every copy has it', async () => {
    bench = await ClusterBench.start()
    const key = bench.keyOf(0)
    const client = await bench.client(0)
    expect(setResultOf(await bench.run(client.set(key, text('v'), { durability: all })))).toBe(1)
    expect([0, 1, 2].map((at) => bench.replica(at, key).lastSequence)).toEqual([1, 1, 1])
    expect(await bench.copies(key)).toEqual(['v', 'v', 'v'])
  })

  it('succeeds with durability `quorum` while one follower is dead', async () => {
    bench = await ClusterBench.start()
    const key = bench.keyOf(0)
    const client = await bench.client(0)
    bench.cluster.killNode(bench.node(1))
    const startMs = bench.cluster.time.monotonicMs()
    for (let i = 1; i <= 20; i++) expect(setResultOf(await bench.run(client.set(key, text(`${i}`))))).toBe(i)
    // The writes are not delayed either. They take only their round trips, and wait for no timeout.
    expect(bench.cluster.time.monotonicMs() - startMs).toBeLessThan(400)
    expect(bench.replica(2, key).lastSequence).toBe(20)
  })

  it('is refused without effect if it needs a quorum and both followers are known to be down', async () => {
    bench = await ClusterBench.start()
    const key = bench.keyOf(0)
    const client = await bench.client(0)
    bench.cluster.killNode(bench.node(1))
    bench.cluster.killNode(bench.node(2))
    await bench.cluster.time.advance(500)
    expect(setResultOf(await bench.run(client.set(key, text('x'))))).toBe('NOT_ENOUGH_REPLICAS')
    expect(bench.replica(0, key).lastSequence).toBe(0)
    // A write with durability `one` still succeeds, because it needs only the primary.
    expect(setResultOf(await bench.run(client.set(key, text('x'), { durability: one })))).toBe(1)
  })

  it('has an unknown outcome if the followers fall silent while it waits, and later writes are refused', async () => {
    bench = await ClusterBench.start({ node: { replicaTimeoutMs: 400 } })
    const key = bench.keyOf(0)
    const client = await bench.client(0)
    bench.cut(0, 1)
    bench.cut(0, 2)
    expect(setResultOf(await bench.run(client.set(key, text('x'), { timeoutMs: 300 })))).toBe(
      'OUTCOME_UNKNOWN',
    )
    expect(bench.replica(0, key).lastSequence).toBe(1)
    await bench.cluster.time.advance(600)
    expect(setResultOf(await bench.run(client.set(key, text('y'), { timeoutMs: 300 })))).toBe(
      'NOT_ENOUGH_REPLICAS',
    )
    expect(bench.replica(0, key).lastSequence).toBe(1)
    bench.heal()
    await bench.cluster.time.advance(6000)
    expect(await bench.copies(key)).toEqual(['x', 'x', 'x'])
  })

  it("is refused when fewer replicas than the region's minInSync are in sync, even if they form a quorum", async () => {
    bench = await ClusterBench.start({ regions: [{ minInSync: 3 }] })
    const key = bench.keyOf(0)
    const client = await bench.client(0)
    expect(setResultOf(await bench.run(client.set(key, text('a'))))).toBe(1)
    bench.cluster.killNode(bench.node(1))
    await bench.cluster.time.advance(1500)
    expect(setResultOf(await bench.run(client.set(key, text('b'), { durability: quorum })))).toBe(
      'NOT_ENOUGH_REPLICAS',
    )
    expect(setResultOf(await bench.run(client.set(key, text('c'), { durability: one })))).toBe(2)
  })

  it("uses the region's durability by default", async () => {
    bench = await ClusterBench.start({ regions: [{ durability: 'one' }] })
    const key = bench.keyOf(0)
    const client = await bench.client(0)
    bench.cluster.killNode(bench.node(1))
    bench.cluster.killNode(bench.node(2))
    await bench.cluster.time.advance(500)
    expect(setResultOf(await bench.run(client.set(key, text('x'))))).toBe(1)
    expect(setResultOf(await bench.run(client.set(key, text('x'), { durability: quorum })))).toBe(
      'NOT_ENOUGH_REPLICAS',
    )
  })

  it('reports a failed condition only after the entry that it checked is committed', async () => {
    bench = await ClusterBench.start({ node: { replicaTimeoutMs: 5000 } })
    const key = bench.keyOf(0)
    const client = await bench.client(0)
    bench.cut(0, 1)
    bench.cut(0, 2)
    const first = client.set(key, text('x'), { timeoutMs: 4000 })
    const second = client.set(key, text('y'), { condition: 'absent', timeoutMs: 4000 })
    let notified = false
    void second.then(() => {
      notified = true
    })
    await bench.cluster.time.advance(300)
    expect(notified).toBe(false)
    bench.heal()
    expect(setResultOf(await bench.run(first))).toBe(1)
    expect(setResultOf(await bench.run(second))).toBe('condition failed')
  })

  it('reaches a disconnected follower once the link is restored', async () => {
    bench = await ClusterBench.start()
    const key = bench.keyOf(0)
    const client = await bench.client(0)
    bench.cut(0, 2)
    for (let i = 1; i <= 50; i++) expect(setResultOf(await bench.run(client.set(key, text(`${i}`))))).toBe(i)
    expect(bench.replica(2, key).lastSequence).toBe(0)
    bench.heal()
    await bench.cluster.time.advance(5000)
    expect(await bench.copies(key)).toEqual(['50', '50', '50'])
    expect(bench.replica(0, key).members.map((member) => member.state)).toEqual([
      'replicating',
      'replicating',
    ])
  })

  it('succeeds while a follower lags beyond the replication backlog, and reaches that follower after it rejoins', async () => {
    bench = await ClusterBench.start({ node: { backlogBytes: 4096 } })
    const key = bench.keyOf(0)
    const client = await bench.client(0)
    bench.cluster.network.cut(bench.node(0).nodeId, bench.node(2).nodeId)
    for (let i = 1; i <= 100; i++) {
      expect(setResultOf(await bench.run(client.set(key, text('x'.repeat(100)))))).toBe(i)
    }
    expect(bench.node(0).core?.dataPlane?.replicator.counters.lagging).toBeGreaterThan(0)
    bench.heal()
    const states = (): string[] => {
      const node = bench.cluster.nodes[bench.primaryOf(partitionOfKey(key))]
      const replica = node?.core?.dataPlane?.replicator.replica(partitionOfKey(key))
      return (replica?.members ?? []).map((member) => member.state)
    }
    await bench.cluster.waitFor(() => states().join() === 'replicating,replicating', 60_000)
    expect(setResultOf(await bench.run(client.set(key, text('y'), { durability: all })))).toBe(101)
    expect(bench.replica(2, key).lastSequence).toBe(101)
  })
})
