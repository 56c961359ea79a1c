/** Tests clients that reach the nodes at addresses other than the advertised ones, as behind a port mapping. */

import { expect, it, onTestFinished } from 'vitest'
import { openClient } from '../../../src/client/cache-client.ts'
import { resolveSettings } from '../../../src/client/options/client-options.ts'
import { toCacheError } from '../../../src/kernel/errors.ts'
import { SeededRandom } from '../../../src/kernel/random.ts'
import { createTestCluster, type TestNode } from '../../../src/testing/index.ts'
import type { Dialer } from '../../../src/wire/transport.ts'
import { isFull, sized } from '../../support/runner/test-size.ts'

const PORTS = ['host:1', 'host:2', 'host:3']
const KEYS = Array.from({ length: sized(12, 30) }, (_, i) => `k${i}`)
const LARGE = Buffer.from(Array.from({ length: 100_000 }, (_, i) => (i * i) % 251))

/**
 * @param route maps a dialled address to its real destination. The destinations `refusing` and `silent` reach no node.
 */
async function connectThroughMapping(route: (address: string) => string, nodes = PORTS) {
  const cluster = await createTestCluster()
  const host = cluster.clientHost('app')
  cluster.network.cut('app', 'silent')
  const network = cluster.network.dialer(host)
  const dialled: string[] = []
  const dialer: Dialer = {
    open(address, options, handler) {
      dialled.push(address)
      return network.open(route(address), options, handler)
    },
    close: () => network.close(),
  }
  const ports = { clock: host, scheduler: host, random: new SeededRandom(1), dialer }
  const cache = await cluster.run(openClient(ports, resolveSettings({ nodes, compression: false })))
  onTestFinished(async () => {
    await cluster.run(cache.close())
    cluster.close()
  })
  const failures = async (value: unknown = 1) => {
    const ends = await cluster.run(Promise.allSettled(KEYS.map((key) => cache.set(key, value))))
    return ends.flatMap((end) => (end.status === 'rejected' ? [toCacheError(end.reason)] : []))
  }
  return { cluster, cache, dialled, failures }
}

function mapped(otherwise: string): (address: string) => string {
  return (address) => (PORTS.includes(address) ? `10.0.0.${address.at(-1)}:7401` : otherwise)
}

it.for(['refusing', 'silent'])(
  "a client keeps using the mapped ports if the nodes' advertised addresses are unreachable (%s)",
  async (kind) => {
    const { cluster, cache, dialled, failures } = await connectThroughMapping(mapped(kind))
    expect((await cluster.run(cache.stats())).missing).toEqual([])
    expect(await failures()).toEqual([])
    expect(await failures(LARGE)).toEqual([])
    dialled.length = 0
    await cluster.time.advance(sized(3000, 10_000))
    expect([cache.status, dialled]).toEqual(['connected', []])
  },
)

it.runIf(isFull)(
  'a client finds nodes again after they restart, swap their ports, or form a new cluster',
  async () => {
    let route = mapped('refusing')
    const { cluster, failures } = await connectThroughMapping((address) => route(address))
    for (const disk of ['kept', 'empty'] as const) {
      for (const node of cluster.nodes) cluster.killNode(node)
      const before = route
      route = (address) =>
        before(PORTS.includes(address) ? `host:${(Number(address.at(-1)) % 3) + 1}` : address)
      for (const node of cluster.nodes) cluster.startNode(node, { disk })
      await cluster.time.advance(15_000)
      expect(await failures(), disk).toEqual([])
    }
  },
)

it.runIf(isFull)('a client finds a node that was down when the client connected', async () => {
  let isDown = true
  const route = mapped('refusing')
  const { cluster, cache, failures } = await connectThroughMapping((address) =>
    isDown && address === 'host:2' ? 'refusing' : route(address),
  )
  const node = cluster.nodes[1] as TestNode
  cluster.killNode(node)
  await cluster.time.advance(10_000)
  isDown = false
  cluster.startNode(node)
  await cluster.time.advance(10_000)
  expect((await cluster.run(cache.stats())).missing).toEqual([])
  expect(await failures()).toEqual([])
})

it.for(['refusing', 'silent'])(
  "a client's error names the advertised address of a node that has no port mapping (%s)",
  async (kind) => {
    const { failures } = await connectThroughMapping(mapped(kind), PORTS.slice(0, 2))
    const errors = await failures()
    expect(errors.length).toBeGreaterThan(0)
    for (const { message } of errors)
      expect(message).toMatch(/never reached 10\.0\.0\.3:7401, which node-3 advertises .* forwards/)
  },
)

it('a client bypasses a load balancer that routes each stream to a different node', async () => {
  let turn = 0
  const { cluster, failures } = await connectThroughMapping(
    (address) => (address === 'balancer:1' ? `10.0.0.${(turn++ % 3) + 1}:7401` : address),
    ['balancer:1'],
  )
  expect(await failures(LARGE)).toEqual([])
  for (const { nodeId } of cluster.nodes) cluster.network.reset('app', nodeId)
  expect(await failures()).toEqual([])
  expect(await failures(LARGE)).toEqual([])
})
