/**
 * Tests the errors that clients, nodes and admin commands report when a proxy or a web server answers instead of a
 * ringcache node.
 */

import { createServer as createHttp2Server, type Http2Server, type ServerHttp2Stream } from 'node:http2'
import { type AddressInfo, createServer, type Server, type Socket } from 'node:net'
import { afterEach, describe, expect, it } from 'vitest'
import { AdminChannel } from '../../src/adapters/grpc/admin-channel.ts'
import { GrpcDialer } from '../../src/adapters/grpc/client/dialer.ts'
import { adminServiceOf, loadProtos } from '../../src/adapters/grpc/proto.ts'
import { connect } from '../../src/client/connect.ts'
import type { CacheError } from '../../src/kernel/errors.ts'
import { silentLog } from '../../src/kernel/log.ts'
import { CacheNode } from '../../src/node/cache-node.ts'
import type { StreamService } from '../../src/wire/transport.ts'
import { frame, Recorder } from './transport.contract.ts'

const PAGE = '<!DOCTYPE html><title>Sorry</title><p>upstream connect error or disconnect/reset before headers'

/**
 * The expected error code for each HTTP status, based on
 * https://github.com/grpc/grpc/blob/master/doc/http-grpc-status-mapping.md.
 */
const STATUSES = [
  [200, 'PROTOCOL_ERROR'],
  [302, 'PROTOCOL_ERROR'],
  [400, 'PROTOCOL_ERROR'],
  [401, 'UNAUTHENTICATED'],
  [403, 'PERMISSION_DENIED'],
  [404, 'UNSUPPORTED'],
  [429, 'UNAVAILABLE'],
  [500, 'PROTOCOL_ERROR'],
  [502, 'UNAVAILABLE'],
  [503, 'UNAVAILABLE'],
  [504, 'UNAVAILABLE'],
] as const

