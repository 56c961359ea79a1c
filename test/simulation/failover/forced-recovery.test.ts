/**
 * Tests a cluster that has lost the majority of its voters: what the cluster reports, and how an operator recovers it.
 */

import { afterEach, describe, expect, it, onTestFinished, vi } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import { DEFAULT_REGION } from '../../../src/control/node-options.ts'
import { AdminService } from '../../../src/node/admin/admin-service.ts'
import type { NodeCore } from '../../../src/node/node-core.ts'
import {
  createTestCluster,
  type TestCluster,
  type TestClusterOptions,
  type TestNode,
} from '../../../src/testing/test-cluster.ts'
import { unhealed } from '../harness/healing.ts'

const KEYS = Array.from({ length: 40 }, (_, i) => `key-${i}`)

let cluster: TestCluster
let cache: Cache

const node = (number: number): TestNode => cluster.nodes[number - 1] as TestNode
const core = (number: number): NodeCore => node(number).core as NodeCore
const force = (number: number, dryRun = false) => cluster.run(core(number).recovery.forceRecovery({ dryRun }))
const values = () => cluster.run(Promise.all(KEYS.map((key) => cache.get(key))))
const fill = (value: string) => cluster.run(Promise.all(KEYS.map((key) => cache.set(key, value))))
const healed = () => cluster.waitFor(() => unhealed(cluster).length === 0, 30_000)

function admin(number: number): AdminService {
  const { admin: control, ports, options } = core(number)
  return new AdminService({ ...ports, control, nodeId: options.nodeId })
}

/** The default region has `keepAfterLoss`, so that its entries show which copies a recovery has chosen. */
async function start(options: TestClusterOptions = {}): Promise<void> {
  cluster = await createTestCluster({ regions: [{ keepAfterLoss: true }], ...options })
  cache = await cluster.connect({ timeout: 10_000 })
  await fill('a')
  await cluster.time.advance(100)
}

async function lose(...numbers: number[]): Promise<void> {
  for (const number of numbers) cluster.killNode(node(number))
  await cluster.time.advance(500)
}

function cut(left: readonly number[], right: readonly number[]): void {
  for (const a of left)
    for (const b of right) {
      cluster.network.cut(node(a).nodeId, node(b).nodeId)
      cluster.network.cut(node(b).nodeId, node(a).nodeId)
    }
}

describe('a node without a majority', () => {
  afterEach(() => cluster.close())

  it('reports at once that nothing is served, which voters are missing, and what to do', async () => {
    await start()
    await lose(2, 3)
    const problem = expect.stringMatching(/no majority .*missing: node-2, node-3.*cluster recover --force/)
    expect(await admin(1).status()).toMatchObject({
      nodesUp: 1,
      partitionsFull: 0,
      partitionsBlocked: 8,
      majorityLost: true,
      problem,
    })
    expect((await admin(1).clusterCheck()).findings).toEqual([
      { severity: 'critical', code: 'voters-lost', count: 2, message: problem },
    ])
    await expect(admin(1).removeNode({ nodeId: 'node-2' })).rejects.toMatchObject({ message: problem })
    await expect(admin(1).recover()).rejects.toMatchObject({ code: 'UNAVAILABLE', message: problem })
  })

  it('does not count restarted nodes with empty disks as the missing voters', async () => {
    await start()
    await lose(2, 3)
    for (const number of [2, 3]) cluster.startNode(node(number), { disk: 'empty' })
    await cluster.time.advance(4000)
    for (const number of [1, 2])
      expect((await admin(number).status()).problem).toContain('missing: node-2, node-3')
    const { nodes } = await admin(1).listNodes()
    expect(nodes.map(({ liveness }) => liveness)).toEqual(['alive', 'restarted', 'restarted'])
  })

  it('reports the lost majority only until it has reconnected to the other nodes', async () => {
    await start()
    cut([1], [2, 3])
    await cluster.time.advance(10_000)
    expect(await admin(1).status()).toMatchObject({ majorityLost: true, nodesUp: 1 })
    expect(await admin(2).status()).toMatchObject({ majorityLost: false, nodesUp: 2, problem: '' })
    cluster.network.healAll()
    await healed()
    expect(await admin(1).status()).toMatchObject({ majorityLost: false, nodesUp: 3 })
  })
})

