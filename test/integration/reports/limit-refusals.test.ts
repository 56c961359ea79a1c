/**
 * Tests that a node logs the requests that it refuses because of a limit. Each place in the code that sends such a
 * refusal has a test.
 */

import { randomBytes } from 'node:crypto'
import { connect as connectHttp2 } from 'node:http2'
import { connect as connectTcp } from 'node:net'
import { expect, it, onTestFinished } from 'vitest'
import { EXCHANGE_PATHS } from '../../../src/adapters/grpc/channel-options.ts'
import { connect } from '../../../src/client/connect.ts'
import { startNodeCluster } from '../../support/clusters/node-cluster.ts'
import { ObservedNode } from '../../support/clusters/observed-node.ts'
import { recordedLog } from '../../support/clusters/recorded-log.ts'
import { codeOf, Stub, text } from '../../support/protocol/grpc-stub.ts'
import { PATIENT } from '../../support/runner/patience.ts'

const PORT = 24_810
const ADDRESS = `127.0.0.1:${PORT}`
const CLIENT = { ...PATIENT, nodes: [ADDRESS] }
const MIB = 1024 * 1024

async function start(more: object = {}) {
  const log = recordedLog()
  const nodes = [{ id: 'node1', address: ADDRESS, http: `127.0.0.1:${PORT + 1}`, dataDir: 'none' }]
  const cluster = await startNodeCluster(PORT, 1, { nodes, replication: { partitions: 1 }, ...more }, log)
  const stub = new Stub(ADDRESS)
  onTestFinished(() => cluster.close().then(() => stub.close()))
  const logged = (subject: string, code: string, reason: RegExp, count = 1) =>
    expect
      .poll(() => log.lines)
      .toContainEqual({
        msg: `${subject} was refused`,
        code,
        reason: expect.stringMatching(reason),
        remoteAddress: expect.stringMatching(/^127\.0\.0\.1:\d+$/),
        count,
      })
  return { cluster, stub, logged }
}

/** Opens calls that send nothing, or only the first bytes of a message of the given size. */
function openCalls(path: string, count: number, messageBytes?: number): void {
  const session = connectHttp2(`http://${ADDRESS}`).on('error', () => {})
  onTestFinished(() => session.destroy())
  const prefix = Buffer.alloc(5)
  prefix.writeUInt32BE(messageBytes ?? 0, 1)
  for (let i = 0; i < count; i++) {
    const headers = { ':method': 'POST', ':path': path, 'content-type': 'application/grpc' }
    const call = session.request(headers).on('error', () => {})
    if (messageBytes !== undefined) call.write(prefix)
  }
}

it('a node logs that it has refused a client because of limits.streams', async () => {
  const { logged } = await start({ limits: { streams: 1 } })
  await using _first = await connect(CLIENT)
  await using _second = await connect({ ...CLIENT, lazy: true })
  await logged('a client stream', 'OVERLOADED', /raise limits\.streams/)
})

it('a node logs that it has refused excess peer streams and an oversized frame', async () => {
  const { logged } = await start()
  openCalls(EXCHANGE_PATHS.cluster, 129)
  await logged('a stream of a peer', 'OVERLOADED', /128 streams of other nodes/)
  openCalls(EXCHANGE_PATHS.cache, 1, 2 * MIB)
  await logged('a client stream', 'PROTOCOL_ERROR', /2097152/)
})

it.each([
  ['gRPC', PORT, 9, /limits\.connectionsPerAddress/],
  ['HTTP', PORT + 1, 257, /HTTP port has 256/],
])('a node logs that it has refused excess connections to its %s port', async (_, port, count, reason) => {
  const { logged } = await start({ limits: { connectionsPerAddress: 8 } })
  for (let i = 0; i < count; i++) {
    const socket = connectTcp(port, '127.0.0.1').on('error', () => {})
    onTestFinished(() => void socket.destroy())
  }
  await logged('a connection', 'OVERLOADED', reason)
})

it('a node logs the first refused operation at once, and the number of repeats at shutdown', async () => {
  const { cluster, logged } = await start()
  await using cache = await connect(CLIENT)
  using observed = new ObservedNode(ADDRESS)
  await Promise.allSettled(
    Array.from({ length: 20 }, (_, i) => cache.rateLimit('k', { limit: 1, window: (i + 1) * 3_600_000 })),
  )
  await logged('an operation', 'INVALID_ARGUMENT', /16 rate limits/)
  expect(await observed.figure('ringcache_refusals_total', { code: 'INVALID_ARGUMENT' })).toBe(4)
  expect(await observed.figure('ringcache_region_errors_total')).toBe(4)
  await cluster.close()
  await logged('an operation', 'INVALID_ARGUMENT', /16 rate limits/, 3)
})

it('a node logs that it has refused an oversized unary request, batch or value', async () => {
  const { stub, logged } = await start({ limits: { value: '1kb' } })
  openCalls('/ringcache.v1.Cache/Set', 1, 5 * MIB)
  await logged('a gRPC call', 'VALUE_TOO_LARGE', /the request has 5242880 bytes/)
  await codeOf(stub.call('Batch', { operations: Array(10_001).fill({}) }))
  await logged('a gRPC call', 'INVALID_ARGUMENT', /10001 operations/)
  await stub.call('Batch', {
    operations: [{ set: { key: 'k', value: text(randomBytes(2000).toString('hex')) } }],
  })
  await logged('a gRPC call', 'VALUE_TOO_LARGE', /at most 1024/)
})

it('a node logs that it has refused unary requests for lack of memory', async () => {
  const { logged } = await start()
  openCalls('/ringcache.v1.Cache/Set', 100, 16 * MIB)
  await logged('a gRPC call', 'OVERLOADED', /no memory for more large calls/)
})

it('a node logs that it has refused excess lock requests and subscriptions', async () => {
  const { stub, logged } = await start()
  for (let i = 0; i < 1026; i++)
    void codeOf(stub.call('AcquireLock', { key: 'k', ttlMs: 30_000, waitMs: 30_000 }))
  await logged('a gRPC call', 'OVERLOADED', /1024 requests for locks/)
  for (let i = 0; i < 1025; i++) void codeOf(stub.open('Subscribe', { channel: 'news' }))
  await logged('a gRPC call', 'OVERLOADED', /1024 streams of Subscribe/)
})
