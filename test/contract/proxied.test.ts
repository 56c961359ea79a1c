/**
 * Tests streams through an HTTP/2 proxy that answers pings itself and multiplexes all streams over one connection. The
 * sockets are real, and the timers are fake.
 */

import { once } from 'node:events'
import { afterEach, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest'
import { AdminChannel } from '../../src/adapters/grpc/admin-channel.ts'
import { WINDOW_BYTES } from '../../src/adapters/grpc/channel-options.ts'
import { GrpcDialer } from '../../src/adapters/grpc/client/dialer.ts'
import { adminServiceOf, loadProtos } from '../../src/adapters/grpc/proto.ts'
import { GrpcServer } from '../../src/adapters/grpc/server/server.ts'
import { PING_BYTES, PINGS_HEADER } from '../../src/adapters/grpc/stream-pings.ts'
import type { StreamService } from '../../src/wire/transport.ts'
import { forgetfulPort } from '../support/protocol/forgetful-port.ts'
import { WAIT_MS_MAX } from '../support/runner/patience.ts'
import { Http2Proxy } from './http2-proxy.ts'
import { frame, Recorder } from './transport.contract.ts'

const NODE_PORT = 7540
const PROXY_PORT = 7541
const STEP_MS = 250
const TIMED_OUT = [expect.objectContaining({ code: 'UNAVAILABLE', failure: 'timeout' })]
const LARGE = frame(1_000_000, 1)

let server: GrpcServer
let proxy: Http2Proxy
let dialer: GrpcDialer
let accepted: Recorder[]

beforeEach(async () => {
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'setInterval', 'clearInterval', 'Date'] })
  accepted = []
  dialer = new GrpcDialer(undefined, false)
  server = await GrpcServer.listen(`127.0.0.1:${NODE_PORT}`, {
    accept: (_service, stream) => {
      const recorder = Object.assign(new Recorder(), { stream })
      accepted.push(recorder)
      return recorder
    },
    streamsMax: { cache: 5, cluster: 5 },
  })
  proxy = await Http2Proxy.listen(PROXY_PORT, `127.0.0.1:${NODE_PORT}`)
  await once(proxy.toNode, 'remoteSettings')
})
afterEach(async () => {
  dialer.close()
  await proxy.close()
  vi.useRealTimers()
  await server.close(0)
})

/** Opens a stream through the proxy, and exchanges one frame in each direction. */
async function open(service: StreamService = 'cache') {
  const index = accepted.length
  const near = new Recorder()
  near.stream = dialer.open(`127.0.0.1:${PROXY_PORT}`, { service }, near)
  near.stream.send(frame(100, 1))
  while (accepted[index]?.bodies.length !== 1) await proxy.settle()
  const [far, ways] = [accepted[index], proxy.streams.at(-1)]
  if (far === undefined || ways === undefined) throw new Error('the stream is missing')
  far.stream.send(frame(100, 2))
  while (near.bodies.length === 0) await proxy.settle()
  const lose = (): void => {
    ways.toNode.allow(0)
    ways.toDialler.allow(0)
  }
  return { near, far, lose, ...ways }
}

async function advanceTime(ms: number, eachStep?: () => void): Promise<void> {
  for (let passedMs = 0; passedMs < ms; passedMs += STEP_MS) {
    eachStep?.()
    vi.advanceTimersByTime(STEP_MS)
    await proxy.settle()
  }
}

describe('dead peers behind a proxy', () => {
  it.each([
    ['an idle client', 'cache', 9_000],
    ['a node with an unused stream', 'cluster', 33_500],
  ] as const)('%s notices that its peer is dead', async (_who, service, withinMs) => {
    const { near, lose } = await open(service)
    await advanceTime(20_000)
    lose()
    await advanceTime(withinMs)
    expect(near.ends).toEqual(TIMED_OUT)
  })

  it('an idle client notices a dead node even after the proxy has sent GOAWAY', async () => {
    const { near, lose } = await open()
    proxy.goAway()
    await advanceTime(20_000)
    expect(near.ends).toEqual([])
    lose()
    await advanceTime(9_000)
    expect(near.ends).toEqual(TIMED_OUT)
  })

  it.each(['cache', 'cluster'] as const)(
    'a node ends the %s stream of a dead peer within 30 s, and keeps the streams of live peers',
    async (service) => {
      const [gone, staying] = [await open(service), await open(service)]
      gone.lose()
      await advanceTime(30_000)
      expect([gone.far.ends, staying.far.ends, server.streams]).toEqual([TIMED_OUT, [], 1])
    },
  )

  it('a node notices a dead client even while backpressure has paused the stream', async () => {
    const { far, lose } = await open()
    lose()
    far.stream.send(LARGE)
    far.stream.pause()
    await advanceTime(31_000)
    expect(far.ends).toEqual(TIMED_OUT)
  })
})

