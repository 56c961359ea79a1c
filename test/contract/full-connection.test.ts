/** Tests what a node learns about the TCP connection of a gRPC stream, which relies on private fields of Node.js. */

import { once } from 'node:events'
import { connect, createServer, type ServerHttp2Stream } from 'node:http2'
import { type AddressInfo, connect as connectSocket } from 'node:net'
import { Duplex, PassThrough } from 'node:stream'
import { expect, it, onTestFinished } from 'vitest'
import { connectionOf } from '../../src/adapters/grpc/server/call-transfer.ts'
import { until } from '../support/runner/patience.ts'

const REPLY_BYTES = 32 * 1024 * 1024

it('a connection is full while the kernel takes no more bytes, although its window is open', async () => {
  const server = createServer({ maxSessionMemory: 1000 }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  const socket = connectSocket((server.address() as AddressInfo).port, '127.0.0.1')
  const received = socket.pipe(new PassThrough())
  const client = connect('http://127.0.0.1', {
    // @ts-expect-error The types list only pairs of web streams, but Node.js also takes a pair of its own streams.
    createConnection: () => Duplex.from({ readable: received, writable: socket }),
    settings: { initialWindowSize: 2 * REPLY_BYTES },
  })
  onTestFinished(() => {
    client.destroy()
    server.close()
  })
  client.on('error', () => {}).setLocalWindowSize(2 * REPLY_BYTES)
  const request = client.request().on('error', () => {})
  const [stream] = (await once(server, 'stream')) as [ServerHttp2Stream]
  stream.on('error', () => {})
  await until(() => (stream.session?.state.remoteWindowSize ?? 0) > REPLY_BYTES)
  const connection = connectionOf(stream)
  expect(connection.isFull()).toBe(false)

  socket.unpipe(received)
  stream.respond()
  stream.write(Buffer.alloc(REPLY_BYTES))
  await until(() => connection.isFull())
  expect(stream.session?.state.remoteWindowSize).toBeGreaterThan(0)
  expect(connection.sentBytes()).toBeLessThan(REPLY_BYTES)

  let readBytes = 0
  request.on('data', (bytes: Buffer) => {
    readBytes += bytes.length
  })
  socket.pipe(received)
  await until(() => readBytes === REPLY_BYTES && !connection.isFull())
  expect(connection.sentBytes()).toBeGreaterThan(REPLY_BYTES)
})
