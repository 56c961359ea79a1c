/**
 * Starts this release on the disks that earlier releases left behind. These invariants are checked after every event:
 *
 * 1. No process of this release is a member of a record below the lowest supported feature level.
 * 2. No replica has diverged from its primary.
 */

import { describe, expect, it, onTestFinished } from 'vitest'
import type { SimulatedDisk } from '../../../src/testing/simulated-disk.ts'
import { TestCluster, type TestClusterOptions, type TestNode } from '../../../src/testing/test-cluster.ts'
import { levelOf } from '../../../src/topology/feature-levels/features.ts'
import type { Topology } from '../../../src/topology/topology.ts'
import { SUPPORTED_LEVELS } from '../../../src/wire/feature-levels.ts'
import { type Ending, expectWritten, LEVELS, simulatedDisks } from '../../fixtures/fixtures.ts'
import { rule } from '../../support/clusters/guarded-cluster.ts'
import { unhealed } from '../harness/healing.ts'

const SNAPSHOTS = { intervalMs: 1000, onStop: true, keepFulls: 1, bytesPerSecond: 0 }
/** The virtual time by which the earlier release had stopped. */
const STOPPED_MS = 60_000

async function fill(disk: SimulatedDisk | undefined, values: Record<string, string> = {}): Promise<void> {
  const changes = Object.entries(values).map(([key, text]) => ({
    key,
    value: new Uint8Array(Buffer.from(text, 'base64')),
  }))
  await disk?.open().write(changes, { sync: true })
}

/** Returns a cluster with the stored disks, in which no node runs yet. */
async function openCluster(level: number, ending: Ending, options: TestClusterOptions = {}) {
  // The earlier release ran with seed 1, which would give the new processes the incarnations of the old ones.
  const cluster = new TestCluster({
    ...options,
    seed: 2,
    node: { ...options.node, partitionCount: 4, snapshots: SNAPSHOTS },
  })
  const violations = new Set<string>()
  onTestFinished(() => {
    cluster.close()
    expect([...violations]).toEqual([])
  })
  await cluster.time.advance(STOPPED_MS)
  const disks = simulatedDisks(level, ending)
  for (const [i, { disk, snapshotDisk }] of cluster.nodes.entries())
    await cluster.run(Promise.all([fill(disk, disks[i]?.consensus), fill(snapshotDisk, disks[i]?.snapshots)]))
  cluster.time.afterEvent = () => {
    for (const { nodeId, core } of cluster.nodes) {
      const topology = core?.control.topology
      if (core === undefined || topology === undefined) continue
      const isMember = topology.nodes.some(({ incarnation }) => incarnation === core.incarnation)
      if (isMember && levelOf(topology) < SUPPORTED_LEVELS.min)
        violations.add(`${nodeId} is a member at level ${levelOf(topology)}`)
      if (core.diverged > 0) violations.add(`${nodeId} has a diverged replica`)
    }
  }
  const [first, second, third] = cluster.nodes as [TestNode, TestNode, TestNode]
  return {
    cluster,
    first,
    second,
    third,
    topology: (): Topology => first.core?.control.topology ?? expect.fail('the node has no topology'),
    start(...nodes: readonly TestNode[]): void {
      for (const node of nodes) cluster.startNode(node)
    },
    healed: () => cluster.waitFor(() => unhealed(cluster).length === 0, 60_000),
    async expectData(): Promise<void> {
      await cluster.run(expectWritten(await cluster.connect({ timeout: '30s', connectTimeout: '30s' })))
      expect(levelOf(this.topology())).toBeGreaterThanOrEqual(SUPPORTED_LEVELS.min)
    },
  }
}

describe.each(LEVELS)('the data directories of feature level %i', (level) => {
  it('open whole after an orderly stop, and undo no delete after a later power loss', async () => {
    const old = await openCluster(level, 'stopped')
    const { cluster } = old
    old.start(...cluster.nodes)
    await old.expectData()
    await cluster.waitFor(() => levelOf(old.topology()) === SUPPORTED_LEVELS.max, 60_000)
    await cluster.time.advance(100)
    const cache = await cluster.connect({ timeout: '30s' })
    expect(await cluster.run(cache.delete('user'))).toBe(true)
    for (const node of cluster.nodes) cluster.killNode(node, { what: 'power' })
    old.start(...cluster.nodes)
    await old.healed()
    expect(await cluster.run(cache.get('user'))).toBeUndefined()
  })

  it('open after a power loss, with the change that the open vote had decided', async () => {
    const old = await openCluster(level, 'openVote')
    old.start(...old.cluster.nodes)
    await old.expectData()
    expect(old.topology().regions.map(({ name }) => name)).toContain('voted')
  })

  it('open with authentication, and get a key for callers and the configured access rules', async () => {
    const access = [rule({ pattern: '*', roles: ['shop'], permissions: ['read', 'write', 'delete'] })]
    const old = await openCluster(level, 'openVote', {
      node: { access },
      authenticator: { identify: () => ({ name: 'ada', roles: ['shop'], proof: 'token' }) },
    })
    old.start(...old.cluster.nodes)
    await old.healed()
    await old.expectData()
    expect(old.topology().security).toMatchObject({ callerKey: expect.any(String), rules: access })
  })

  it('open while the rebalance is paused', async () => {
    const old = await openCluster(level, 'paused')
    old.start(...old.cluster.nodes)
    await old.expectData()
    expect(old.topology().ring.paused).toBe(true)
  })

  it.each(['stopped', 'nodeDown'] as const)('open without a node, which joins later (%s)', async (ending) => {
    const old = await openCluster(level, ending)
    old.start(old.first, old.second)
    await old.expectData()
    old.start(old.third)
    await old.healed()
  })

  it('open on a single node by a forced recovery', async () => {
    const old = await openCluster(level, 'stopped')
    old.start(old.first)
    await old.cluster.time.advance(30_000)
    await old.cluster.run(old.first.core?.recovery.forceRecovery({ dryRun: false }) ?? expect.fail())
    await old.expectData()
  })
})
