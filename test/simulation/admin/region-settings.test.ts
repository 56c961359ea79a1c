/**
 * Tests that cluster.yaml, the admin service and an embedded node validate the settings of a region in the same way.
 */

import { afterAll, beforeAll, expect, it } from 'vitest'
import type { NewRegion } from '../../../src/admin/index.ts'
import { resolveRegions } from '../../../src/client/options/embedded.ts'
import { resolveClusterConfig } from '../../../src/config/load.ts'
import { CacheError } from '../../../src/kernel/errors.ts'
import { AdminService } from '../../../src/node/admin/admin-service.ts'
import { createTestCluster, type TestCluster } from '../../../src/testing/test-cluster.ts'
import { decodeTopology, encodeTopology } from '../../../src/topology/codec.ts'
import { REGION_SETTINGS, SETTINGS, settingsIn } from '../../../src/topology/region-settings.ts'
import { adminOf } from '../../support/sites/sites.ts'

let cluster: TestCluster
let created = 0

beforeAll(async () => {
  cluster = await createTestCluster({ nodes: 1 })
})
afterAll(() => cluster.close())

function inFile(name: string, options: object): object | undefined {
  const nodes = [{ id: 'n', address: '127.0.0.1:7401' }]
  const file = { nodes, memory: { limit: '128mb' }, regions: { [name]: options } }
  return resolveClusterConfig(file).regions.at(-1)
}

function byAdmin(name: string, options: object): Promise<object> {
  return cluster.run(adminOf(cluster).regions.create(name, options))
}

function embedded(name: string, options: object): object | undefined {
  return resolveRegions({ regions: [{ name, ...options }] }).at(-1)
}

/**
 * Creates a region through cluster.yaml, the admin service and an embedded node. Returns for each of the three either
 * `refused` or the resulting settings.
 */
async function verdictsOn(options: object, name = `region-${created++}`): Promise<unknown[]> {
  const verdicts: unknown[] = []
  for (const create of [inFile, byAdmin, embedded]) {
    try {
      verdicts.push({ coherent: false, ...settingsIn((await create(name, options)) ?? {}) })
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
  { size: '1kb' },
  { maxEntries: 2 ** 50 },
  { maxEntryBytes: 2 ** 52 },
  { minInSync: 0 },
  { minInSync: 2 },
  { maxPendingBytes: 0 },
  { write: 'behind', maxPendingBytes: 0 },
  { write: 'behind', maxPendingBytes: '1kb' },
  { write: 'behind', ttl: 'none' },
  { write: 'behind', keepAfterLoss: true },
])('%j is refused by cluster.yaml, the admin API and an embedded node', async (options) => {
  expect(await verdictsOn(options)).toEqual(['refused', 'refused', 'refused'])
})

it('keepAfterLoss can be switched on and off, and reaches the topology that clients get', async () => {
  const { regions } = adminOf(cluster)
  await cluster.run(regions.create('counters'))
  for (const keepAfterLoss of [true, false]) {
    await cluster.run(regions.alter('counters', { keepAfterLoss }))
    const record = cluster.nodes[0]?.core?.control.topology ?? expect.fail()
    const region = decodeTopology(encodeTopology(record, 'client')).regions.at(-1)
    expect([region?.name, region?.keepAfterLoss ?? false]).toEqual(['counters', keepAfterLoss])
  }
})

it('a region name with a space is refused', async () => {
  expect(await verdictsOn({}, 'my region/1')).toEqual(['refused', 'refused', 'refused'])
})

it('a region gets the invalid settings of a backup or export, and only valid changes afterwards', async () => {
  const { regions } = adminOf(cluster)
  const control = cluster.nodes[0]?.core?.admin ?? expect.fail()
  const service = new AdminService({
    control,
    nodeId: 'node-1',
    clock: cluster.time,
    scheduler: cluster.time,
  })
  const settings = { sizeBytes: 1024, minInSync: 2 }
  await cluster.run(service.createRegion({ name: 'odd', group: '', settings }))
  expect(await cluster.run(regions.alter('odd', { ttl: '1m' }))).toMatchObject({
    sizeBytes: 1024,
    ttlMs: 60_000,
  })
  // With more than the cluster's single copy, the region would refuse every write.
  expect(await cluster.run(regions.get('odd'))).toMatchObject({ minInSync: 1 })
  for (const change of [{ size: '2kb' }, { minInSync: 3 }])
    await expect(cluster.run(regions.alter('odd', change))).rejects.toMatchObject({
      code: 'INVALID_ARGUMENT',
    })
})
