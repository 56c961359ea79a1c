/**
 * Tests the limits on the resources that one address or one connection can use at a node's port, and that other clients
 * are still served.
 */

import { once } from 'node:events'
import { connect } from 'node:http2'
import { platform } from 'node:os'
import { afterEach, describe, expect, it, onTestFinished, vi } from 'vitest'
import { GrpcDialer } from '../../src/adapters/grpc/client/dialer.ts'
import { filesWarning } from '../../src/adapters/grpc/server/admission.ts'
import { RELEASES_PER_TURN } from '../../src/adapters/grpc/server/departures.ts'
import { GrpcServer, type GrpcServerOptions } from '../../src/adapters/grpc/server/server.ts'
import { callHeaders, Http2Frame, http2Frame, RawHttp2 } from '../support/protocol/raw-http2.ts'
import { until } from '../support/runner/patience.ts'
import { Recorder } from './transport.contract.ts'

const PORT = 7559
const EXCHANGE = '/ringcache.v1.Cache/Exchange'
/** Whether tests can connect from several loopback addresses. Only Linux routes all of 127.0.0.0/8 to this machine. */
const hasManyLoopbackAddresses = platform() === 'linux'

let server: GrpcServer | undefined
const dialer = new GrpcDialer()
const connections: RawHttp2[] = []

afterEach(async () => {
  for (const { socket } of connections.splice(0)) socket.destroy()
  dialer.close()
  await server?.close(0)
})

async function listen(options: Partial<GrpcServerOptions> = {}): Promise<Recorder[]> {
  const accepted: Recorder[] = []
  server = await GrpcServer.listen(`127.0.0.1:${PORT}`, {
    accept: () => {
      const recorder = new Recorder()
      accepted.push(recorder)
      return recorder
    },
    streamsMax: { cache: 100, cluster: 10 },
    ...options,
  })
  return accepted
}

async function raw(localAddress?: string): Promise<RawHttp2> {
  const connection = await RawHttp2.open(PORT, localAddress)
  connections.push(connection)
  return connection
}

/** Returns whether the node accepts the connection, which means that it answers a ping and sends no GOAWAY. */
async function isAccepted(connection: RawHttp2): Promise<boolean> {
  connection.write(http2Frame(Http2Frame.ping, 0, 0, Buffer.alloc(8)))
  await until(() => connection.goAway !== undefined || connection.received.includes(Http2Frame.ping))
  return connection.goAway === undefined
}

async function expectServed(accepted: readonly Recorder[]): Promise<void> {
  const before = accepted.length
  dialer.open(`127.0.0.1:${PORT}`, { service: 'cache' }, new Recorder())
  await until(() => accepted.length > before)
}

