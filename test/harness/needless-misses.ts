/**
 * Measures the misses that an event adds to a full cache. A seed draws a workload, a policy, a limit and an event. The
 * same requests then run twice: once with the event, and once with a reference that evicts no more than it must.
 */

import type { Cache } from '../../src/client/cache.ts'
import { integerBetween, SeededRandom, uniform } from '../../src/kernel/random.ts'
import { every } from '../../src/kernel/scheduler.ts'
import { sleep } from '../../src/kernel/timing/sleep.ts'
import { createTestCluster, type TestCluster, type TestNode } from '../../src/testing/test-cluster.ts'
import { adminOf } from './admin-on-cluster.ts'

type Action = (cluster: TestCluster, cache: Cache) => Promise<unknown>

interface Event {
  readonly happen: Action
  /** What the reference run does instead. By default, it does nothing. */
  readonly reference?: Action
  /** The region of the catalog, which takes a third of the cache. The event removes and replaces its entries. */
  readonly catalogRegion?: string
  /** Whether the requests pause during the event, because no node serves. */
  readonly pausesRequests?: true
  readonly nodes?: number
  readonly measuredSteps?: number
  /** With fewer requests, an entry stays through several events. */
  readonly keysPerStep?: number
}

export interface Draw {
  readonly seed: number
  /** The name of the event in EVENTS. */
  readonly event: string
  readonly policy: 'lru' | 'fifo' | 's3-fifo' | 'w-tinylfu'
  readonly limit: 'entries' | 'bytes' | 'memory'
  /** The exponent of the keys' Zipf distribution. */
  readonly skew: number
  /** The share of the requests that ask for a key only once. */
  readonly onceShare: number
  /** How the requests change over time. By default, they do not. */
  readonly course?: (typeof COURSES)[number]
}

export const COURSES = [
  'steady popularity',
  'drifting popularity',
  'entries that were popular once',
  'quiet hours',
  'a region that fills late',
] as const

const KIB = 1024
/** The number of entries that the cache holds, roughly. */
const CAPACITY = 1200
const VALUE = new Uint8Array(5 * KIB)
const WARM_STEPS = 100
const MEASURED_STEPS = 90
const KEYS_PER_STEP = 100
const STEP_MS = 250
const CATALOG = Array.from({ length: CAPACITY / 3 }, (_, at) => `old:${at}`)
const ABSENT_KEYS = Array.from({ length: 12 }, (_, at) => `absent:${at}`)
const CATALOG_TTL_MS = 2000

async function restart(cluster: TestCluster, node: TestNode, afterMs: number): Promise<void> {
  await cluster.time.advance(afterMs)
  cluster.startNode(node)
  await cluster.waitFor(() => cluster.isServing(), 30_000)
  await cluster.time.advance(3000)
}

/**
 * An event that removes the catalog and writes a new one. Its reference deletes the entries by their keys.
 * @param remove gets the region of the catalog
 */
function replacingCatalog(remove: Action, region = 'default', pauseMs = 100): Event {
  const replace =
    (action: Action): Action =>
    async (cluster, cache) => {
      const catalog = cache.region(region)
      // A node removes invalidated entries slowly only while its clients are busy.
      const reads = every(cluster.time, 5, () => void cache.mget(ABSENT_KEYS).catch(() => {}))
      await cluster.time.advance(pauseMs)
      await cluster.run(action(cluster, catalog))
      await cluster.run(catalog.mset(CATALOG.map((key) => [`new:${key}`, VALUE] as const)))
      reads.cancel()
    }
  return {
    catalogRegion: region,
    happen: replace(remove),
    reference: replace((_, cache) => cache.mdelete(CATALOG)),
  }
}

function rollingRestarts(count: number): Event {
  return {
    async happen(cluster) {
      for (const node of Array.from({ length: count }, () => cluster.nodes).flat()) {
        await cluster.run(cluster.stopNode(node))
        await restart(cluster, node, 500)
      }
    },
  }
}

export const EVENTS: Readonly<Record<string, Event>> = {
  'a rolling restart': rollingRestarts(1),
  'repeated restarts': { ...rollingRestarts(9), measuredSteps: 5 * MEASURED_STEPS, keysPerStep: 25 },
  'a crash': {
    async happen(cluster) {
      const node = cluster.nodes[1] as TestNode
      cluster.killNode(node)
      await restart(cluster, node, 5000)
    },
  },
  'a join': { happen: (cluster) => restart(cluster, cluster.addNode(), 0) },
  'a decommission': {
    nodes: 4,
    happen: (cluster) => cluster.run(adminOf(cluster).decommissionNode('node-4', { wait: true })),
  },
  'a failover and failback': {
    async happen(cluster) {
      await cluster.run(adminOf(cluster).failoverNode('node-2', 'node-3'))
      await cluster.time.advance(3000)
      await cluster.run(adminOf(cluster).failbackNode('node-2'))
    },
  },
  'a warm start': {
    pausesRequests: true,
    async happen(cluster) {
      await cluster.run(Promise.all(cluster.nodes.map((node) => cluster.stopNode(node))))
      for (const node of cluster.nodes) cluster.startNode(node)
      await cluster.waitFor(() => cluster.isServing(), 30_000)
    },
  },
  'an invalidation by tag': replacingCatalog((_, cache) => cache.invalidateTags('catalog')),
  'an invalidation by pattern': replacingCatalog((_, cache) => cache.invalidate('pattern', 'old:*')),
  'a clear': replacingCatalog((_, cache) => cache.clear(), 'catalog'),
  'an expiry': replacingCatalog(async () => {}, 'default', CATALOG_TTL_MS),
}

