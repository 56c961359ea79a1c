/**
 * Tests how two ends choose the direct path (ringcache's own HTTP/2 framing), and how a node limits the resources of a
 * peer on that path. The transport contract is tested in transport.test.ts.
 */

import { once } from 'node:events'
import { createServer as createHttp2Server, type ServerHttp2Stream } from 'node:http2'
import { connect, createServer, Socket } from 'node:net'
import { setImmediate as turn } from 'node:timers/promises'
import { afterEach, describe, expect, it, onTestFinished, vi } from 'vitest'
import { GrpcDialer } from '../../src/adapters/grpc/client/dialer.ts'
import * as frames from '../../src/adapters/grpc/direct/frames.ts'
import { readInto } from '../../src/adapters/grpc/direct/socket-reads.ts'
import { RELEASES_PER_TURN } from '../../src/adapters/grpc/server/departures.ts'
import { GrpcServer, type GrpcServerOptions } from '../../src/adapters/grpc/server/server.ts'
import { silentLog } from '../../src/kernel/log.ts'
import { CacheNode } from '../../src/node/cache-node.ts'
import type { Remote } from '../../src/wire/transport.ts'
import { callHeaders, Http2Frame, http2Frame, RawHttp2 } from '../support/protocol/raw-http2.ts'
import { PATIENT, until } from '../support/runner/patience.ts'
import { frame, Recorder } from './transport.contract.ts'

const PORT = 24_310
const ADDRESS = `127.0.0.1:${PORT}`
const OPENING = Buffer.concat([frames.OFFER, frames.request('cache')])

let server: GrpcServer | undefined
let accepted: (Recorder & { remote: Remote })[] = []
const sockets: Socket[] = []

afterEach(async () => {
  vi.useRealTimers()
  vi.unstubAllEnvs()
  for (const socket of sockets.splice(0)) socket.destroy()
  await server?.close(0)
  server = undefined
})

async function listen(options: Partial<GrpcServerOptions> = {}): Promise<void> {
  accepted = []
  server = await GrpcServer.listen(ADDRESS, {
    accept: (_, stream, remote) => {
      const recorder = Object.assign(new Recorder(), { stream, remote })
      accepted.push(recorder)
      return recorder
    },
    streamsMax: { cache: 1000, cluster: 10 },
    ...options,
  })
}

function dial(): Recorder {
  const dialer = new GrpcDialer()
  onTestFinished(() => dialer.close())
  const near = new Recorder()
  near.stream = dialer.open(ADDRESS, { service: 'cache', connectTimeoutMs: PATIENT.connectTimeout }, near)
  return near
}

async function raw(opening: Uint8Array = OPENING): Promise<RawHttp2> {
  const connection = await RawHttp2.open(PORT, undefined, opening)
  sockets.push(connection.socket)
  return connection
}

/** Yields to the event loop until `isReached` returns true. This uses no timeouts, so it works with fake timers. */
async function turnsUntil(isReached: () => boolean): Promise<void> {
  while (!isReached()) await turn()
}

const data = (payload: Uint8Array) => http2Frame(Http2Frame.data, 0, 1, payload)

