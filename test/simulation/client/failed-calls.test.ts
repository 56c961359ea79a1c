/**
 * Tests that calls which are refused, aborted or cut off leak no memory on a node, whatever the size of their values.
 */

import { describe, expect, it } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import { defaultBacklogBytes } from '../../../src/control/node-options.ts'
import { CacheError } from '../../../src/kernel/errors.ts'
import { SeededRandom, uniform } from '../../../src/kernel/random.ts'
import { sleep } from '../../../src/kernel/timing/sleep.ts'
import { memoryStore } from '../../../src/testing/memory-data-store.ts'
import type { TestCluster, TestNode } from '../../../src/testing/test-cluster.ts'
import { GuardedCluster } from '../../support/clusters/guarded-cluster.ts'
import { fillNodes } from '../../support/processes/full-nodes.ts'
import { sized } from '../../support/runner/test-size.ts'
import { unhealed } from '../harness/healing.ts'
import { memoryAtRest } from '../harness/memory-at-rest.ts'
import { pick } from '../steady/draw.ts'

const KIB = 1024
const MIB = 1024 * KIB
const SEEDS = Array.from({ length: sized(1, 10) }, (_, i) => i + 1)
/**
 * One value size for each code path: a small value, a value that is uploaded in chunks but stored like a small value, a
 * medium value (over 64 KiB), and a large value (over 1 MiB).
 */
const SIZES = [10, 40 * KIB, 64 * KIB - 16, 200 * KIB, MIB + 1, 2 * MIB]
const KEYS = ['a', 'b', 'c']
const ROUNDS = sized(8, 30)
const CALLS_PER_ROUND = 10
const APP = 'writer'
const REGIONS = [
  { name: 'coherent', coherent: true },
  { name: 'stored', write: 'through' },
  { name: 'small', size: '256kb' },
  { name: 'strict', minInSync: 3 },
] as const

interface Limits {
  readonly signal?: AbortSignal
  readonly timeout?: number
}

interface Context {
  readonly cache: Cache
  /** Two more clients, each in a process of its own. */
  readonly others: readonly Cache[]
  readonly key: string
  readonly value: Uint8Array
  readonly limits: Limits
  /** A loader that returns `value` after a delay. */
  load(): Promise<Uint8Array>
  /** Waits for the duration of several round trips. */
  pause(): Promise<void>
}

type Call = (context: Context) => Promise<unknown>

const store = memoryStore<unknown>()

/**
 * Makes a node forward a loaded value between clients. Two callers wait for a load, which a delete then invalidates.
 * One of the two loads the value again, and the node forwards that value to the other caller.
 */
async function passValue({ cache, others, value, limits, pause }: Context): Promise<unknown> {
  const key = `passed:${value.length}`
  const slowly = (): Promise<Uint8Array> =>
    pause()
      .then(pause)
      .then(pause)
      .then(() => value)
  return Promise.all([
    cache.getOrSet(key, slowly, limits),
    ...others.map((other) => pause().then(() => other.getOrSet(key, () => value, limits))),
    pause()
      .then(pause)
      .then(() => cache.delete(key)),
    slowly()
      .then(slowly)
      .then(() => cache.delete(key)),
  ])
}

const writeStrictly: Call = (c) => c.cache.region('strict').set(c.key, c.value, c.limits)

