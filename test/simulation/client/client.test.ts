import { afterEach, describe, expect, it } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import { CacheError } from '../../../src/kernel/errors.ts'
import { createTestCluster, type TestCluster, type TestNode } from '../../../src/testing/test-cluster.ts'

let cluster: TestCluster

afterEach(() => cluster.close())

async function connected(seed: number): Promise<Cache<unknown>> {
  cluster = await createTestCluster({ nodes: 3, seed })
  return cluster.connect()
}

async function outcome(promise: Promise<unknown>): Promise<string> {
  try {
    await cluster.run(promise)
    return 'ok'
  } catch (error) {
    return error instanceof CacheError ? error.code : String(error)
  }
}

const keys = Array.from({ length: 40 }, (_, i) => `key-${i}`)

describe('the real client on a simulated cluster', () => {
  it('writes, reads, counts, scans and clears', async () => {
    const cache = await connected(1)
    const versions = await cluster.run(cache.mset(keys.map((key, i) => [key, { i }] as const)))
    expect([...versions.values()].every((version) => !(version instanceof CacheError))).toBe(true)
    expect(await cluster.run(cache.mget([...keys, 'none']))).toEqual([
      ...keys.map((_, i) => ({ i })),
      undefined,
    ])
    expect(await cluster.run(cache.increment('n', 5))).toBe(5)
    const seen: string[] = []
    const scan = (async (): Promise<void> => {
      for await (const key of cache.scan('key-*')) seen.push(key)
    })()
    await cluster.run(scan)
    expect(seen.sort()).toEqual([...keys].sort())
    await cluster.run(cache.clear())
    expect(await cluster.run(cache.get('key-1'))).toBeUndefined()
  })

  it('stores large values on every replica', async () => {
    const cache = await connected(2)
    const value = Uint8Array.from({ length: 3_000_000 }, (_, i) => (i * 7919) >>> 3)
    await cluster.run(cache.set('large', value))
    const read = (await cluster.run(cache.get('large'))) as Uint8Array
    expect(Buffer.compare(read, value)).toBe(0)
    await cluster.time.advance(1000)
    const holders = cluster.nodes.filter((node) => (node.core?.status().entries ?? 0) > 0)
    expect(holders).toHaveLength(3)
  })

  it('returns the existing entry when a conditional write fails, even if the entry is large', async () => {
    await connected(8)
    const cache = await cluster.connect({ compression: false }, 'other')
    const value = Uint8Array.from({ length: 300_000 }, (_, i) => (i * 7919) >>> 3)
    const version = await cluster.run(cache.set('large', value, { tags: ['t'] }))
    const refused = await cluster.run(cache.set('large', 1, { when: 'absent' }))
    if (refused.ok) throw new Error('the condition held')
    expect(refused.current).toMatchObject({ version, tags: ['t'] })
    expect(Buffer.compare(refused.current?.value as Uint8Array, value)).toBe(0)
    const other = { when: { version: { ...version, sequence: version.sequence + 100 } } }
    expect(await cluster.run(cache.delete('large', other))).toBe(false)
    expect(await cluster.run(cache.delete('large', { when: { version } }))).toBe(true)
  })

  it('can still write a large value after many aborted writes of large values', async () => {
    await connected(10)
    const cache = await cluster.connect({ compression: false }, 'other')
    const value = new Uint8Array(2_000_000).fill(5)
    await cluster.run(cache.set('large', value))
    for (let round = 0; round < 50; round++) {
      const controller = new AbortController()
      const given = outcome(cache.set('large', value, { signal: controller.signal }))
      await cluster.time.advance(round % 3)
      controller.abort()
      expect(await given).toMatch(/ABORTED|OUTCOME_UNKNOWN/)
    }
    await cluster.run(cache.set('large', value))
    await cluster.time.advance(1000)
    for (const { core } of cluster.nodes) expect(core?.dataPlane?.uploadRoom.heldBytes).toBe(0)
  })

  it('stops the work on the nodes when a call is aborted', async () => {
    await connected(11)
    const cache = await cluster.connect({ compression: false }, 'other')
    await cluster.run(cache.mset(keys.map((key) => [key, 1] as const)))
    // Cutting the links between the nodes silences the followers, so writes of large values keep waiting for a quorum.
    const names = cluster.nodes.map((node) => node.nodeId)
    const cut = (heal: boolean): void => {
      for (const from of names)
        for (const to of names)
          if (from !== to) heal ? cluster.network.heal(from, to) : cluster.network.cut(from, to)
    }
    cut(false)
    const controller = new AbortController()
    const writes = keys
      .slice(0, 9)
      .map((key) => outcome(cache.set(key, new Uint8Array(1_100_000), { signal: controller.signal })))
    const reads = keys.map((key) => outcome(cache.get(key, { signal: controller.signal })))
    await cluster.time.advance(300)
    controller.abort()
    for (const ended of await Promise.all(writes)) expect(ended).toMatch(/ABORTED|OUTCOME_UNKNOWN/)
    // The first nine reads are aborted too, because a read waits for the earlier write of its key.
    expect(await Promise.all(reads)).toEqual(keys.map((_, i) => (i < 9 ? 'ABORTED' : 'ok')))
    await cluster.time.advance(200)
    cut(true)
    await cluster.time.advance(3000)
    // None of the aborted writes took effect, and no node still holds their values.
    expect(await cluster.run(cache.mget(keys))).toEqual(keys.map(() => 1))
    for (const { core } of cluster.nodes) {
      expect(core?.dataPlane?.uploadRoom.heldBytes).toBe(0)
      expect(core?.dataPlane?.engine.stats.largeBytes).toBe(0)
    }
  })

  it('keeps writing with a quorum when a node is dead', async () => {
    const cache = await connected(3)
    cluster.killNode(cluster.nodes[2] as TestNode)
    const outcomes = await Promise.all(keys.map((key) => outcome(cache.set(key, 1))))
    expect(new Set(outcomes)).toEqual(new Set(['ok']))
    expect(await cluster.run(cache.mget(keys, { read: 'linearizable' }))).toEqual(keys.map(() => 1))
  })

  it("waits for the new primary within the call's timeout when a primary dies", async () => {
    const cache = await connected(4)
    await cluster.run(cache.mset(keys.map((key) => [key, 1] as const)))
    cluster.killNode(cluster.nodes[0] as TestNode)
    const startedMs = cluster.time.monotonicMs()
    const outcomes = await Promise.all(keys.map((key) => outcome(cache.get(key))))
    expect(new Set(outcomes)).toEqual(new Set(['ok']))
    expect(cluster.time.monotonicMs() - startedMs).toBeLessThan(1000)
    expect(await cluster.run(cache.mget(keys))).toEqual(keys.map(() => 1))
  })

  it.each([0, 1, 2])(
    'delays writes by less than half the default timeout when node %i is killed and restarted',
    async (at) => {
      const cache = await connected(10 + at)
      const { time } = cluster
      const node = cluster.nodes[at] as TestNode
      const { primaries } = node.core?.status() ?? {}
      const events: string[] = []
      for (const event of ['connected', 'degraded', 'disconnected'] as const)
        cache.on(event, () => events.push(event))
      const failures: unknown[] = []
      let longestMs = 0
      let isOver = false
      const write = async (writer: number): Promise<void> => {
        for (let i = 0; !isOver; i++) {
          const startedMs = time.monotonicMs()
          await cache.set(`${writer}:${i % 50}`, i).catch((error: unknown) => failures.push(error))
          longestMs = Math.max(longestMs, time.monotonicMs() - startedMs)
          await new Promise<void>((resolve) => time.after(20, resolve))
        }
      }
      const writers = Promise.all([0, 1, 2, 3].map(write))
      await time.advance(100)
      cluster.killNode(node)
      await cluster.waitFor(() => cache.status === 'degraded')
      cluster.startNode(node)
      await cluster.waitFor(() => node.core?.status().primaries === primaries)
      await time.advance(100)
      isOver = true
      await cluster.run(writers)
      expect(primaries).toBeGreaterThan(0)
      expect(failures).toEqual([])
      expect(longestMs).toBeLessThan(1000)
      expect(events).toEqual(['degraded', 'connected'])
    },
  )

  it('reads all entries in every read mode after a node was killed and restarted', async () => {
    const cache = await connected(9)
    await cluster.run(cache.mset(keys.map((key) => [key, 1] as const)))
    const node = cluster.nodes[0] as TestNode
    cluster.killNode(node)
    await cluster.time.advance(1000)
    cluster.startNode(node)
    await cluster.time.advance(4000)
    expect(node.core?.status().backups).toBeGreaterThan(0)
    for (const read of ['primary', 'replica', 'nearest', 'linearizable'] as const) {
      for (let round = 0; round < 3; round++)
        expect(await cluster.run(cache.mget(keys, { read }))).toEqual(keys.map(() => 1))
    }
  })

  it('applies a write exactly once, however often its connection breaks', async () => {
    const cache = await connected(5)
    for (let round = 0; round < 30; round++) {
      const counted = cache.increment('counter', 1, { timeout: 5000 })
      for (const node of cluster.nodes)
        cluster.time.after(round % 4, () => cluster.network.reset('app', node.nodeId))
      expect(await cluster.run(counted)).toBe(round + 1)
    }
  })

  it('keeps working after all nodes are killed at once and restart without their entries', async () => {
    const cache = await connected(6)
    await cluster.run(cache.set('a', 1))
    for (const node of cluster.nodes) cluster.killNode(node)
    for (const node of cluster.nodes) cluster.startNode(node)
    await cluster.waitFor(() => cluster.isServing())
    await cluster.time.advance(10_000)
    expect(await cluster.run(cache.get('a'))).toBeUndefined()
    expect(await outcome(cache.set('a', 2))).toBe('ok')
  })

  it('keeps working with the new cluster after all nodes lost their disks', async () => {
    const cache = await connected(6)
    await cluster.run(cache.set('a', 1))
    for (const node of cluster.nodes) cluster.killNode(node)
    for (const node of cluster.nodes) cluster.startNode(node, { disk: 'empty' })
    await cluster.waitFor(() => cluster.isServing())
    expect(await cluster.run(cache.get('a'))).toBeUndefined()
    expect(await outcome(cache.set('a', 2))).toBe('ok')
  })

  it('fails a write without storing anything if the partition has lost a majority of its replicas', async () => {
    cluster = await createTestCluster({ nodes: 3, seed: 7 })
    // Retries are disabled, so the application receives the errors of the nodes directly.
    const cache = await cluster.connect({ retry: () => false })
    cluster.killNode(cluster.nodes[1] as TestNode)
    cluster.killNode(cluster.nodes[2] as TestNode)
    await cluster.time.advance(3000)
    const outcomes = await Promise.all(keys.map((key) => outcome(cache.set(key, 1))))
    for (const one of outcomes) expect(one).toMatch(/^(NOT_ENOUGH_REPLICAS|UNAVAILABLE|TIMEOUT)$/)
    expect(cluster.nodes[0]?.core?.status().entries).toBe(0)
  })

  it('stops retrying a write at its deadline if the partition has lost a majority of its replicas', async () => {
    const cache = await connected(7)
    cluster.killNode(cluster.nodes[1] as TestNode)
    cluster.killNode(cluster.nodes[2] as TestNode)
    await cluster.time.advance(3000)
    const outcomes = await Promise.all(keys.map((key) => outcome(cache.set(key, 1))))
    // A call whose last attempt was still in flight at the deadline fails with OUTCOME_UNKNOWN.
    for (const one of outcomes)
      expect(one).toMatch(/^(NOT_ENOUGH_REPLICAS|UNAVAILABLE|TIMEOUT|OUTCOME_UNKNOWN)$/)
    expect(outcomes.filter((one) => one === 'OUTCOME_UNKNOWN').length).toBeLessThan(keys.length / 4)
    expect(cluster.nodes[0]?.core?.status().entries).toBe(0)
  })
})