describe('live peers behind a proxy', () => {
  it.each(['cache', 'cluster'] as const)(
    'an idle %s stream stays open, and needs only a few pings',
    async (service) => {
      const { near, far, toNode, toDialler } = await open(service)
      await advanceTime(10_000)
      const before = toNode.bytes + toDialler.bytes
      await advanceTime(60_000)
      expect([near.log, far.log]).toEqual([['frame'], ['frame']])
      // The limit allows for ten pings from a client and two from the node, each with its reply.
      expect(toNode.bytes + toDialler.bytes - before).toBeLessThanOrEqual(24 * PING_BYTES)
    },
  )

  it("a stream stays open if the peer does not announce ringcache's ping frames", async () => {
    proxy.droppedHeader = PINGS_HEADER
    const { near, far, toNode, toDialler } = await open()
    const before = [toNode.bytes, toDialler.bytes]
    await advanceTime(60_000)
    expect([near.log, far.log]).toEqual([['frame'], ['frame']])
    expect([toNode.bytes, toDialler.bytes]).toEqual(before)
    expect(toNode.bytes).toBe(toDialler.bytes)
  })

  it.each([0, 2_000, 4_000, 6_000])(
    'a stream survives 19 s of silence that begins after %i ms',
    async (fromMs) => {
      const { far, toNode } = await open('cluster')
      await advanceTime(fromMs)
      toNode.allow(0)
      await advanceTime(19_000)
      toNode.allow(Number.POSITIVE_INFINITY)
      await advanceTime(15_000)
      expect(far.ends).toEqual([])
    },
  )

  it.each(['near', 'far'] as const)(
    'a stream stays open while the flow-control window is full because the %s end does not read',
    async (end) => {
      const { near, far } = await open()
      const [reader, writer] = end === 'near' ? [near, far] : [far, near]
      reader.stream.pause()
      for (let i = 0; i < 3; i++) writer.stream.send(LARGE)
      await advanceTime(40_000)
      expect([near.ends, far.ends]).toEqual([[], []])
    },
  )

  it('a stream stays open while the pings of the client wait behind a slow upload', async () => {
    const { near, far, toNode } = await open()
    toNode.allow(0)
    near.stream.send(LARGE)
    await advanceTime(40_000, () => toNode.allow(1000))
    expect([near.log, far.log]).toEqual([['frame'], ['frame']])
  })

  it.each([false, true])(
    'a stream stays open while the pings of the node wait behind a slow download (paused: %s)',
    async (isPaused) => {
      const { near, far, toDialler } = await open()
      toDialler.allow(0)
      far.stream.send(LARGE)
      if (isPaused) far.stream.pause()
      await advanceTime(40_000, () => toDialler.allow(1000))
      expect([near.log, far.log]).toEqual([['frame'], ['frame']])
    },
  )
})

it('a node can enlarge the flow-control window of a proxy connection that has already carried other calls', async () => {
  const windows = (): unknown[] => [
    proxy.toNode.remoteSettings.initialWindowSize,
    (proxy.toNode.state.remoteWindowSize ?? 0) > WINDOW_BYTES / 2,
  ]
  const check = {
    ':method': 'POST',
    ':path': '/grpc.health.v1.Health/Check',
    'content-type': 'application/grpc',
  }
  await once(proxy.toNode.request(check).end().resume(), 'close')
  const [first, second] = [await open(), await open()]
  expect(windows()).toEqual([65_535, false])
  first.far.stream.widen?.('operations')
  await proxy.settle()
  expect(windows()).toEqual([WINDOW_BYTES, true])
  second.far.stream.widen?.('bulk')
  await proxy.settle()
  expect(windows()).toEqual([WINDOW_BYTES, true])
})

it('an admin client connects again after a call has timed out on a lost connection', async () => {
  vi.useRealTimers()
  using port = await forgetfulPort(PROXY_PORT + 1, NODE_PORT)
  const channel = new AdminChannel(`127.0.0.1:${PROXY_PORT + 1}`, adminServiceOf(loadProtos()))
  onTestFinished(() => channel.close())
  // This server has no admin service, so a call that reaches it fails with UNSUPPORTED.
  const answer = { code: 'UNSUPPORTED' }
  await expect(channel.call('status', {}, WAIT_MS_MAX)).rejects.toMatchObject(answer)
  port.forget()
  await expect(channel.call('status', {}, 50)).rejects.toMatchObject({ code: 'TIMEOUT' })
  await expect(channel.call('status', {}, WAIT_MS_MAX / 4)).rejects.toMatchObject(answer)
})
