/**
 * Tests replicas whose contents differ, as after a bug or a memory fault: how the difference is detected, which copy is
 * kept, and what the operator sees.
 */

import { describe, expect, it } from 'vitest'
import type { AdminLink } from '../../../src/admin/link.ts'
import { type VerifyOptions, verify } from '../../../src/admin/verify.ts'
import type { NodeCore } from '../../../src/node/node-core.ts'
import type { TestNode } from '../../../src/testing/test-cluster.ts'
import { FrameType } from '../../../src/wire/frames.ts'
import { keysOf, ScriptedCluster } from '../harness/scripted-cluster.ts'

const KEYS = keysOf(50)

let cluster: ScriptedCluster

async function start(node = {}) {
  cluster = await ScriptedCluster.start({ node: { partitionCount: 1, ...node } }, /holds|contradict/)
  await cluster.fill(KEYS, 1, { durability: 'all' })
  return cluster.replicas()
}

/**
 * Silently removes the node's entry at position `at` in hash order. Entries at low positions share one bucket of the
 * digest.
 */
function loseEntry(node: TestNode, at = 0): void {
  const { engine } = cluster.plane(node)
  const entries: number[] = []
  engine.collectFrom(0, 0, entries)
  engine.remove(entries.sort((a, b) => engine.hash(a) - engine.hash(b))[at] as number)
}

const checksOf = (node: TestNode) => (node.core as NodeCore).replicaChecks
const findings = () => cluster.run(checksOf(cluster.node(0)).findings(cluster.record))
const sizes = () => cluster.nodes.map((node) => cluster.content(node).size)

function verified(options: VerifyOptions = {}, asked = cluster.node(0)) {
  const api = {
    status: async () => ({ partitions: cluster.record.partitions.length }),
    verifyReplicas: checksOf(asked).verifyReplicas.bind(checksOf(asked)),
  }
  const link = { nodes: { any: () => api }, clock: cluster.time, scheduler: cluster.time }
  return cluster.run(verify(link as unknown as AdminLink, options))
}

describe('the periodic comparison of replicas', () => {
  it.each([
    ['the primary', 0],
    ['a follower', 1],
  ] as const)('restores an entry that %s has lost, and reports that node', async (_, at) => {
    const replicas = await start()
    const { nodeId } = replicas[at]
    loseEntry(replicas[at])
    await cluster.time.advance(7000)
    await cluster.healed()
    expect(sizes()).toEqual([50, 50, 50])
    const core = replicas[0].core as NodeCore
    expect(core.observer.events.list({ kinds: ['replicas.differed'] })).toMatchObject([
      { details: { nodes: nodeId } },
    ])
    const family = core.metrics().find(({ name }) => name === 'ringcache_replica_differences_total')
    expect(family?.samples).toContainEqual(
      expect.objectContaining({ labels: { check: 'digests' }, value: 1 }),
    )
    expect(await findings()).toMatchObject([
      { code: 'replicas-repaired', cause: expect.stringContaining(nodeId) },
    ])
  })

  it('overwrites neither follower until both followers have answered', async () => {
    const [primary, , late] = await start()
    loseEntry(primary)
    const answer = await cluster.holdNext(FrameType.compared, ({ from }) => from === late.nodeId)
    await cluster.time.advance(700)
    expect(cluster.replicas()).toHaveLength(3)
    answer.lose()
    await cluster.time.advance(2000)
    expect(sizes()).toEqual([50, 50, 50])
  })

  it("keeps the primary's data if the followers also differ from each other", async () => {
    const [, one, other] = await start()
    await cluster.fill(keysOf(1000), 1, { durability: 'all' })
    loseEntry(one, 0)
    loseEntry(other, 1)
    await cluster.time.advance(7000)
    expect(sizes()).toEqual([1000, 1000, 1000])
  })

  it('runs before a partition is copied, and reports both nodes if the only two replicas differ', async () => {
    const [primary, follower, restarted] = await start()
    await cluster.run(cluster.stopNode(restarted))
    loseEntry(primary)
    cluster.startNode(restarted)
    await cluster.time.advance(1500)
    const nodes = [primary.nodeId, follower.nodeId].sort().join(', ')
    expect(await findings()).toMatchObject([{ cause: expect.stringContaining(`hour, ${nodes} had`) }])
  })

  it('must finish before a newly copied replica joins the in-sync set and can vote', async () => {
    const [primary, follower, restarted] = await start()
    await cluster.run(cluster.stopNode(restarted))
    loseEntry(primary)
    cluster.startNode(restarted)
    const answer = await cluster.holdNext(FrameType.compared, ({ from }) => from === follower.nodeId)
    await cluster.time.advance(300)
    expect(cluster.content(restarted).size).toBe(49)
    expect(cluster.replicas()).toEqual([primary, follower])
    answer.release()
    await cluster.time.advance(1500)
    const { events } = (primary.core as NodeCore).observer
    expect(events.list({ kinds: ['replicas.differed'] })).toContainEqual(
      expect.objectContaining({
        details: expect.objectContaining({ nodes: expect.stringContaining(primary.nodeId) }),
      }),
    )
  })

  it('leads to a new snapshot of the repaired replica', async () => {
    const [, odd] = await start({
      snapshots: { intervalMs: 1000, onStop: true, keepFulls: 2, bytesPerSecond: 0 },
    })
    loseEntry(odd)
    await cluster.waitFor(() => odd.core?.snapshots?.status.entries === 49)
    await cluster.time.advance(8000)
    expect(odd.core?.snapshots?.status.entries).toBe(50)
  })

  it('runs immediately when a replica that differs becomes the primary', async () => {
    const [, odd] = await start()
    loseEntry(odd)
    await cluster.move(odd)
    await cluster.time.advance(1500)
    expect(sizes()).toEqual([50, 50, 50])
  })
})

