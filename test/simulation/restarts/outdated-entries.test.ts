/** Tests which entries a partition keeps when it starts over: only current ones, unless the region has `keepAfterLoss`. */

import { describe, expect, it, onTestFinished } from 'vitest'
import type { NodeOptions } from '../../../src/control/node-options.ts'
import { createTestCluster, type TestNode } from '../../../src/testing/test-cluster.ts'
import { KEPT_WAIT_MS } from '../../../src/topology/kept-partitions.ts'
import { unhealed } from '../harness/healing.ts'
import { partitionOfKey } from '../harness/partition-history.ts'

const KEYS = Array.from({ length: 60 }, (_, i) => `key-${i}`)
const PARTITIONS = 12
const snapshots = { intervalMs: 600_000, onStop: true, keepFulls: 2, bytesPerSecond: 0 }
const all = (value: unknown): unknown[] => KEYS.map(() => value)

/** Starts three nodes, on which all keys have the value `old` in the regions `default` and `kept`. */
async function filled(node: Partial<NodeOptions> = {}) {
  const warnings: string[] = []
  const ignore = (): void => {}
  const cluster = await createTestCluster({
    nodes: 3,
    regions: [{}, { name: 'kept', keepAfterLoss: true }],
    node: { partitionCount: PARTITIONS, snapshots, ...node },
    log: () => ({
      debug: ignore,
      info: ignore,
      warn: (message) => void warnings.push(message),
      error: ignore,
    }),
  })
  onTestFinished(() => cluster.close())
  const cache = await cluster.connect({ timeout: 30_000 })
  const regions = [cache, cache.region('kept')]
  const write = (value: string) =>
    cluster.run(Promise.all(regions.map((one) => one.mset(KEYS.map((key) => [key, value] as const)))))
  await write('old')
  const running = (): TestNode[] => cluster.nodes.filter(({ core }) => core !== undefined)
  return {
    cluster,
    nodes: cluster.nodes as readonly [TestNode, TestNode, TestNode],
    warnings,
    write,
    read: () => cluster.run(Promise.all(regions.map((one) => one.mget(KEYS)))),
    async stop(nodes: readonly TestNode[] = running()): Promise<void> {
      const errors = await cluster.run(Promise.all(nodes.map((one) => cluster.stopNode(one))), 120_000)
      expect(errors.filter(Boolean)).toEqual([])
    },
    crash(nodes: readonly TestNode[] = running()): void {
      for (const one of nodes) cluster.killNode(one)
    },
    startWithout(absent: TestNode): void {
      for (const one of cluster.nodes) if (one !== absent) cluster.startNode(one)
    },
    async startAll(): Promise<void> {
      for (const one of cluster.nodes) if (one.core === undefined) cluster.startNode(one)
      await cluster.waitFor(() => unhealed(cluster).length === 0, 60_000)
      await cluster.time.advance(300)
    },
    /** Returns `value` for each key whose partition has this primary, and `otherwise` for the other keys. */
    byPrimary({ core }: TestNode, value: unknown, otherwise: unknown): unknown[] {
      const roleOf = (key: string) =>
        core?.dataPlane?.replicator.replica(partitionOfKey(key, PARTITIONS))?.role
      return KEYS.map((key) => (roleOf(key) === 'primary' ? value : otherwise))
    },
    events: () =>
      running().flatMap(({ core }) => core?.observer.events.list({ kinds: ['cluster.emptied'] }) ?? []),
  }
}

describe('after a crash', () => {
  it.each([{}, { clearedPerTurn: 1 }])(
    'of all nodes, only a region with keepAfterLoss returns the values of the snapshots (%j)',
    async (options) => {
      const own = await filled(options)
      await own.stop()
      await own.startAll()
      await own.write('new')
      own.crash()
      await own.startAll()
      expect(await own.read()).toEqual([all(undefined), all('old')])
      const events = own.events()
      expect(events.reduce((sum, { details }) => sum + Number(details['entries']), 0)).toBe(KEYS.length)
      for (const { message, details } of events) {
        expect(details).toMatchObject({ source: 'snapshot', regions: 'default' })
        expect(own.warnings).toContain(message)
      }
    },
  )

  it('of all nodes, the partitions serve again without a node that stays away', async () => {
    const own = await filled()
    await own.stop()
    await own.startAll()
    own.crash()
    own.startWithout(own.nodes[0])
    expect(await own.read()).toEqual([all(undefined), all('old')])
  })

  it('of two nodes, the third keeps only the partitions that it led', async () => {
    const own = await filled()
    const [survivor, ...others] = own.nodes
    const expected = own.byPrimary(survivor, 'old', undefined)
    own.crash(others)
    await own.startAll()
    expect(await own.read()).toEqual([expected, all('old')])
    expect(new Set(own.events().map(({ details }) => details['source']))).toEqual(new Set(['memory']))
  })

  it('of two nodes, a forced recovery keeps only the regions with keepAfterLoss', async () => {
    const own = await filled()
    const [survivor, ...others] = own.nodes
    await own.cluster.time.advance(100)
    own.crash(others)
    await own.cluster.time.advance(500)
    await own.cluster.run(Promise.resolve(survivor.core?.recovery.forceRecovery({ dryRun: false })))
    expect(await own.read()).toEqual([all(undefined), all('old')])
  })
})

describe('after an orderly stop', () => {
  it('of two nodes at once, all entries are there when the nodes return', async () => {
    const own = await filled()
    await own.stop(own.nodes.slice(1))
    await own.startAll()
    expect([await own.read(), own.events()]).toEqual([[all('old'), all('old')], []])
  })

  it('of all nodes, and another one before the partitions serve again, all entries are there', async () => {
    const own = await filled()
    await own.stop()
    for (const node of own.nodes.slice(1)) own.cluster.startNode(node)
    const isTakingOver = ({ core }: TestNode): boolean =>
      [...(core?.dataPlane?.replicator.replicas() ?? [])].some(({ role }) => role === 'taking-over')
    own.cluster.startNode(own.nodes[0])
    // A machine that does not answer is not proven dead, so the new primaries wait for the leases that it may hold.
    await own.cluster.waitFor(() => own.nodes.some(isTakingOver), 60_000)
    await own.stop()
    await own.startAll()
    expect(await own.read()).toEqual([all('old'), all('old')])
  })

  it.each([
    ['at once', 0],
    ['at once', 2],
    ['in turn', 0],
    ['in turn', 1],
    ['in turn', 2],
  ] as const)(
    'of all nodes %s, all entries are there if node %i starts a minute late',
    async (order, late) => {
      const own = await filled()
      if (order === 'at once') await own.stop()
      else for (const node of own.nodes) await own.stop([node])
      own.startWithout(own.nodes[late])
      await own.cluster.time.advance(60_000)
      await own.startAll()
      expect([await own.read(), own.events()]).toEqual([[all('old'), all('old')], []])
    },
  )

  it('of all nodes, the partitions that a missing node has led are emptied when the wait for it ends', async () => {
    const own = await filled()
    const [absent] = own.nodes
    const expected = own.byPrimary(absent, undefined, 'old')
    await own.stop()
    own.startWithout(absent)
    await own.cluster.time.advance(KEPT_WAIT_MS)
    expect(own.events()).toEqual([])
    await own.cluster.time.advance(30_000)
    const [values, kept] = await own.read()
    // The restart may name the missing node primary of further partitions, which are then emptied too.
    expect(values?.filter((_, i) => expected[i] === undefined)).not.toContain('old')
    expect(values).toContain('old')
    expect(kept).toEqual(all('old'))
  })
})