/** @param event the event, which is drawn too if it is left out */
export function drawOf(seed: number, event?: string): Draw {
  const random = new SeededRandom(seed)
  const pick = <const T>(items: readonly T[]): T => items[integerBetween(random, 0, items.length - 1)] as T
  event ??= pick(Object.keys(EVENTS))
  // A cluster that loses a node loses its memory, and has to evict. A clear frees only memory for another region.
  const budgets = event === 'a clear' ? [] : (['entries', 'bytes'] as const)
  const limits = [...budgets, ...(event === 'a decommission' ? [] : (['memory'] as const))]
  const policy = pick(['lru', 'lru', 'fifo', 's3-fifo', 'w-tinylfu'])
  return {
    seed,
    event,
    policy,
    limit: pick(limits),
    skew: pick([0.7, 0.9, 1.1]),
    onceShare: pick([0.05, 0.2]),
  }
}

/** Returns the misses that the event adds, as a share of the entries in the cache or of the misses without it. */
export async function addedMissShare(draw: Draw, of: 'entries' | 'misses' = 'entries'): Promise<number> {
  const event = EVENTS[draw.event] as Event
  const reference = await replay(draw, event, event.reference)
  const disturbed = await replay(draw, event, event.happen)
  return (disturbed.misses - reference.misses) / reference[of]
}

async function replay(draw: Draw, event: Event, action: Action | undefined) {
  const { seed, policy, limit } = draw
  const snapshots = { intervalMs: 600_000, onStop: true, keepFulls: 1, bytesPerSecond: 0 }
  const cluster = await createTestCluster({
    seed,
    nodes: event.nodes ?? 3,
    regions: [
      { name: 'catalog' },
      {
        name: 'default',
        policy,
        ...(limit === 'entries' && { maxEntries: CAPACITY }),
        ...(limit === 'bytes' && { sizeBytes: CAPACITY * VALUE.length }),
      },
    ],
    node: {
      // A partition removes a few invalidated entries at once, so the catalog gets fewer partitions.
      partitionCount: event.catalogRegion ? 6 : 12,
      // A clear of these few entries then takes several steps, as that of a large region does.
      clearedPerTurn: 16,
      ...(event.pausesRequests && { snapshots }),
      ...(limit === 'memory' && { memoryLimitBytes: 14 * KIB * KIB, backlogBytes: KIB * KIB }),
    },
  })
  try {
    const cache = await cluster.connect({ timeout: '20s', compression: false })
    const nextKey = workloadOf(draw)
    let keysPerStep = KEYS_PER_STEP
    const step = async (): Promise<number> => {
      const keys = [...new Set(Array.from({ length: keysPerStep }, nextKey))]
      const [values] = await Promise.all([cache.mget(keys), sleep(cluster.time, STEP_MS)])
      const missed = keys.filter((_, at) => values[at] === undefined)
      await cache.mset(missed.map((key) => [key, VALUE] as const))
      return missed.length
    }
    const steps = async (count: number): Promise<number> => {
      let misses = 0
      for (let left = count; left > 0; left--) misses += await step()
      return misses
    }
    const fillsLate = draw.course === 'a region that fills late'
    await cluster.run(steps(fillsLate ? WARM_STEPS / 10 : WARM_STEPS))
    const { entries, evictions } = await cluster.run(cache.stats())
    if (evictions === 0 && !fillsLate) throw new Error('the workload has not filled the cache')
    if (draw.course === 'quiet hours') {
      // The pause is long compared with the seconds that an entry stays, and the event also happens within it.
      await cluster.time.advance(60_000)
      await action?.(cluster, cache)
    }
    keysPerStep = event.keysPerStep ?? KEYS_PER_STEP
    const options = { tags: ['catalog'], ...(draw.event === 'an expiry' && { ttl: CATALOG_TTL_MS }) }
    if (event.catalogRegion)
      await cluster.run(
        cache.region(event.catalogRegion).mset(
          CATALOG.map((key) => [key, VALUE] as const),
          options,
        ),
      )
    if (event.pausesRequests) await action?.(cluster, cache)
    const requests = steps(event.measuredSteps ?? MEASURED_STEPS)
    if (!event.pausesRequests) await action?.(cluster, cache)
    return { entries, misses: await cluster.time.until(requests, 600_000) }
  } finally {
    cluster.close()
  }
}

/** Returns a function that draws the next key. The popular keys are far more than the cache holds. */
function workloadOf({ seed, skew, onceShare, course }: Draw): () => string {
  const random = new SeededRandom(seed)
  const span = (10 * CAPACITY) ** (1 - skew) - 1
  let count = 0
  return () => {
    count++
    if (uniform(random) < onceShare) return `once:${count}`
    // Every 20th request brings a new key, and the interest in a key fades with its age.
    if (course === 'drifting popularity')
      return `key:${Math.floor(count / 20 + 0.4 * CAPACITY * Math.log(1 - uniform(random)))}`
    const isOver = course === 'entries that were popular once' && count > WARM_STEPS * KEYS_PER_STEP
    return `${isOver ? 'next' : 'key'}:${Math.floor((1 + span * uniform(random)) ** (1 / (1 - skew)))}`
  }
}
