/** Tests that a destroyed stream of node:http2 releases its buffers only when its socket has stopped reading them. */

import { once } from 'node:events'
import { connect as connectHttp2, createServer as createHttp2Server, type Http2Stream } from 'node:http2'
import { type AddressInfo, connect, createServer, type Server, Socket } from 'node:net'
import { expect, it, onTestFinished, vi } from 'vitest'
import { Http2Carrier } from '../../../../src/adapters/grpc/http2-carrier.ts'
import { PendingWrite } from '../../../../src/adapters/grpc/pending-write.ts'
import { connectionOf } from '../../../../src/adapters/grpc/server/call-transfer.ts'

const WINDOW_BYTES = 2 ** 28
const REUSED = 0xee

async function listen(server: Server): Promise<number> {
  onTestFinished(() => void server.close())
  await once(server.listen(0, '127.0.0.1'), 'listening')
  return (server.address() as AddressInfo).port
}

/** Sends buffers over a link that stands still, until the socket is full. Each buffer is overwritten when it is released. */
async function fillSocket() {
  const server = createHttp2Server({ maxSessionMemory: 1000 })
  const far = connect(await listen(server), '127.0.0.1').on('error', () => {})
  const relay = createServer((near) => {
    near.on('error', () => {}).pipe(far)
    far.on('data', (data) => near.write(data)).on('close', () => near.end())
  })
  const options = { maxSessionMemory: 1000, settings: { initialWindowSize: WINDOW_BYTES } }
  const client = connectHttp2(`http://127.0.0.1:${await listen(relay)}`, options).on('error', () => {})
  onTestFinished(() => {
    client.destroy()
    far.destroy()
  })
  await once(client, 'connect')
  client.setLocalWindowSize(WINDOW_BYTES)
  const seen = { hasReusedBytes: false, heldCount: 0 }
  const request = client.request({ ':method': 'POST' }).on('error', () => {})
  request.on('data', (data: Buffer) => (seen.hasReusedBytes ||= data.includes(REUSED)))
  const ended = new Promise((resolve) => request.on('close', resolve))
  const [stream] = await once(server, 'stream')
  stream.respond()
  far.pause()

  const carrier = new Http2Carrier(stream, () => true, undefined)
  carrier.start({ data: () => 0, missingBytes: 0, ended() {}, closed() {}, drained() {} })
  while (!connectionOf(stream).isFull()) {
    const part = Buffer.alloc(2 ** 23, 1)
    seen.heldCount++
    carrier.sendParts(Buffer.alloc(8), [part], () => {
      part.fill(REUSED)
      seen.heldCount--
    })
    await turns()
  }
  return { stream, far, seen, ended }
}

async function turns(): Promise<void> {
  for (let i = 0; i < 5; i++) await new Promise(setImmediate)
}

it.for(['stream', 'session'])(
  'a peer gets no reused memory after the %s has been destroyed',
  async (what) => {
    const { stream, far, seen, ended } = await fillSocket()
    ;(what === 'stream' ? stream : stream.session).destroy()
    await turns()
    far.resume()
    await ended
    expect(seen.hasReusedBytes).toBe(false)
    await expect.poll(() => seen.heldCount).toBe(0)
  },
)

// This test calls the class itself, because a carrier needs it only where Node.js calls the write callbacks early.
it('the socket is closed and the task runs after 30 s if the peer never reads', async () => {
  const { stream, far, seen, ended } = await fillSocket()
  const socket: Socket = stream.session.socket.valueOf()
  const pendingWrite = new PendingWrite(stream)
  const task = vi.fn()
  vi.useFakeTimers({ toFake: ['setTimeout'] })
  onTestFinished(() => void vi.useRealTimers())
  stream.session.destroy()
  pendingWrite.afterwards(task)
  await turns()
  vi.advanceTimersByTime(29_000)
  expect(socket.destroyed).toBe(false)
  // A node closes its sockets through a queue, and until then the socket can still write.
  const closing = vi.spyOn(socket, '_destroy').mockImplementation(() => {})
  vi.advanceTimersByTime(2000)
  expect(socket.destroyed).toBe(true)
  expect(task).not.toHaveBeenCalled()
  closing.mockRestore()
  socket._destroy(null, () => {})
  vi.advanceTimersByTime(100)
  expect(task).toHaveBeenCalledOnce()
  far.resume()
  await ended
  expect(seen.hasReusedBytes).toBe(false)
  await expect.poll(() => seen.heldCount).toBe(0)
})

it('a socket that makes progress stays open for longer than 30 s', () => {
  vi.useFakeTimers({ toFake: ['setTimeout'] })
  onTestFinished(() => void vi.useRealTimers())
  const handle = { bytesWritten: 5, writeQueueSize: 5 }
  const socket = Object.assign(new Socket(), { _handle: handle, destroy: vi.fn() })
  const task = vi.fn()
  // The class reads nothing of the stream but its socket.
  new PendingWrite({ session: { socket } } as unknown as Http2Stream).afterwards(task)
  for (; handle.writeQueueSize > 0; handle.writeQueueSize--) vi.advanceTimersByTime(20_000)
  expect(socket.destroy).not.toHaveBeenCalled()
  expect(task).not.toHaveBeenCalled()
  vi.advanceTimersByTime(100)
  expect(task).toHaveBeenCalledOnce()
})
