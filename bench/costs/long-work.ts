/** The scenarios of the table of costs in which nodes work for a while without a call, or for a single call. */

import type { TestNode, TestRegion } from '../../src/testing/index.ts'
import { anyKey, inBatches, inTurn, keysOf, times, type Work, type World, write } from './scenario.ts'

const ENTRIES = 3000
const KEYS = keysOf('key', ENTRIES)
const SNAPSHOTS = { snapshots: { intervalMs: 2000, onStop: true, keepFulls: 2, bytesPerSecond: 0 } }

function coreOf({ cluster }: World): NonNullable<TestNode['core']> {
  return cluster.nodes[0]?.core as NonNullable<TestNode['core']>
}

/** Waits until a node holds ENTRIES fewer entries than now. */
function untilRemoved(world: World): Promise<void> {
  const wanted = coreOf(world).status().entries - ENTRIES
  return world.until(() => coreOf(world).status().entries <= wanted)
}

/** Returns work that removes the entries of the region, and ends once their memory is free. */
function removing(remove: (world: World) => Promise<unknown>, more: Omit<Work, 'run'> = {}): Work {
  return { ...more, run: (world) => Promise.all([untilRemoved(world), remove(world)]) }
}

function saveOneChange({ cache, nextSnapshots }: World): Promise<void> {
  return cache.increment('changes').then(nextSnapshots)
}

async function runJob(world: World, kind: string, spec: object): Promise<void> {
  const { jobs } = coreOf(world)
  const { outcome } = await jobs.whenEnded(
    await jobs.run({ job: kind, work: { kind, spec, timeLimitMs: 60_000 } }),
  )
  if (outcome !== 'done') throw new Error(`the job ${kind} has ${outcome}`)
}

/** Waits until all nodes serve and are primaries, and every partition has its three copies. */
function untilSettled({ cluster, until }: World): Promise<void> {
  const isSettled = ({ core }: TestNode): boolean => {
    const { primaries = 0, laggingReplicas } = core?.status() ?? {}
    const partitions = core?.control.topology?.partitions ?? []
    return (
      primaries > 0 &&
      laggingReplicas === 0 &&
      partitions.every(({ inSync, learners }) => inSync.length === 3 && learners.length === 0)
    )
  }
  return until(() => cluster.isServing() && cluster.nodes.every(isSettled))
}

/** Returns work that new entries follow. On full nodes, the remaining hits then show which entries were evicted. */
function disturbing(disturb: (world: World) => Promise<unknown>, more: Omit<Work, 'run'> = {}): Work {
  return {
    ...more,
    async run(world) {
      await disturb(world)
      await write(world.cache, keysOf('new', 1000), {}, new Uint8Array(1000))
    },
  }
}

const WORK: Readonly<Record<string, Work>> = {
  'idle cluster': { prepare: ({ wait }) => wait(5000), run: ({ wait }) => wait(5000) },
  scan: { run: ({ cache }) => cache.keys('key:1*') },
  clear: removing(({ cache }) => cache.clear()),
  'invalidation by pattern': removing(({ cache }) => cache.invalidate('pattern', 'key:*')),
  'invalidation by tag': removing(({ cache }) => cache.invalidateTags('all'), {
    prepare: ({ cache }) => write(cache, KEYS, { tags: ['all'] }),
  }),
  expiry: removing(async () => {}, { prepare: ({ cache }) => write(cache, KEYS, { ttl: 500 }) }),
  'cleanup job': removing((world) => runJob(world, 'cleanup', { olderThanMs: 100 })),
  'compaction job': {
    async prepare({ cache }) {
      await write(cache, KEYS, {}, new Uint8Array(2000))
      await cache.mdelete(KEYS.filter((_, at) => at % 5 === 0))
    },
    run: (world) => runJob(world, 'compact', { threshold: 0.1 }),
  },
  'comparison of replicas': {
    run: (world) =>
      inTurn(coreOf(world).options.partitionCount, async (partition) => {
        let fromHash = 0
        do fromHash = (await coreOf(world).replicaChecks.verifyReplicas({ partition, fromHash })).nextHash
        while (fromHash !== 0)
      }),
  },
  'snapshot of all entries': {
    node: SNAPSHOTS,
    prepare: (world) => saveOneChange(world).then(() => write(world.cache, KEYS)),
    run: ({ nextSnapshots }) => nextSnapshots(),
  },
  'snapshot of one change': {
    node: SNAPSHOTS,
    prepare: (world) => inBatches(KEYS, (keys) => world.cache.mget(keys)).then(() => saveOneChange(world)),
    run: saveOneChange,
  },
  failover: disturbing(async ({ cluster, cache }) => {
    cluster.killNode(cluster.nodes[2] as TestNode)
    await cache.mget(keysOf('absent', 100))
  }),
  'restart of a node': disturbing(async (world) => {
    const node = world.cluster.nodes[2] as TestNode
    await world.cluster.stopNode(node)
    world.cluster.startNode(node)
    await untilSettled(world)
  }),
  'restart of all nodes': disturbing(
    async (world) => {
      const { cluster } = world
      await Promise.all(cluster.nodes.map((node) => cluster.stopNode(node)))
      for (const node of cluster.nodes) cluster.startNode(node)
      await untilSettled(world)
    },
    { node: SNAPSHOTS, prepare: saveOneChange },
  ),
  join: disturbing(async (world) => {
    world.cluster.startNode(world.cluster.addNode())
    await untilSettled(world)
  }),
}

export const LONG_WORK_SCENARIOS: Readonly<Record<string, Work>> = Object.fromEntries(
  Object.entries(WORK).map(([name, work]) => [name, { entries: ENTRIES, ...work }]),
)

const READ_ENTRIES = 8000

/** Returns work that reads all entries evenly, at 20,000 reads a second on one node, after it has done so for a while. */
function readingEvenly(region: NonNullable<Work['region']>): Work {
  const read = ({ cache, wait }: World, from: number, count: number): Promise<void> =>
    inTurn(count, (n) =>
      Promise.all([cache.mget(times(100, (at) => anyKey(100 * (from + n) + at, READ_ENTRIES))), wait(5)]),
    )
  return {
    entries: READ_ENTRIES,
    region,
    node: { partitionCount: 1 },
    prepare: (world) => read(world, 0, 240),
    run: (world) => read(world, 240, 80),
  }
}

function loadingInto(policy: NonNullable<TestRegion['policy']>): Work {
  return {
    entries: 1000,
    region: { policy, maxEntries: 1000 },
    // Keys with low numbers are the most popular.
    run: ({ cache, load }) => inTurn(2000, (n) => cache.getOrSet(anyKey(n, 1 + ((n * n) % 4001)), load)),
  }
}

/** These scenarios show what the order of eviction costs, and what it gains. */
export const EVICTION_SCENARIOS: Readonly<Record<string, Work>> = {
  'even reads of a roomy region': readingEvenly({}),
  'even reads of a nearly full region': readingEvenly({ maxEntries: 1.1 * READ_ENTRIES }),
  'loads into a full lru region': loadingInto('lru'),
  'loads into a full fifo region': loadingInto('fifo'),
  'loads into a full s3-fifo region': loadingInto('s3-fifo'),
  'loads into a full w-tinylfu region': loadingInto('w-tinylfu'),
}
