/** Tests that clients keep working when their cluster is replaced by a new cluster at the same addresses. */

import { describe, expect, it, onTestFinished } from 'vitest'
import type { Change } from '../../../src/client/watches/watch.ts'
import type { NodeOptions } from '../../../src/control/node-options.ts'
import { type CacheError, toCacheError } from '../../../src/kernel/errors.ts'
import { createTestCluster, memoryStore, TestCluster, type TestNode } from '../../../src/testing/index.ts'
import { openOwnCluster } from '../../support/clients/client-on-cluster.ts'
import { isFull, sized } from '../../support/runner/test-size.ts'

const LONG = { timeout: '30s' } as const

function killAll(cluster: TestCluster): void {
  for (const node of cluster.nodes) cluster.killNode(node)
}

async function replaceCluster(cluster: TestCluster): Promise<void> {
  killAll(cluster)
  for (const node of cluster.nodes) cluster.startNode(node, { disk: 'empty' })
  await cluster.waitFor(() => cluster.isServing())
}

/**
 * Starts a cluster whose nodes read their options from `changed` at every start, so that a test can change the options
 * between starts.
 */
async function openReconfigurableCluster(changed: Record<string, Partial<NodeOptions>>) {
  return openOwnCluster({}, { eachNode: (nodeId) => ({ ...changed['all'], ...changed[nodeId] }) })
}

