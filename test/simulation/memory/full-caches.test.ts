/**
 * Tests that every call that works on an empty cache also works on a full cache, even at the smallest memory limits,
 * and that the written values are really stored.
 */

import { describe, expect, it } from 'vitest'
import type { StoredCache } from '../../../src/client/cache.ts'
import { connect } from '../../../src/client/connect.ts'
import { defaultBacklogBytes } from '../../../src/control/node-options.ts'
import { memoryStore } from '../../../src/testing/memory-data-store.ts'
import { createTestCluster, type TestCluster } from '../../../src/testing/test-cluster.ts'
import { keysText } from '../../support/clients/encryption-keys.ts'
import { fillNodes } from '../../support/processes/full-nodes.ts'
import { sized } from '../../support/runner/test-size.ts'
import { linkedSites } from '../../support/sites/linked-sites.ts'
import { CLIENT_CALLS } from '../steady/client-calls.ts'
import type { CallContext, ClientCall } from '../steady/workload.ts'

const KIB = 1024
const MIB = 1024 * KIB
const PAGES = 'pages'
const STORED = 'stored'
const VALUE_BYTES_MAX = 16 * MIB

interface Case {
  readonly nodes: number
  readonly limitMib: number
  /** The size of each value that is written to fill the nodes. */
  readonly fillerBytes: number
}

const FILLER_SIZES = [50_000, 1000, 300_000]

/**
 * The cluster sizes and memory limits to test. The smallest supported limit is 16 MiB for an embedded cache, and 128
 * MiB for a node with peers. Most clusters here use less than 128 MiB, because smaller nodes fill faster.
 */
const CASES: readonly Case[] = sized(
  [
    { nodes: 1, limitMib: 16, fillerBytes: 50_000 },
    { nodes: 3, limitMib: 20, fillerBytes: 30_000 },
  ],
  [
    ...[16, 24, 40].flatMap((limitMib) =>
      FILLER_SIZES.map((fillerBytes) => ({ nodes: 1, limitMib, fillerBytes })),
    ),
    { nodes: 1, limitMib: 17, fillerBytes: 8000 },
    { nodes: 1, limitMib: 64, fillerBytes: 8000 },
    ...FILLER_SIZES.map((fillerBytes) => ({ nodes: 3, limitMib: 24, fillerBytes })),
    { nodes: 3, limitMib: 128, fillerBytes: 50_000 },
  ],
)

/** One value size for each way in which values are transferred and stored. */
const VALUE_SIZES = [10, 60 * KIB, 200 * KIB, MIB + 1]

async function start({ nodes, limitMib, fillerBytes }: Case) {
  const memoryLimitBytes = limitMib * MIB
  const cluster = await createTestCluster({
    nodes,
    node: { memoryLimitBytes, backlogBytes: defaultBacklogBytes(memoryLimitBytes) },
    regions: [{ name: PAGES }, { name: STORED, write: 'through' }],
    network: { slowShare: 0, bufferBytes: 4 * MIB, receiveBytes: 4 * MIB },
  })
  const encryption = { keys: keysText('first'), enabled: false }
  const cache = await cluster.connect({ compression: false, encryption })
  const fill = (): Promise<void> => cluster.run(fillNodes(cache.region(PAGES), fillerBytes), 600_000)
  await fill()
  return { cluster, cache, fill }
}

/** @returns a list with the error message if `work` fails, and otherwise an empty list */
function failureOf(cluster: TestCluster, name: string, work: Promise<unknown>): Promise<string[]> {
  return cluster.run(
    work.then(
      () => [],
      (error) => [`${name}: ${error}`],
    ),
  )
}

function contextOf(cache: StoredCache, nextVersion: StoredCache, call: ClientCall, value: Uint8Array) {
  const key = `{${call.keyType}}`
  return {
    cache,
    nextVersion,
    key,
    keys: [key, `${key}:other`],
    value,
    load: async (keys) => keys.map(() => value),
    work: async () => undefined,
  } satisfies CallContext
}

describe.each(CASES)(
  'a full cluster ($nodes nodes of $limitMib MiB, values of $fillerBytes bytes)',
  (given) => {
    it('accepts every kind of call', async () => {
      const { cluster, cache, fill } = await start(given)
      const store = memoryStore<unknown>()
      const plain = cache.region('default', { version: 'v1' }) as StoredCache
      const nextVersion = cache.region('default', { version: 'v2' }) as StoredCache
      const stored = cache.region(STORED, { store, ttl: '1h' }) as StoredCache
      const failures: string[] = []
      for (const bytes of VALUE_SIZES) {
        const value = new Uint8Array(bytes)
        for (const call of Object.values(CLIENT_CALLS).flat()) {
          if (bytes > 10 && call.keyType !== 'value') continue
          const regions =
            call.store === 'needed' ? [stored] : call.store === 'refused' ? [plain] : [plain, stored]
          for (const region of regions) {
            const context = contextOf(region, region === plain ? nextVersion : stored, call, value)
            const name = `${call.name} of ${bytes} bytes in ${region.regionName}`
            failures.push(...(await failureOf(cluster, name, call.run(context))))
            if (call.keyType === 'value') await cluster.run(region.delete(context.key))
          }
        }
        await fill()
      }
      cluster.close()
      expect(failures).toEqual([])
    })

    it('accepts the largest possible atomic group', async () => {
      const { cluster, cache } = await start(given)
      const group = cache.atomic()
      for (let i = 0; i < 8; i++) group.set(`{group}:${i}`, new Uint8Array(63 * KIB))
      expect((await cluster.run(group.execute())).ok).toBe(true)
      cluster.close()
    })

    it('evicts entries to make room for a value that is larger than the free memory', async () => {
      const { cluster, cache } = await start(given)
      const value = new Uint8Array(Math.min(VALUE_BYTES_MAX - KIB, 0.4 * given.limitMib * MIB))
      await cluster.run(cache.set('large', value, { durability: 'all', timeout: 10_000 }))
      // Check that the value was kept only in a one-node cluster. With several primaries, the value may exceed the memory
      // share of its primary, which then evicts the value (R103).
      if (given.nodes === 1) expect(await cluster.run(cache.has('large'))).toBe(true)
      cluster.close()
    })

    it('caches a value that is written through to the database', async () => {
      const { cluster, cache } = await start(given)
      let loads = 0
      const rows = memoryStore<unknown>()
      const load: typeof rows.load = (...args) => {
        loads++
        return rows.load(...args)
      }
      const store = { load, write: rows.write, generation: rows.generation }
      const stored = cache.region(STORED, { store, ttl: '1h' })
      for (let i = 0; i < 20; i++) {
        await cluster.run(stored.set(`row:${i}`, 0))
        await cluster.run(stored.get(`row:${i}`))
      }
      cluster.close()
      expect(loads).toBe(0)
    })
  },
)

