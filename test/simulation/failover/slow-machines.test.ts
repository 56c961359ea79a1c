/**
 * Tests machines whose disks, network round trips or event loops are permanently slow, so that every retry is slow too.
 */

import { describe, expect, it, onTestFinished } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import { every } from '../../../src/kernel/scheduler.ts'
import { CheckedStore } from '../../../src/kernel/storage/checked-store.ts'
import type { DurableStore } from '../../../src/kernel/storage/durable-store.ts'
import { sleep } from '../../../src/kernel/timing/sleep.ts'
import type { NodeCore } from '../../../src/node/node-core.ts'
import {
  ClusterAuthenticator,
  IDENTIFY_TOPIC,
  identifyForOthers,
} from '../../../src/node/security/cluster-authenticator.ts'
import { ANYONE } from '../../../src/security/identity.ts'
import type { DataPlane } from '../../../src/server/data-plane.ts'
import type { SimulatedDisk } from '../../../src/testing/simulated-disk.ts'
import { TestCluster, type TestClusterOptions, type TestNode } from '../../../src/testing/test-cluster.ts'
import { isUp, type Topology } from '../../../src/topology/topology.ts'
import { linkedSites } from '../../support/sites/linked-sites.ts'
import { adminOf } from '../../support/sites/sites.ts'

const KEYS = Array.from({ length: 32 }, (_, n) => `key-${n}`)

class SlowCluster extends TestCluster {
  node(at: number): TestNode {
    return this.nodes[at] as TestNode
  }

  core(at: number): NodeCore {
    return this.node(at).core as NodeCore
  }

  /** The topology according to the last node in `nodes`. That node is used because no test kills it. */
  get topology(): Topology {
    return this.core(this.nodes.length - 1).control.topology as Topology
  }

  isUp({ nodeId }: TestNode): boolean {
    return this.topology.nodes.some((node) => node.nodeId === nodeId && isUp(node.state))
  }

  slowDisks(syncMs: number): void {
    // Convert `syncMs` to a slowness factor. At a factor of 1, a simulated disk sync takes 2.25 ms on average.
    for (const { disk } of this.nodes) disk.slowness = syncMs / 2.25
  }

  slowLinks(roundTripMs: number): void {
    for (const from of this.nodes)
      for (const to of this.nodes)
        if (from !== to) this.network.delay(from.nodeId, to.nodeId, roundTripMs / 2)
  }

  /** Makes the node alternate from now on between stalling for `stillMs` and running for `runningMs`. */
  stalls({ host }: TestNode, stillMs: number, runningMs: number): void {
    const stall = (): void => {
      host.pause()
      this.time.after(stillMs, () => {
        host.resume()
        this.time.after(runningMs, stall)
      })
    }
    stall()
  }

  async writeAll(cache: Cache): Promise<void> {
    await this.run(Promise.all(KEYS.map((key) => cache.set(key, 1))))
  }

  /** Repeatedly tries to hand the first partition to another node. Writes continue between the attempts. */
  async handOver(limitMs: number): Promise<void> {
    const from = this.topology.partitions[0]?.primary ?? -1
    const to = (from + 1) % this.nodes.length
    const attempts = every(this.node(from).host, 500, () =>
      this.core(from).dataPlane?.replicator.movePrimary(0, to),
    )
    await this.waitFor(() => this.topology.partitions[0]?.primary === to, limitMs)
    attempts.cancel()
  }
}

async function formed(options: TestClusterOptions = {}): Promise<SlowCluster> {
  const cluster = new SlowCluster(options)
  onTestFinished(() => cluster.close())
  await cluster.start()
  return cluster
}

describe('voters with competing Paxos proposals', () => {
  it.for([
    ['a disk sync takes 900 ms', (cluster: SlowCluster) => cluster.slowDisks(900)],
    ['a round trip takes 900 ms', (cluster: SlowCluster) => cluster.slowLinks(900)],
  ] as const)('replace a dead node and readmit it even if %s', async ([, slowDown]) => {
    const cluster = await formed()
    const cache = await cluster.connect({ timeout: 30_000 })
    slowDown(cluster)
    cluster.killNode(cluster.node(0))
    await cluster.writeAll(cache)
    cluster.startNode(cluster.node(0))
    await cluster.waitFor(
      () => cluster.topology.partitions.every(({ inSync }) => inSync.length === 3),
      60_000,
    )
  })
})