describe('a client whose cluster is replaced by a new cluster', () => {
  it.for([1, 3])('switches to the new cluster within a single call (%i nodes)', async (nodes) => {
    const { cluster, cache, run, connect } = await openOwnCluster({ nodes: ['10.0.0.1:7401'] }, { nodes })
    let adoptions = 0
    cache.on('newCluster', () => adoptions++)
    await run(cache.set('old', 1))
    await replaceCluster(cluster)
    expect(await run(cache.increment('new'))).toBe(1)
    expect(await run(cache.get('old'))).toBeUndefined()
    expect(await run((await connect()).get('new'))).toBe(1)
    expect([adoptions, cache.status]).toEqual([1, 'connected'])
  })

  it('reconnects by itself after a long outage, even if the partition count and region ids have changed', async () => {
    const changed: Record<string, Partial<NodeOptions>> = {}
    const { cluster, cache, run, time, connect } = await openReconfigurableCluster(changed)
    const regions = cluster.nodes[0]?.core?.options.regions.toReversed() ?? []
    killAll(cluster)
    await time.advance(60_000)
    expect(cache.status).toBe('disconnected')
    changed['all'] = { partitionCount: 5, regions }
    await replaceCluster(cluster)
    await cluster.waitFor(() => cache.status === 'connected')
    const entries = Array.from({ length: 20 }, (_, i) => [`k${i}`, i] as const)
    await run(cache.mset(entries))
    expect(await run((await connect()).mget(entries.map(([key]) => key)))).toEqual(
      entries.map(([, value]) => value),
    )
  })

  it('refuses the new cluster if the option newCluster is "refuse", or if the cluster\'s name differs', async () => {
    const changed: Record<string, Partial<NodeOptions>> = {}
    const { cluster, cache, failure, connect, time } = await openReconfigurableCluster(changed)
    const refusing = await connect({ newCluster: 'refuse' })
    await replaceCluster(cluster)
    await time.advance(5000)
    expect(await failure(refusing.get('k'))).toMatchObject({ code: 'WRONG_CLUSTER' })
    changed['all'] = { clusterName: 'staging' }
    await replaceCluster(cluster)
    await time.advance(5000)
    expect(await failure(cache.get('k'))).toMatchObject({
      code: 'WRONG_CLUSTER',
      message: expect.stringMatching(/cluster staging .* this client to test .*correct the address/),
    })
  })

  it("does not adopt a cluster of the same name that has only inherited one member's IP address", async () => {
    const { cluster, cache, time } = await openReconfigurableCluster({})
    const other = new TestCluster({
      beside: cluster,
      site: 'other',
      seed: 2,
      nodes: 1,
      node: { clusterName: 'test' },
    })
    const [stranger] = other.nodes as [TestNode]
    other.startNode(stranger)
    let adoptions = 0
    cache.on('newCluster', () => adoptions++)
    cluster.network.resolve = (from, address) =>
      from !== 'app' ? address : address === cluster.nodes[0]?.address ? stranger.address : undefined
    for (const { nodeId } of cluster.nodes) cluster.network.reset('app', nodeId)
    for (let i = 0; i < 20; i++) {
      cache.get(`k${i}`).catch(() => {})
      await time.advance(1000)
    }
    expect([stranger.core?.status().state, adoptions]).toEqual(['serving', 0])
  })

  it('treats a member as unavailable if only its address has passed to a cluster of another name', async () => {
    const changed: Record<string, Partial<NodeOptions>> = {}
    const { cluster, cache, time } = await openReconfigurableCluster(changed)
    const stray = cluster.nodes[0] as TestNode
    // The client cannot learn of a failover, and has no relay.
    cluster.killNode(stray)
    for (const { nodeId } of cluster.nodes.slice(1)) cluster.network.cut(nodeId, 'app')
    cluster.network.reset('app', 'node-2')
    cluster.network.reset('app', 'node-3')
    changed[stray.nodeId] = {
      clusterName: 'staging',
      nodes: [{ nodeId: stray.nodeId, address: stray.address, zone: '' }],
      replicationFactor: 1,
    }
    cluster.startNode(stray, { disk: 'empty' })
    const codes = new Set<string>()
    for (let i = 0; i < 100; i++) {
      cache.get(`k${i}`).catch((error) => codes.add(error.code))
      await time.advance(50)
    }
    expect(codes).toContain('UNAVAILABLE')
    expect(codes).not.toContain('WRONG_CLUSTER')
  })

  it('treats a member as unavailable if its address passed to another cluster while it was reached elsewhere', async () => {
    const cluster = await createTestCluster()
    const staging = await createTestCluster({ nodes: 1, site: 'staging', beside: cluster })
    for (const one of [cluster, staging]) onTestFinished(() => one.close())
    const [first, second] = cluster.nodes as [TestNode, TestNode]
    const routes: Record<string, string> = { 'forwarded:7401': first.address }
    cluster.network.resolve = (from, address) => (from === 'app' && routes[address]) || address
    // While a node is relayed, the client keeps a link to each address that it was given.
    cluster.network.cut('app', 'node-3')
    const cache = await cluster.connect({ nodes: ['forwarded:7401', second.address, first.address], ...LONG })
    const keys = Array.from({ length: 50 }, (_, i) => `k${i}`)
    const errors: string[] = []
    const readFor = async (durationMs: number): Promise<void> => {
      for (let ms = 0; ms < durationMs; ms += 10) {
        cache.mget(keys).catch((error) => errors.push(error.message))
        await cluster.time.advance(10)
      }
    }
    routes[first.address] = (staging.nodes[0] as TestNode).address
    cluster.network.reset('app', 'node-1')
    await readFor(3000)
    routes['forwarded:7401'] = second.address
    cluster.network.reset('app', 'node-1')
    await readFor(3000)
    await cluster.run(cache.mget(keys))
    expect(errors).toEqual([])
  })

  it.runIf(isFull)(
    'does not switch while the old cluster still runs, even if a node of another cluster answers first',
    async () => {
      const changed: Record<string, Partial<NodeOptions>> = {}
      const { cluster, cache, run, time } = await openReconfigurableCluster(changed)
      let adoptions = 0
      cache.on('newCluster', () => adoptions++)
      await run(cache.set('k', 1))
      const stray = cluster.nodes[0] as TestNode
      changed[stray.nodeId] = {
        nodes: [{ nodeId: stray.nodeId, address: stray.address, zone: '' }],
        replicationFactor: 1,
      }
      cluster.killNode(stray)
      for (const { nodeId } of cluster.nodes) cluster.network.cut(nodeId, stray.nodeId)
      cluster.startNode(stray, { disk: 'empty' })
      await time.advance(15_000)
      expect(stray.core?.status().state).toBe('serving')
      expect(await run(cache.get('k'))).toBe(1)
      for (const { nodeId } of cluster.nodes) {
        cluster.network.cut('app', nodeId)
        cluster.network.reset('app', nodeId)
      }
      await time.advance(20_000)
      // Make the original cluster's nodes reachable again as soon as the node of the other cluster has answered.
      cluster.network.onDelivery = (from, to) => {
        if (from === stray.nodeId && to === 'app')
          for (const { nodeId } of cluster.nodes) cluster.network.heal('app', nodeId)
      }
      cluster.network.heal('app', stray.nodeId)
      await time.advance(10_000)
      expect([await run(cache.get('k')), adoptions]).toEqual([1, 0])
    },
  )

  it('sends a pending write to the new cluster only if the old cluster cannot have applied it', async () => {
    const { cluster, cache, run, failure, time, connect } = await openOwnCluster()
    const other = await connect()
    for (const { nodeId } of cluster.nodes) cluster.network.cut(nodeId, 'app')
    const sent = cache.increment('sent', 1, LONG)
    sent.catch(() => {})
    await time.advance(10)
    expect(await run(other.get('sent'))).toBe(1)
    killAll(cluster)
    cluster.network.healAll()
    await time.advance(10)
    const unsent = cache.increment('unsent', 1, LONG)
    await replaceCluster(cluster)
    expect(await failure(sent)).toMatchObject({
      code: 'OUTCOME_UNKNOWN',
      message: expect.stringContaining('created anew'),
    })
    expect(await run(unsent)).toBe(1)
    expect(await run(cache.get('sent'))).toBeUndefined()
  })

  it.runIf(isFull)(
    'applies each write at most once under load, at whatever moment the old cluster dies',
    async () => {
      let interrupted = 0
      for (let seed = 1; seed <= 20; seed++) {
        const cluster = await createTestCluster({ seed })
        const entries = () =>
          cluster.nodes.reduce(
            (sum, { core }) => sum + (core?.dataPlane?.engine.regionStats(0).entries ?? 0),
            0,
          )
        onTestFinished(() => cluster.close())
        const cache = await cluster.connect(LONG)
        const ends = new Map<string, number | CacheError>()
        let isOver = false
        const lanes = Array.from({ length: 8 }, async (_, lane) => {
          for (let i = 0; !isOver; i++)
            ends.set(`${lane}:${i}`, await cache.increment(`${lane}:${i}`).catch(toCacheError))
        })
        await cluster.time.advance(10 + 3 * seed)
        const inOld = entries()
        await replaceCluster(cluster)
        await cluster.run(cache.get('adopted'))
        await cluster.time.advance(20)
        isOver = true
        await cluster.run(Promise.all(lanes))
        const values = await cluster.run(cache.mget(ends.keys()))
        const counts = new Map([...ends.keys()].map((key, i) => [key, values[i]]))
        expect(new Set(values), `seed ${seed}`).toEqual(new Set([undefined, 1]))
        const unknown = [...ends].filter(([, end]) => end !== 1)
        // No key may have been written to both clusters, so together they hold at most one entry per write.
        expect(inOld + entries(), `seed ${seed}`).toBeLessThanOrEqual(ends.size)
        expect(inOld + entries() + unknown.length, `seed ${seed}`).toBeGreaterThanOrEqual(ends.size)
        // Not every seed interrupts a write, because all responses may already be in flight when the cluster dies.
        if (unknown.length > 0) interrupted++
        for (const [key, end] of unknown)
          expect([end, counts.get(key)], `seed ${seed}`).toMatchObject([
            { code: 'OUTCOME_UNKNOWN' },
            undefined,
          ])
        await cluster.run(cache.close())
      }
      expect(interrupted).toBeGreaterThan(15)
    },
  )

  it('fails a conditional write whose version comes from the old cluster, even if the new entry has the same version', async () => {
    const { cluster, cache, run } = await openOwnCluster({}, { nodes: 1 })
    const written = await run(cache.set('k', 'old'))
    const read = (await run(cache.getEntry('k')))?.version ?? written
    await replaceCluster(cluster)
    const present = await run(cache.set('k', 'new'))
    expect([written, read]).toStrictEqual([present, present])
    for (const when of [{ version: written }, { version: read }, { valueVersion: read }]) {
      expect(await run(cache.set('k', 'stale', { when }))).toMatchObject({ ok: false })
      expect(await run(cache.atomic().check('k', when).delete('k').execute())).toMatchObject({ ok: false })
    }
    const when = { version: { ...present } }
    expect(await run(cache.set('k', 'newer', { when }))).toMatchObject({ ok: true })
  })

  it('empties its near cache, and then caches values from the new cluster', async () => {
    const { cluster, cache, run, connect } = await openOwnCluster({ nearCache: { maxStaleness: '1m' } })
    const kinds: string[] = []
    await run(cache.set('k', 'old'))
    await run(cache.get('k'))
    cache.on('invalidation', ({ kind }) => kinds.push(kind))
    await replaceCluster(cluster)
    await cluster.waitFor(() => kinds.includes('flush'), 3000)
    expect(await run(cache.get('k'))).toBeUndefined()
    const other = await connect()
    await run(other.set('k', 'first'))
    expect(await run(cache.get('k'))).toBe('first')
    await run(other.set('k', 'new'))
    await cluster.waitFor(() => kinds.includes('key'))
    expect(await run(cache.get('k'))).toBe('new')
  })

  it('does not store a value whose load began under the old cluster', async () => {
    const { cluster, cache, run, connect, time } = await openOwnCluster({}, { nodes: 1 })
    const loads: ((value: string) => void)[] = []
    const load = () => new Promise<string>((resolve) => loads.push(resolve))
    const first = cache.getOrSet('k', load)
    await time.advance(10)
    await replaceCluster(cluster)
    await run(cache.get('adopted'))
    const second = (await connect()).getOrSet('k', load)
    await time.advance(10)
    loads[0]?.('old')
    await run(first)
    loads[1]?.('new')
    await run(second)
    expect(await run(cache.get('k'))).toBe('new')
  })

  it('reports its locks as lost, and gets higher fencing tokens from the new cluster', async () => {
    const { cluster, cache, run } = await openOwnCluster()
    for (let i = 0; i < 20; i++) await run(cache.withLock('account', () => {}))
    const before = await run(cache.lock('account', { ttl: '30s' }))
    await replaceCluster(cluster)
    await cluster.waitFor(() => before.signal.aborted, 3000)
    expect(before.signal.reason).toMatchObject({
      code: 'LOCK_LOST',
      message: expect.stringContaining('created anew'),
    })
    const after = await run(cache.lock('account'))
    expect(after.fencingToken).toBeGreaterThan(before.fencingToken)
    await run(before.release())
    await run(after.extend())
  })

  it('notifies its subscriptions and watches of missed events, and keeps them running', async () => {
    const changed: Record<string, Partial<NodeOptions>> = {}
    const { cluster, cache, run, time, connect } = await openReconfigurableCluster(changed)
    const received: Record<string, unknown[]> = { channel: [], pattern: [], key: [], keys: [] }
    for (const [name, what] of [
      ['channel', 'news'],
      ['pattern', { pattern: 'n*' }],
    ] as const)
      await run(
        cache.subscribe(what, (message) => void received[name]?.push(message), {
          onMissed: () => void received[name]?.push('missed'),
        }),
      )
    const collect = async (name: string, watch: AsyncIterable<Change>): Promise<void> => {
      for await (const change of watch)
        received[name]?.push(change.type === 'set' ? change.value : change.type)
    }
    void collect('key', await run(cache.watch('news')))
    void collect('keys', await run(cache.watch({ pattern: 'n*' })))
    const announce = async (text: string): Promise<void> => {
      const other = await connect()
      await run(Promise.all([other.publish('news', text), other.set('news', text)]))
      await time.advance(100)
    }
    await announce('before')
    const counts = sized([3], [8, 3])
    for (const partitionCount of counts) {
      changed['all'] = { partitionCount }
      await replaceCluster(cluster)
      await time.advance(5000)
      await announce(`with ${partitionCount}`)
    }
    for (const [name, all] of Object.entries(received))
      expect(
        all.filter((one, i) => one !== 'missed' || all[i - 1] !== one),
        name,
      ).toEqual(['before', ...counts.flatMap((count) => ['missed', `with ${count}`])])
  })

  it('reports DATA_LOSS for its unflushed write-behind writes, and can write the same rows again', async () => {
    const { cluster, cache, run } = await openOwnCluster(
      {},
      { regions: [{}, { name: 'carts', write: 'behind' }] },
    )
    const store = memoryStore<number>()
    const carts = cache.region('carts', { store, flushInterval: '1h' })
    const codes: string[] = []
    carts.on('storeError', ({ error }) => codes.push(error.code))
    for (let i = 1; i <= 5; i++) await run(carts.set('cart', i))
    await run(carts.flush())
    await run(carts.set('cart', 6))
    await replaceCluster(cluster)
    expect(await run(carts.get('cart'))).toBe(5)
    expect(codes).toEqual(['DATA_LOSS'])
    await run(carts.set('cart', 7))
    await run(carts.flush())
    expect(store.rows.get('cart')).toBe(7)
  })
})
