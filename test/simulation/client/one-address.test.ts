/** Tests clients whose only way into the cluster is a load balancer or a forwarded port. */

import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { FailureReports } from '../../../src/control/failure-reports.ts'
import type { Cache } from '../../../src/index.ts'
import { createTestCluster, type TestNode } from '../../../src/testing/index.ts'
import { FrameType } from '../../../src/wire/frames.ts'
import { type BalancerSettings, LoadBalancer } from '../harness/load-balancer.ts'

const ENTRANCE = 'entrance:7401'
const KEYS = Array.from({ length: 24 }, (_, i) => `k${i}`)

/** @param balancing by default, the port of the first node is forwarded */
async function start(balancing?: BalancerSettings) {
  const cluster = await createTestCluster({ network: { slowShare: 0 } })
  onTestFinished(() => cluster.close())
  await cluster.time.advance(1000)
  const nodes = cluster.nodes as [TestNode, TestNode, TestNode]
  const balancer = balancing && new LoadBalancer(cluster, balancing)
  const dialled: string[] = []
  cluster.network.resolve = (host, address) => {
    if (host.startsWith('node')) return address
    dialled.push(address)
    if (address === ENTRANCE) return balancer ? balancer.choose(host) : nodes[0].address
    return host.startsWith('inside') ? address : undefined
  }
  const clients: Cache[] = []
  const errors: string[] = []
  let calls = 0
  return {
    cluster,
    nodes,
    errors,
    dialled,
    async connect(host = `app-${clients.length}`) {
      const cache = await cluster.connect({ nodes: [ENTRANCE] }, host)
      clients.push(cache)
      return cache
    },
    cut(a: TestNode, b: TestNode) {
      cluster.network.cut(a.nodeId, b.nodeId)
      cluster.network.cut(b.nodeId, a.nodeId)
    },
    async work(ms: number) {
      for (let passedMs = 0; passedMs < ms; passedMs += 200) {
        for (const cache of clients)
          cache.increment(`n${calls++ % 37}`).catch((error) => errors.push(error.message))
        await cluster.time.advance(200)
      }
    },
  }
}

describe('behind a load balancer', () => {
  it.for([
    ['in turn', 'both other nodes'],
    ['by source', 'both other nodes'],
    ['by source', 'one other node'],
  ] as const)(
    'that chooses %s, calls succeed again while a node is cut off from %s',
    async ([chooses, peers]) => {
      const { nodes, errors, connect, cut, work } = await start({
        chooses,
        noticeMs: 3000,
        redispatches: false,
      })
      for (let i = 0; i < 3; i++) await connect()
      await work(2000)
      cut(nodes[1], nodes[2])
      if (peers === 'both other nodes') cut(nodes[1], nodes[0])
      await work(12_000)
      errors.length = 0
      await work(8000)
      expect(errors).toEqual([])
    },
  )

  it('that still sends connections to a stopped node, a rolling restart fails no call', async () => {
    const { cluster, nodes, errors, connect, work } = await start({
      chooses: 'in turn',
      noticeMs: 1e6,
      redispatches: false,
    })
    for (let i = 0; i < 12; i++) await connect()
    await work(2000)
    for (const node of nodes) {
      void cluster.stopNode(node)
      await work(4000)
      cluster.startNode(node)
      await work(4000)
    }
    expect(errors).toEqual([])
  })

  // A client whose relay stops has to connect again and open new tunnels, all within the timeout of its calls.
  it('that passes refused connections on, a rolling restart fails no call at a round trip of 100 ms', async () => {
    const { cluster, nodes, errors, connect, work } = await start({
      chooses: 'in turn',
      noticeMs: 1000,
      redispatches: true,
    })
    for (let i = 0; i < 9; i++) {
      cluster.network.setRoundTrip(`app-${i}`, 100)
      await connect()
    }
    await work(2000)
    for (const node of [...nodes, ...nodes]) {
      void cluster.stopNode(node)
      await work(2000)
      cluster.startNode(node)
      await work(6000)
    }
    expect(errors).toEqual([])
  })

  it.for(['in turn', 'by source'] as const)(
    'that chooses %s, clients keep its address while the topology lists no node as up',
    async (chooses) => {
      const { cluster, nodes, errors, connect, work } = await start({
        chooses,
        noticeMs: 1000,
        redispatches: true,
      })
      for (let i = 0; i < 6; i++) await connect()
      await work(2000)
      // The given address then leads to nodes that have a tunnel already, and so serves no node itself.
      for (const node of nodes) {
        void cluster.stopNode(node)
        await work(3000)
        cluster.startNode(node)
        await work(3000)
      }
      // After a split of the network, each node may still hold the others dead when the voters reach each other again.
      const approves = vi.spyOn(FailureReports.prototype, 'approves').mockReturnValue(true)
      const reports = vi.spyOn(FailureReports.prototype, 'reports')
      onTestFinished(() => void vi.restoreAllMocks())
      for (let round = 0; round < 3; round++) {
        reports.mockImplementation((topology) =>
          topology.nodes.map(({ nodeId, incarnation }) => ({
            kind: 'NodeFailed',
            process: { nodeId, incarnation },
          })),
        )
        const hasNoneUp = () =>
          nodes[0].core?.control.topology?.nodes.every(({ state }) => state === 'failed')
        await cluster.waitFor(() => hasNoneUp() === true)
        reports.mockReset()
        await work(5000)
      }
      approves.mockRestore()
      errors.length = 0
      await work(2000)
      expect(errors).toEqual([])
    },
  )

  it.for([1, 2])(
    'a client that is cut off from %i of the nodes fails no call, although its tunnels may lead to them',
    async (count) => {
      const { cluster, nodes, errors, connect, work } = await start({
        chooses: 'in turn',
        noticeMs: 1000,
        redispatches: false,
      })
      // The balancer only translates the address, as a Kubernetes service does, so a cut also stops its connections.
      for (let i = 0; i < 12; i++) await connect(`inside-${i}`)
      await work(2000)
      for (let i = 0; i < 12; i++)
        for (const { nodeId } of [...nodes, ...nodes].slice((i >> 2) + 1).slice(0, count)) {
          cluster.network.cut(`inside-${i}`, nodeId)
          cluster.network.cut(nodeId, `inside-${i}`)
        }
      await work(10_000)
      expect(errors).toEqual([])
    },
  )

  it.for([0, 160])(
    'a client that reaches all nodes opens one connection to each (round trip of %i ms)',
    async (ms) => {
      const { cluster, dialled, connect, work } = await start({
        chooses: 'in turn',
        noticeMs: 1000,
        redispatches: true,
      })
      cluster.network.setRoundTrip('inside', ms)
      await connect('inside')
      await work(5000)
      expect(dialled).toHaveLength(3)
    },
  )
})

