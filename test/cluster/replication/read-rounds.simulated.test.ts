/**
 * Tests that linearizable answers need a round of acknowledgements, regardless of clocks and leases. All requests of
 * one event-loop turn share a round.
 */

import { afterEach, describe, expect, it } from 'vitest'
import { SINGLE_NODE } from '../../../src/control/node-options.ts'
import { createTestCluster, type TestCluster } from '../../../src/testing/test-cluster.ts'
import { ReadCode } from '../../../src/wire/operations.ts'
import { ClusterBench, setResultOf, shown, text } from '../../support/clusters/cluster-bench.ts'
import { ReplicaCluster } from '../../support/replicas/replica-cluster.ts'

const LINEARIZABLE = ReadCode.linearizable << 2

describe('a linearizable read', () => {
  let cluster: ReplicaCluster
  afterEach(() => cluster.close())

  async function start(): Promise<void> {
    cluster = new ReplicaCluster({ network: { slowShare: 0 } })
    await cluster.start()
    const client = await cluster.client(0)
    await cluster.run(client.set('k', text('v'), { durability: 3 }))
    await cluster.time.advance(600)
  }

  it('waits for acknowledgements from a quorum even if the primary holds a lease', async () => {
    await start()
    const client = await cluster.client(0)
    cluster.cut(0, 1)
    cluster.cut(0, 2)
    const answers: (string | number | undefined)[] = []
    void client.get('k', LINEARIZABLE).then((result) => answers.push(shown(result)))
    void client.set('k', text('w'), { condition: 'absent', durability: 1 }).then((result) => {
      answers.push(setResultOf(result))
    })
    await cluster.time.advance(100)
    const replica = cluster.replica(0)
    const reads = cluster.node(0).plane?.replicator.reads
    if (replica === undefined || reads === undefined) throw new RangeError('nothing is served')
    expect(reads.hasLease(replica)).toBe(true)
    expect(answers).toEqual([])
    expect(reads.waiting).toBe(2)
    cluster.heal(0, 1)
    await cluster.time.advance(100)
    expect(answers.sort()).toEqual(['condition failed', 'v'])
    expect(reads.waiting).toBe(0)
  })

  it('shares its round of acknowledgements with all reads of the same event-loop turn', async () => {
    await start()
    const client = await cluster.client(0)
    const [host] = cluster.hosts
    // Pause the node, so that it receives all reads in one event-loop turn. The reads ask for a missing key, because
    // the raw client can parse many misses but only one value per frame.
    host?.pause()
    const reads = Promise.all(Array.from({ length: 100 }, () => client.get('none', LINEARIZABLE)))
    await cluster.time.advance(20)
    let frames = 0
    cluster.network.onDelivery = (from, to) => {
      if (from === 'n0' && to !== 'client') frames++
    }
    host?.resume()
    await cluster.run(reads)
    // The primary sends one frame to each follower, plus the frames that the pause delayed.
    expect(frames).toBeGreaterThanOrEqual(2)
    expect(frames).toBeLessThan(8)
  })
})

describe('a primary without followers', () => {
  let bench: ClusterBench
  afterEach(() => bench.cluster.close())

  it('answers a linearizable read only after a new round trip to a majority of the voters', async () => {
    bench = await ClusterBench.start({ nodes: 3, node: { replicationFactor: 1 } })
    const key = bench.keyOf(0)
    const client = await bench.client(0)
    await bench.run(client.set(key, text('v')))
    await bench.cluster.time.advance(1000)
    bench.cut(0, 1)
    bench.cut(0, 2)
    let answer: string | undefined
    void client.get(key, LINEARIZABLE).then((result) => {
      answer = shown(result)
    })
    await bench.cluster.time.advance(300)
    const reads = bench.node(0).core?.dataPlane?.replicator.reads
    expect(reads?.hasLease(bench.replica(0, key))).toBe(true)
    expect(answer).toBeUndefined()
    bench.heal()
    await bench.cluster.time.advance(1000)
    expect(answer).toBe('v')
  })

  it('needs only one round trip to the voters for a linearizable read', async () => {
    bench = await ClusterBench.start({ nodes: 3, node: { replicationFactor: 1 } })
    const key = bench.keyOf(0)
    const client = await bench.client(0)
    await bench.run(client.set(key, text('v')))
    const { time } = bench.cluster
    const startMs = time.monotonicMs()
    for (let i = 0; i < 20; i++) expect(shown(await bench.run(client.get(key, LINEARIZABLE)))).toBe('v')
    expect((time.monotonicMs() - startMs) / 20).toBeLessThan(20)
  })
})

describe('in a single-node cluster', () => {
  let cluster: TestCluster
  afterEach(() => cluster.close())

  it('linearizable reads of present and missing keys are answered', async () => {
    cluster = await createTestCluster({ nodes: 1, node: { ...SINGLE_NODE, partitionCount: 8 } })
    const cache = await cluster.connect()
    await cluster.run(cache.set('k', 1))
    expect(await cluster.run(cache.get('k', { read: 'linearizable' }))).toBe(1)
    expect(await cluster.run(cache.get('none', { read: 'linearizable' }))).toBe(undefined)
  })
})
