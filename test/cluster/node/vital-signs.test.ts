import { expect, it, onTestFinished, vi } from 'vitest'
import { every } from '../../../src/kernel/scheduler.ts'
import { TopologyEvents } from '../../../src/node/events/topology-events.ts'
import { VITALS_MS, VitalSigns } from '../../../src/node/events/vital-signs.ts'
import type { NodeCore } from '../../../src/node/node-core.ts'
import { NodeModules } from '../../../src/node/node-module.ts'
import { createTestCluster, type TestNode } from '../../../src/testing/index.ts'

async function open() {
  const cluster = await createTestCluster({ nodes: 3 })
  onTestFinished(() => cluster.close())
  const [first, second, third] = cluster.nodes as [TestNode, TestNode, TestNode]
  const core = first.core as NodeCore
  const kinds = (...asked: string[]) =>
    core.ports.observer.events.list({ kinds: asked }).map(({ kind }) => kind)
  return { cluster, first, second, third, core, kinds }
}

it('a node measures replication lag and event-loop lag, and reports 0 for both after the delays have ended', async () => {
  const { cluster, first, second, core } = await open()
  const vitals = new VitalSigns(core)
  every(first.host, VITALS_MS, () => vitals.check())
  const cache = await cluster.connect()
  const write = async (ms: number) => {
    for (let at = 0; at < ms; at += 100) {
      await cluster.run(cache.mset(Array.from({ length: 12 }, (_, i) => [`k${i}`, at] as const)))
      await cluster.time.advance(100)
    }
  }
  await write(2000)
  expect(vitals.lags).toEqual({ eventLoopLag: 0, replicationLag: 0 })

  cluster.network.delay(first.nodeId, second.nodeId, 300)
  await write(3000)
  expect(vitals.lags).toEqual({ eventLoopLag: 0, replicationLag: 0.25 })

  cluster.network.delay(first.nodeId, second.nodeId, 0)
  first.host.pause()
  await cluster.time.advance(600)
  first.host.resume()
  await cluster.time.advance(VITALS_MS)
  expect(vitals.lags.eventLoopLag).toBeGreaterThanOrEqual(0.35)

  await cluster.time.advance(35_000)
  expect(vitals.lags).toEqual({ eventLoopLag: 0, replicationLag: 0 })
})

it('a node reports memory pressure only once while its memory use hovers around the eviction threshold', async () => {
  const { core, kinds } = await open()
  const memory = { totalBytes: 0, busyBytes: 0, highBytes: 850, limitBytes: 1000 }
  const { ports, options, control } = core
  const vitals = new VitalSigns({ ports, options, control, memory } as NodeCore)
  for (memory.busyBytes of [800, 860, 820, 855, 800, 700, 870]) vitals.check()
  expect(kinds('memory')).toEqual(['memory.pressure', 'memory.relieved', 'memory.pressure'])
})

it('a node reports a rebalance even if the rebalance begins and ends between two periodic checks', async () => {
  const { cluster, third, core, kinds } = await open()
  const events = new TopologyEvents(core.ports)
  const follow = async (ms: number) => {
    for (let at = 0; at < ms; at += 5) {
      if (core.control.topology !== undefined) events.adopted(core.control.topology, 0)
      await cluster.time.advance(5)
    }
  }
  cluster.killNode(third)
  await follow(3000)
  events.tick()
  const before = kinds('rebalance').length
  cluster.startNode(third)
  await follow(15_000)
  events.tick()
  expect(kinds('rebalance').slice(before)).toEqual(['rebalance.started', 'rebalance.finished'])
})

it('a single-node cluster reports neither a failover nor a rebalance when its node restarts', async () => {
  const cluster = await createTestCluster({ nodes: 1 })
  onTestFinished(() => cluster.close())
  const node = cluster.nodes[0] as TestNode
  const onTopology = vi.spyOn(NodeModules.prototype, 'onTopology')
  onTestFinished(() => onTopology.mockRestore())
  cluster.killNode(node)
  cluster.startNode(node)
  await cluster.time.advance(15_000)
  const { ports, observer } = node.core as NodeCore
  const events = new TopologyEvents(ports)
  for (const adopted of onTopology.mock.calls) events.adopted(...adopted)
  events.tick()
  events.tick()
  expect(observer.events.list({ kinds: ['cluster', 'rebalance'] })).toMatchObject([
    { kind: 'cluster.reset', message: expect.stringContaining('have no other node') },
  ])
  expect(observer.counters.of('ringcache_takeovers_total')).toEqual([])
  expect(observer.counters.of('ringcache_moves_total')).toEqual([])
})
