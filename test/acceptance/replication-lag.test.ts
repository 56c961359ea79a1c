import { expect, it, onTestFinished } from 'vitest'
import { PairProxy } from '../harness/network/pair-proxy.ts'
import { RealCluster } from './clusters.ts'

const PORT = 25780
const DELAY_MS = 600

it('the replication lag rises when a follower is slow', async () => {
  const cluster = new RealCluster(PORT, 2).configure(
    'replication: { factor: 2, partitions: 1, network: wan }',
    { node1: { listen: `127.0.0.1:${PORT + 5}` }, node2: { listen: `127.0.0.1:${PORT + 6}` } },
  )
  const proxies = { node1: new PairProxy(PORT, PORT + 5), node2: new PairProxy(PORT + 1, PORT + 6) }
  onTestFinished(async () => {
    for (const proxy of Object.values(proxies)) proxy.setDelay('back', 0)
    await cluster.close()
    for (const proxy of Object.values(proxies)) proxy.close()
  })
  for (const proxy of Object.values(proxies)) proxy.nodeIsUp(true)
  await cluster.start()
  const [cache, admin] = [await cluster.connect(), await cluster.admin()]
  await cache.set('order:1', 'open', { durability: 'all' })
  const { partitions } = await admin.getDistribution()
  const [primary, follower] = partitions['node1']?.primaries
    ? ['node1', proxies.node2]
    : ['node2', proxies.node1]
  const lagMs = async () => (await admin.getMetrics({ node: primary })).avgReplicationLag

  await expect.poll(lagMs, { interval: 100 }).toBe(0)
  follower.setDelay('back', DELAY_MS)
  const lagAfterWrite = async () => {
    await cache.set('order:1', 'paid', { durability: 'one' })
    return lagMs()
  }
  await expect.poll(lagAfterWrite, { interval: 100 }).toBeGreaterThan(DELAY_MS / 3)
})
