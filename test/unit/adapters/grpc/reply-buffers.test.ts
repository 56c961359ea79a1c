/** Tests that a unary call frees the buffers of a large reply, and only when nothing reads them any more. */

import { once } from 'node:events'
import { connect as connectHttp2, constants } from 'node:http2'
import { Server, ServerCredentials } from '@grpc/grpc-js'
import { describe, expect, it, onTestFinished } from 'vitest'
import { cacheServiceOf, loadProtos } from '../../../../src/adapters/grpc/proto.ts'
import { cacheMethods } from '../../../../src/adapters/grpc/server/unary-service.ts'
import { CacheError } from '../../../../src/kernel/errors.ts'
import type { CallContext } from '../../../../src/wire/services/cache-service.ts'
import { codeOf, type Reply, requestFrame, Stub } from '../../../support/protocol/grpc-stub.ts'

const VALUE_BYTES = 500_000

/** Serves Get with a new value. `meanwhile` runs before the reply is returned. */
async function serve(meanwhile = async (_signal: AbortSignal): Promise<unknown> => undefined) {
  const values: Uint8Array[] = []
  const messages: Uint8Array[] = []
  const { Get }: Reply = cacheServiceOf(loadProtos())
  const responseSerialize = (reply: object) => messages[messages.push(Get.responseSerialize(reply)) - 1]
  const service = { Get: { ...Get, responseSerialize } }
  const calls = async (_method: string, _request: object, { own, signal }: CallContext) => {
    const data = new Uint8Array(VALUE_BYTES).fill(7)
    values.push(data)
    own?.(data)
    await meanwhile(signal)
    return { found: true, entry: { value: { data } } }
  }
  const server = new Server()
  onTestFinished(() => server.forceShutdown())
  const ports: Reply = { callers: { identify: async () => ({}) }, refused() {} }
  server.addService(service, cacheMethods(calls, service, ports))
  const port = await new Promise((resolve) =>
    server.bindAsync('127.0.0.1:0', ServerCredentials.createInsecure(), (_, bound) => resolve(bound)),
  )
  const stub = new Stub(`127.0.0.1:${port}`)
  onTestFinished(() => stub.close())
  const lengths = () => [...values, ...messages].map(({ length }) => length)
  return { port, stub, lengths }
}

async function requestWithoutReading(port: unknown) {
  const session = connectHttp2(`http://127.0.0.1:${port}`).on('error', () => {})
  onTestFinished(() => session.destroy())
  const headers = {
    ':method': 'POST',
    ':path': '/ringcache.v1.Cache/Get',
    'content-type': 'application/grpc',
  }
  return session
    .request(headers)
    .on('error', () => {})
    .end(requestFrame('Get', { key: 'a' }))
}

it('a large reply arrives whole', async () => {
  const { stub } = await serve()
  const { entry } = await stub.call('Get', { key: 'a' })
  expect(Buffer.alloc(VALUE_BYTES, 7).equals(entry.value.data)).toBe(true)
})

describe.runIf('transfer' in ArrayBuffer.prototype)('the buffers of a large reply', () => {
  it('are freed when the caller has the reply', async () => {
    const { stub, lengths } = await serve()
    await stub.call('Get', { key: 'a' })
    expect(lengths()).toEqual([0, 0])
  })

  it('are freed when the call fails', async () => {
    const { stub, lengths } = await serve(() => Promise.reject(new CacheError('OVERLOADED', 'no memory')))
    expect(await codeOf(stub.call('Get', { key: 'a' }))).toBe('OVERLOADED')
    expect(lengths()).toEqual([0])
  })

  it('are freed when the caller has left before the reply', async () => {
    const { port, lengths } = await serve((signal) => once(signal, 'abort'))
    const stream = await requestWithoutReading(port)
    await expect.poll(lengths).toEqual([VALUE_BYTES])
    stream.close(constants.NGHTTP2_CANCEL)
    await expect.poll(lengths).toEqual([0, 0])
  })

  it('leave one copy for a paused caller, which a cancellation does not free under the socket', async () => {
    const { port, stub, lengths } = await serve()
    const stream = await requestWithoutReading(port)
    await once(stream, 'readable')
    const [, messageBytes] = lengths()
    expect(lengths()).toEqual([0, expect.toSatisfy((bytes: number) => bytes > VALUE_BYTES)])
    stream.close(constants.NGHTTP2_CANCEL)
    await stub.call('Get', { key: 'a' })
    expect(lengths()).toEqual([0, 0, messageBytes, 0])
  })
})