describe('the port of a node', () => {
  it('refuses connections beyond the limit per address, and names that limit in the error', async () => {
    await listen({ connectionsPerAddressMax: 3 })
    for (let i = 0; i < 3; i++) expect(await isAccepted(await raw())).toBe(true)
    const near = new Recorder()
    dialer.open(`127.0.0.1:${PORT}`, { service: 'cache' }, near)
    await until(() => near.ends.length === 1)
    expect(near.ends[0]).toMatchObject({
      code: 'UNAVAILABLE',
      message: expect.stringMatching(/has 3 connections from 127\.0\.0\.1.*limits\.connectionsPerAddress/),
    })
    connections.shift()?.socket.destroy()
    // Retry until the node has noticed the closed connection and accepts a new connection.
    let isFree = false
    while (!isFree) isFree = await isAccepted(await raw())
  })

  it.runIf(hasManyLoopbackAddresses)(
    'still accepts connections from other addresses when one address tries to use up the connection limit',
    async () => {
      await listen({ connectionsMax: 32 })
      const greedy = []
      for (let i = 0; i < 40; i++) greedy.push(await isAccepted(await raw('127.0.0.2')))
      expect(greedy.filter((isIn) => isIn)).toHaveLength(32)
      const others = []
      for (let i = 3; i < 8; i++) others.push(await isAccepted(await raw(`127.0.0.${i}`)))
      expect(others).toEqual([true, true, true, true, true])
    },
  )

  it.runIf(hasManyLoopbackAddresses)(
    'still accepts streams from other addresses when one address tries to use up the stream limit',
    async () => {
      const accepted = await listen({ streamsMax: { cache: 16, cluster: 1 }, streamsPerConnectionMax: 1 })
      for (let i = 0; i < 20; i++) {
        const connection = await raw('127.0.0.2')
        connection.write(http2Frame(Http2Frame.headers, 4, 1, callHeaders(EXCHANGE)))
        await until(() => connection.received.includes(Http2Frame.headers))
      }
      expect(accepted).toHaveLength(16)
      await expectServed(accepted)
    },
  )

  it('reserves the last file descriptors for other nodes, and tells refused clients about the file limit', async () => {
    const accepted = await listen({ filesMax: 16 })
    for (let i = 0; i < 12; i++) await expectServed(accepted)
    dialer.open(`127.0.0.1:${PORT}`, { service: 'cluster' }, new Recorder())
    await until(() => accepted.length === 13)
    const refused = new Recorder()
    dialer.open(`127.0.0.1:${PORT}`, { service: 'cache' }, refused)
    await until(() => refused.ends.length === 1 || accepted.length > 13)
    expect(accepted).toHaveLength(13)
    expect(Buffer.concat(refused.bodies).toString()).toMatch(/may open only 16 files.*ulimit -n/)
    expect(filesWarning(4096, 4096)).toMatch(/enough for 3072 of the 4096.*at least 5120/)
    expect(filesWarning(4096, 5120)).toBeUndefined()
  })

  it('spreads the cleanup of connections that end together over several event-loop turns', async () => {
    const accepted = await listen({ streamsMax: { cache: 1000, cluster: 1 } })
    for (let i = 0; i < 3 * RELEASES_PER_TURN; i++)
      (await raw()).write(http2Frame(Http2Frame.headers, 4, 1, callHeaders(EXCHANGE)))
    await until(() => accepted.length === connections.length)
    for (const { socket } of connections) socket.destroy()
    let most = 0
    for (let open = accepted.length; open > 0; open = server?.streams ?? 0) {
      await new Promise((resolve) => setImmediate(resolve))
      most = Math.max(most, open - (server?.streams ?? 0))
    }
    expect(most).toBeLessThanOrEqual(RELEASES_PER_TURN)
  })

  it('pings its connections early when the stream limit is reached, and ends the unresponsive connections', async () => {
    vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'performance'] })
    onTestFinished(() => void vi.useRealTimers())
    const turnsUntil = async (isReached: () => boolean): Promise<void> => {
      while (!isReached()) await new Promise((resolve) => setImmediate(resolve))
    }
    const accepted = await listen({ streamsMax: { cache: 2, cluster: 1 } })
    const live = connect(`http://127.0.0.1:${PORT}`).on('error', () => {})
    onTestFinished(() => live.destroy())
    const headers = { ':method': 'POST', ':path': EXCHANGE, 'content-type': 'application/grpc' }
    live.request(headers).on('error', () => {})
    const dead = await raw()
    dead.write(http2Frame(Http2Frame.headers, 4, 1, callHeaders(EXCHANGE)))
    await turnsUntil(() => accepted.length === 2)
    vi.advanceTimersByTime(2000)
    await Promise.all([once(live, 'ping'), raw()])
    // Ping the node and wait for its reply, which proves that the node has also read the live client's earlier ping
    // reply.
    await new Promise((resolve) => live.ping(resolve))
    vi.advanceTimersByTime(5000)
    await turnsUntil(() => dead.closed && server?.streams !== 2)
    expect(server?.streams).toBe(1)
    vi.useRealTimers()
  })

  it('accepts as many streams on one connection as it announces', async () => {
    const accepted = await listen({ streamsMax: { cache: 5000, cluster: 1 } })
    const session = connect(`http://127.0.0.1:${PORT}`).on('error', () => {})
    onTestFinished(() => session.destroy())
    const [{ maxConcurrentStreams }] = await once(session, 'remoteSettings')
    const headers = { ':method': 'POST', ':path': EXCHANGE, 'content-type': 'application/grpc' }
    const streams = Array.from({ length: maxConcurrentStreams }, () =>
      session.request(headers).on('error', () => {}),
    )
    await Promise.all(streams.map((stream) => once(stream, 'response')))
    expect(accepted).toHaveLength(4096)
  })

  it('ends a connection that begins calls only to cancel them', async () => {
    const accepted = await listen()
    const connection = await raw()
    while (connection.goAway === undefined) {
      connection.write(...Array.from({ length: 100 }, () => connection.abandonedCall(EXCHANGE)))
      await new Promise((resolve) => setImmediate(resolve))
    }
    // Node.js tolerates a burst of 1,000 cancelled streams, plus 33 per second.
    expect(accepted.length).toBeLessThan(3000)
    await until(() => server?.streams === 0)
    await expectServed(accepted)
  })

  it.each([
    ['pings', http2Frame(Http2Frame.ping, 0, 0, Buffer.alloc(8))],
    ['settings', http2Frame(Http2Frame.settings, 0, 0, Buffer.from([0, 4, 0, 0, 0xff, 0xff]))],
  ])('ends a connection that keeps sending %s and never reads the replies', async (_, frame) => {
    const accepted = await listen()
    const connection = await raw()
    connection.socket.pause()
    const many = Buffer.concat(Array.from({ length: 1000 }, () => frame))
    let sent = 0
    for (; !connection.closed && sent < 10_000; sent++) {
      connection.write(many)
      await new Promise((resolve) => setImmediate(resolve))
    }
    expect(connection.closed).toBe(true)
    await expectServed(accepted)
  })

  it('ends a connection that sends an endless header block', async () => {
    const accepted = await listen()
    const connection = await raw()
    connection.write(http2Frame(Http2Frame.headers, 0, 1, callHeaders(EXCHANGE)))
    const field = Buffer.concat([Buffer.from([0, 1, 0x78, 100]), Buffer.alloc(100, 0x41)])
    const more = http2Frame(
      Http2Frame.continuation,
      0,
      1,
      Buffer.concat(Array.from({ length: 100 }, () => field)),
    )
    for (let sent = 0; !connection.closed && sent < 10_000; sent++) {
      connection.write(more)
      await new Promise((resolve) => setImmediate(resolve))
    }
    expect(connection.closed).toBe(true)
    expect(accepted).toHaveLength(0)
    await expectServed(accepted)
  })
})
