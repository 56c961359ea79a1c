/**
 * Scripted fault scenarios for near caches. A cached value is never outdated by more than `maxStaleness`, whatever
 * happens to nodes, streams and the client.
 */

import type { Cache } from '../../../src/client/cache.ts'
import type { NearCacheOptions } from '../../../src/client/near-caches/near-options.ts'
import { createTestCluster, type TestCluster, type TestNode } from '../../../src/testing/test-cluster.ts'
import type { Schedule } from './schedule.ts'

interface Bench {
  readonly cluster: TestCluster
  /** The client that has the near cache. */
  readonly near: Cache
  readonly other: Cache
}

function near(
  what: string,
  rules: Schedule['rules'],
  nearCache: NearCacheOptions,
  act: (bench: Bench) => Promise<string | undefined>,
): Schedule {
  return {
    what,
    rules,
    run: async (brokenRules) => {
      const cluster = await createTestCluster({
        nodes: 3,
        seed: 1,
        node: { partitionCount: 1 },
        regions: [{}, { name: 'coherent', coherent: true }],
        ...(brokenRules === undefined ? {} : { brokenRules }),
      })
      try {
        const cache = await cluster.connect({ nearCache })
        return await act({ cluster, near: cache, other: await cluster.connect({}, 'other') })
      } finally {
        cluster.close()
      }
    },
  }
}

function primaryOf({ nodes }: TestCluster): TestNode {
  const isPrimary = ({ core }: TestNode): boolean => (core?.dataPlane?.replicator.primaries.length ?? 0) > 0
  const primary = nodes.find(isPrimary)
  if (primary === undefined) throw new Error('no node is primary')
  return primary
}

function handOver(cluster: TestCluster): void {
  const { control, dataPlane } = primaryOf(cluster).core ?? {}
  if (dataPlane?.replicator.movePrimary(0, ((control?.self ?? 0) + 1) % 3) !== true)
    throw new Error('no move')
}

/**
 * Ways to change the key `k`, which has the tag `t`. With each of them, the node notifies clients about the whole
 * partition instead of the single key.
 */
const WHOLE_PARTITION: Record<string, (cache: Cache, cluster: TestCluster) => Promise<unknown>> = {
  'a clear': (cache) => cache.clear(),
  'a tag invalidation': (cache) => cache.invalidateTags('t'),
  'a handover': (cache, cluster) => {
    handOver(cluster)
    return cache.set('k', 'new')
  },
}

/**
 * Reads the key from the near cache repeatedly for `ms` milliseconds.
 * @returns the last value read
 */
async function peekFor({ cluster, near: cache }: Bench, key: string, ms: number): Promise<unknown> {
  for (let left = ms; left > 0; left -= 20) {
    cache.peek(key)
    await cluster.time.advance(20)
  }
  return cache.peek(key)
}

function harm(value: unknown): string | undefined {
  return value === undefined ? undefined : `the near cache still answers ${String(value)}`
}

