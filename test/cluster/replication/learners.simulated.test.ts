/**
 * Step-by-step tests of learners, which are replicas that are still receiving their copy of a partition. The tests
 * cover which data a learner receives and keeps, and when the learner counts towards a quorum.
 */

import { afterEach, describe, expect, it, vi } from 'vitest'
import { ByteReader } from '../../../src/kernel/bytes.ts'
import type { PartitionEpoch } from '../../../src/kernel/ids.ts'
import { foldDigest } from '../../../src/replication/state/replicas/digests.ts'
import { FrameType } from '../../../src/wire/frames.ts'
import { decodeSyncState, encodeSyncState, SyncStatus } from '../../../src/wire/peers/replica-frames.ts'
import { setResultOf, shown, text } from '../../support/clusters/cluster-bench.ts'
import type { RawClient } from '../../support/protocol/raw-client.ts'
import { ReplicaCluster, type ReplicaClusterOptions } from '../../support/replicas/replica-cluster.ts'
import { contentOf } from '../../support/workloads/version-witness.ts'

const KIB = 1024

describe('a learner (a replica that is still catching up)', () => {
  let cluster: ReplicaCluster
  afterEach(() => cluster.close())

  async function start(options: ReplicaClusterOptions = {}): Promise<RawClient> {
    cluster = new ReplicaCluster({ nodes: 4, network: { slowShare: 0 }, ...options })
    await cluster.start()
    return cluster.client(0)
  }

  function addLearner(at: number, partition = 0): boolean {
    const { partitionEpoch } = cluster.register.topology.partitions[partition] as {
      partitionEpoch: PartitionEpoch
    }
    return cluster.commit({
      kind: 'LearnerAdded',
      learners: [{ partition, partitionEpoch, node: cluster.positionOf(at) }],
    })
  }

  const inSync = (): readonly number[] =>
    (cluster.register.topology.partitions[0]?.inSync ?? []).map((node) => cluster.machineOf(node))

  function digestOf(at: number): object {
    const { engine } = cluster.node(at).plane as NonNullable<ReturnType<typeof cluster.node>['plane']>
    return { ...foldDigest(engine.digest(0)), entries: engine.entries(0) }
  }

  function contentsOf(at: number): Map<string, string> {
    const { engine } = cluster.node(at).plane as NonNullable<ReturnType<typeof cluster.node>['plane']>
    return contentOf(engine, 0)
  }

  async function promoted(at: number, limitMs?: number): Promise<void> {
    await cluster.waitFor(() => inSync().includes(at), limitMs)
    await cluster.waitFor(() => cluster.replica(at)?.role === 'backup')
  }

  /** Writes `k0`, `k1` and so on, a hundred at a time. */
  async function fill(client: RawClient, count: number, value: string): Promise<void> {
    for (let at = 0; at < count; at += 100)
      await cluster.run(
        Promise.all(Array.from({ length: 100 }, (_, i) => client.set(`k${at + i}`, text(value)))),
      )
  }

  it('is filled from empty and promoted while writes continue', async () => {
    const client = await start()
    for (let i = 0; i < 500; i++) await cluster.run(client.set(`k${i}`, text(`v${i}`.repeat(50))))
    expect(addLearner(3)).toBe(true)
    for (let i = 0; !inSync().includes(3) && i < 300; i++) {
      expect(setResultOf(await cluster.run(client.set(`k${i % 600}`, text(`w${i}`))))).toBeGreaterThan(500)
      if (i % 7 === 0) await cluster.run(client.delete(`k${i + 3}`))
    }
    await promoted(3)
    await cluster.run(client.set('last', text('v'), { durability: 3 }))
    expect(digestOf(3)).toEqual(digestOf(0))
    await cluster.waitFor(() => cluster.register.topology.partitions[0]?.unsettled.length === 0)
    expect(cluster.replica(3)?.lastSequence).toBe(cluster.replica(0)?.lastSequence)
  })

  it('does not count towards the quorum before it is promoted', async () => {
    const client = await start({ nodes: 3, replicas: 2 })
    for (let i = 0; i < 50; i++) await cluster.run(client.set(`k${i}`, text('v')))
    cluster.register.refuses = (transform) => transform.kind === 'LearnerPromoted'
    cluster.cut(0, 1)
    addLearner(2)
    await cluster.time.advance(300)
    expect(cluster.replica(2)).toMatchObject({ role: 'learner', lastSequence: 50 })
    const waiting = client.set('k', text('v'), { timeoutMs: 3000 })
    await cluster.time.advance(100)
    expect(cluster.replica(2)?.lastSequence).toBe(51)
    expect(cluster.replica(0)?.commitSequence).toBe(50)
    cluster.register.refuses = undefined
    // After the promotion, the learner and the primary form a majority of the three in-sync replicas.
    expect(setResultOf(await cluster.run(waiting))).toBe(51)
    expect(inSync()).toContain(2)
  })

  it('keeps the hash buckets that are the same as on the primary, and receives only those that differ', async () => {
    const client = await start()
    await fill(client, 600, 'v'.repeat(500))
    await cluster.time.advance(50)
    // The node is wrongly declared failed. It rejoins with all its data, and lacks only a few writes.
    const node = cluster.node(2)
    cluster.fail(node)
    await cluster.time.advance(20)
    await cluster.run(client.set('k1', text('new')))
    await cluster.run(client.delete('k2'))
    cluster.rejoin(2)
    await cluster.waitFor(() => cluster.register.topology.partitions[0]?.unsettled.length === 0)
    const before = cluster.node(0).plane?.replicator.catchUp.syncs.sentBytes ?? 0
    addLearner(2)
    await promoted(2)
    const sent = (cluster.node(0).plane?.replicator.catchUp.syncs.sentBytes ?? 0) - before
    expect(digestOf(2)).toEqual(digestOf(0))
    expect(sent).toBeLessThan(60 * KIB)
  })

  it('receives only the changed entries of a hash bucket, not the whole bucket', async () => {
    const client = await start()
    const count = 3000
    await fill(client, count, 'v'.repeat(500))
    await cluster.time.advance(50)
    const node = cluster.node(2)
    cluster.fail(node)
    await cluster.time.advance(20)
    for (let i = 0; i < 10; i++) {
      await cluster.run(client.set(`k${i}`, text('new'.repeat(100))))
      await cluster.run(client.delete(`k${i + 10}`))
      await cluster.run(client.expire(`k${i + 20}`, 3_600_000))
    }
    cluster.rejoin(2)
    await cluster.waitFor(() => cluster.register.topology.partitions[0]?.unsettled.length === 0)
    const before = cluster.node(0).plane?.replicator.catchUp.syncs.sentBytes ?? 0
    addLearner(2)
    await promoted(2)
    const sent = (cluster.node(0).plane?.replicator.catchUp.syncs.sentBytes ?? 0) - before
    expect(contentsOf(2)).toEqual(contentsOf(0))
    expect(digestOf(2)).toEqual(digestOf(0))
    // The changes affect 1 % of the entries, but are spread over more than a third of the buckets.
    expect(sent).toBeGreaterThan(10 * 300)
    expect(sent).toBeLessThan((count * 500) / 30)
  })

  it('keeps its unchanged large values, and receives the large values that change during the copy', async () => {
    const client = await start({ network: { slowShare: 0, latencyMaxMs: 8 } })
    const bulk = await cluster.client(0, undefined, 'bulk')
    const large = (i: number, fill: number): Promise<unknown> =>
      cluster.run(bulk.setLarge(`large${i}`, new Uint8Array(200 * KIB).fill(fill)))
    for (let i = 0; i < 8; i++) await large(i, i + 1)
    await fill(client, 300, 'v')
    await cluster.time.advance(50)
    cluster.fail(cluster.node(2))
    await cluster.time.advance(20)
    // Overwrite all small entries, so that every bucket differs from the failed node's copy.
    await fill(client, 300, 'w')
    await large(0, 50)
    cluster.rejoin(2)
    await cluster.waitFor(() => cluster.register.topology.partitions[0]?.unsettled.length === 0)
    const { largeValuesOut: outbox } = cluster.node(0).plane?.replicator ?? {}
    const staging = vi.spyOn(outbox as NonNullable<typeof outbox>, 'begin')
    addLearner(2)
    await cluster.waitFor(() => cluster.replica(2)?.lastSequence === cluster.replica(0)?.lastSequence)
    for (let i = 1; i < 4; i++) await cluster.run(client.expire(`large${i}`, 3_600_000))
    await large(4, 60)
    await promoted(2)
    await cluster.time.advance(1000)
    expect(contentsOf(2)).toEqual(contentsOf(0))
    expect(digestOf(2)).toEqual(digestOf(0))
    // The three large values that were neither written nor touched since the node failed are not sent.
    expect(new Set(staging.mock.calls.map(([value]) => value)).size).toBeLessThan(8)
    expect(staging).toHaveBeenCalled()
  })

  it('discards the unreplicated writes that it accepted as a former primary', async () => {
    const client = await start({ nodes: 3 })
    for (let i = 0; i < 20; i++) await cluster.run(client.set(`k${i}`, text('v')))
    await cluster.time.advance(10)
    cluster.cut(0, 1)
    cluster.cut(0, 2)
    // These writes reach no follower, so only node 0 has the newest versions of these keys.
    for (let i = 0; i < 5; i++) await cluster.run(client.set(`k${i}`, text('lost'), { durability: 1 }))
    const old = cluster.node(0)
    cluster.fail(old)
    const next = cluster.primaryOf()
    await cluster.waitFor(() => cluster.replica(next)?.role === 'primary')
    const again = await cluster.client(next)
    await cluster.run(again.set('k0', text('kept')))
    cluster.network.healAll()
    cluster.rejoin(0)
    await cluster.waitFor(() => cluster.register.topology.partitions[0]?.unsettled.length === 0)
    addLearner(0)
    await promoted(0)
    expect(digestOf(0)).toEqual(digestOf(next))
    const reader = await cluster.client(0)
    expect(shown(await cluster.run(reader.get('k1', 2 << 2)))).toBe('v')
    expect(shown(await cluster.run(reader.get('k0', 2 << 2)))).toBe('kept')
  })

  it('receives large values, even if they change while they are being sent', async () => {
    const client = await start({ network: { slowShare: 0, latencyMaxMs: 8 } })
    const bulk = await cluster.client(0, undefined, 'bulk')
    for (let i = 0; i < 6; i++)
      await cluster.run(bulk.setLarge(`large${i}`, new Uint8Array(200 * KIB).fill(i + 1)))
    for (let i = 0; i < 50; i++) await cluster.run(client.set(`k${i}`, text('v')))
    addLearner(3)
    for (let i = 0; !inSync().includes(3) && i < 40; i++) {
      await cluster.run(bulk.setLarge(`large${i % 3}`, new Uint8Array(150 * KIB).fill(100 + i)))
    }
    await promoted(3)
    await cluster.run(client.set('last', text('v'), { durability: 3 }))
    expect(digestOf(3)).toEqual(digestOf(0))
    const held = (at: number): number | undefined => cluster.node(at).plane?.engine.stats.largeBytes
    expect(held(3)).toBeGreaterThan(6 * 150 * KIB)
    await cluster.time.advance(1000)
    expect(cluster.node(3).plane?.replicator.largeValuesIn.heldBytes).toBe(0)
  })

  it('receives the outcomes of earlier operations, so that it can answer retries after becoming primary', async () => {
    const client = await start({ nodes: 4 })
    const session = '00000000000000aa'
    const first = await cluster.client(0, session)
    const sum = (await cluster.run(first.increment('n', 5, { counter: 1 }))).reader.float64()
    expect(sum).toBe(5)
    await cluster.run(client.set('k', text('v')))
    addLearner(3)
    await promoted(3)
    await cluster.waitFor(() => cluster.register.topology.partitions[0]?.unsettled.length === 0)
    await cluster.waitFor(() => cluster.replica(0)?.partitionEpoch === 2)
    cluster.commit({
      kind: 'PrimaryMoved',
      moves: [{ partition: 0, partitionEpoch: 2 as PartitionEpoch, node: cluster.positionOf(3) }],
    })
    await cluster.waitFor(() => cluster.replica(3)?.role === 'primary')
    const again = await cluster.client(3, session)
    expect((await cluster.run(again.increment('n', 5, { counter: 1 }))).reader.float64()).toBe(5)
    expect((await cluster.run(again.increment('n', 5, { counter: 2 }))).reader.float64()).toBe(10)
  })

  it('resumes the copy after its stream breaks', async () => {
    const client = await start({ node: {} })
    await fill(client, 3000, 'v'.repeat(400))
    addLearner(3)
    for (let i = 0; i < 5; i++) {
      await cluster.time.advance(13)
      cluster.network.reset('n0', 'n3')
    }
    await promoted(3)
    expect(digestOf(3)).toEqual(digestOf(0))
  })

  it('is filled by the new primary if the old primary dies during the copy', async () => {
    const client = await start({ nodes: 4 })
    await fill(client, 2000, 'v'.repeat(300))
    addLearner(3)
    await cluster.waitFor(() => (cluster.node(0).plane?.replicator.catchUp.syncs.sentBytes ?? 0) > 100 * KIB)
    const dead = cluster.crash(0)
    cluster.fail(dead as NonNullable<typeof dead>)
    const next = cluster.primaryOf()
    await promoted(3)
    await cluster.time.advance(200)
    expect(digestOf(3)).toEqual(digestOf(next))
    expect(cluster.replica(3)?.lastSequence).toBe(2001)
  })

  it('does not copy the partition again if the in-sync set changes just before its promotion', async () => {
    const client = await start()
    await cluster.run(client.set('k', text('v')))
    cluster.register.refuses = ({ kind }) => kind === 'LearnerPromoted'
    addLearner(3)
    await cluster.waitFor(() => cluster.node(0).plane?.replicator.catchUp.syncs.completedSessions === 1)
    const arrived: (number | undefined)[] = []
    cluster.network.onDelivery = (_, to, body) => void (to === 'n3' && arrived.push(body[0]))
    cluster.fail(cluster.crash(2) ?? expect.fail())
    await cluster.time.advance(2000)
    expect(arrived).toContain(FrameType.ask)
    expect(arrived).not.toContain(FrameType.syncBegin)
    cluster.register.refuses = () => false
    await promoted(3)
  })

  it('abandons the running copy when the primary reconnects, because frames may have been lost', async () => {
    const client = await start()
    await cluster.run(client.set('k', text('v')))
    const phase = () => {
      const state = cluster.replica(3)?.state
      return state?.kind === 'learner' ? state.learner.phase.kind : undefined
    }
    const releaseRanges = cluster.network.hold(({ type }) => type === FrameType.syncRange)
    addLearner(3)
    await cluster.waitFor(() => phase() === 'syncing')
    let isBegunAgain = false
    const releaseBegin = cluster.network.hold(({ type }) => {
      isBegunAgain ||= type === FrameType.syncBegin
      return type === FrameType.syncBegin
    })
    cluster.network.reset('n0', 'n3')
    await cluster.waitFor(() => isBegunAgain)
    expect(phase()).toBe('interrupted')
    releaseRanges()
    releaseBegin()
    await promoted(3)
  })

  it('reports no rolled-back writes if it had merely fallen behind its primary', async () => {
    await start({ nodes: 3 })
    const settled = () =>
      cluster.waitFor(() => cluster.register.topology.partitions[0]?.unsettled.length === 0)
    const [primary, behind] = [1, 2]
    await cluster.waitFor(() => cluster.node(0).plane?.replicator.movePrimary(0, primary) === true)
    await cluster.waitFor(() => cluster.replica(primary)?.role === 'primary')
    await settled()
    const client = await cluster.client(primary)
    await cluster.run(client.set('held', text('v'), { durability: 3 }))
    cluster.cut(primary, behind)
    await cluster.run(client.set('missed', text('v')))
    await cluster.waitFor(() => !inSync().includes(behind))
    await settled()
    cluster.heal(primary, behind)
    addLearner(behind)
    await promoted(behind)
    expect(cluster.node(behind).plane?.replicator.counters.rolledBackWrites).toBe(0)
  })

  it('receives a large value only once, and the value is counted in sentBytes', async () => {
    await start()
    const bulk = await cluster.client(0, undefined, 'bulk')
    await cluster.run(bulk.setLarge('large', new Uint8Array(200 * KIB)))
    addLearner(3)
    await promoted(3)
    const sent = cluster.node(0).plane?.replicator.catchUp.syncs.sentBytes
    expect(sent).toBeGreaterThan(200 * KIB)
    expect(sent).toBeLessThan(210 * KIB)
  })

  it('is not flooded with requests to copy further partitions after answering "busy"', async () => {
    await start({ nodes: 2, replicas: 1, partitions: 64 })
    const own = cluster.register.topology.partitions.flatMap(({ primary, partitionEpoch }, partition) =>
      primary === 0 ? [{ partition, partitionEpoch, node: 1 }] : [],
    )
    let refused = 0
    const release = cluster.network.hold(({ type, body }) => {
      if (type !== FrameType.syncState) return false
      const busy = encodeSyncState({ ...decodeSyncState(new ByteReader(body, 1)), status: SyncStatus.busy })
      body.set(busy.subarray(-body.length))
      refused++
      return false
    })
    cluster.commit({ kind: 'LearnerAdded', learners: own })
    await cluster.waitFor(() => refused > 0)
    await cluster.time.advance(20)
    expect(refused).toBeLessThan(own.length)
    release()
    await cluster.waitFor(() =>
      own.every(({ partition }) => cluster.replica(1, partition)?.role === 'backup'),
    )
  })
})
