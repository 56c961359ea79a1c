/** Tests that the cluster check and the metrics reveal conditions that would endanger the next failover (R163). */

import { expect, it, onTestFinished } from 'vitest'
import type { Admin } from '../../../src/admin/admin.ts'
import { createTestCluster, type TestCluster, type TestNode } from '../../../src/testing/test-cluster.ts'
import { adminOf } from '../../harness/admin-on-cluster.ts'
import { simulatedProxy } from '../../support/redis/simulated-proxy.ts'
import { sized } from '../../support/runner/test-size.ts'

interface Bench {
  readonly cluster: TestCluster
  readonly admin: Admin
  node(at: number): TestNode
  /** Returns the messages of `cluster check`, keyed by the code of each finding. */
  check(): Promise<Record<string, string>>
  metric(at: number, name: string): number | undefined
}

/**
 * Starts a cluster and returns helpers for inspecting it.
 * @param cloneAddress if given, a fourth node that is added later advertises this address and reuses the id of node-3
 */
async function start(nodes = 3, cloneAddress?: string): Promise<Bench> {
  const eachNode = (nodeId: string): object =>
    cloneAddress !== undefined && nodeId === 'node-4' ? { nodeId: 'node-3', address: cloneAddress } : {}
  const cluster = await createTestCluster({ nodes, eachNode })
  onTestFinished(() => cluster.close())
  const node = (at: number): TestNode => cluster.nodes[at] as TestNode
  const admin = adminOf(cluster, [node(0)], true)
  return {
    cluster,
    admin,
    node,
    check: async () =>
      Object.fromEntries(
        (await cluster.run(admin.check())).findings.map(({ code, message }) => [code, message]),
      ),
    metric: (at, name) =>
      node(at)
        .core?.metrics()
        .find((family) => family.name === name)?.samples[0]?.value,
  }
}

/** Lets time pass, and restarts nodes that were declared dead, as `ringcache start` does. */
async function supervise(cluster: TestCluster, seconds: number): Promise<void> {
  for (let second = 0; second < seconds; second++) {
    const dead = cluster.nodes.filter(({ core }) => core?.failure !== undefined)
    for (const node of dead) cluster.killNode(node)
    await cluster.time.advance(500)
    for (const node of dead) cluster.startNode(node)
    await cluster.time.advance(500)
  }
}

it('an idle cluster is reported as unsafe while the disk of one of its three voters is full', async () => {
  const { cluster, admin, node, check, metric } = await start()
  node(1).disk.full = true
  expect(await check()).toEqual({
    'disks-unwritable': expect.stringMatching(
      /^node-2 cannot write to disk, so 2 of 3 voters can vote.*is full/,
    ),
  })
  expect(await cluster.run(admin.checkSafe())).toMatchObject({ safe: false })
  expect(await cluster.run(admin.getStatus())).toMatchObject({ safe: false, problem: '' })
  expect([0, 1].map((at) => metric(at, 'ringcache_disk_writable'))).toEqual([1, 0])
  node(1).disk.full = false
  await cluster.time.advance(5000)
  expect(await check()).toEqual({})
  expect(metric(1, 'ringcache_disk_writable')).toBe(1)
})

it('the cluster check reports one full disk among five voters, but the cluster still counts as safe', async () => {
  const { cluster, admin, node, check } = await start(5)
  node(1).disk.full = true
  expect(await check()).toHaveProperty('disks-unwritable')
  expect(await cluster.run(admin.checkSafe())).toMatchObject({ safe: true })
})

it('a topology change that is blocked by full disks fails with an error that names the cause', async () => {
  const { cluster, admin, node, check } = await start()
  for (const at of [1, 2]) node(at).disk.full = true
  await expect(cluster.run(admin.pauseRebalance())).rejects.toMatchObject({
    code: 'OUTCOME_UNKNOWN',
    message: expect.stringContaining('node-2, node-3 cannot write to disk'),
  })
  expect(await check()).toHaveProperty('voters-unwritable')
})

