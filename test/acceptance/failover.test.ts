import type { Cache } from 'ringcache'
import type { Admin } from 'ringcache/admin'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { entriesOf, numbered, RealCluster } from './clusters.ts'

const KEYS = numbered('order', 100)
const YAML = `
replication: { factor: 2, partitions: 12, network: wan }
maintenance:
  tasks:
    - { type: rebalance, threshold: 0.1 }
`
const cluster = new RealCluster(25660, 3).configure(YAML)
let cache: Cache
let admin: Admin

const keysOn = async (nodeId: string) => (await admin.getDistribution()).keyDistribution[nodeId]
async function percentOn(nodeId: string): Promise<number> {
  const { keyDistribution } = await admin.getDistribution()
  const total = Object.values(keyDistribution).reduce((sum, count) => sum + count, 0)
  return (100 * (keyDistribution[nodeId] ?? Number.NaN)) / total
}
const untilSafe = () => admin.checkSafe({ wait: true })

beforeAll(async () => {
  await cluster.start()
  cache = await cluster.connect()
  admin = await cluster.admin()
  await untilSafe()
  // Rebalance first, so that every node is the primary of some partitions. A node that was slow to start would
  // otherwise have no primaries for a while.
  await admin.rebalance({ wait: true })
  await cache.mset(entriesOf(KEYS))
})
afterAll(() => cluster.close())

describe('an operator', () => {
  it("can hand a node's primary roles to another node with failoverNode, and undo that with failbackNode", async () => {
    // Wait until node1 is the primary of some keys. If the node has stalled, it has lost its primary roles for a while.
    await expect.poll(() => keysOn('node1')).toBeGreaterThan(0)
    const { gained } = await admin.failoverNode('node1', 'node2')
    expect(gained['node2']).toBeGreaterThan(0)
    await expect.poll(() => keysOn('node1')).toBe(0)
    expect(await cache.mget(KEYS)).toEqual(KEYS)
    await admin.failbackNode('node1')
    await expect.poll(() => keysOn('node1')).toBeGreaterThan(0)
  })

  it('can drain all keys off a node, and move them back with a rebalance', async () => {
    expect(await admin.drainNode('node2', { wait: true })).toMatchObject({ primaries: 0, backups: 0 })
    await expect.poll(() => keysOn('node2')).toBe(0)
    expect(await cache.mget(KEYS)).toEqual(KEYS)
    await admin.rebalance({ includeDrained: true, wait: true })
    await expect.poll(() => keysOn('node2')).toBeGreaterThan(0)
    expect(await cache.mget(KEYS)).toEqual(KEYS)
  })
})

describe('restarting a node', () => {
  it('the cluster reports the node as down and then as recovered, and all keys stay readable', async () => {
    await untilSafe()
    const events: string[] = []
    admin.on('nodeDown', (nodeId) => events.push(`${nodeId} down`))
    admin.on('nodeRecovered', (nodeId) => events.push(`${nodeId} recovered`))
    await cluster.stop('node3')
    await expect.poll(() => events).toContain('node3 down')
    expect(await cache.mget(KEYS)).toEqual(KEYS)
    await cluster.configure(YAML, { node3: { weight: 0.2 } }).start(['node3'])
    await expect.poll(() => events).toContain('node3 recovered')
    await expect.poll(() => keysOn('node3'), { interval: 200 }).toBeGreaterThan(0)
    expect(await cache.mget(KEYS)).toEqual(KEYS)
  })

  it("the rebalance job reduces the node's share of the keys if its weight was lowered", async () => {
    await expect.poll(() => percentOn('node3')).toBeGreaterThan(20)
    // Run the job repeatedly, because the job does nothing while an earlier rebalance is still in progress.
    const percentAfterTask = async () => {
      await admin.jobs.run('rebalance')
      return percentOn('node3')
    }
    await expect.poll(percentAfterTask).toBeLessThan(20)
    expect(await cache.mget(KEYS)).toEqual(KEYS)
  })
})
