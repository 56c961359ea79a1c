/**
 * Tests the conditions under which a node's stream to another node expects incoming data (`expectsData`). If such a
 * stream stays silent, the node checks it with a ping. Also tests the ping with which a client checks its stream after a freeze.
 */

import { once } from 'node:events'
import { createServer, type ServerHttp2Stream } from 'node:http2'
import { type AddressInfo, createServer as createTcpServer } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { expect, it, onTestFinished, vi } from 'vitest'
import { GrpcClientStream } from '../../../../src/adapters/grpc/client/client-stream.ts'
import { GrpcDialer } from '../../../../src/adapters/grpc/client/dialer.ts'
import {
  RESPONSE,
  SETTINGS,
  SETTINGS_ACK,
  SIGN_OF_LIFE,
} from '../../../../src/adapters/grpc/direct/frames.ts'

/** A gRPC message with a frame of one byte. */
const ANSWER = Uint8Array.of(0, 0, 0, 0, 3, 0x0a, 1, 0xb2)

/**
 * Opens a stream to a peer that reads nothing. `answer` makes the peer send a frame, and resolves once the frame has
 * arrived.
 */
async function streamToPeer() {
  const server = createServer()
  await once(server.listen(0, '127.0.0.1'), 'listening')
  // The cast is safe, because a server on a TCP port always has an `AddressInfo` address.
  const { port } = server.address() as AddressInfo
  const handler = { frame: vi.fn(), drained() {}, closed() {} }
  const options = { service: 'cluster', connectTimeoutMs: 30_000 } as const
  const stream = new GrpcClientStream(
    `127.0.0.1:${port}`,
    options,
    handler,
    { tls: undefined, isDirect: false, dialer: new GrpcDialer() },
    () => {},
  )
  onTestFinished(() => {
    stream.close(true)
    server.close()
  })
  const peer = await new Promise<ServerHttp2Stream>((resolve) => server.once('stream', resolve))
  peer.on('error', () => {})
  peer.respond({ 'content-type': 'application/grpc' })
  const answer = (): Promise<void> =>
    new Promise((resolve) => {
      handler.frame.mockImplementationOnce(resolve)
      peer.write(ANSWER)
    })
  return { stream, answer }
}

it('expectsData becomes true when a stream sends a frame, and false when it receives a frame', async () => {
  const { stream, answer } = await streamToPeer()
  expect(stream.expectsData).toBe(false)
  stream.send(Uint8Array.of(1))
  expect(stream.expectsData).toBe(true)
  await expect.poll(() => stream.queuedBytes, { timeout: 10_000 }).toBe(0)
  await answer()
  expect(stream.expectsData).toBe(false)
})

it('expectsData stays true after a received frame if the stream still has unsent frames', async () => {
  const { stream, answer } = await streamToPeer()
  expect(stream.send(new Uint8Array(1024 * 1024))).toBe(false)
  await answer()
  expect(stream.expectsData).toBe(true)
})

it('a client that was frozen gives up a connection on which only old bytes arrive', async () => {
  const server = createTcpServer()
  await once(server.listen(0, '127.0.0.1'), 'listening')
  // The cast is safe, because a server on a TCP port always has an `AddressInfo` address.
  const { port } = server.address() as AddressInfo
  const handler = { frame() {}, drained() {}, closed: vi.fn() }
  const stream = new GrpcClientStream(
    `127.0.0.1:${port}`,
    { service: 'cache', connectTimeoutMs: 30_000 },
    handler,
    { tls: undefined, isDirect: true, dialer: new GrpcDialer() },
    () => {},
  )
  const [node] = await once(server, 'connection')
  onTestFinished(() => {
    stream.close(true)
    node.destroy()
    server.close()
  })
  node.on('error', () => {}).setNoDelay()
  await once(node, 'data')
  node.write(SETTINGS)
  await once(node, 'data')
  node.write(Buffer.concat([SETTINGS_ACK, RESPONSE]))

  // Like the keepalive, the test reports the freeze from a timer, and so before the waiting bytes are read.
  await sleep(10)
  node.write(SIGN_OF_LIFE)
  stream.thawed()
  // A proxy can hold more old bytes, which follow bit by bit.
  const data = Buffer.from([0, 0, ANSWER.length, 0, 0, 0, 0, 0, 1, ...ANSWER])
  for (let count = 0; count < 7; count++) {
    await sleep(100)
    node.write(count % 2 === 0 ? SIGN_OF_LIFE : data)
  }
  await expect
    .poll(() => handler.closed.mock.calls[0]?.[0].message, { timeout: 10_000 })
    .toMatch(/ping within 500 ms/)
})
