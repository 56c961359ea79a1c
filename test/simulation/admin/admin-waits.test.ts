/**
 * Tests that the admin client keeps waiting while an operation makes progress. If the operation is stuck, the wait must
 * fail with an error that names the cause.
 */

import { describe, expect, it } from 'vitest'
import type { EveryNode } from '../../../src/admin/every-node.ts'
import { WaitMonitor } from '../../../src/admin/patience.ts'
import type { SimulatedDisk } from '../../../src/testing/simulated-disk.ts'
import { VirtualTime } from '../../../src/testing/virtual-time.ts'
import type { NodeIndex } from '../../../src/topology/topology.ts'
import { adminOf } from '../../harness/admin-on-cluster.ts'
import { ScriptedCluster } from '../harness/scripted-cluster.ts'

const MINUTE_MS = 60_000
const SNAPSHOTS = {
  intervalMs: MINUTE_MS,
  onStop: true,
  stopTimeoutMs: MINUTE_MS,
  keepFulls: 2,
  bytesPerSecond: 50e6,
}

/**
 * Advances virtual time until `wait` settles.
 * @returns the error, or undefined if the wait succeeded
 */
async function endOf(cluster: ScriptedCluster, wait: Promise<unknown>): Promise<unknown> {
  const ends: unknown[] = []
  wait.then(
    () => ends.push(undefined),
    (error: unknown) => ends.push(error),
  )
  await cluster.waitFor(() => ends.length > 0, 2 * MINUTE_MS)
  return ends[0]
}

const timeout = (cause: string) => ({ code: 'TIMEOUT', message: expect.stringContaining(cause) })

it('waiting for a safe cluster times out if the cluster has too few nodes', async () => {
  const cluster = await ScriptedCluster.start({ nodes: 1 })
  const wait = adminOf(cluster).checkSafe({ wait: true })
  expect(await endOf(cluster, wait)).toMatchObject(timeout('run three or more'))
})

it('waiting for a drain times out if the rebalance stays paused', async () => {
  const cluster = await ScriptedCluster.start({ nodes: 4 })
  const admin = adminOf(cluster)
  await cluster.run(admin.pauseRebalance())
  const wait = admin.drainNode('node-4', { wait: true })
  expect(await endOf(cluster, wait)).toMatchObject(timeout('the rebalance is paused'))
})

it('waiting for a decommission fails if the leaving node dies', async () => {
  const cluster = await ScriptedCluster.start({ nodes: 4 })
  const admin = adminOf(cluster)
  await cluster.run(admin.pauseRebalance())
  const wait = admin.decommissionNode('node-4', { wait: true })
  await cluster.waitFor(() => cluster.record.nodes[3]?.state === 'leaving')
  cluster.killNode(cluster.node(3))
  expect(await endOf(cluster, wait)).toMatchObject({ message: expect.stringContaining('node remove node-4') })
})

/** Starts waiting for partitions to move off node-4, and kills the nodes in `victims` at the first progress report. */
async function startWaitAndKill(cluster: ScriptedCluster, work: string, victims: readonly number[]) {
  const admin = adminOf(cluster, [cluster.node(0)], true)
  const said: string[] = []
  const options = {
    wait: true,
    onProgress: (_: unknown, causes: readonly string[] = []) => {
      if (said.push(causes.join()) === 1) for (const at of victims) cluster.killNode(cluster.node(at))
    },
  }
  const wait: Promise<unknown> =
    work === 'drainNode' || work === 'decommissionNode'
      ? admin[work]('node-4', options)
      : admin.drainNode('node-4').then(() => admin.rebalance(options))
  let end: unknown = 'waits'
  void wait
    .then(
      () => 'done',
      (error: unknown) => error,
    )
    .then((result) => {
      end = result
    })
  await cluster.waitFor(() => said.length > 0)
  return { said, end: () => end }
}

