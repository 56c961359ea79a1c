/** Tests `ringcache/admin` on four node processes. Each partition has three copies, so no node holds all partitions. */

import { appendFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { type Admin, connectAdmin } from '../../../src/admin/index.ts'
import type { Cache } from '../../../src/client/cache.ts'
import { connect } from '../../../src/client/connect.ts'
import { silentLog } from '../../../src/kernel/log.ts'
import { CacheNode } from '../../../src/node/cache-node.ts'
import { type NodeProcesses, startNodeProcesses } from '../../harness/node-processes.ts'
import { outputOf } from '../../harness/run-command.ts'
import { untilBalanced } from '../../support/clusters/balance.ts'
import { ask, runCommand } from '../../support/processes/commands.ts'
import { configure } from '../../support/processes/configured-nodes.ts'
import { atLeast, PATIENT, PATIENT_REPLICATION, until } from '../../support/runner/patience.ts'
import { folderForSuite } from '../../support/runner/temporary-folder.ts'

const PORT = 9870
const FIRST = `127.0.0.1:${PORT}`
const INVALID = { code: 'INVALID_ARGUMENT' }

let processes: NodeProcesses
let admin: Admin
let cache: Cache
const folder = folderForSuite()

beforeAll(async () => {
  processes = await startNodeProcesses(PORT, 4, {
    replication: { ...PATIENT_REPLICATION, partitions: 32 },
    maintenance: { schedule: '0 3 * * *', tasks: [{ type: 'cleanup', olderThan: '1h' }] },
    log: { level: 'error' },
  })
  admin = await connectAdmin({ nodes: [FIRST], ...PATIENT })
  cache = await connect({ nodes: processes.addresses, name: 'shop', compression: false, ...PATIENT })
  await untilBalanced(processes.addresses)
})

afterAll(async () => {
  await Promise.all([admin?.close(), cache?.close()])
  await processes?.[Symbol.asyncDispose]()
})

async function command(...words: string[]): Promise<string> {
  return outputOf(await ask(processes.addresses, ...words))
}

async function primaries(): Promise<Record<string, number>> {
  return Object.fromEntries((await admin.getNodes()).map((node) => [node.nodeId, node.primaries]))
}

describe('the admin client', () => {
  it('aggregates the metrics of all nodes, and reports how keys are distributed', async () => {
    const before = await admin.getMetrics()
    await cache.mset(Array.from({ length: 90 }, (_, i) => [`key:${i}`, i] as const))
    await cache.mget(Array.from({ length: 100 }, (_, i) => `key:${i}`))
    const metrics = await admin.getMetrics()
    const { hits, misses } = await cache.stats()
    expect([hits, misses]).toEqual([expect.toSatisfy(atLeast(90)), expect.toSatisfy(atLeast(10))])
    const hitPercent = expect.closeTo((100 * hits) / (hits + misses), 1)
    expect(metrics).toMatchObject({ hits, misses, hitPercent, sets: before.sets + 90, missing: [] })
    // The application's hit percentage equals the nodes' hit percentage, because no client has a near cache.
    expect(metrics.applicationHitPercent).toEqual(hitPercent)
    expect(metrics.avgNetworkLatency).toBeGreaterThan(0)
    expect(metrics.families.find(({ name }) => name === 'ringcache_entries')?.samples).toHaveLength(4)
    const nodesWithShare = async (): Promise<string[]> =>
      Object.entries((await admin.getDistribution()).keyDistribution)
        .filter(([, keys]) => keys > 0 && keys < 90)
        .map(([nodeId]) => nodeId)
    await expect.poll(nodesWithShare, { interval: 200 }).toEqual(['node1', 'node2', 'node3', 'node4'])
    expect((await admin.getDistribution()).nodeUtilization['node4']).toBeGreaterThan(0)
    expect((await admin.getEvents({ kinds: ['node.started'], since: '1h' })).events).toHaveLength(4)
    await expect.poll(() => admin.getHealth()).toMatchObject({ status: 'healthy', safe: true, missing: [] })
  })

  it('lists hot keys, big keys and connected clients', async () => {
    await cache.set('big', Buffer.alloc(300_000))
    await until(async () => {
      await Promise.all(Array.from({ length: 2000 }, () => cache.get('key:7')))
      return (await admin.getHotKeys({ threshold: 1000, timeWindow: '5m' })).length > 0
    })
    const hot = await admin.getHotKeys({ limit: 1 })
    expect(hot).toMatchObject([{ key: 'key:7', region: 'default', perMinute: expect.any(Number) }])
    expect(hot.missing).toEqual([])
    expect(await admin.getHotKeys({ threshold: 1e12 })).toEqual([])
    expect(await admin.getBigKeys({ threshold: '100kb' })).toMatchObject([{ key: 'big' }])
    expect((await admin.getClients()).filter(({ name }) => name === 'shop')).toHaveLength(1)
    expect((await admin.getSlowCalls()).missing).toEqual([])
  })

  it('manages a region, and restores it from a backup', async () => {
    await admin.regions.create('carts', { size: '64mb', ttl: '5m' })
    const altered = await admin.regions.alter('carts', { ttl: 'never' })
    expect(altered).toMatchObject({ sizeBytes: 64 * 2 ** 20, ttlMs: 0 })
    await using carts = await connect({ nodes: [FIRST], region: 'carts', ...PATIENT })
    await carts.set('ann', 3)
    expect((await admin.regions.list()).find(({ name }) => name === 'carts')?.entries).toBe(1)
    const { name } = await admin.backups.create(undefined, { to: folder, rate: '50mb' })
    expect(await admin.backups.list({ to: folder })).toMatchObject([{ name, state: 'complete' }])
    await carts.delete('ann')
    expect(await admin.backups.restore(name, { to: folder, regions: ['carts'] })).toMatchObject({
      written: 1,
    })
    expect(await carts.get('ann')).toBe(3)
    await admin.regions.drop('carts')
    expect(await admin.regions.get('carts')).toBeUndefined()
  })

  it('changes the schedule of a job, and runs a job on demand', async () => {
    const wanted = { schedule: '0 5 * * *', timeZone: 'Europe/Berlin' }
    expect((await admin.jobs.schedule('cleanup', wanted)).definition).toMatchObject(wanted)
    expect((await admin.jobs.schedule('cleanup', { schedule: 'never' })).nextMs).toBeUndefined()
    expect(await admin.jobs.run('cleanup', { dryRun: true })).toMatchObject({ outcome: 'done', dryRun: true })
  })

  it('sets and removes an alert, which the command line can change too', async () => {
    await admin.alerts.set('slow', { metric: 'replicationLag', threshold: '500ms', for: '5m' })
    expect(await command('alert', 'set', 'slow', '--threshold', '2s')).toMatch(/slow +replicationLag +2s +5m/)
    expect((await admin.alerts.remove('slow')).map(({ name }) => name)).not.toContain('slow')
  })

  it('rejects invalid arguments, and rejects any call made after close()', async () => {
    await expect(connectAdmin({})).rejects.toThrow('needs the address of a node')
    await expect(admin.getHotKeys({ timeWindow: '2h' })).rejects.toThrow("give '1s' to '1h'")
    await expect(admin.regions.create('x', { size: 'huge' })).rejects.toMatchObject(INVALID)
    await expect(admin.regions.create('x', { maxEntries: 1.5 })).rejects.toMatchObject(INVALID)
    await expect(admin.failoverNode('node1', 'node9')).rejects.toThrow('there is no node node9')
    await expect(admin.failoverNode('node1', FIRST)).rejects.toThrow('from itself')
    const closed = await connectAdmin({ nodes: [FIRST], auth: { token: async () => 'unused' }, ...PATIENT })
    await closed.close()
    await expect(closed.getMetrics()).rejects.toMatchObject({ code: 'CLOSED' })
  })

  it('moves the primaries off a node and back under load, without a failed call or a lost write', async () => {
    await untilBalanced(processes.addresses)
    const before = await primaries()
    let isLoading = true
    const load = Promise.all(
      Array.from({ length: 64 }, async (_, i) => {
        for (let count = 1; isLoading; count++) expect(await cache.increment(`count:${i}`)).toBe(count)
      }),
    )
    const moves = async (): Promise<void> => {
      const { gained, ...result } = await admin.failoverNode('node1', processes.addresses[1] as string)
      expect(result).toEqual({ from: 'node1', to: 'node2', primaries: 0, handoversLeft: 0 })
      expect(gained['node2']).toBeGreaterThan(0)
      // Check that a rebalance does not undo the failover. node1 must keep all its copies, but be the primary of no
      // partition.
      expect((await admin.rebalance({ wait: true })).loads[0]).toMatchObject({
        primaries: 0,
        primariesWanted: 0,
        copies: 24,
      })
      await expect(admin.failoverNode('node3', 'node1')).rejects.toThrow('failed over itself')
      expect(await command('node', 'failback', 'node1')).toBe(
        `node1 is primary of ${before['node1']} partitions\n`,
      )
    }
    await Promise.all([load, moves().finally(() => (isLoading = false))])
    await expect.poll(primaries).toEqual(before)
  })

  it('emits nodeDown and nodeRecovered once each when its only seed node dies and returns', async () => {
    await untilBalanced(processes.addresses)
    const seen: string[] = []
    admin.on('nodeDown', (nodeId) => seen.push(`${nodeId} down`))
    admin.on('nodeRecovered', (nodeId) => seen.push(`${nodeId} recovered`))
    await admin.pauseRebalance()
    expect(await command('node', 'failover', 'node1', 'node3')).toMatch(/node3 took \d+ primaries/)
    await admin.resumeRebalance()
    await processes.kill('node1')
    await until(() => seen.length > 0)
    expect(await admin.getHealth()).toMatchObject({ status: 'degraded', missing: [{ nodeId: 'node1' }] })
    expect((await admin.getHotKeys()).missing).toMatchObject([{ nodeId: 'node1', address: FIRST }])
    processes.start('node1')
    await until(() => seen.length > 1)
    await admin.checkSafe({ wait: true })
    expect(
      (await admin.rebalance({ wait: true })).loads.find(({ nodeId }) => nodeId === 'node1'),
    ).toMatchObject({ primaries: 0, copies: 24 })
    expect(seen).toEqual(['node1 down', 'node1 recovered'])

    // The admin client must emit nodeDown even when no majority can commit the node's failure, and even when all nodes
    // are dead.
    await Promise.all(['node1', 'node2', 'node3'].map((nodeId) => processes.kill(nodeId)))
    await until(() => seen.length >= 5)
    await processes.kill('node4')
    await until(() => seen.length >= 6)
    expect(seen.slice(2).sort()).toEqual(['node1 down', 'node2 down', 'node3 down', 'node4 down'])
  })
})

it('the admin client uses TLS, and renews a token that is refused', async () => {
  using setup = configure(PORT + 5, 1, {})
  const config = join(setup.folder, 'cluster.yaml')
  await runCommand(['cert', 'init', '--config', config])
  const { stdout: token, stderr: steps } = await runCommand(['token', 'create', 'ops', '--role', 'admin'])
  appendFileSync(config, steps.slice(steps.indexOf('\nauth:')))
  const ca = join(setup.folder, /RINGCACHE_CA, such as (\S+)\./.exec(steps)?.[1] ?? '')
  const node = await CacheNode.start({ config, nodeId: 'node1', log: silentLog })
  await using _ = { [Symbol.asyncDispose]: () => node.close() }
  const options = { nodes: setup.addresses, tls: { ca }, ...PATIENT }
  await expect(connectAdmin({ ...options, auth: { token: 'wrong' } })).rejects.toMatchObject({
    code: 'UNAUTHENTICATED',
  })
  const tokens = [token.trim(), 'outdated']
  await using secured = await connectAdmin({ ...options, auth: { token: () => tokens.pop() ?? '' } })
  expect(await secured.regions.create('carts')).toMatchObject({ name: 'carts' })
})