const CALLS: readonly Call[] = [
  (c) => c.cache.set(c.key, c.value, c.limits),
  (c) => c.cache.set(c.key, c.value, { ...c.limits, durability: 'all', tags: 'tag' }),
  (c) => c.cache.set(c.key, c.value, { ...c.limits, when: 'absent' }),
  (c) =>
    c.cache.mset(
      KEYS.map((key) => [key, c.value] as const),
      c.limits,
    ),
  (c) => c.cache.get(c.key, c.limits),
  (c) => c.cache.get(c.key, { ...c.limits, read: 'linearizable' }),
  (c) => c.cache.get(c.key, { ...c.limits, read: 'majority' }),
  (c) => c.cache.mget(KEYS, c.limits),
  (c) => c.cache.getAndTouch(c.key, { ...c.limits, ttl: '1h' }),
  (c) => c.cache.getAndDelete(c.key, c.limits),
  // A read that is directly followed by a write of the same key. This makes the node keep the read's result, in case
  // the read is retried.
  (c) => Promise.all([c.cache.get(c.key, c.limits), c.cache.set(c.key, c.value, c.limits)]),
  async (c) => c.cache.atomic().set(c.key, c.value).increment(`{${c.key}}:count`).execute(c.limits),
  passValue,
  // Repeat the previous call with a medium-sized value, because only such values occupy the storage engine's memory
  // blocks while a node forwards them.
  (c) => passValue({ ...c, value: new Uint8Array(200 * KIB) }),
  (c) => c.cache.getOrSet('loaded', c.load, { ...c.limits, tags: 'tag' }),
  (c) => Promise.all([c.cache.delete('loaded'), c.cache.getOrSet('loaded', c.load, c.limits)]),
  (c) => c.cache.invalidateTags('tag', c.limits),
  (c) => c.cache.withLock(c.key, c.load, { ttl: '2s', ...(c.limits.signal && { signal: c.limits.signal }) }),
  (c) => c.cache.publish(c.key, c.value, c.limits),
  (c) => c.cache.region('coherent').set(c.key, c.value, c.limits),
  (c) => c.cache.region('coherent').get(c.key, c.limits),
  (c) => c.cache.region('stored', { store, flushInterval: '1h' }).set(c.key, c.value, c.limits),
  (c) => c.cache.region('small').set(c.key, c.value, c.limits),
  writeStrictly,
]

interface Round {
  readonly cluster: TestCluster
  readonly guarded: GuardedCluster
  readonly node: TestNode
  readonly peer: TestNode
  readonly abort: AbortController
  /** Waits for a random short time, so that the next action happens in the middle of the current batch of calls. */
  soon(): Promise<void>
  /** Adds one more call to the current batch of calls. */
  make(call: Call): Promise<void>
}

interface Failure {
  /** The error codes that must each occur at least once, to prove that the test provoked the intended failure. */
  readonly codes: readonly string[]
  readonly node?: {
    readonly memoryLimitBytes?: number
    readonly backlogBytes?: number
    readonly valueBytesMax?: number
  }
  readonly sizes?: readonly number[]
  readonly hasDeadlines?: true
  prepare?(cluster: TestCluster, cache: Cache): Promise<void>
  /** Injects the fault. This runs concurrently with each batch of calls. */
  strike?(round: Round): Promise<void>
}

const WRITERS = {
  pattern: '*',
  channels: ['*'],
  permissions: ['read', 'write', 'delete'],
  roles: ['writer'],
} as const
const SMALL_NODE = { memoryLimitBytes: 16 * MIB, backlogBytes: defaultBacklogBytes(16 * MIB) }

const FAILURES: Readonly<Record<string, Failure>> = {
  'access rules': {
    codes: ['PERMISSION_DENIED'],
    async strike({ guarded, soon, cluster }) {
      await soon()
      await guarded.allow({ ...WRITERS, permissions: ['read'] })
      await cluster.time.advance(100)
      await guarded.allow(WRITERS)
    },
  },
  'the value size limit': { codes: ['VALUE_TOO_LARGE'], node: { valueBytesMax: MIB + KIB } },
  'full memory': {
    codes: ['OVERLOADED'],
    node: SMALL_NODE,
    sizes: [...SIZES, 15 * MIB],
    prepare: (cluster, cache) => cluster.run(fillNodes(cache, 30_000)),
  },
  deadlines: { codes: ['TIMEOUT'], hasDeadlines: true },
  'abort signals': {
    codes: ['ABORTED'],
    async strike({ soon, abort }) {
      await soon()
      abort.abort()
    },
  },
  'client connection resets': {
    codes: [],
    async strike({ cluster, soon }) {
      await soon()
      for (const { nodeId } of cluster.nodes) cluster.network.reset(APP, nodeId)
    },
  },
  'connection resets between nodes': {
    codes: [],
    async strike({ cluster, soon, node, peer }) {
      await soon()
      cluster.network.reset(node.nodeId, peer.nodeId)
    },
  },
  'answers that do not arrive': {
    codes: ['TIMEOUT'],
    async strike({ cluster, soon }) {
      await soon()
      const release = cluster.network.hold(({ to }) => to === APP)
      await cluster.time.advance(2500)
      release()
    },
  },
  'a node that is cut off': {
    codes: [],
    async strike({ cluster, soon, node }) {
      await soon()
      for (const { nodeId } of cluster.nodes) cluster.network.cut(node.nodeId, nodeId)
      await cluster.time.advance(2500)
      cluster.network.healAll()
    },
  },
  'a node that dies': {
    codes: ['NOT_ENOUGH_REPLICAS'],
    async strike({ cluster, soon, node, make }) {
      await soon()
      cluster.killNode(node)
      await cluster.time.advance(2500)
      await cluster.run(make(writeStrictly))
      cluster.startNode(node)
    },
  },
}