export const NEAR_SCHEDULES: readonly Schedule[] = [
  near(
    'a near cache learns of a change at once',
    ['near-notes-readers', 'near-told-in-order'],
    { maxStaleness: 10_000 },
    async (bench) => {
      const { cluster, other } = bench
      await cluster.run(other.set('k', 'old'))
      await cluster.run(bench.near.get('k'))
      await cluster.run(other.set('k', 'new'))
      return harm(await peekFor(bench, 'k', 100))
    },
  ),
  near(
    'a replaced primary does not renew near cache entries',
    ['near-needs-lease'],
    { maxStaleness: 1000 },
    async (bench) => {
      const { cluster, other } = bench
      await cluster.run(other.set('k', 'old'))
      await cluster.run(bench.near.get('k'))
      const old = primaryOf(cluster)
      for (const node of cluster.nodes) {
        if (node === old) continue
        cluster.network.cut(old.nodeId, node.nodeId)
        cluster.network.cut(node.nodeId, old.nodeId)
      }
      cluster.network.cut('other', old.nodeId)
      // Let the client reach only the old primary, so that it does not learn of the new primary.
      for (const node of cluster.nodes) if (node !== old) cluster.network.cut('app', node.nodeId)
      const written = cluster.run(other.set('k', 'new', { timeout: 20_000 }))
      let isWritten = false
      void written.then(() => {
        isWritten = true
      })
      while (!isWritten) await peekFor(bench, 'k', 20)
      return harm(await peekFor(bench, 'k', 1000))
    },
  ),
  near(
    'a near cache times an entry from its request, so a delayed response does not extend staleness',
    ['near-from-send'],
    { maxStaleness: 500 },
    async (bench) => {
      const { cluster, other } = bench
      await cluster.run(other.set('k', 'old'))
      // All nodes are slow, so that the client does not repeat the read through a relay.
      for (const { nodeId } of cluster.nodes) cluster.network.delay(nodeId, 'app', 1500)
      const read = bench.near.get('k')
      await cluster.time.advance(200)
      await cluster.run(other.set('k', 'new'))
      const value = await cluster.run(read)
      return value === 'old' ? harm(bench.near.peek('k')) : `the read returned ${String(value)}`
    },
  ),
  near(
    'responses on a new stream do not renew near cache entries from an earlier stream',
    ['near-per-stream'],
    { maxStaleness: 1000 },
    async (bench) => {
      const { cluster, other } = bench
      await cluster.run(other.set('k', 'old'))
      await cluster.run(bench.near.get('k'))
      cluster.network.reset(primaryOf(cluster).nodeId, 'app')
      await cluster.run(other.set('k', 'new'))
      await cluster.time.advance(200)
      // Read another key on the new stream. Its response must not renew the entry cached through the old stream.
      await cluster.run(bench.near.get('j'))
      await peekFor(bench, 'k', 800)
      await cluster.run(bench.near.get('i'))
      return harm(await peekFor(bench, 'k', 500))
    },
  ),
  near(
    'a write removes the old value from the near cache of the writer, even after a failover',
    ['near-own-writes'],
    { maxStaleness: 60_000 },
    async ({ cluster, near: cache, other }) => {
      await cluster.run(other.set('k', 'old'))
      await cluster.run(cache.get('k'))
      // Kill the only node that knows that the client has cached the key, so that no change notification is sent.
      cluster.killNode(primaryOf(cluster))
      await cluster.run(cache.set('k', 'new', { timeout: 20_000 }))
      return harm(cache.peek('k'))
    },
  ),
  near(
    'a write waits until coherent near caches have dropped the old value',
    ['coherent-told'],
    {},
    async (bench) => {
      const { cluster, cached, others } = await coherent(bench)
      cluster.network.delay(primaryOf(cluster).nodeId, 'app', 300)
      await cluster.run(others.set('k', 'new'))
      return harm(cached.peek('k'))
    },
  ),
  near(
    'a read returns a new value only after coherent near caches have dropped the old value',
    ['coherent-shown-when-told'],
    {},
    async (bench) => {
      const { cluster, cached, others } = await coherent(bench)
      cluster.network.delay(primaryOf(cluster).nodeId, 'app', 300)
      void others.set('k', 'new')
      for (let i = 0; i < 200; i++) {
        const read = await cluster.run(others.get('k'))
        if (read === 'new') return harm(cached.peek('k'))
        await cluster.time.advance(5)
      }
      return 'the new value is not shown'
    },
  ),
  near(
    'a write waits until coherent near caches have learned of earlier writes to the same key',
    ['coherent-in-order'],
    {},
    async (bench) => {
      const { cluster, cached, others } = await coherent(bench)
      cluster.network.delay(primaryOf(cluster).nodeId, 'app', 300)
      void others.set('k', 'newer')
      await cluster.time.advance(20)
      await cluster.run(others.set('k', 'newest'))
      return harm(cached.peek('k'))
    },
  ),
  near(
    'a new primary waits until the near cache leases granted by the old primary have expired',
    ['coherent-takeover-waits'],
    {},
    async (bench) => {
      const { cluster, cached, others } = await coherent(bench)
      // Kill the primary. The other nodes notice at once, but the client may use its cached value until its lease
      // expires.
      cluster.killNode(primaryOf(cluster))
      await cluster.run(others.set('k', 'new', { timeout: 20_000 }))
      return harm(cached.peek('k'))
    },
  ),
  near(
    'code that runs after a process pause gets no outdated value from the near cache',
    ['near-reads-clock'],
    { maxStaleness: 500 },
    async ({ cluster, near: cache, other }) => {
      await cluster.run(other.set('k', 'old'))
      await cluster.run(cache.get('k'))
      cluster.clientHost('app').pause()
      await cluster.run(other.set('k', 'new'))
      await cluster.time.advance(600)
      return harm(cache.peek('k'))
    },
  ),
  near(
    'no coherent near cache receives a new value while another near cache serves the old value',
    ['coherent-no-update'],
    { mode: 'update' },
    async (bench) => {
      const { cluster, cached, others } = await coherent(bench)
      const quick = await cluster.connect({ region: 'coherent', nearCache: { mode: 'update' } }, 'quick')
      await cluster.run(quick.get('k'))
      cluster.network.delay(primaryOf(cluster).nodeId, 'app', 300)
      void others.set('k', 'new')
      await cluster.time.advance(150)
      return quick.peek('k') === 'new' ? harm(cached.peek('k')) : undefined
    },
  ),
  near(
    'a write waits for a client whose stream broke',
    ['coherent-lease-outlasts-stream'],
    {},
    async (bench) => {
      const { cluster, cached, others } = await coherent(bench)
      cluster.network.reset(primaryOf(cluster).nodeId, 'app')
      await cluster.time.advance(50)
      await cluster.run(others.set('k', 'new'))
      return harm(cached.peek('k'))
    },
  ),
  ...Object.entries(WHOLE_PARTITION).map(([what, change]) =>
    near(
      `${what} waits for a client whose stream broke`,
      ['coherent-lease-outlasts-stream'],
      {},
      async (bench) => {
        const { cluster, cached, others } = await coherent(bench, ['t'])
        cluster.network.reset(primaryOf(cluster).nodeId, 'app')
        await cluster.time.advance(50)
        await cluster.run(change(others, cluster))
        return harm(cached.peek('k'))
      },
    ),
  ),
  near(
    'a new primary does not return a new value while a coherent near cache serves the old value',
    ['coherent-takeover-waits', 'coherent-shown-when-told'],
    {},
    async (bench) => {
      const { cluster, cached, others } = await coherent(bench)
      cluster.network.cut(primaryOf(cluster).nodeId, 'app')
      void others.set('k', 'new', { timeout: 20_000 })
      await cluster.time.advance(100)
      cluster.killNode(primaryOf(cluster))
      const read = await cluster.run(others.get('k', { timeout: 20_000 }))
      return read === 'new' ? harm(cached.peek('k')) : 'the write is lost'
    },
  ),
  near(
    'a handover does not wait for near cache leases to expire',
    ['coherent-move-drops'],
    {},
    async (bench) => {
      const { cluster, cached, others } = await coherent(bench)
      // Otherwise, the client may confirm the loss of its keys before the next primary asks about leases.
      cluster.network.delay('app', primaryOf(cluster).nodeId, 50)
      const startMs = cluster.time.monotonicMs()
      handOver(cluster)
      await cluster.run(others.set('k', 'new'))
      return cluster.time.monotonicMs() - startMs > 400 ? 'writes stall' : harm(cached.peek('k'))
    },
  ),
]

/**
 * Returns both clients' handles of the coherent region, after storing the key `k` there and reading it into the first
 * client's near cache.
 */
async function coherent(
  bench: Bench,
  tags: string[] = [],
): Promise<{ cluster: TestCluster; cached: Cache; others: Cache }> {
  const { cluster } = bench
  const [cached, others] = [bench.near.region('coherent'), bench.other.region('coherent')]
  await cluster.run(others.set('k', 'old', { tags }))
  await cluster.run(cached.get('k'))
  return { cluster, cached, others }
}