describe('when a node leaves', () => {
  const AT = [0, 1, 2] as const
  const pairs = AT.flatMap((damaged) =>
    AT.flatMap((stops) => (stops === damaged ? [] : [[damaged, stops] as const])),
  )

  it.each(pairs)(
    'the damaged replica %i is outvoted and repaired before replica %i stops gracefully',
    async (damaged, stops) => {
      const replicas = await start()
      // Wait for a periodic comparison, so that the next one is as far in the future as possible.
      const compared = await cluster.holdNext(FrameType.compared)
      compared.release()
      await cluster.time.advance(50)
      loseEntry(replicas[damaged])
      await cluster.run(cluster.stopNode(replicas[stops]))
      cluster.startNode(replicas[stops])
      await cluster.time.advance(3000)
      await cluster.healed()
      expect(sizes()).toEqual([50, 50, 50])
    },
  )

  it.each([
    ['waits for a large value', 2_000_000, 1, FrameType.stage],
    ['has reached the limit of unacknowledged data', 50_000, 100, FrameType.ack],
  ])(
    'the final comparison waits for a lagging replica to catch up (the replica %s)',
    async (_, bytes, count, type) => {
      const [primary, follower, damaged] = await start()
      const release = cluster.network.hold(
        (frame) => frame.type === type && [frame.from, frame.to].includes(damaged.nodeId),
      )
      const value = new Uint8Array(bytes)
      for (let i = 0; i < count; i++) await cluster.run(cluster.cache.set('big', value))
      const replica = cluster.plane(primary).replicator.replica(0)
      expect(replica?.members.some(({ sent }) => sent < replica.lastSequence)).toBe(true)
      loseEntry(damaged)
      const compared = (follower.core as NodeCore).lastComparison.run(2000)
      const stopped = compared.then(() => cluster.replicas())
      await cluster.time.advance(100)
      release()
      expect((await cluster.run(stopped)).map(({ nodeId }) => nodeId)).toEqual([
        primary.nodeId,
        follower.nodeId,
      ])
    },
  )

  it.each(['down', 'silent'])(
    'the final comparison of replicas gives up early on a replica that is %s',
    async (fault) => {
      const [primary, follower, absent] = await start()
      for (const kind of ['SilentRemoved', 'InSyncShrunk'] as const) cluster.withhold(kind)
      const ends = [primary.nodeId, absent.nodeId]
      if (fault === 'down') cluster.killNode(absent)
      else cluster.network.hold(({ from, to }) => ends.includes(from) && ends.includes(to))
      await cluster.fill(['big'], new Uint8Array(2_000_000))
      const begunMs = cluster.time.monotonicMs()
      await cluster.run((follower.core as NodeCore).lastComparison.run(2000))
      expect(cluster.time.monotonicMs() - begunMs).toBeLessThan(1500)
    },
  )

  it('the node stops even if no replica answers its final request to compare data', async () => {
    const [primary, follower] = await start()
    cluster.network.hold(({ type }) => type === FrameType.compared)
    await cluster.run(cluster.stopNode(primary))
    expect(cluster.replicas()).toHaveLength(2)
    expect(cluster.replicas()).toContain(follower)
  })

  it('two differing replicas that remain after a crash are reported as having no majority', async () => {
    const [primary, damaged] = await start()
    loseEntry(damaged)
    cluster.killNode(primary)
    await cluster.time.advance(3000)
    const [kept] = cluster.replicas()
    const core = kept.core as NodeCore
    expect(core.observer.events.list({ kinds: ['replicas.differed'] })).toMatchObject([
      { message: expect.stringContaining('no majority'), details: { kept: kept.nodeId } },
    ])
    expect(await cluster.run(core.replicaChecks.findings(cluster.record))).toMatchObject([
      { cause: expect.stringContaining('entries may be missing') },
    ])
  })
})

