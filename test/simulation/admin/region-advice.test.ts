/**
 * Compares the predicted hit ratios in a region's sizing advice with measured hit ratios. Regions of half, twice and
 * four times the size receive the same calls, on real nodes in virtual time.
 */

import { afterEach, describe, expect, it } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import type { BootstrapRegion } from '../../../src/control/node-options.ts'
import { SeededRandom, uniform } from '../../../src/kernel/random.ts'
import { sleep } from '../../../src/kernel/timing/sleep.ts'
import { InspectionAdmin } from '../../../src/node/admin/inspection-admin.ts'
import { regionAdvice } from '../../../src/observability/cluster/region-advice.ts'
import { createTestCluster, type TestCluster } from '../../../src/testing/test-cluster.ts'
import { type RegionAdvice, SIZE_FACTORS } from '../../../src/wire/services/admin-curves.ts'

const KEYS = 3000
const BATCH = 50
const ROUNDS = 100
const ROUND_MS = 100

type Settings = Partial<BootstrapRegion>
/**
 * Reads a batch of keys as an application would.
 * @returns the number of hits
 */
type Round = (cache: Cache<string>, keys: string[], round: number) => Promise<number>

let cluster: TestCluster
afterEach(() => cluster.close())

async function adviceFor(name: string): Promise<RegionAdvice> {
  const cores = cluster.nodes.flatMap(({ core }) => core ?? [])
  const replies = await Promise.all(
    cores.map((core) => new InspectionAdmin(core).listHitCurves({ region: name, limit: 0 })),
  )
  const regions = cores[0]?.dataPlane?.topology.regions.filter((region) => region.name === name) ?? []
  const [advice] = regionAdvice(regions, replies)
  if (advice === undefined) throw new Error(`no advice for ${name}`)
  return advice
}

/** Runs the workload `round` repeatedly with random keys, and returns the measured hit ratio. */
async function play(cache: Cache<string>, round: Round, rounds = ROUNDS): Promise<number> {
  const random = new SeededRandom(1)
  let [hits, reads] = [0, 0]
  for (let at = 0; at < rounds; at++) {
    const keys = new Set(Array.from({ length: BATCH }, () => String(Math.floor(KEYS * uniform(random) ** 3))))
    const [found] = await Promise.all([
      round(cache, [...keys], at),
      sleep(cluster.clientHost('app'), ROUND_MS),
    ])
    hits += found
    reads += keys.size
  }
  return hits / reads
}

const valueFor = (key: string): string => 'v'.repeat(Number(key) % 7 === 0 ? 900 : 30)
const tagOf = (key: string | number): string => `tag:${Number(key) % 20}`

function cacheAside(isStored: (key: string) => boolean = () => true, load = valueFor): Round {
  return async (cache, keys) => {
    const values = await cache.mget(keys)
    const missed = keys.filter((_, at) => values[at] === undefined)
    await Promise.all(missed.filter(isStored).map((key) => cache.set(key, load(key))))
    return keys.length - missed.length
  }
}

const loading: Round = async (cache, keys) => {
  let hits = keys.length
  const load = (key: string): string => {
    hits--
    return valueFor(key)
  }
  await Promise.all(keys.map((key) => cache.getOrSet(key, () => load(key), { tags: [tagOf(key)] })))
  return hits
}

function after(change: (cache: Cache<string>, round: number) => Promise<unknown>, read: Round): Round {
  return async (cache, keys, round) => {
    await change(cache, round)
    return read(cache, keys, round)
  }
}

function killThirdNode(): void {
  for (const node of cluster.nodes.slice(2)) if (node.core !== undefined) cluster.killNode(node)
}

const someKeys = (round: number, count: number): string[] =>
  Array.from({ length: count }, (_, at) => String((7 * (round * count + at)) % 1000))