describe("negotiation of ringcache's own HTTP/2 framing (the direct path)", () => {
  it('the opening bytes of a connection are the same as in earlier releases', () => {
    const text = (...parts: Buffer[]) => Buffer.concat(parts).toString('latin1')
    const settings = '\0\0\x12\x04\0\0\0\0\0\xf0\xca\0\0\0\x01\0\x02\0\0\0\0\0\x05\0\xff\xff\xff'
    expect(text(frames.OFFER)).toBe(`PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n${settings}`)
    expect(text(frames.request('cache'))).toBe(
      '\0\0\0\x04\x01\0\0\0\0\0\0\x82\x01\x04\0\0\0\x01\0\x07:method\x04POST\0\x07:scheme\x04http' +
        '\0\x05:path\x1c/ringcache.v1.Cache/Exchange\0\x0a:authority\x09ringcache' +
        '\0\x0ccontent-type\x10application/grpc\0\x02te\x08trailers',
    )
    expect(text(frames.RESPONSE, frames.TRAILERS)).toBe(
      '\0\0\x2c\x01\x04\0\0\0\x01\0\x07:status\x03200\0\x0ccontent-type\x10application/grpc' +
        '\0\0\x0f\x01\x05\0\0\0\x01\0\x0bgrpc-status\x010',
    )
  })

  it.each([
    ['', 'direct'],
    ['on', 'direct'],
    ['off', 'http2'],
    [' FALSE ', 'http2'],
  ])(
    'RINGCACHE_DIRECT=%j selects the path %s, whether the node or the client sets the variable',
    async (text, path) => {
      for (const end of ['node', 'client']) {
        vi.stubEnv('RINGCACHE_DIRECT', end === 'node' ? text : '')
        await listen()
        vi.stubEnv('RINGCACHE_DIRECT', end === 'client' ? text : '')
        dial()
        await until(() => accepted.length === 1)
        expect(accepted[0]?.remote.path).toBe(path)
        await server?.close(0)
      }
    },
  )

  it('connecting fails if RINGCACHE_DIRECT has an unknown value', () => {
    vi.stubEnv('RINGCACHE_DIRECT', 'of')
    expect(dial).toThrow('RINGCACHE_DIRECT is "of"; give "on" or "off"')
  })

  it('a real node uses the direct path for both outgoing and incoming peer connections', async () => {
    await listen()
    const nodes = [
      { id: 'real', address: `127.0.0.1:${PORT + 1}`, dataDir: 'none' },
      { id: 'other', address: ADDRESS, dataDir: 'none' },
    ]
    await using _node = await CacheNode.start({ config: { nodes }, nodeId: 'real', log: silentLog })
    await until(() => accepted.length > 0)
    expect(new Set(accepted.map(({ remote }) => remote.path))).toEqual(new Set(['direct']))
    const connection = await RawHttp2.open(
      PORT + 1,
      undefined,
      Buffer.concat([frames.OFFER, frames.request('cluster')]),
    )
    sockets.push(connection.socket)
    const [answer] = await once(connection.socket, 'data')
    expect(answer.subarray(0, frames.SETTINGS.length)).toEqual(frames.SETTINGS)
  })

  it('a client falls back to ordinary HTTP/2 without an extra request, and negotiates again when it reconnects', async () => {
    let requests = 0
    const earlier = createHttp2Server().on('stream', (stream: ServerHttp2Stream) => {
      requests++
      stream.respond({ 'content-type': 'application/grpc' })
      stream.on('error', () => {}).pipe(stream)
    })
    await once(earlier.listen(PORT, '127.0.0.1'), 'listening')
    const dialer = new GrpcDialer()
    const options = { service: 'cache', connectTimeoutMs: PATIENT.connectTimeout } as const
    const near = new Recorder()
    dialer.open(ADDRESS, options, near).send(frame(10, 1))
    await until(() => near.bodies.length === 1)
    expect(requests).toBe(1)
    dialer.close()
    await new Promise((resolve) => earlier.close(resolve))
    await listen()
    dialer.open(ADDRESS, options, new Recorder())
    await until(() => accepted.length === 1)
    expect(accepted[0]?.remote.path).toBe('direct')
    dialer.close()
  })

  it('a node picks the right path however the opening bytes are split into chunks', async () => {
    await listen()
    const ordinary = Buffer.concat([
      frames.OFFER.subarray(0, -1),
      Buffer.of(0xfe),
      http2Frame(Http2Frame.headers, 4, 1, callHeaders('/ringcache.v1.Cache/Exchange')),
    ])
    for (const [opening, path] of [
      [OPENING, 'direct'],
      [ordinary, 'http2'],
    ] as const) {
      for (let cut = 1; cut < opening.length; cut++) {
        const connection = await raw(opening.subarray(0, cut))
        for (let i = 0; i < 4; i++) await turn()
        connection.write(opening.subarray(cut))
        await until(() => accepted.length === 1, 0)
        expect(accepted.pop()?.remote.path).toBe(path)
      }
    }
  })

  it('this release of Node.js can read sockets into a shared buffer, as the direct path expects', async () => {
    const listener = createServer()
    onTestFinished(() => void listener.close())
    await once(listener.listen(PORT, '127.0.0.1'), 'listening')
    const near = connect(PORT, '127.0.0.1')
    const [far] = await once(listener, 'connection')
    sockets.push(near, far)
    const reads: Uint8Array[] = []
    readInto(far, (_, bytes) => void reads.push(bytes))
    for (const count of [1, 2]) {
      near.write('x')
      await until(() => reads.length === count)
    }
    expect(reads[0]).toBe(reads[1])
  })
})

