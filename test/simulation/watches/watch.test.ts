/**
 * Tests watches on a cluster whose nodes fail. A watch must either deliver every committed change, or report that
 * changes were missed.
 */

import { afterEach, expect, it } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import type { Change, Watch } from '../../../src/client/watches/watch.ts'
import { integerBetween, SeededRandom } from '../../../src/kernel/random.ts'
import { createTestCluster, type TestCluster, type TestNode } from '../../../src/testing/test-cluster.ts'
import { sized } from '../../support/runner/test-size.ts'
import { partitionOfKey } from '../harness/partition-history.ts'

let cluster: TestCluster
afterEach(() => cluster.close())

const KEYS = Array.from({ length: 12 }, (_, i) => `key-${i}`)

interface Seen {
  readonly values: Map<string, unknown[]>
  missed: number
}

/** Records the changes of a watch in `seen` until the watch ends. */
async function follow(watch: Watch, seen: Seen): Promise<void> {
  for await (const change of watch as AsyncIterable<Change>) {
    if (change.type === 'missed') seen.missed++
    else if (change.type === 'set')
      seen.values.set(change.key, [...(seen.values.get(change.key) ?? []), change.value])
  }
}

/**
 * Writes the numbers from 0 to `count` − 1 to each key.
 * @returns the acknowledged numbers of each key
 */
async function write(cache: Cache, count: number): Promise<Map<string, number[]>> {
  const written = new Map<string, number[]>()
  for (let n = 0; n < count; n++) {
    await Promise.all(
      KEYS.map(async (key) => {
        try {
          await cache.set(key, n)
          written.set(key, [...(written.get(key) ?? []), n])
        } catch {
          // The outcome of a failed write is unknown, so it is not recorded.
        }
      }),
    )
  }
  return written
}

it("a resumed watch reports missed changes if they are no longer in the nodes' replication backlog", async () => {
  cluster = await createTestCluster({ nodes: 3, seed: 1, node: { backlogBytes: 64 * 1024 } })
  const cache = await cluster.connect({ timeout: 5000 })
  const first = await cluster.run(cache.watch({ pattern: 'key-*' }))
  const { cursor } = first
  await cluster.run(first.close())
  await cluster.run(write(cache, 20))
  const random = new SeededRandom(1)
  const noise = (): Buffer => Buffer.from(Array.from({ length: 4000 }, () => random.uint32()))
  for (let n = 0; n < 200; n++) await cluster.run(cache.set(`other-${n}`, noise()))
  const seen: Seen = { values: new Map(), missed: 0 }
  void follow(await cluster.run(cache.watch({ pattern: 'key-*' }, { from: cursor })), seen)
  await cluster.run(write(cache, 5))
  await cluster.time.advance(100)
  expect(seen.missed).toBeGreaterThan(0)
  for (const key of KEYS) expect(seen.values.get(key)?.slice(-5)).toEqual([0, 1, 2, 3, 4])
})

const SEEDS_AND_COPIES = [
  [1, 3],
  [5, 2],
  [2, 3],
  [3, 3],
  [4, 3],
  [6, 2],
] as const

it.each(SEEDS_AND_COPIES.slice(0, sized(1, 6)))(
  'a watch misses no change across failovers and when resumed from a cursor (seed %i, %i replicas)',
  async (seed, replicationFactor) => {
    const random = new SeededRandom(seed)
    cluster = await createTestCluster({ nodes: 3, seed, node: { replicationFactor } })
    const cache = await cluster.connect({ timeout: 5000 })
    const watcher = await cluster.connect({ timeout: 5000 }, 'watcher')
    const seen: Seen = { values: new Map(), missed: 0 }
    let watch = await cluster.run(watcher.watch({ pattern: 'key-*' }))
    void follow(watch, seen)
    for (let round = 0; round < 4; round++) {
      const node = cluster.nodes[integerBetween(random, 0, 2)] as TestNode
      const writing = write(cache, 30)
      await cluster.time.advance(integerBetween(random, 0, 40))
      if (round % 2 === 0) cluster.killNode(node)
      const written = await cluster.run(writing)
      // Resume from the cursor with a new watch, as another process would.
      if (round % 2 === 1) {
        const { cursor } = watch
        await cluster.run(watch.close())
        watch = await cluster.run(watcher.watch({ pattern: 'key-*' }, { from: cursor }))
        void follow(watch, seen)
      }
      await cluster.time.advance(3000)
      for (const key of KEYS) {
        const delivered = seen.values.get(key) ?? []
        const acknowledged = written.get(key) ?? []
        // Compare only the acknowledged writes. The watch may also deliver writes that took effect but whose responses
        // were lost.
        expect(delivered.filter((n) => acknowledged.includes(n as number))).toEqual(acknowledged)
        seen.values.delete(key)
      }
      if (round % 2 === 0) {
        await cluster.startNode(node)
        await cluster.time.advance(10_000)
      }
    }
    expect(seen.missed).toBe(0)
    expect(watch.closed).toBe(false)
  },
)

it('a watch can resume after a failover from a cursor that was saved before the failover', async () => {
  cluster = await createTestCluster({ nodes: 3, seed: 2 })
  const cache = await cluster.connect({ timeout: 5000 })
  const first = await cluster.run(cache.watch({ pattern: 'key-*' }))
  await cluster.run(first.close())
  await cluster.run(write(cache, 3))
  cluster.killNode(cluster.nodes[0] as TestNode)
  await cluster.run(write(cache, 2))
  const seen: Seen = { values: new Map(), missed: 0 }
  void follow(await cluster.run(cache.watch({ pattern: 'key-*' }, { from: first.cursor })), seen)
  await cluster.time.advance(1000)
  expect(seen).toEqual({ missed: 0, values: new Map(KEYS.map((key) => [key, [0, 1, 2, 0, 1]])) })
})

it('when a partition loses most of its replicas, only watches that were already open report missed changes', async () => {
  cluster = await createTestCluster({ nodes: 5, seed: 2 })
  const cache = await cluster.connect({ timeout: 5000 })
  const early = new Map(KEYS.map((key): [string, Seen] => [key, { values: new Map(), missed: 0 }]))
  const late: Seen = { values: new Map(), missed: 0 }
  await cluster.run(write(cache, 1))
  for (const [key, seen] of early) void follow(await cluster.run(cache.watch(key)), seen)
  for (const node of cluster.nodes.slice(0, 2)) cluster.killNode(node)
  await cluster.time.advance(30_000)
  const partitions = cluster.nodes[2]?.core?.dataPlane?.replicator.topology?.partitions ?? []
  const recovered = KEYS.filter(
    (key) => partitions[partitionOfKey(key, partitions.length)]?.recoveredAt !== 0,
  )
  expect(recovered).not.toEqual([])
  expect(KEYS.filter((key) => early.get(key)?.missed !== 0)).toEqual(recovered)
  void follow(await cluster.run(cache.watch({ pattern: 'key-*' })), late)
  await cluster.run(write(cache, 2))
  await cluster.time.advance(1000)
  expect(late).toEqual({ missed: 0, values: new Map(KEYS.map((key) => [key, [0, 1]])) })
})