/** @returns the error codes of the failed calls, and the problems found in the nodes' memory afterwards */
async function provoke(failure: Failure, seed: number): Promise<{ codes: string[]; problems: string[] }> {
  const random = new SeededRandom(seed)
  const guarded = await GuardedCluster.open({ seed, regions: REGIONS, node: failure.node ?? {} })
  const { cluster } = guarded
  await guarded.allow(WRITERS)
  const cache = await guarded.connect(APP, { compression: false })
  const others = [
    await guarded.connect('writer+near', { compression: false, nearCache: true }),
    await guarded.connect('writer+plain', { compression: false }),
  ]
  const caches = [cache, ...others]
  for (const one of caches) one.on('loaderError', () => {})
  await failure.prepare?.(cluster, cache)
  const host = cluster.clientHost(APP)
  // Returns a random duration between a fraction of a round trip and the time to transfer several large values.
  const someMs = (): number => 0.2 * 1000 ** uniform(random)
  const codes = new Set<string>()
  const note = (error: unknown): void => {
    if (!(error instanceof CacheError)) throw error
    codes.add(error.code)
  }
  let turn = 0
  for (let round = 0; round < ROUNDS; round++) {
    const abort = new AbortController()
    const make = async (call: Call): Promise<void> => {
      const value = new Uint8Array(pick(random, failure.sizes ?? SIZES))
      const limits = failure.hasDeadlines ? { timeout: Math.ceil(someMs()) } : { signal: abort.signal }
      const load = (): Promise<Uint8Array> => sleep(host, someMs()).then(() => value)
      await sleep(host, someMs())
      const caller = pick(random, [cache, ...caches])
      const context = { key: pick(random, KEYS), value, limits, load, pause: () => sleep(host, 20) }
      await call({ ...context, cache: caller, others: caches.filter((one) => one !== caller) }).catch(note)
    }
    const calls = Array.from({ length: CALLS_PER_ROUND }, () => make(CALLS[turn++ % CALLS.length] as Call))
    const node = pick(random, cluster.nodes)
    const peer = pick(
      random,
      cluster.nodes.filter((one) => one !== node),
    )
    const soon = (): Promise<void> => cluster.time.advance(someMs())
    await failure.strike?.({ cluster, guarded, node, peer, abort, soon, make })
    await cluster.run(Promise.all(calls))
    await cluster.waitFor(() => unhealed(cluster).length === 0, 60_000)
  }
  const problems = await memoryAtRest(cluster)
  cluster.close()
  return { codes: [...codes], problems }
}

describe.each(Object.entries(FAILURES))('after calls have failed because of %s', (_, failure) => {
  it.each(SEEDS)('no node leaks memory (seed %i)', async (seed) => {
    const { codes, problems } = await provoke(failure, seed)
    expect(problems).toEqual([])
    expect(codes).toEqual(expect.arrayContaining([...failure.codes]))
    expect(codes).not.toContain('INTERNAL')
  })
})