describe('at a forwarded port', () => {
  it.for([0, 20, 40, 80, 160])(
    'the first calls succeed at a round trip of %i ms, although look-ups are slow',
    async (ms) => {
      const { cluster, connect } = await start()
      cluster.network.setRoundTrip('laptop', ms)
      cluster.network.lookUp = (host, address) =>
        host === 'laptop' && address !== ENTRANCE ? { ms: 5000, isFound: false } : { ms: 0, isFound: true }
      const cache = await connect('laptop')
      expect(await cluster.run(Promise.all(KEYS.map((key) => cache.increment(key))))).toEqual(
        KEYS.map(() => 1),
      )
    },
  )

  it.for([0, 2, 5, 10, 20])(
    'the first calls succeed at a round trip of %i ms, even with a short timeout',
    async (ms) => {
      const { cluster } = await start()
      cluster.network.setRoundTrip('laptop', ms)
      for (const timeout of [100, 200, 300, 400, 600, 800]) {
        const cache = await cluster.connect({ nodes: [ENTRANCE], timeout }, 'laptop')
        const counts = await cluster.run(Promise.all(KEYS.map((key) => cache.increment(`${key}:${timeout}`))))
        expect(counts).toEqual(KEYS.map(() => 1))
      }
    },
  )

  it.for([60, 120, 160, 300])(
    'a client at a round trip of %i ms sends no requests once it is idle',
    async (ms) => {
      const { cluster, connect } = await start()
      cluster.network.setRoundTrip('laptop', ms)
      const caches = []
      for (const timeout of [2.5 * ms, 3 * ms, 3.8 * ms, 5 * ms])
        caches.push(await cluster.connect({ nodes: [ENTRANCE], timeout, connectTimeout: '30s' }, 'laptop'))
      caches.push(await connect('laptop'))
      await cluster.time.advance(5000)
      for (const key of KEYS) {
        for (const cache of caches) cache.get(key).catch(() => {})
        await cluster.time.advance(ms / 3)
      }
      await cluster.time.advance(5000)
      let requests = 0
      cluster.network.onDelivery = (from, _, [type]) => {
        if (from === 'laptop' && type === FrameType.request) requests++
      }
      await cluster.time.advance(5000)
      expect(requests).toBe(0)
    },
  )

  it('a node that hangs hardly delays connect', async () => {
    const { cluster, nodes, connect } = await start()
    const connectMs = async (host: string) => {
      const startMs = cluster.time.monotonicMs()
      cluster.network.setRoundTrip(host, 80)
      await connect(host)
      return cluster.time.monotonicMs() - startMs
    }
    const healthyMs = await connectMs('first')
    nodes[2].host.pause()
    expect(await connectMs('second')).toBeLessThan(healthyMs + 200)
  })
})

it('a client that is cut off from a node turns to a relay in time, although it has an idle second link to that node', async () => {
  const { cluster, nodes } = await start()
  const [first, , third] = nodes
  // The client's DNS cache is outdated: the address of the third node leads to the first.
  cluster.network.resolve = (host, address) =>
    host === 'app' && address === third.address ? first.address : address
  const cache = await cluster.connect({}, 'app')
  const incrementAll = () => cluster.run(Promise.all(KEYS.map((key) => cache.increment(key))))
  await incrementAll()
  cluster.network.cut('app', first.nodeId)
  cluster.network.cut(first.nodeId, 'app')
  expect(await incrementAll()).toEqual(KEYS.map(() => 2))
})