describe('a forced recovery', () => {
  afterEach(() => cluster.close())

  it("keeps the survivor's entries, regions and security rules, even after the survivor restarts", async () => {
    await start({ regions: [{ keepAfterLoss: true }, { name: 'sessions', ttlMs: 60_000 }] })
    const revoked = { kind: 'CredentialRevoked', revocation: { id: 'old', untilMs: 0 }, nowMs: 0 } as const
    await cluster.run(core(1).admin.propose([revoked]))
    const { regions, security, clusterId, epoch } = core(1).control.topology ?? {}
    expect(security?.revoked).toHaveLength(1)
    await lose(2, 3)
    const plan = {
      survivors: ['node-1'],
      lost: ['node-2', 'node-3'],
      fromMemory: 8,
      fromSnapshots: 0,
      empty: 0,
    }
    expect(await force(1, true)).toEqual(plan)
    expect(core(1).control.epoch).toBe(epoch)
    expect(await force(1)).toEqual(plan)
    expect(await values()).toEqual(KEYS.map(() => 'a'))
    for (const number of [2, 3]) cluster.startNode(node(number), { disk: 'empty' })
    await healed()
    await lose(1)
    cluster.startNode(node(1))
    await healed()
    expect(core(1).control.topology).toMatchObject({ regions, security, clusterId })
    expect(await values()).toEqual(KEYS.map(() => 'a'))
  })

  it('keeps a credential revocation that the surviving node had voted for but not yet saved as committed', async () => {
    await start()
    const revoked = { kind: 'CredentialRevoked', revocation: { id: 'old', untilMs: 0 }, nowMs: 0 } as const
    await cluster.run(core(1).admin.propose([revoked]))
    node(1).disk.crash(0)
    await lose(1, 2, 3)
    cluster.startNode(node(1))
    await cluster.time.advance(4000)
    expect(core(1).control.topology?.security?.revoked ?? []).toEqual([])
    await force(1)
    expect(core(1).control.topology?.security?.revoked).toHaveLength(1)
  })

  it('keeps recent topology changes if the only survivor is a non-voter that has lost power', async () => {
    await start({ nodes: 4 })
    const voters = core(1).control.topology?.voters.map(({ nodeId }) => nodeId)
    expect(voters).not.toContain('node-4')
    const region = {
      kind: 'RegionCreated',
      region: { ...DEFAULT_REGION, name: 'late', group: 'default' },
    } as const
    const revoked = { kind: 'CredentialRevoked', revocation: { id: 'old', untilMs: 0 }, nowMs: 0 } as const
    await cluster.run(core(1).admin.propose([region, revoked]))
    await cluster.time.advance(500)
    node(4).disk.crash(0)
    await lose(1, 2, 3, 4)
    cluster.startNode(node(4))
    await cluster.time.advance(4000)
    await force(4)
    expect(core(4).control.topology?.regions.map(({ name }) => name)).toContain('late')
    expect(core(4).control.topology?.security?.revoked).toHaveLength(1)
  })

  it("leaves two separate clusters if the replacement nodes do not know the surviving node's address", async () => {
    await start()
    cluster.startNode(cluster.addNode())
    await healed()
    await lose(1, 2, 3)
    await force(4)
    for (const number of [1, 2, 3]) cluster.startNode(node(number), { disk: 'empty' })
    await cluster.waitFor(() => [1, 4].every((number) => core(number).status().state === 'serving'))
    expect(core(1).control.topology?.clusterId).not.toBe(core(4).control.topology?.clusterId)
  })

  it('is refused while any surviving node can reach a majority of the voters', async () => {
    await start({ nodes: 5 })
    await expect(force(1)).rejects.toThrow('a majority of the voters answers')
    cut([1], [3, 4, 5])
    await cluster.time.advance(500)
    await expect(force(1)).rejects.toThrow(/a majority of the voters answers|another topology/)
    expect(core(1).control.topology?.recovery).toBeUndefined()
  })

  it('shuts down former members that come back, even if they form a majority of the old voters', async () => {
    await start()
    await lose(2, 3)
    await force(1)
    await fill('b')
    for (const number of [2, 3]) cluster.startNode(node(number))
    await cluster.waitFor(() => [2, 3].every((number) => core(number).failure !== undefined))
    expect(core(2).failure).toMatchObject({
      code: 'CONFIGURATION',
      message: expect.stringContaining('shut out'),
    })
    await cluster.time.advance(3000)
    expect(await admin(1).status()).toMatchObject({ nodes: 1, voters: ['node-1'] })
    expect(await values()).toEqual(KEYS.map(() => 'b'))
  })

  it('keeps fencing tokens increasing, even past tokens that the surviving node never saw', async () => {
    await start()
    cut([1], [2, 3])
    await cluster.time.advance(8000)
    const before = await cluster.run(cache.lock('job', { ttl: 1000 }))
    await lose(2, 3)
    await force(1)
    const after = await cluster.run(cache.lock('job', { waitTimeout: 50_000 }))
    expect(after.fencingToken).toBeGreaterThan(before.fencingToken)
  })

  it('restores each partition from any surviving copy, and reports how many partitions are lost', async () => {
    await start({ nodes: 5, node: { replicationFactor: 2, partitionCount: 16 } })
    const held = core(1).control.topology?.partitions.filter(({ inSync }) =>
      inSync.some((index) => index < 2),
    )
    await lose(3, 4, 5)
    const fromMemory = held?.length ?? 0
    expect(await force(2)).toMatchObject({
      survivors: ['node-2', 'node-1'],
      fromMemory,
      empty: 16 - fromMemory,
    })
    expect(fromMemory).toBeLessThan(16)
    await cluster.waitFor(() => core(1).control.topology?.voters.length === 2)
    expect(new Set(await values())).toEqual(new Set(['a', undefined]))
  })

  it('continues from the snapshots of a survivor that has restarted', async () => {
    await start({ node: { snapshots: { intervalMs: 1000, onStop: true, keepFulls: 1, bytesPerSecond: 0 } } })
    await cluster.time.advance(3000)
    await lose(1, 2, 3)
    cluster.startNode(node(1))
    await cluster.time.advance(90_000)
    expect(await force(1)).toMatchObject({ fromMemory: 0, fromSnapshots: 8 })
    await cluster.time.advance(5000)
    expect(await values()).toEqual(KEYS.map(() => 'a'))
  })

  it('succeeds only once if it is requested on two survivors at the same time', async () => {
    await start({ nodes: 5 })
    await lose(3, 4, 5)
    const both = [1, 2].map((number) => core(number).recovery.forceRecovery({ dryRun: false }))
    const done = (await cluster.run(Promise.allSettled(both))).filter(({ status }) => status === 'fulfilled')
    expect(done.length).toBeLessThan(2)
    await cluster.time.advance(10_000)
    if (done.length === 0) await force(1)
    await cluster.waitFor(() => core(2).control.topology?.voters.length === 2)
    expect([core(1).failure, core(2).failure]).toEqual([undefined, undefined])
  })

  it.each([1, 2])('is refused without losing entries while the disk of survivor %i is full', async (full) => {
    await start({ nodes: 5, node: { replicationFactor: 5 } })
    await lose(3, 4, 5)
    node(full).disk.full = true
    await expect(force(1)).rejects.toMatchObject({
      code: 'STORAGE_FAILED',
      message: expect.stringMatching(`node-${full} cannot write .* the disk is full`),
    })
    await cluster.time.advance(3000)
    expect([core(1).failure, core(2).failure]).toEqual([undefined, undefined])
    node(full).disk.full = false
    await cluster.time.advance(3000)
    expect(await force(1)).toMatchObject({ survivors: ['node-1', 'node-2'], fromMemory: 8 })
    expect(await values()).toEqual(KEYS.map(() => 'a'))
  })

  it('changes nothing on the other survivors if the new topology cannot be written to disk', async () => {
    await start({ nodes: 5 })
    await lose(3, 4, 5)
    const { lineage } = core(1).control
    const commit = lineage.commit.bind(lineage)
    vi.spyOn(lineage, 'commit').mockImplementation((id) => {
      node(1).disk.full = true
      return commit(id)
    })
    await expect(force(1)).rejects.toThrow()
    await cluster.time.advance(10_000)
    expect(core(1).failure).toBeDefined()
    expect(core(2).control.topology?.recovery).toBeUndefined()
    await lose(1)
    expect((await force(2)).survivors).toEqual(['node-2'])
  })
})

it('a replacement node that has not joined does not block a forced recovery', async () => {
  const cluster = await createTestCluster({ nodes: 3 })
  onTestFinished(() => cluster.close())
  const founders = [...cluster.nodes]
  const survivor = cluster.addNode()
  cluster.startNode(survivor)
  await cluster.time.advance(5000)
  for (const node of [...founders, survivor]) cluster.killNode(node)
  // Start a replacement node. Its configuration does not list the survivor, so it never receives the topology.
  cluster.startNode(founders[1] as TestNode, { disk: 'empty' })
  cluster.startNode(survivor)
  await cluster.time.advance(5000)
  const forced = survivor.core?.recovery.forceRecovery({ dryRun: false })
  expect(await cluster.run(Promise.resolve(forced))).toMatchObject({ survivors: [survivor.nodeId] })
})
