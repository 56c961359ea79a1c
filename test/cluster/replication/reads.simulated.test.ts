/** Tests reads that must not return stale data: when the primary answers them at once, delays them or refuses them. */

import { afterEach, describe, expect, it } from 'vitest'
import type { Epoch } from '../../../src/kernel/ids.ts'
import type { Rule } from '../../../src/kernel/rule-switch.ts'
import type { LinearizableReads } from '../../../src/replication/primary/linearizable-reads.ts'
import type { Replica } from '../../../src/replication/state/replicas/replica.ts'
import { FrameType } from '../../../src/wire/frames.ts'
import { Flag, ReadCode } from '../../../src/wire/operations.ts'
import { setResultOf, shown, text } from '../../support/clusters/cluster-bench.ts'
import { placeInTurn } from '../../support/clusters/place-in-turn.ts'
import type { RawResult } from '../../support/protocol/raw-client.ts'
import { ReplicaCluster, type ReplicaClusterOptions } from '../../support/replicas/replica-cluster.ts'

const LINEARIZABLE = ReadCode.linearizable << 2
const MAJORITY = ReadCode.majority << 2

describe('reads', () => {
  let cluster: ReplicaCluster
  afterEach(() => cluster.close())

  async function start(options: ReplicaClusterOptions = {}): Promise<void> {
    cluster = new ReplicaCluster({ network: { slowShare: 0 }, ...options })
    await cluster.start()
  }

  /** Advances the time by `ms`, and returns the call's result as text, or undefined if the call is still pending. */
  async function within(call: Promise<RawResult>, ms: number): Promise<string | undefined> {
    let result: RawResult | undefined
    void call.then((answer) => {
      result = answer
    })
    await cluster.time.advance(ms)
    return result === undefined ? undefined : shown(result)
  }

  const reads = (at = 0): LinearizableReads => {
    const { plane } = cluster.node(at)
    if (plane === undefined) throw new RangeError(`node ${at} has no topology`)
    return plane.replicator.reads
  }
  const hasLease = (at = 0): boolean => {
    const replica = cluster.replica(at)
    return replica !== undefined && reads(at).hasLease(replica)
  }

  it.each([LINEARIZABLE, MAJORITY])(
    'the primary answers at once while it holds a lease (read flags: %i)',
    async (kind) => {
      await start()
      const client = await cluster.client(0)
      await cluster.run(client.set('k', text('v'), { durability: 3 }))
      await cluster.time.advance(600)
      expect(hasLease()).toBe(true)
      expect(shown(await cluster.run(client.get('k', kind)))).toBe('v')
      expect(shown(await cluster.run(client.get('none', kind)))).toBe('absent')
      expect(reads().waiting).toBe(0)
    },
  )

  it('the primary returns a value or reports a deletion only after a quorum has that state', async () => {
    await start()
    const client = await cluster.client(0)
    await cluster.run(client.set('k', text('v'), { durability: 3 }))
    await cluster.time.advance(600)
    cluster.network.cut('n0', 'n1')
    cluster.network.cut('n0', 'n2')
    await cluster.run(client.delete('k', { durability: 1 }))
    expect(shown(await cluster.run(client.get('k')))).toBe('absent')
    const read = client.get('k', LINEARIZABLE)
    expect(await within(read, 300)).toBe(undefined)
    cluster.network.healAll()
    expect(shown(await cluster.run(read))).toBe('absent')
  })

  it('a primary without a lease waits for a new response from a quorum before answering', async () => {
    await start()
    const client = await cluster.client(0)
    await cluster.run(client.set('k', text('v'), { durability: 3 }))
    cluster.cut(0, 1)
    cluster.cut(0, 2)
    await cluster.time.advance(905)
    expect(hasLease()).toBe(false)
    const read = client.get('k', LINEARIZABLE)
    expect(await within(read, 20)).toBe(undefined)
    const failed = client.set('k', text('w'), { condition: 'absent', durability: 1 })
    expect(await within(failed, 20)).toBe(undefined)
    const defaultRead = client.get('k')
    expect(await within(defaultRead, 20)).toBe(undefined)
    cluster.heal(0, 1)
    expect(shown(await cluster.run(defaultRead))).toBe('v')
    expect(shown(await cluster.run(read))).toBe('v')
    expect(setResultOf(await cluster.run(failed))).toBe('condition failed')
  })

  it('a read fails with TIMEOUT if no quorum confirms it', async () => {
    await start()
    const client = await cluster.client(0)
    cluster.cut(0, 1)
    cluster.cut(0, 2)
    await cluster.time.advance(950)
    expect(await within(client.get('k', LINEARIZABLE), 2100)).toBe('TIMEOUT')
  })

  it('a node that is isolated from the voters refuses reads without allowStale', async () => {
    await start()
    // The followers would otherwise replace their silent primary.
    cluster.register.refuses = () => true
    const client = await cluster.client(0)
    await cluster.run(client.set('k', text('v'), { durability: 3 }))
    cluster.cut(0, 1)
    cluster.cut(0, 2)
    await cluster.time.advance(3300)
    expect(shown(await cluster.run(client.get('k')))).toBe('UNAVAILABLE')
    expect(shown(await cluster.run(client.get('k', 0x20)))).toBe('v')
    expect(setResultOf(await cluster.run(client.set('k', text('w'), { durability: 1 })))).toBe('UNAVAILABLE')
    cluster.network.healAll()
    await cluster.time.advance(300)
    expect(shown(await cluster.run(client.get('k')))).toBe('v')
  })

  it('a new primary refuses majority reads, even with allowStale, until it has fetched missed writes', async () => {
    await start()
    cluster.register.refuses = () => true
    const client = await cluster.client(0)
    await cluster.run(client.set('k', text('old'), { durability: 3 }))
    // Node 1 misses a write and is then made primary. The node stays cut off for so long that it considers itself
    // isolated.
    cluster.cut(0, 1)
    cluster.cut(1, 2)
    expect(setResultOf(await cluster.run(client.set('k', text('new'))))).toBeTypeOf('number')
    cluster.commit({ kind: 'PrimaryMoved', moves: [{ partition: 0, partitionEpoch: 1 as never, node: 1 }] })
    cluster.node(1).learned(cluster.register.topology, cluster.time.monotonicMs())
    await cluster.time.advance(3300)
    expect(cluster.replica(1)?.role).toBe('taking-over')
    expect(cluster.node(1).plane?.replicator.selfFencing.isIsolated).toBe(true)
    const reader = await cluster.client(1)
    cluster.register.reaches = (host) => host.name !== 'n1'
    // Node 1 must fetch the missed write to finish its takeover. Hold that write back until just after the read has
    // arrived.
    let isFetched = false
    const release = cluster.network.hold(({ type }) => {
      isFetched ||= type === FrameType.tail
      return type === FrameType.tail
    })
    cluster.network.healAll()
    await cluster.waitFor(() => isFetched)
    cluster.network.onDelivery = (from) => {
      if (from === 'client') cluster.time.after(0, release)
    }
    expect(shown(await cluster.run(reader.get('k', MAJORITY | Flag.allowStale)))).toBe('UNAVAILABLE')
    await cluster.waitFor(() => cluster.replica(1)?.role === 'primary')
    expect(shown(await cluster.run(reader.get('k', MAJORITY | Flag.allowStale)))).toBe('new')
  })

  it('a node gets no read lease from an outdated topology that names it primary of a new partition', async () => {
    await start()
    const { register } = cluster
    register.refuses = () => true
    // Place the group's partition by hand, because this cluster has no hash ring.
    const { epoch, groups, partitions } = register.topology
    const group = { name: 'late', replicationFactor: 3, firstPartition: 1, partitionCount: 1 }
    const created = {
      ...register.topology,
      epoch: (epoch + 1) as Epoch,
      groups: [...groups, group],
      partitions: [...partitions, ...placeInTurn(group, 3)],
    }
    register.topology = created
    const late = cluster.primaryOf(1)
    const next = (late + 1) % 3
    register.reaches = (host) => host.name !== `n${late}`
    await cluster.time.advance(300)
    cluster.commit({
      kind: 'PrimaryMoved',
      moves: [{ partition: 1, partitionEpoch: 1 as never, node: next }],
    })
    await cluster.waitFor(() => cluster.replica(next, 1)?.partitionEpoch === 2)
    await cluster.time.advance(300)
    expect(cluster.replica(late, 1)).toBeUndefined()
    // Only now deliver the outdated topology that names the node `late` as primary. That node still receives
    // acknowledgements on streams that were opened before the partition existed. These acknowledgements must not give
    // the node a lease.
    cluster.node(late).learned(created, cluster.time.monotonicMs())
    const replica = cluster.replica(late, 1) as Replica
    expect(replica).toMatchObject({ role: 'primary', partitionEpoch: 1 })
    let hadLease = false
    cluster.time.afterEvent = () => {
      hadLease ||= reads(late).hasLease(replica)
    }
    await cluster.time.advance(1000)
    expect(hadLease).toBe(false)
  })

  it('a primary without followers confirms a read with the voters', async () => {
    await start({ replicas: 1 })
    const at = cluster.primaryOf()
    const client = await cluster.client(at)
    await cluster.run(client.set('k', text('v')))
    expect(shown(await cluster.run(client.get('k', LINEARIZABLE)))).toBe('v')
    for (const other of [0, 1, 2]) if (other !== at) cluster.cut(at, other)
    await cluster.time.advance(2900)
    expect(hasLease(at)).toBe(false)
    const read = client.get('k', LINEARIZABLE)
    expect(await within(read, 50)).toBe(undefined)
    cluster.network.healAll()
    expect(shown(await cluster.run(read))).toBe('v')
  })

  it.each<[Rule | undefined, boolean]>([
    [undefined, true],
    ['takeover-waits-for-leases', false],
  ])(
    'a new primary waits until the lease of the unreachable old primary has expired (disabled safety rule: %s)',
    async (rule, waits) => {
      await start({ ...(rule === undefined ? {} : { brokenRules: new Set([rule]) }) })
      const client = await cluster.client(0)
      await cluster.run(client.set('k', text('v'), { durability: 3 }))
      await cluster.time.advance(600)
      cluster.cut(0, 1)
      cluster.cut(0, 2)
      const fromMs = cluster.time.monotonicMs()
      cluster.fail(cluster.node(0))
      const next = cluster.primaryOf()
      let overlap = false
      while (cluster.replica(next)?.role !== 'primary') {
        await cluster.time.advance(5)
        overlap ||= cluster.replica(next)?.role === 'primary' && hasLease(0)
      }
      const waitedMs = cluster.time.monotonicMs() - fromMs
      expect(waitedMs > 700).toBe(waits)
      expect(waitedMs).toBeLessThan(1100)
      expect(overlap).toBe(!waits)
    },
  )

  it('a new primary serves without delay if the old primary is proven dead', async () => {
    await start()
    await cluster.time.advance(600)
    const dead = cluster.crash(0)
    const fromMs = cluster.time.monotonicMs()
    cluster.fail(dead as NonNullable<typeof dead>)
    const next = cluster.primaryOf()
    await cluster.waitFor(() => cluster.replica(next)?.role === 'primary')
    expect(cluster.time.monotonicMs() - fromMs).toBeLessThan(60)
  })

  it('a primary stops trusting its lease after a jump of the wall clock', async () => {
    await start()
    await cluster.time.advance(600)
    expect(hasLease()).toBe(true)
    cluster.hosts[0]?.jumpWallClock(2000)
    expect(hasLease()).toBe(false)
    await cluster.time.advance(600)
    expect(hasLease()).toBe(true)
  })
})