describe("a node that uses ringcache's own HTTP/2 framing", () => {
  const increment = (bytes: number) => frames.windowUpdates(bytes)

  it.each([
    ['a second stream', http2Frame(Http2Frame.headers, 4, 3, callHeaders('/ringcache.v1.Cache/Get'))],
    ['a DATA frame for another stream', http2Frame(Http2Frame.data, 0, 3, Buffer.alloc(1))],
    ['an empty DATA frame', data(Buffer.alloc(0))],
    ['a padded DATA frame', http2Frame(Http2Frame.data, 8, 1, Buffer.alloc(1))],
    ['a second SETTINGS frame', frames.SETTINGS],
    ['the header of an oversized control frame', Buffer.from('ffffff060000000000', 'hex')],
    ['a burst of pings', Buffer.alloc(100 * frames.PING.length, frames.PING)],
    ['an unsolicited ping acknowledgement', frames.PING_ACK],
    ['a flow-control window update of one byte', increment(1)],
    ['an update that grows the flow-control window beyond 2 GiB', increment(2 ** 31 - 1)],
    ['data after the end of its stream', Buffer.concat([frames.END_OF_DATA, data(Buffer.alloc(1))])],
  ])('ends a connection that sends %s, and says why', async (_, bytes) => {
    await listen()
    const connection = await raw(Buffer.concat([OPENING, bytes]))
    await until(() => connection.closed && accepted[0]?.ends.length === 1)
    expect(connection.goAway).toMatchObject({
      code: 1,
      text: expect.stringContaining('RINGCACHE_DIRECT=off'),
    })
    expect(server?.streams).toBe(0)
  })

  it('needs little memory for a full flow-control window of tiny frames, and refuses data beyond the window', async () => {
    await listen()
    const connection = await raw(Buffer.concat([frames.OFFER, frames.request('cluster')]))
    await until(() => accepted.length === 1)
    accepted[0]?.stream.pause()
    const window = 2304 * 1024
    const tiny = Buffer.alloc(10 * window, data(Buffer.alloc(1)))
    const before = process.memoryUsage()
    connection.write(tiny, frames.PING)
    await until(() => connection.received.includes(Http2Frame.ping))
    // Allow 30 bytes of heap per frame. Allocating an object for each frame would take more than 100 bytes.
    expect(process.memoryUsage().heapUsed - before.heapUsed).toBeLessThan(30 * window)
    expect(connection.closed).toBe(false)
    connection.write(data(Buffer.alloc(1)))
    await until(() => connection.closed)
    expect(connection.goAway?.text).toMatch(/exceeded its flow-control window/)
  })

  it('reports an error instead of a clean end if a paused stream loses its connection with data unread', async () => {
    await listen()
    const connection = await raw()
    await until(() => accepted.length === 1)
    accepted[0]?.stream.pause()
    connection.write(data(Buffer.alloc(5)), frames.END_OF_DATA, frames.PING)
    await until(() => connection.received.includes(Http2Frame.ping))
    connection.socket.destroy()
    await until(() => accepted[0]?.ends.length === 1)
    expect(accepted[0]).toMatchObject({ bodies: [], ends: [{ code: 'UNAVAILABLE' }] })
  })

  it('batches frames into a single socket write after join() is called', async () => {
    await listen()
    const near = dial()
    await until(() => accepted.length === 1)
    const far = accepted[0]?.stream
    far?.send(frame(10, 0))
    await until(() => near.bodies.length === 1)
    const [alone, together] = [vi.spyOn(Socket.prototype, '_write'), vi.spyOn(Socket.prototype, '_writev')]
    onTestFinished(() => void vi.restoreAllMocks())
    far?.join?.()
    for (const mark of [1, 2, 3]) far?.send(frame(10, mark))
    await new Promise(process.nextTick)
    expect([alone.mock.calls.length, together.mock.calls.length]).toEqual([0, 1])
    await until(() => near.bodies.length === 4)
  })

  it('ends a connection that keeps sending pings and never reads the replies', async () => {
    await listen()
    const connection = await raw()
    connection.socket.pause()
    await until(() => accepted.length === 1)
    const pings = Buffer.alloc(1000 * frames.PING.length, frames.PING)
    while (accepted[0]?.ends.length === 0) {
      connection.write(pings)
      await turn()
    }
    expect(server?.streams).toBe(0)
  })

  it('signals backpressure to the sender if a peer grants a large window but does not read', async () => {
    await listen()
    const connection = await raw(Buffer.concat([OPENING, increment(2 ** 30)]))
    connection.socket.pause()
    await until(() => accepted.length === 1)
    let count = 0
    while (count < 1000 && accepted[0]?.stream.send(frame(100_000, count++))) await turn()
    expect(count).toBeLessThan(1000)
  })

  it.each([
    ['nothing', Buffer.alloc(0)],
    ['half of the handshake', frames.OFFER.subarray(0, 30)],
    ['no request after the handshake', frames.OFFER],
  ])('waits ten seconds, and then ends a connection that has sent %s', async (_, bytes) => {
    await listen()
    vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] })
    const connection = await raw(bytes)
    await turnsUntil(() => vi.getTimerCount() > 0)
    vi.advanceTimersByTime(10_000)
    await turnsUntil(() => connection.closed)
    expect(accepted).toHaveLength(0)
  })

  it('shuts down without waiting for a connection that has sent nothing yet', async () => {
    await listen()
    vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] })
    const connection = await raw(Buffer.alloc(0))
    await turnsUntil(() => vi.getTimerCount() > 0)
    await server?.close(1000)
    await turnsUntil(() => connection.closed)
  })

  it('ends a stream whose peer is silent for 15 s, and keeps one that answers pings', async () => {
    await listen()
    vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'setInterval', 'clearInterval'] })
    const [live, dead] = [await raw(), await raw()]
    live.answersPings = true
    await turnsUntil(() => accepted.length === 2)
    vi.advanceTimersByTime(10_000)
    await turnsUntil(() => live.received.includes(Http2Frame.ping))
    // Ping the node and wait for its reply, which proves that the node has also read the live peer's earlier ping
    // reply.
    live.write(frames.PING)
    await turnsUntil(() => live.received.filter((type) => type === Http2Frame.ping).length === 2)
    vi.advanceTimersByTime(5000)
    await turnsUntil(() => dead.closed && server?.streams !== 2)
    expect([live.closed, server?.streams]).toEqual([false, 1])
  })

  it('ends an unresponsive stream early when the stream limit is reached', async () => {
    await listen({ streamsMax: { cache: 1, cluster: 1 } })
    vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'performance'] })
    const dead = await raw()
    await turnsUntil(() => accepted.length === 1)
    vi.advanceTimersByTime(2000)
    await raw(frames.OFFER)
    await turnsUntil(() => dead.received.includes(Http2Frame.ping))
    vi.advanceTimersByTime(5000)
    await turnsUntil(() => server?.streams === 0)
    expect(accepted[0]?.ends).toMatchObject([{ code: 'UNAVAILABLE' }])
  })

  it('spreads the cleanup of connections that end together over several event-loop turns', async () => {
    await listen()
    for (let i = 0; i < 3 * RELEASES_PER_TURN; i++) await raw()
    await until(() => accepted.length === sockets.length)
    for (const socket of sockets) socket.destroy()
    let most = 0
    for (let open = accepted.length; open > 0; open = server?.streams ?? 0) {
      await turn()
      most = Math.max(most, open - (server?.streams ?? 0))
    }
    expect(most).toBeLessThanOrEqual(RELEASES_PER_TURN)
  })
})
