/**
 * Tests the reads of a client that runs in the same process as a cluster node. Where consistency allows, the client
 * reads directly from that local node instead of sending a request.
 */

import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { type CacheClient, openClient } from '../../../src/client/cache-client.ts'
import { type ConnectOptions, resolveSettings } from '../../../src/client/options/client-options.ts'
import { SeededRandom } from '../../../src/kernel/random.ts'
import { Opcode, Operation } from '../../../src/wire/operations.ts'
import { CountingNode } from '../../support/clients/embedded-client.ts'
import { ClusterBench, partitionOfKey } from '../../support/clusters/cluster-bench.ts'

describe('a client in the same process as a cluster node', () => {
  let bench: ClusterBench
  let node: CountingNode
  let clients = 0

  /**
   * Opens a client whose local node is node 0.
   * @param host the simulated machine of the client, by default the machine of node 0
   */
  async function open(options: ConnectOptions = {}, host = bench.node(0).host): Promise<CacheClient> {
    const { core, address } = bench.node(0)
    if (core === undefined) throw new Error('node 0 does not run')
    node = new CountingNode(core.local)
    const dialer = bench.cluster.network.dialer(host)
    const random = new SeededRandom(++clients)
    const ports = { clock: host, scheduler: host, random, dialer, localNode: node }
    return bench.run(openClient(ports, resolveSettings({ ...options, nodes: [address] })))
  }

  beforeEach(async () => {
    bench = await ClusterBench.start()
  })
  afterEach(() => bench.cluster.close())

  it('reads a key directly if the local node is its primary, and other keys over the network', async () => {
    const cache = await open()
    const [own, foreign] = [bench.keyOf(0), bench.keyOf(1)]
    await bench.run(cache.mset({ [own]: 1, [foreign]: 2 }))
    expect(await cache.get(own)).toBe(1)
    expect(node.answered).toBe(1)
    expect(await bench.run(cache.get(foreign))).toBe(2)
    expect(node.answered).toBe(1)
  })

  it.each(['nearest', 'replica'] as const)(
    'reads directly from the local replica in read mode %s',
    async (read) => {
      const cache = await open({ read })
      const keys = [0, 1, 2].map((at) => bench.keyOf(at))
      await bench.run(cache.mset(Object.fromEntries(keys.map((key) => [key, key])), { durability: 'all' }))
      expect(await cache.mget(keys)).toEqual(keys)
      expect(node.answered).toBe(3)
    },
  )

  it.each(['majority', 'linearizable'] as const)(
    'sends reads over the network in read mode %s, which needs other nodes',
    async (read) => {
      const cache = await open({ read })
      const key = bench.keyOf(1)
      await bench.run(cache.set(key, 1))
      expect(await bench.run(cache.get(key))).toBe(1)
      expect(node.answered).toBe(0)
    },
  )

  it('cannot read directly if the client and the local node disagree on the epoch of the partition', async () => {
    await open()
    const key = bench.keyOf(0)
    const op = new Operation()
    op.opcode = Opcode.get
    op.keyEnd = key.length
    const replica = bench.replica(0, key)
    // A direct read needs the primary's lease, which a cluster that has just started does not have yet.
    const reads = bench.node(0).core?.dataPlane?.replicator.reads
    await bench.cluster.waitFor(() => reads?.hasLease(replica) === true)
    const { partitionEpoch } = replica
    const answers = [partitionEpoch, partitionEpoch + 1].map((epoch) => {
      op.partitionEpoch = epoch
      return node.read(op, Buffer.from(key), bench.node(0).host.monotonicMs()) !== undefined
    })
    expect(answers).toEqual([true, false])
  })

  it('reads directly while a write to another partition is still waiting for a remote node', async () => {
    const cache = await open()
    const [own, foreign] = [bench.keyOf(0), bench.keyOf(1)]
    await bench.run(cache.set(own, 1))
    const written = cache.set(foreign, 2)
    expect(await cache.get(own)).toBe(1)
    expect(node.answered).toBe(1)
    await bench.run(written)
  })

  it('does not read directly if the local node lost contact with the cluster during an idle period', async () => {
    const cache = await open({ timeout: 500 })
    const key = bench.keyOf(0)
    await bench.run(cache.set(key, 1))
    bench.cut(0, 1)
    bench.cut(0, 2)
    await bench.cluster.time.advance(20_000)
    const before = node.answered
    await bench.run(cache.get(key).catch(() => {}))
    expect(node.answered).toBe(before)
  })

  it('reads from the new primary after a failover, even if the local node still considers itself the primary', async () => {
    // The client gets its own simulated host, so that it stays connected when its local node is cut off.
    const cache = await open({ timeout: 20_000 }, bench.cluster.clientHost('beside node 0'))
    const key = bench.keyOf(0)
    await bench.run(cache.set(key, 'old'))
    expect(await cache.get(key)).toBe('old')
    bench.cut(0, 1)
    bench.cut(0, 2)
    await bench.run(cache.set(key, 'new'))
    expect(bench.node(0).core?.dataPlane?.replicator.replica(partitionOfKey(key))?.role).toBe('primary')
    const before = node.answered
    expect(await bench.run(cache.get(key))).toBe('new')
    expect(node.answered).toBe(before)
  })
})
