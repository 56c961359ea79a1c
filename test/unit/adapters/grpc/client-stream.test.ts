/**
 * Tests the conditions under which a node's stream to another node expects incoming data (`expectsData`). If such a
 * stream stays silent, the node checks it with a ping.
 */

import { once } from 'node:events'
import { createServer, type ServerHttp2Stream } from 'node:http2'
import type { AddressInfo } from 'node:net'
import { expect, it, onTestFinished, vi } from 'vitest'
import { GrpcClientStream } from '../../../../src/adapters/grpc/client/client-stream.ts'
import { GrpcDialer } from '../../../../src/adapters/grpc/client/dialer.ts'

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