it.each(['10.0.0.4:7401', '10.0.0.3:7401'])(
  'the cluster check reports a second process that uses the same node id (advertised address: %s)',
  async (address) => {
    const { cluster, check, metric } = await start(3, address)
    const clone = cluster.addNode()
    cluster.startNode(clone)
    await supervise(cluster, 10)
    for (let round = 0; round < sized(1, 6); round++) {
      expect((await check())['node-duplicated']).toMatch(new RegExp(`^node-3 runs twice.*${address}`))
      expect(metric(0, 'ringcache_nodes_duplicated')).toBe(1)
      await supervise(cluster, 10)
    }
    cluster.killNode(clone)
    await supervise(cluster, 40)
    expect(await check()).not.toHaveProperty('node-duplicated')
  },
)

it('a node that restarts repeatedly is not reported as a duplicate', async () => {
  const { cluster, node, check } = await start()
  for (let round = 0; round < 10; round++) {
    cluster.killNode(node(2))
    cluster.startNode(node(2))
    await cluster.time.advance(300)
    expect(await check()).not.toHaveProperty('node-duplicated')
  }
})

it('the cluster check reports a cut link between two nodes, even when a third node runs the check', async () => {
  const { cluster, check, metric } = await start(4)
  cluster.network.cut('node-2', 'node-3')
  cluster.network.cut('node-3', 'node-2')
  await cluster.time.advance(8000)
  expect((await check())['links-cut']).toContain('between node-2 and node-3')
  expect([0, 1].map((at) => metric(at, 'ringcache_links_cut'))).toEqual([0, 1])
})

it('the cluster status shows how many replicas remain after a node dies', async () => {
  const { cluster, admin, node } = await start()
  expect(await cluster.run(admin.getStatus())).toMatchObject({ copies: 3, copiesWanted: 3 })
  cluster.killNode(node(1))
  await cluster.time.advance(5000)
  expect(await cluster.run(admin.getStatus())).toMatchObject({
    partitionsBlocked: 0,
    copies: 2,
    copiesWanted: 3,
  })
})

it('a cut link between two nodes that do not vote makes the cluster unsafe', async () => {
  // The cluster has so few partitions that the two non-voting nodes have no partition in common.
  const cluster = await createTestCluster({ nodes: 7, node: { partitionCount: 2 } })
  onTestFinished(() => cluster.close())
  const admin = adminOf(cluster, cluster.nodes.slice(0, 1), true)
  const { nodes = [], voters = [] } = cluster.nodes[0]?.core?.control.topology ?? {}
  const [a = '', b = ''] = nodes.flatMap(({ nodeId }) =>
    voters.some((one) => one.nodeId === nodeId) ? [] : nodeId,
  )
  cluster.network.cut(a, b)
  cluster.network.cut(b, a)
  await cluster.time.advance(20_000)
  expect(await cluster.run(admin.checkSafe())).toMatchObject({
    safe: false,
    reasons: expect.arrayContaining([expect.stringContaining('firewall')]),
  })
})

it('links to dead nodes are not reported as cut, even if the cluster has lost its majority', async () => {
  const { cluster, node, metric } = await start()
  cluster.killNode(node(1))
  cluster.killNode(node(2))
  await cluster.time.advance(40_000)
  expect(metric(0, 'ringcache_links_cut')).toBe(0)
})

it('the check names a proxy that keeps refusing commands, but neither probes nor a single mistake', async () => {
  const { cluster, check, metric } = await start(1)
  const redis = (await simulatedProxy(cluster, 'web-1')).connect()
  await cluster.run(redis.all('LPUSH list 1'))
  for (let i = 0; i < 5; i++)
    await cluster.run(redis.all('COMMAND DOCS', 'CLIENT TRACKING on', 'SADD tag key', 'SMEMBERS tag'))
  await cluster.time.advance(2000)
  expect((await check())['commands-refused']).toMatch(
    /proxy on web-1 keeps refusing SADD, SMEMBERS \(SMEMBERS: the ringcache proxy has no sets/,
  )
  expect(metric(0, 'ringcache_proxies_refusing')).toBe(1)
  await cluster.time.advance(12 * 60_000)
  expect(await check()).not.toHaveProperty('commands-refused')
})