const WORKLOADS: readonly (readonly [string, Settings, Round, nodes?: number])[] = [
  ['values of different sizes, on three nodes', { sizeBytes: 60_000 }, cacheAside(), 3],
  [
    'getOrSet and invalidated tags',
    { maxEntries: 200 },
    after((cache, round) => cache.invalidateTags([tagOf(round)]), loading),
  ],
  ['a time to live', { maxEntries: 150, ttlMs: 1550 }, cacheAside()],
  [
    'deletes, also of evicted keys',
    { maxEntries: 200 },
    after((cache, round) => Promise.all(someKeys(round, 40).map((key) => cache.delete(key))), cacheAside()),
  ],
  [
    'a region that is cleared',
    { maxEntries: 100 },
    after(async (cache, round) => round % 25 === 24 && cache.clear(), cacheAside()),
  ],
  ['keys that do not exist', { maxEntries: 150 }, cacheAside((key) => Number(key) % 3 !== 0)],
  [
    'misses that are never filled',
    { maxEntries: 200 },
    after(
      (cache, round) => Promise.all(someKeys(round, 30).map((key) => cache.set(key, ''))),
      cacheAside(() => false),
    ),
  ],
  [
    'a failover to another node',
    { maxEntries: 150 },
    after(async (_, round) => round === 25 && killThirdNode(), cacheAside()),
    3,
  ],
  [
    'entries that are too large to keep',
    { sizeBytes: 30_000, maxEntryBytes: 4096 },
    cacheAside(undefined, (key) => valueFor(key).repeat(5)),
  ],
  ['the policy fifo', { maxEntries: 200, policy: 'fifo' }, cacheAside()],
]

describe('the sizing advice for a region', () => {
  for (const [title, settings, round, nodes = 1] of WORKLOADS) {
    it(`predicts hit ratios to within 3 percentage points (workload: ${title})`, async () => {
      const { sizeBytes = 0, maxEntries = 0 } = settings
      const regions = SIZE_FACTORS.map((factor, at) => ({
        ...settings,
        name: `r${at}`,
        sizeBytes: sizeBytes * factor,
        maxEntries: maxEntries * factor,
      }))
      cluster = await createTestCluster({ nodes, regions })
      const caches: Cache<string>[] = []
      for (const { name } of regions) caches.push(await cluster.connect({ region: name, compression: false }))
      const truths = await cluster.run(Promise.all(caches.map((cache) => play(cache, round))))
      const { sizes, summary } = await adviceFor('r1')
      const errors = truths.map((truth, at) => Math.abs(truth - (sizes[at]?.hitRatio ?? Number.NaN)))
      expect(Math.max(...errors), JSON.stringify({ truths, sizes })).toBeLessThan(0.03)
      expect(summary).toMatch(/^Twice the memory would raise the hit ratio from/)
    })
  }

  it('appears after enough reads, and predicts no gain from more memory while the region is not full', async () => {
    cluster = await createTestCluster({ nodes: 1, regions: [{ sizeBytes: 2 ** 20 }] })
    const cache = await cluster.connect<string>()
    expect(await adviceFor('default')).toMatchObject({ sizes: [], summary: 'No recent reads.' })
    expect(cluster.nodes[0]?.core?.dataPlane?.features.curves.bytes).toBe(0)
    await cluster.run(play(cache, cacheAside(), 5))
    expect(await adviceFor('default')).toMatchObject({
      sizes: [],
      summary: expect.stringMatching(/^Too few/),
    })
    await cluster.run(play(cache, cacheAside(), 25))
    const { sizes, summary, hitRatio } = await adviceFor('default')
    expect(sizes.map((size) => size.hitRatio)).toEqual([hitRatio, hitRatio, hitRatio, hitRatio])
    expect(summary).toMatch(/would buy nothing.*half the size would do as well/)
  })

  it("names the node's memory as the limiting factor if a full region has no size limit of its own", async () => {
    const value = new Uint8Array(40_000)
      .map((_, at) => Math.imul(at, at) >>> 7)
      .join()
      .slice(0, 40_000)
    const round: Round = async (cache, keys) => {
      const found = await Promise.all(keys.map((key) => cache.has(key)))
      for (const key of keys.filter((_, at) => !found[at])) await cache.set(key, value)
      return found.filter(Boolean).length
    }
    cluster = await createTestCluster({ nodes: 1, node: { memoryLimitBytes: 32 * 2 ** 20 } })
    await cluster.run(play(await cluster.connect({ compression: false }), round))
    const { limit, sizes, notes, summary } = await adviceFor('default')
    expect(limit).toBe('memory')
    expect(sizes[1]?.bytes).toBe(cluster.nodes[0]?.core?.dataPlane?.engine.entriesBytes)
    expect(summary).toMatch(/^Twice the memory would raise/)
    expect(notes).toEqual([expect.stringContaining('memory.limit')])
  })
})