describe('a full node of 16 MiB', () => {
  const SMALL: Case = { nodes: 1, limitMib: 16, fillerBytes: 8000 }

  it('stores the changes of another site', async () => {
    const node = { memoryLimitBytes: 16 * MIB, backlogBytes: defaultBacklogBytes(16 * MIB) }
    const { eu, us, run, settle } = await linkedSites(['eu', 'us'], {
      cluster: { node, regions: [{ name: PAGES }] },
      sites: { regions: ['default'] },
      client: { compression: false },
    })
    await run(fillNodes(us.cache.region(PAGES), SMALL.fillerBytes))
    await run(eu.cache.set('key', 'value'))
    await settle()
    expect(await run(us.cache.get('key'))).toBe('value')
  })

  it('evicts nothing for a value that is too large to be stored', async () => {
    const { cluster, cache } = await start(SMALL)
    const evictions = async (): Promise<number> => (await cluster.run(cache.region(PAGES).stats())).evictions
    await cluster.time.advance(1000)
    const before = await evictions()
    await expect(cluster.run(cache.set('large', new Uint8Array(15 * MIB)))).rejects.toThrow()
    expect(await evictions()).toBe(before)
    cluster.close()
  })

  it('reuses the memory that it freed for a large value if the client aborts that write', async () => {
    const { cluster, cache, fill } = await start(SMALL)
    const heldBytes = (): number => cluster.nodes[0]?.core?.dataPlane?.engine.entriesBytes ?? 0
    const before = heldBytes()
    const abort = new AbortController()
    cluster.time.afterEvent = () => {
      if (heldBytes() < before / 2) abort.abort()
    }
    const write = cache.set('large', new Uint8Array(6 * MIB), { signal: abort.signal })
    await expect(cluster.run(write)).rejects.toMatchObject({ code: 'ABORTED' })
    await cluster.time.advance(10_000)
    await fill()
    expect(heldBytes()).toBeGreaterThan(before - MIB)
    cluster.close()
  })

  it('limits the memory of loaded values that it forwards to waiting callers', async () => {
    const { cluster, cache } = await start(SMALL)
    const others = [
      await cluster.connect({ compression: false }, 'second'),
      await cluster.connect({ compression: false }, 'third'),
    ]
    const value = new Uint8Array(MIB - KIB)
    const { engine } = cluster.nodes[0]?.core?.dataPlane ?? {}
    let mostBytes = 0
    for (let i = 0; i < 8; i++) {
      const key = `loaded:${i}`
      void cache.getOrSet(key, () => new Promise(() => {})).catch(() => {})
      await cluster.time.advance(10)
      const waiting = others.map((other) => other.getOrSet(key, () => value))
      await cluster.time.advance(10)
      await cluster.run(cache.delete(key))
      await cluster.run(Promise.all(waiting))
      await cluster.run(cache.delete(key))
      mostBytes = Math.max(mostBytes, engine?.stats.largeBytes ?? 0)
    }
    cluster.close()
    expect(mostBytes).toBe(2 * MIB)
  })

  it('a full embedded cache accepts writes while a watch is open', async () => {
    const cache = await connect({ embedded: { memory: '16mb' }, compression: false })
    const watch = await cache.watch({ pattern: 'watched:*' })
    const value = new Uint8Array(50 * KIB)
    for (let i = 0; i < 600; i++) await cache.set(`page:${i}`, value)
    await watch.close()
    const { bytes } = await cache.stats()
    await cache.close()
    expect(bytes).toBeGreaterThan(4 * MIB)
  })
})

it('a follower with little memory makes its primaries evict entries to fit a large value', async () => {
  const cluster = await createTestCluster({
    nodes: 2,
    node: { backlogBytes: 2 * MIB, partitionCount: 1 },
    network: { slowShare: 0, bufferBytes: 4 * MIB, receiveBytes: 4 * MIB },
    eachNode: (nodeId) => (nodeId === 'node-2' ? { memoryLimitBytes: 32 * MIB } : {}),
  })
  expect(cluster.nodes[0]?.core?.dataPlane?.replicator.primaries).toHaveLength(1)
  const cache = await cluster.connect({ compression: false })
  await cluster.run(fillNodes(cache, 30_000))
  await cluster.run(cache.set('large', new Uint8Array(8 * MIB), { durability: 'all' }))
  expect(await cluster.run(cache.has('large'))).toBe(true)
  cluster.close()
})