describe('cluster verify', () => {
  it.each([
    ['small', 100, FrameType.replicate],
    ['medium', 200_000, FrameType.recordValue],
    ['large', 1_200_000, FrameType.stage],
  ])(
    'reports one corrupt byte in a %s value until the affected node has received a new copy',
    async (_, bytes, type) => {
      const [, , odd] = await start()
      await cluster.fill(keysOf(2500, 'more'), 1, { durability: 'all' })
      const written = cluster.cache.set('value', 'v'.repeat(bytes), { durability: 'all' })
      const frame = await cluster.holdNext(type, ({ to, body }) => to === odd.nodeId && body.length > 100)
      frame.body[frame.body.length - 1] = 0x77
      frame.release()
      await cluster.run(written)
      const differences = [{ partition: 0, nodeIds: [odd.nodeId] }]
      expect(await verified()).toEqual({ partitions: 1, entries: 2551, single: 0, differences })
      expect(await findings()).toMatchObject([{ code: 'replicas-differ', severity: 'warning', count: 1 }])
      await cluster.run(cluster.stopNode(odd))
      cluster.startNode(odd)
      await cluster.healed()
      expect((await verified()).differences).toEqual([])
      expect(await findings()).toEqual([])
    },
  )

  it('reports its progress and finds no difference during writes and a failover', async () => {
    await start({ partitionCount: 16 })
    let isBusy = true
    const write = async (key: string, i: number) => {
      for (let n = 0; isBusy; n++)
        await cluster.cache.set(key, 'v'.repeat(i === 0 && n % 4 === 0 ? 70_000 : n))
    }
    const writing = Promise.all(KEYS.slice(0, 6).map(write))
    cluster.time.after(10, () => cluster.node(2).host.pause())
    const done: number[] = []
    const found = await verified({ onProgress: ({ partitionsDone }) => done.push(partitionsDone) })
    isBusy = false
    await cluster.run(writing)
    expect(found).toEqual({ partitions: 16, entries: 50, single: 0, differences: [] })
    expect(done[0]).toBeLessThan(16)
  })

  it.each([
    ['short slices while calls arrive', true, 20],
    ['long slices on an idle cluster', false, 3],
  ])('compares in %s', async (_, hasCalls, slices) => {
    const [primary] = await start()
    await cluster.fill(keysOf(2500, 'more'), 1, { durability: 'all' })
    await cluster.time.advance(1000)
    if (hasCalls) await cluster.read(KEYS)
    expect(await verified()).toEqual({ partitions: 1, entries: 2550, single: 0, differences: [] })
    expect(cluster.delivered(FrameType.verify, primary)).toBe(2 * slices)
  })

  it('says that partitions with one replica were not compared', async () => {
    await start({ replicationFactor: 1 })
    expect(await verified()).toMatchObject({ single: 1 })
  })

  it('finds an entry that differs only in its expiry', async () => {
    const [, , odd] = await start()
    const { engine } = cluster.plane(odd)
    const entries: number[] = []
    engine.collectFrom(0, 0, entries)
    const [entry = expect.fail()] = entries
    const expiresAtMs = cluster.time.wallMs() + 3_600_000
    engine.setExpiry(entry, expiresAtMs, engine.versionEpoch(entry), engine.versionSequence(entry))
    expect((await verified()).differences).toEqual([{ partition: 0, nodeIds: [odd.nodeId] }])
  })
})
