/**
 * Tests that cluster.yaml, the admin service and an embedded node validate the settings of a region in the same way.
 */

import { afterAll, afterEach, beforeAll, expect, it, vi } from 'vitest'
import type { NewRegion } from '../../../src/admin/index.ts'
import { resolveRegions } from '../../../src/client/options/embedded.ts'
import { resolveClusterConfig } from '../../../src/config/load.ts'
import { CacheError } from '../../../src/kernel/errors.ts'
import { createTestCluster, type TestCluster } from '../../../src/testing/test-cluster.ts'
import { REGION_SETTINGS, SETTINGS, settingsIn } from '../../../src/topology/region-settings.ts'
import { adminOf } from '../../support/sites/sites.ts'

let cluster: TestCluster
let created = 0

beforeAll(async () => {
  cluster = await createTestCluster({ nodes: 1 })
})
afterEach(() => vi.restoreAllMocks())
afterAll(() => cluster.close())

function inFile(name: string, options: object): object | undefined {
  const nodes = [{ id: 'n', address: '127.0.0.1:7401' }]
  const file = { nodes, memory: { limit: '128mb' }, regions: { [name]: options } }
  const { regions, warnings } = resolveClusterConfig(file)
  for (const warning of warnings) process.emitWarning(warning)
  return regions.at(-1)
}

function byAdmin(name: string, options: object): Promise<object> {
  return cluster.run(adminOf(cluster).regions.create(name, options))
}

function embedded(name: string, options: object): object | undefined {
  return resolveRegions({ regions: [{ name, ...options }] }).at(-1)
}

/**
 * Creates a region through cluster.yaml, the admin service and an embedded node. Returns for each of the three either
 * `refused`, `warned`, or the resulting settings.
 */
async function verdictsOn(options: object, name = `region-${created++}`): Promise<unknown[]> {
  const warn = vi.spyOn(process, 'emitWarning').mockImplementation(() => {})
  const verdicts: unknown[] = []
  for (const create of [inFile, byAdmin, embedded]) {
    warn.mockClear()
    try {
      const settings = { coherent: false, ...settingsIn((await create(name, options)) ?? {}) }
      verdicts.push(warn.mock.calls.length > 0 ? 'warned' : settings)
    } catch (error) {
      if (!(error instanceof CacheError)) throw error
      verdicts.push('refused')
    }
  }
  return verdicts
}

it.each<[NewRegion, object]>([
  [{}, { sizeBytes: 0, policy: 'lru', durability: 'quorum', read: 'primary', minInSync: 1 }],
  [
    { size: 'none', ttl: 'never', maxEntryBytes: 0 },
    { sizeBytes: 0, ttlMs: 0 },
  ],
  [{ ttl: 0 }, { ttlMs: 0 }],
  [{ ttl: '1.1h' }, { ttlMs: 3_960_000 }],
  [{ write: 'behind' }, { ttlMs: 3_600_000, maxPendingBytes: 2 ** 26 }],
])(
  '%j gives the same settings in cluster.yaml, the admin API and an embedded node',
  async (options, settings) => {
    const [first, ...others] = await verdictsOn(options)
    expect(first).toMatchObject(settings)
    expect(others).toEqual([first, first])
  },
)

it.each(REGION_SETTINGS)(
  '%s can be set in cluster.yaml, the admin API and an embedded node',
  async (name) => {
    const { option, values } = SETTINGS[name]
    const choices = values.kind === 'choice' ? values.choices : values.kind === 'flag' ? [true] : undefined
    const amounts = 'max' in values ? [name === 'minInSync' ? 1 : values.max] : []
    for (const value of choices ?? amounts) {
      const options = { ...(name === 'maxPendingBytes' && { write: 'through' }), [option]: value }
      expect(await verdictsOn(options)).toMatchObject(Array(3).fill({ [name]: value }))
    }
  },
)

it.each([
  { size: 'huge' },
  { maxEntries: 1.5 },
  { ttl: 0.4 },
  { ttl: '36526d' },
  { policy: 'lfu' },
  { maxEntryBytes: '1kb' },
  { minInSync: 8 },
  { write: 'later' },
  { maxPendingBytes: '1mb' },
  { colour: 'red' },
])('%j is refused by cluster.yaml, the admin API and an embedded node', async (options) => {
  expect(await verdictsOn(options)).toEqual(['refused', 'refused', 'refused'])
})

it.each<[NewRegion, ...string[]]>([
  [{ size: '1kb' }, 'refused', 'warned', 'warned'],
  [{ maxEntries: 2 ** 50 }, 'refused', 'warned', 'warned'],
  [{ maxEntryBytes: 2 ** 52 }, 'refused', 'warned', 'warned'],
  [{ minInSync: 0 }, 'refused', 'warned', 'refused'],
  [{ minInSync: 2 }, 'refused', 'warned', 'refused'],
  [{ maxPendingBytes: 0 }, 'refused', 'warned', 'refused'],
  [{ write: 'behind', maxPendingBytes: 0 }, 'refused', 'refused', 'warned'],
  [{ write: 'behind', maxPendingBytes: '1kb' }, 'refused', 'warned', 'warned'],
  [{ write: 'behind', ttl: 'none' }, 'warned', 'refused', 'warned'],
])(
  'the invalid options %j cause an error, or only a warning where earlier releases accepted them',
  async (options, ...verdicts) => {
    expect(await verdictsOn(options)).toEqual(verdicts)
  },
)

it('a region name with a space is refused, except that an embedded node only warns', async () => {
  expect(await verdictsOn({}, 'my region/1')).toEqual(['refused', 'refused', 'warned'])
})

it('altering a valid setting of a region does not warn about its existing invalid settings', async () => {
  await verdictsOn({ size: '1kb', minInSync: 2 }, 'odd')
  const warn = vi.spyOn(process, 'emitWarning').mockClear()
  const altered = await cluster.run(adminOf(cluster).regions.alter('odd', { ttl: '1m' }))
  expect(altered).toMatchObject({ sizeBytes: 1024, minInSync: 2, ttlMs: 60_000 })
  expect(warn).not.toHaveBeenCalled()
})