describe('when a node loses power', () => {
  it('its peers declare it dead even if their timers always fire late', async () => {
    const cluster = await formed()
    for (const node of cluster.nodes.slice(1)) cluster.stalls(node, 850, 50)
    await cluster.time.advance(3000)
    cluster.killNode(cluster.node(0), { what: 'power' })
    await cluster.waitFor(() => !cluster.isUp(cluster.node(0)), 60_000)
  })

  it('its peers declare it dead even if a round trip takes 1.8 s', async () => {
    const cluster = await formed()
    cluster.slowLinks(1800)
    cluster.killNode(cluster.node(0), { what: 'power' })
    await cluster.waitFor(() => !cluster.isUp(cluster.node(0)), 60_000)
  })

  it('followers take over its partitions even if a round trip is longer than their retry interval', async () => {
    // Probe so rarely that gossip does not declare the node dead during the test.
    const cluster = await formed({ node: { membership: { probeIntervalMs: 60_000 } } })
    const cache = await cluster.connect({ timeout: 20_000 })
    cluster.slowLinks(400)
    cluster.killNode(cluster.node(0), { what: 'power' })
    await cluster.writeAll(cache)
    expect(cluster.isUp(cluster.node(0))).toBe(true)
  })
})

describe('the handover of a partition to a new primary', () => {
  it('completes under steady writes, even if a round trip is longer than the initially allowed write pause', async () => {
    const cluster = await formed({ node: { partitionCount: 1 } })
    const cache = await cluster.connect({ timeout: 30_000, durability: 'one' })
    cluster.slowLinks(700)
    let written = 0
    const write = (): void => {
      cache.set(`key-${written++}`, 1).catch(() => {})
      cluster.time.after(20, write)
    }
    write()
    await cluster.time.advance(1000)
    await cluster.handOver(10_000)
  })

  it('completes even if all nodes stall together for 5 s out of every 14 s', async () => {
    const cluster = await formed()
    for (const node of cluster.nodes) cluster.stalls(node, 5000, 9000)
    await cluster.time.advance(30_000)
    await cluster.handOver(28_000)
  })
})

describe('a single node', () => {
  it('commits a topology change even if each disk sync exceeds the initial disk timeout', async () => {
    let syncMs = 0
    const openStore = (disk: SimulatedDisk): DurableStore => {
      const open = async (): Promise<DurableStore> => {
        const store = await disk.mount()
        const write = store.write.bind(store)
        store.write = async (changes, options) => {
          if (options.sync) await sleep(disk.host, syncMs)
          await write(changes, options)
        }
        return store
      }
      return new CheckedStore({ scheduler: disk.host, timeoutMs: 10_000, place: 'the data directory', open })
    }
    const cluster = await formed({ nodes: 1, openStore })
    syncMs = 12_000
    const { epoch } = cluster.topology
    await cluster.run(
      adminOf(cluster)
        .regions.create('late')
        .catch(() => {}),
    )
    await cluster.waitFor(() => cluster.topology.epoch > epoch, 60_000)
  })

  it('does not consider itself isolated right after a stall, even before its timers have run', async () => {
    const cluster = await formed({ nodes: 1 })
    const { selfFencing } = (cluster.core(0).dataPlane as DataPlane).replicator
    cluster.node(0).host.pause()
    await cluster.time.advance(5000)
    selfFencing.refresh()
    expect(selfFencing.isIsolated).toBe(false)
  })
})

describe('on a network with long round trips', () => {
  it('a node can confirm that all primaries have received a topology change', async () => {
    const cluster = await formed()
    cluster.slowLinks(700)
    await cluster.run(cluster.core(0).admin.reachPrimaries())
  })

  it('a node can ask another node to authenticate a caller', async () => {
    const cluster = await formed()
    cluster.slowLinks(1400)
    const known = { identify: () => ANYONE }
    for (const at of [1, 2]) cluster.core(at).control.calls.serve(IDENTIFY_TOPIC, identifyForOthers(known))
    const { calls } = cluster.core(0).control
    const authenticator = new ClusterAuthenticator({
      clock: cluster.time,
      own: undefined,
      nodeId: cluster.node(0).nodeId,
      // This partial security record is enough, because the authenticator reads only `callerKey`.
      topology: () => ({ ...cluster.topology, security: { callerKey: 'key' } }) as unknown as Topology,
      call: (...call) => calls.call(...call),
    })
    const identify = async (): Promise<unknown> => authenticator.identify({ address: 'app' }, 'token')
    await expect(cluster.run(identify())).rejects.toMatchObject({ code: 'UNAVAILABLE' })
    await cluster.run(identify())
  })

  it('a client with a long timeout receives a response that takes 6 s', async () => {
    const cluster = await formed({ nodes: 1 })
    const cache = await cluster.connect({ timeout: 30_000 })
    cluster.network.delay('node-1', 'app', 6000)
    const read = (): Promise<unknown> => cache.get('k')
    expect(await cluster.run(read().catch(read))).toBeUndefined()
  })

  it('a write is still replicated to another site', async () => {
    const { eu, us, run } = await linkedSites(['eu', 'us'], { client: { timeout: 30_000 } })
    eu.cluster.network.delay('eu-node-1', 'eu-app', 1700)
    await eu.cluster.time.advance(3000)
    await run(eu.cache.set('k', 1))
    await eu.cluster.time.advance(15_000)
    expect(await run(us.cache.get('k'))).toBe(1)
  })
})
