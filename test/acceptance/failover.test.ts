import type { Cache } from 'ringcache'
import type { Admin } from 'ringcache/admin'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { entriesOf, numbered, RealCluster } from './clusters.ts'

const KEYS = numbered('order', 100)
const cluster = new RealCluster(25660, 3).configure('replication: { factor: 2, partitions: 12 }')
let cache: Cache
let admin: Admin

const keysOn = async (nodeId: string) => (await admin.getDistribution()).keyDistribution[nodeId]
const untilSafe = () => admin.checkSafe({ wait: true })

beforeAll(async () => {
  await cluster.start()
  cache = await cluster.connect()
  admin = await cluster.admin()
  await untilSafe()
  await cache.mset(entriesOf(KEYS))
})
afterAll(() => cluster.close())

describe('an operator', () => {
  it('fails a node over to another, and back', async () => {
    const { gained } = await admin.failoverNode('node1', 'node2')
    expect(gained['node2']).toBeGreaterThan(0)
    await expect.poll(() => keysOn('node1')).toBe(0)
    expect(await cache.mget(KEYS)).toEqual(KEYS)
    await admin.failbackNode('node1')
    await expect.poll(() => keysOn('node1')).toBeGreaterThan(0)
  })

  it('moves all keys off a node, and rebalances them back', async () => {
    expect(await admin.drainNode('node2', { wait: true })).toMatchObject({ primaries: 0, backups: 0 })
    expect(await cache.mget(KEYS)).toEqual(KEYS)
    await admin.rebalance({ includeDrained: true, wait: true })
    await expect.poll(() => keysOn('node2')).toBeGreaterThan(0)
    expect(await cache.mget(KEYS)).toEqual(KEYS)
  })
})

describe('a node that stops and returns', () => {
  it('is reported both times, and its keys move without an operator', async () => {
    await untilSafe()
    const events: string[] = []
    admin.on('nodeDown', (nodeId) => events.push(`${nodeId} down`))
    admin.on('nodeRecovered', (nodeId) => events.push(`${nodeId} recovered`))
    await cluster.stop('node3')
    await expect.poll(() => events).toContain('node3 down')
    expect(await cache.mget(KEYS)).toEqual(KEYS)
    await cluster.start(['node3'])
    await expect.poll(() => events).toContain('node3 recovered')
    await expect.poll(() => keysOn('node3'), { interval: 200 }).toBeGreaterThan(0)
    expect(await cache.mget(KEYS)).toEqual(KEYS)
  })
})
