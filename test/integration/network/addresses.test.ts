/** Tests real nodes and clients that reach each other through forwarded ports. */

import { expect, it, onTestFinished, vi } from 'vitest'
import { GrpcDialer } from '../../../src/adapters/grpc/client/dialer.ts'
import { OFFER } from '../../../src/adapters/grpc/direct/frames.ts'
import { connectAdmin } from '../../../src/admin/connect.ts'
import { connect } from '../../../src/client/connect.ts'
import type { CacheError } from '../../../src/kernel/errors.ts'
import { PairProxy } from '../../harness/network/pair-proxy.ts'
import { outputOf } from '../../harness/run-command.ts'
import { startNodeCluster } from '../../support/clusters/node-cluster.ts'
import { ask } from '../../support/processes/commands.ts'
import { PATIENT, until } from '../../support/runner/patience.ts'

const PORT = 22200

function forward(port: number, to: number): PairProxy {
  const proxy = new PairProxy(port, to)
  proxy.nodeIsUp(true)
  onTestFinished(() => proxy.close())
  return proxy
}

it('a client keeps using its configured address for a node, even if the node advertises another address', async () => {
  // Nothing listens on the advertised port.
  const [listen, advertised] = [`127.0.0.1:${PORT}`, `127.0.0.1:${PORT + 1}`]
  await using _ = await startNodeCluster(PORT, 1, {
    nodes: [{ id: 'node1', address: advertised, listen, dataDir: 'none' }],
  })
  await using cache = await connect({ ...PATIENT, nodes: [listen] })
  await cache.set('k', 1)
  await using admin = await connectAdmin({ ...PATIENT, nodes: [listen] })
  expect(await admin.getNodes()).toMatchObject([{ address: advertised }])
  const stdout = outputOf(await ask([listen], 'metrics', 'show'))
  expect(stdout).toContain('node="node1"')
})

it('nodes reach each other through the ports that they advertise', async () => {
  const nodes = [0, 1].map((i) => {
    forward(PORT + 20 + i, PORT + 10 + i)
    return {
      id: `node${i + 1}`,
      address: `127.0.0.1:${PORT + 20 + i}`,
      listen: `127.0.0.1:${PORT + 10 + i}`,
      dataDir: 'none',
    }
  })
  await using _ = await startNodeCluster(PORT, 2, { nodes })
  await using cache = await connect({ ...PATIENT, nodes: [`127.0.0.1:${PORT + 20}`] })
  await cache.set('k', 1, { durability: 'all' })
  await expect.poll(() => cache.get('k', { read: 'replica' })).toBe(1)
})

it('a client checks its connections with a short ping timeout after its machine wakes from sleep', async () => {
  const proxy = forward(PORT + 31, PORT + 30)
  await using _ = await startNodeCluster(PORT + 30, 1)
  const dialer = new GrpcDialer()
  onTestFinished(() => dialer.close())
  vi.useFakeTimers({ toFake: ['Date'] })
  onTestFinished(() => void vi.useRealTimers())
  const ends: (CacheError | undefined)[] = []
  dialer.open(
    `127.0.0.1:${PORT + 31}`,
    { service: 'cache', connectTimeoutMs: 60_000 },
    { frame() {}, drained() {}, closed: (error) => void ends.push(error) },
  )
  // Wait until the connection is established. That is the case once the client has sent more than its opening bytes
  // (`OFFER`).
  await until(() => proxy.bytes('forth') > OFFER.length)
  proxy.setCut('back', true)
  vi.setSystemTime(Date.now() + 600_000)
  await until(() => ends.length > 0)
  expect(ends[0]?.message).toContain('did not answer a ping within 500 ms')
})
