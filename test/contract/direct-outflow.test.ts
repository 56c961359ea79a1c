/**
 * Tests that a frame which is still queued on a full socket is not corrupted by later writes. The risk exists because
 * all connections that use ringcache's own HTTP/2 framing write their small frames from one shared buffer.
 */

import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { expect, it, onTestFinished } from 'vitest'
import { FrameParser } from '../../src/adapters/grpc/direct/frame-parser.ts'
import { Outflow } from '../../src/adapters/grpc/direct/outflow.ts'
import { MessageCollector } from '../support/clients/message-collector.ts'

const MESSAGE_BYTES = 30_011

/** Opens a connection whose receiving socket reads nothing until the test resumes it. */
async function connection() {
  const server = createServer({ pauseOnConnect: true }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  const near = connect((server.address() as AddressInfo).port, '127.0.0.1')
  const [[far]] = await Promise.all([once(server, 'connection'), once(near, 'connect')])
  onTestFinished(() => {
    for (const socket of [near, far]) socket.destroy()
    server.close()
  })
  const state = { isDrained: false }
  const outflow = new Outflow(near, () => {
    state.isDrained = true
  })
  outflow.widen(2 ** 30)
  return { outflow, far: far as Socket, state }
}

it('writes on other connections do not corrupt a frame that is waiting on a full socket', async () => {
  const [full, other] = [await connection(), await connection()]
  let sent = 0
  for (; full.outflow.queuedBytes === 0; sent++) full.outflow.send(new Uint8Array(MESSAGE_BYTES).fill(1))
  other.outflow.send(new Uint8Array(MESSAGE_BYTES).fill(2))

  const reader = new MessageCollector(MESSAGE_BYTES)
  const controlFrames: Buffer[] = []
  class Parser extends FrameParser {
    readonly read = (bytes: Buffer) => this.readFrames(bytes, bytes.length)
    receiveControl = (frame: Buffer) => controlFrames.push(frame)
    receiveData = reader.push.bind(reader)
  }
  full.far.on('data', new Parser().read).resume()
  await expect.poll(() => reader.messages.length).toBe(sent)
  expect(reader.messages.every((message) => message.every((byte) => byte === 1))).toBe(true)
  expect(controlFrames).toEqual([])
  await expect.poll(() => full.state.isDrained).toBe(true)
})