describe.each(['drainNode', 'decommissionNode', 'rebalance'])('when nodes fail during %s', (work) => {
  it.each([
    ['failed: node-3', [2]],
    ['missing: node-2, node-3', [1, 2]],
  ])(
    'the admin client\'s wait reports "%s" and times out, but partition moves resume when the nodes return',
    async (cause, victims) => {
      const cluster = await ScriptedCluster.start({ nodes: 4 })
      const { said, end } = await startWaitAndKill(cluster, work, victims)
      await cluster.time.advance(5000)
      expect(said.at(-1)).toContain(cause)
      await cluster.time.advance(10_000)
      expect(end()).toMatchObject(timeout(cause))
      for (const at of victims) cluster.startNode(cluster.node(at))
      await cluster.waitFor(
        () => cluster.record.partitions.every(({ inSync }) => !inSync.includes(3 as NodeIndex)),
        MINUTE_MS,
      )
    },
  )

  it("the admin client's wait succeeds if the failed node restarts before the timeout", async () => {
    const cluster = await ScriptedCluster.start({ nodes: 4 })
    const { said, end } = await startWaitAndKill(cluster, work, [2])
    await cluster.time.advance(9000)
    expect(said.at(-1)).toContain('too few nodes are up')
    cluster.startNode(cluster.node(2))
    await cluster.waitFor(() => end() !== 'waits', MINUTE_MS)
    expect(end()).toBe('done')
  })

  it('the admin client keeps waiting while a restarted node slowly loads its snapshots', async () => {
    const cluster = await ScriptedCluster.start({ nodes: 4, node: { snapshots: SNAPSHOTS } })
    const disk = cluster.node(2).snapshotDisk as SimulatedDisk
    const { said, end } = await startWaitAndKill(cluster, work, [2])
    await cluster.time.advance(9000)
    disk.hangs = true
    cluster.startNode(cluster.node(2))
    await cluster.time.advance(7000)
    expect([end(), said.at(-1)]).toEqual(['waits', expect.stringContaining('loading its snapshots')])
    disk.hangs = false
    await cluster.waitFor(() => end() !== 'waits', MINUTE_MS)
    expect(end()).toBe('done')
  })

  it("the admin client's wait succeeds if another node can take over the failed node's replicas", async () => {
    const cluster = await ScriptedCluster.start({ nodes: 5 })
    const { said, end } = await startWaitAndKill(cluster, work, [2])
    await cluster.time.advance(10_000)
    expect(said.at(-1)).toContain('node-3 returns or is replaced')
    await cluster.waitFor(() => end() !== 'waits', MINUTE_MS)
    expect(end()).toBe('done')
  })
})

it('the admin client keeps waiting for a safe cluster even if the node that it polls restarts', async () => {
  const cluster = await ScriptedCluster.start()
  cluster.killNode(cluster.node(2))
  await cluster.time.advance(1000)
  const end = endOf.bind(undefined, cluster, adminOf(cluster, [cluster.node(0)]).checkSafe({ wait: true }))
  await cluster.time.advance(1000)
  await cluster.run(cluster.stopNode(cluster.node(0)))
  await cluster.time.advance(2000)
  cluster.startNode(cluster.node(0))
  await cluster.time.advance(1.5 * MINUTE_MS)
  cluster.startNode(cluster.node(2))
  expect(await end()).toBeUndefined()
})

it('the admin client waits for hours if work progresses, but times out after 15 minutes without progress', async () => {
  const time = new VirtualTime()
  const findings = [{ code: 'partitions-learning', severity: 'info', message: 'being copied' }]
  // This stub needs only `clusterCheck`, because the `WaitMonitor` class makes no other call.
  const nodes = { any: () => ({ clusterCheck: async () => ({ findings }) }) } as unknown as EveryNode
  const patience = new WaitMonitor({ nodes, clock: time, scheduler: time }, undefined)
  const begunMs = time.monotonicMs()
  const minutes = (): number => Math.floor((time.monotonicMs() - begunMs) / MINUTE_MS)
  const wait = async (): Promise<never> => {
    for (;;) await patience.pause(10_000, `${Math.max(0, 12 - Math.floor(minutes() / 10))} left`)
  }
  const end = wait().catch((error: unknown) => [error, minutes()])
  await time.advance(140 * MINUTE_MS)
  expect(await end).toMatchObject([timeout('15 minutes'), 135])
})

it.each(['drainNode', 'decommissionNode'] as const)(
  'waiting for %s fails if the operation is undone',
  async (call) => {
    const cluster = await ScriptedCluster.start({ nodes: 4 })
    const admin = adminOf(cluster)
    await cluster.run(admin.pauseRebalance())
    const wait = admin[call]('node-4', { wait: true })
    await cluster.waitFor(() => cluster.record.ring.nodes.some(({ weight }) => weight === 0))
    await cluster.run(admin[call]('node-4', { undo: true }))
    expect(await endOf(cluster, wait)).toMatchObject({ message: expect.stringContaining('was undone') })
  },
)
