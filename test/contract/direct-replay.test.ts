/**
 * Tests that ringcache's own HTTP/2 framing (the direct path) is valid gRPC. The bytes that each end has sent are
 * replayed to grpc-js, which must read the same messages.
 *
 * grpc-js is configured with large flow-control windows and a large frame size, because the recorded bytes rely on the
 * large limits that the original peer announced.
 */

import { once } from 'node:events'
import http2 from 'node:http2'
import { connect, createServer, type Socket } from 'node:net'
import { Client, credentials, Server, ServerCredentials, type ServerDuplexStream } from '@grpc/grpc-js'
import { afterAll, beforeAll, expect, it, onTestFinished, vi } from 'vitest'
import { EXCHANGE_PATHS } from '../../src/adapters/grpc/channel-options.ts'
import type { GrpcClientStream } from '../../src/adapters/grpc/client/client-stream.ts'
import { GrpcDialer } from '../../src/adapters/grpc/client/dialer.ts'
import { FRAME_BYTES_MAX, OFFER, PING, PING_ACK } from '../../src/adapters/grpc/direct/frames.ts'
import { GrpcServer } from '../../src/adapters/grpc/server/server.ts'
import { Http2Frame } from '../support/protocol/raw-http2.ts'
import { PATIENT, until } from '../support/runner/patience.ts'
import { frame, Recorder } from './transport.contract.ts'

const [NODE_PORT, TAP_PORT, GRPC_PORT, REPLAY_PORT] = [24_300, 24_301, 24_302, 24_303]
const WINDOW_BYTES = 16 * 2 ** 20
const WIDE = { 'grpc-node.flow_control_window': WINDOW_BYTES, 'grpc-node.max_session_memory': 100 }
const MESSAGES = [1, 100, 70_000, 3, 900_000, 16_384, 300_000].map((bytes, index) => frame(bytes, index))
const identity = (bytes: Buffer) => bytes
const sent = { dialler: [] as Buffer[], node: [] as Buffer[] }

beforeAll(async () => {
  const [near, far] = [new Recorder(), new Recorder()]
  const node = await GrpcServer.listen(`127.0.0.1:${NODE_PORT}`, {
    accept: (_, stream, { path }) => {
      expect(path).toBe('direct')
      far.stream = stream
      for (const message of MESSAGES) stream.send(message)
      return far
    },
    streamsMax: { cache: 1, cluster: 1 },
  })
  const tap = createServer((dialler) => {
    const toNode = connect(NODE_PORT, '127.0.0.1').on('error', () => {})
    dialler.on('error', () => {}).on('data', (bytes: Buffer) => sent.dialler.push(bytes))
    toNode.on('data', (bytes: Buffer) => sent.node.push(bytes))
    dialler.pipe(toNode).pipe(dialler)
  })
  await once(tap.listen(TAP_PORT, '127.0.0.1'), 'listening')
  const options = { service: 'cache', connectTimeoutMs: PATIENT.connectTimeout } as const
  const stream = new GrpcDialer().open(`127.0.0.1:${TAP_PORT}`, options, near) as GrpcClientStream
  for (const message of MESSAGES) stream.sendParts(message.subarray(0, 7), [message.subarray(7)])
  await until(() => near.bodies.length + far.bodies.length === 2 * MESSAGES.length)
  stream.ping(PATIENT.timeout)
  stream.close()
  await until(() => near.ends.length + far.ends.length === 2)
  tap.close()
  await node.close(0)

  const { connect: connectHttp2, createServer: createHttp2 } = http2
  const widened = (given?: http2.SessionOptions) => ({
    ...given,
    settings: { ...given?.settings, maxFrameSize: FRAME_BYTES_MAX, initialWindowSize: WINDOW_BYTES },
  })
  vi.spyOn(http2, 'createServer').mockImplementation((given) =>
    createHttp2(widened(given as object)).on('session', (session) =>
      session.setLocalWindowSize(WINDOW_BYTES),
    ),
  )
  vi.spyOn(http2, 'connect').mockImplementation((to, given) => connectHttp2(to, widened(given)))
})
afterAll(() => void vi.restoreAllMocks())

it('a grpc-js server reads the bytes of a ringcache client as a call that ends cleanly', async () => {
  const server = new Server(WIDE)
  onTestFinished(() => server.forceShutdown())
  const received = new Promise<Buffer[]>((resolve) => {
    const serve = async (call: ServerDuplexStream<Buffer, Buffer>) => resolve(await call.toArray())
    server.register(EXCHANGE_PATHS.cache, serve, identity, identity, 'bidi')
  })
  await new Promise((resolve) =>
    server.bindAsync(`127.0.0.1:${GRPC_PORT}`, ServerCredentials.createInsecure(), resolve),
  )
  const socket = connect(GRPC_PORT, '127.0.0.1')
  const answers = framesFrom(socket, 0)
  const bytes = Buffer.concat(sent.dialler)
  socket.write(bytes.subarray(0, OFFER.length))
  await until(() => answers().some((one) => one[3] === Http2Frame.windowUpdate))
  const rest = framesOf(bytes.subarray(OFFER.length))
  expect(rest).toContainEqual(PING)
  socket.write(withoutPingAnswers(rest))
  expect((await received).map((message) => new Uint8Array(message))).toEqual(MESSAGES)
  await until(() => answers().some((one) => one.equals(PING_ACK)))
  expect(answers().map((one) => one[3])).not.toContain(Http2Frame.goAway)
})

it('a grpc-js client reads the bytes of the node as an answer with the status OK', async () => {
  const replay = createServer(async (socket) => {
    const asked = framesFrom(socket, 24)
    const has = (type: number) => asked().some((one) => one[3] === type)
    const [settings = Buffer.alloc(0), ...rest] = framesOf(Buffer.concat(sent.node))
    socket.write(settings)
    await until(() => has(Http2Frame.headers) && has(Http2Frame.windowUpdate))
    socket.write(withoutPingAnswers(rest))
  })
  await once(replay.listen(REPLAY_PORT, '127.0.0.1'), 'listening')
  const client = new Client(`127.0.0.1:${REPLAY_PORT}`, credentials.createInsecure(), WIDE)
  onTestFinished(() => {
    client.close()
    replay.close()
  })
  const call = client.makeBidiStreamRequest(EXCHANGE_PATHS.cache, identity, identity)
  const [[status], messages] = await Promise.all([once(call, 'status'), call.toArray()])
  expect(status.code).toBe(0)
  expect(messages.map((message) => new Uint8Array(message))).toEqual(MESSAGES)
})

/** Joins the frames, but leaves out ping acknowledgements, because grpc-js never sent the matching pings. */
function withoutPingAnswers(frames: readonly Buffer[]): Buffer {
  return Buffer.concat(frames.filter((one) => !one.equals(PING_ACK)))
}

function framesFrom(socket: Socket, prefaceBytes: number): () => Buffer[] {
  const reads: Buffer[] = []
  socket.on('data', (bytes: Buffer) => reads.push(bytes)).on('error', () => {})
  return () => framesOf(Buffer.concat(reads).subarray(prefaceBytes))
}

function framesOf(bytes: Buffer): Buffer[] {
  const frames: Buffer[] = []
  for (let at = 0; at + 9 <= bytes.length; at += frames.at(-1)?.length ?? 0)
    frames.push(bytes.subarray(at, at + 9 + bytes.readUIntBE(at, 3)))
  return frames
}