describe('at an address where something other than a ringcache node answers', () => {
  const cleanups: (() => unknown)[] = []
  afterEach(async () => {
    for (const cleanup of cleanups.splice(0).reverse()) await cleanup()
  })

  describe.each(['cache', 'cluster'] as const)('for a stream of the service %s', (service) => {
    it.each(STATUSES)('HTTP status %i is reported as %s', async (httpStatus, code) => {
      const address = await proxy((stream) => answerPage(stream, httpStatus))
      const error = await streamError(address, service)
      expect(error).toMatchObject({ code, node: address, failure: undefined })
      expect(error?.message).toContain(`${address} answered with HTTP status ${httpStatus} (text/html)`)
    })

    it("an HTTP/1.1 reply is reported as UNAVAILABLE, without implying that the node's process has failed", async () => {
      const address = await plain((socket) => socket.end('HTTP/1.1 503 Service Unavailable\r\n\r\n'))
      const error = await streamError(address, service)
      expect(error).toMatchObject({ code: 'UNAVAILABLE', node: address, failure: undefined })
      expect(error?.message).toContain('does not answer in HTTP/2')
    })

    it('a connection reset by a proxy is reported as UNAVAILABLE', async () => {
      const address = await plain((socket) => socket.resetAndDestroy())
      expect(await streamError(address, service)).toMatchObject({ code: 'UNAVAILABLE', failure: 'reset' })
    })

    it('a gRPC status takes precedence over the HTTP status', async () => {
      const address = await proxy((stream) => {
        stream.respond({
          ':status': 503,
          'content-type': 'text/html',
          'grpc-status': '7',
          'grpc-message': 'no%20way',
        })
        stream.end(PAGE)
      })
      const error = await streamError(address, service)
      expect(error).toMatchObject({ code: 'PERMISSION_DENIED', message: expect.stringContaining('no way') })
    })
  })

  describe('for an admin call', () => {
    it.each(STATUSES)('HTTP status %i makes the call fail with %s', async (httpStatus, code) => {
      const address = await proxy((stream) => answerPage(stream, httpStatus))
      const error = await callError(address)
      expect(error).toMatchObject({ code, node: address })
      expect(error.message).toContain(`${address} answered with HTTP status ${httpStatus} (text/html)`)
    })

    it('the HTTP status is also reported for a response without a body', async () => {
      const address = await proxy((stream) => stream.respond({ ':status': 503 }, { endStream: true }))
      const error = await callError(address)
      expect(error).toMatchObject({ code: 'UNAVAILABLE' })
      expect(error.message).toContain('HTTP status 503')
    })

    it('an HTTP/1.1 reply and a connection reset are reported as UNAVAILABLE', async () => {
      const old = await plain((socket) => socket.end('HTTP/1.1 503 Service Unavailable\r\n\r\n'))
      expect(await callError(old)).toMatchObject({ code: 'UNAVAILABLE' })
      const rude = await plain((socket) => socket.resetAndDestroy())
      expect(await callError(rude)).toMatchObject({ code: 'UNAVAILABLE' })
    })
  })

  it('connect retries while a proxy answers 503, and succeeds once the node is up', async () => {
    let answers = 0
    const sorry = await listen(createHttp2Server())
    sorry.server.on('stream', (stream: ServerHttp2Stream) => {
      answers++
      answerPage(stream, 503)
    })
    const connecting = connect({ nodes: [sorry.address], connectTimeout: '30s' })
    connecting.catch(() => {})
    while (answers < 3) await Promise.race([connecting, new Promise((resolve) => setTimeout(resolve, 5))])
    await new Promise((resolve) => sorry.server.close(resolve))
    const nodes = [{ id: 'a', address: sorry.address, dataDir: 'none' }]
    const node = await CacheNode.start({ config: { nodes }, nodeId: 'a', log: silentLog })
    cleanups.push(() => node.close())
    const cache = await connecting
    expect(await cache.increment('visits')).toBe(1)
    await cache.close()
  })

  it('connect fails at once if a web server answers 404', async () => {
    const address = await proxy((stream) => answerPage(stream, 404))
    const error = await connect({ nodes: [address], connectTimeout: '30s' }).catch(
      (reason: unknown) => reason,
    )
    expect(error).toMatchObject({ code: 'UNSUPPORTED', retryable: false })
  })

  async function streamError(address: string, service: StreamService): Promise<CacheError | undefined> {
    const dialer = new GrpcDialer()
    cleanups.push(() => dialer.close())
    const near = new Recorder()
    const closed = new Promise<void>((resolve) => {
      near.onEvent = resolve
    })
    dialer.open(address, { service }, near).send(frame(10, 1))
    await closed
    expect(near.bodies).toEqual([])
    return near.ends[0]
  }

  async function callError(address: string): Promise<CacheError> {
    const channel = new AdminChannel(address, adminServiceOf(loadProtos()))
    cleanups.push(() => channel.close())
    return channel.call('status', {}, 10_000).then(
      () => {
        throw new Error('it answered')
      },
      (error: CacheError) => error,
    )
  }

  async function proxy(answer: (stream: ServerHttp2Stream) => void): Promise<string> {
    const { server, address } = await listen(createHttp2Server())
    server.on('stream', (stream: ServerHttp2Stream) => {
      stream.on('error', () => {})
      answer(stream)
    })
    cleanups.push(() => server.close())
    return address
  }

  async function plain(answer: (socket: Socket) => void): Promise<string> {
    const { server, address } = await listen(createServer())
    server.on('connection', (socket: Socket) => {
      socket.on('error', () => {})
      socket.once('data', () => answer(socket))
    })
    cleanups.push(() => server.close())
    return address
  }
})

function answerPage(stream: ServerHttp2Stream, httpStatus: number): void {
  stream.respond({ ':status': httpStatus, 'content-type': 'text/html' })
  stream.end(PAGE)
}

async function listen<S extends Server | Http2Server>(server: S): Promise<{ server: S; address: string }> {
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  return { server, address: `127.0.0.1:${(server.address() as AddressInfo).port}` }
}
