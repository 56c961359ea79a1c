import { afterEach, describe, expect, it } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import { compareVersions, type Version } from '../../../src/kernel/ids.ts'
import { sleep } from '../../../src/kernel/timing/sleep.ts'
import { createTestCluster, type TestCluster, type TestNode } from '../../../src/testing/test-cluster.ts'
import { sized } from '../../support/runner/test-size.ts'

let cluster: TestCluster

afterEach(() => cluster.close())

const WORKERS = 8
const LARGE = new Uint8Array(300_000).fill(7)

/** Runs several workers that each make calls of every kind, one after another, until `stop` is called. */
class Load {
  readonly failures: string[] = []
  readonly newest = new Map<string, { readonly version: Version; readonly value: string }>()
  increments = 0
  calls = 0
  worstMs = 0
  readonly #cache: Cache
  readonly #workers: Promise<void>[]
  #over = false

  constructor(cache: Cache) {
    this.#cache = cache
    this.#workers = Array.from({ length: WORKERS }, (_, worker) => this.#work(worker))
  }

  async stop(): Promise<void> {
    this.#over = true
    await Promise.all(this.#workers)
  }

  async #work(worker: number): Promise<void> {
    for (let i = 0; !this.#over; i++) {
      const begunMs = cluster.time.monotonicMs()
      try {
        await this.#one(worker, i)
      } catch (error) {
        this.failures.push(`call ${i % 7} of worker ${worker}: ${String(error)}`)
      }
      this.calls++
      this.worstMs = Math.max(this.worstMs, cluster.time.monotonicMs() - begunMs)
    }
  }

  async #one(worker: number, i: number): Promise<void> {
    const cache = this.#cache
    const key = `key-${worker}-${i % 20}`
    switch (i % 7) {
      case 0:
        await cache.increment('counter')
        this.increments++
        return
      case 1:
        if (worker === 0) await cache.set('large', LARGE)
        return
      case 2:
        if (worker === 1) await cache.get('large')
        return
      case 3: {
        const value = `${worker}/${i}`
        const result = await cache.mset([[key, value]])
        const version = result.get(key)
        if (version === undefined) throw new Error('no result')
        this.newest.set(key, { version, value })
        return
      }
      case 4:
        await cache.get(key, { read: 'linearizable' })
        return
      default: {
        const value = `${worker}/${i}`
        this.newest.set(key, { version: await cache.set(key, value), value })
      }
    }
  }
}

async function expectNothingLost(cache: Cache, load: Load): Promise<void> {
  expect(load.failures).toEqual([])
  expect(await cluster.run(cache.get('counter'))).toBe(load.increments)
  for (const [key, { version, value }] of load.newest) {
    const entry = await cluster.run(cache.getEntry(key))
    expect(entry?.value).toBe(value)
    expect(compareVersions(entry?.version ?? version, version)).toBe(0)
  }
}

/** Ways to make the client `other` wait. Each returns a function that ends the wait and checks its result. */
const WAITS: Record<string, (key: string, cache: Cache, other: Cache) => Promise<() => Promise<void>>> = {
  async 'a lock'(key, cache, other) {
    const held = await cache.lock(key)
    const next = other.lock(key)
    return async () => {
      await held.release()
      expect((await next).fencingToken).toBeGreaterThan(held.fencingToken)
    }
  },
  async 'a change'(key, cache, other) {
    const next = (await other.watch(key))[Symbol.asyncIterator]().next()
    return async () => {
      await cache.set(key, 1)
      expect((await next).value).toMatchObject({ type: 'set', key })
    }
  },
  async 'a load'(key, cache, other) {
    const slowly = () => sleep(cluster.time, 3000).then(() => key)
    const first = cache.getOrSet(key, slowly)
    await sleep(cluster.time, 50)
    const second = other.getOrSet(key, slowly)
    return async () => expect([await first, await second]).toEqual([key, key])
  },
}

describe('an orderly stop of a node', () => {
  it.each(sized([1], [1, 2, 3, 4]))(
    'causes clients only a short delay and no errors during a rolling restart (seed %i)',
    async (seed) => {
      cluster = await createTestCluster({ nodes: 3, seed })
      const cache = await cluster.connect({ timeout: 5000 })
      const load = new Load(cache)
      await cluster.time.advance(300)
      for (const node of cluster.nodes) {
        await cluster.run(cluster.stopNode(node))
        // The node must have exited only after other nodes had become the primaries of all its partitions.
        expect(cluster.nodes.flatMap((other) => partitionsLedBy(other, node.nodeId))).toEqual([])
        await cluster.time.advance(300)
        cluster.startNode(node)
        await cluster.waitFor(() => cluster.isServing(), 20_000)
        await cluster.waitFor(() => isWhole(), 20_000)
      }
      await cluster.run(load.stop())
      expect(load.calls).toBeGreaterThan(1000)
      expect(load.worstMs).toBeLessThan(400)
      await expectNothingLost(cache, load)
    },
  )

  it.each(Object.entries(WAITS))('is not held up by clients that wait for %s', async (_, begin) => {
    cluster = await createTestCluster({ nodes: 3, seed: 6 })
    const [cache, other] = [await cluster.connect({ timeout: 5000 }), await cluster.connect({}, 'other')]
    // Use enough keys that every node is the primary of some of them.
    const keys = Array.from({ length: 20 }, (_, i) => `awaited-${i}`)
    const ends = await cluster.run(Promise.all(keys.map((key) => begin(key, cache, other))))
    const load = new Load(cache)
    await cluster.time.advance(100)
    await cluster.run(cluster.stopNode(cluster.nodes[0] as TestNode))
    await cluster.run(load.stop())
    expect(load.worstMs).toBeLessThan(400)
    await cluster.run(Promise.all(ends.map((end) => end())))
    await expectNothingLost(cache, load)
  })

  it('still completes pending writes whose replication is delayed', async () => {
    cluster = await createTestCluster({ nodes: 3, seed: 5, node: { replicaTimeoutMs: 60_000 } })
    const cache = await cluster.connect({ timeout: 8000 })
    await cluster.run(cache.increment('counter'))
    const [first] = cluster.nodes as [TestNode]
    for (const other of cluster.nodes.slice(1)) cluster.network.cut(first.nodeId, other.nodeId)
    const writes = Array.from({ length: 40 }, (_, i) => cache.set(`key-${i}`, i))
    await cluster.time.advance(50)
    const begunMs = cluster.time.monotonicMs()
    const stopped = cluster.stopNode(first)
    await cluster.time.advance(200)
    for (const other of cluster.nodes.slice(1)) cluster.network.heal(first.nodeId, other.nodeId)
    await cluster.run(stopped)
    expect(cluster.time.monotonicMs() - begunMs).toBeLessThan(4000)
    await cluster.run(Promise.all(writes))
    for (let i = 0; i < 40; i++) expect(await cluster.run(cache.get(`key-${i}`))).toBe(i)
  })
})

/** Returns the partitions whose primary is `nodeId`, according to the topology that `node` has. */
function partitionsLedBy(node: TestNode, nodeId: string): number[] {
  const topology = node.core?.control.topology
  return (topology?.partitions ?? []).flatMap(({ primary }, partition) =>
    topology?.nodes[primary]?.nodeId === nodeId ? [partition] : [],
  )
}

/** Returns whether every partition has all three copies in sync. */
function isWhole(): boolean {
  const topology = cluster.nodes[0]?.core?.control.topology ?? cluster.nodes[1]?.core?.control.topology
  return topology?.partitions.every((partition) => partition.inSync.length === 3) === true
}
