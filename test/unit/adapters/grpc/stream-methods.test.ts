/** Tests that a write to a gRPC stream is reported as sent only when its bytes may be freed. */

import { once } from 'node:events'
import { connect as connectHttp2, constants } from 'node:http2'
import { Server, ServerCredentials } from '@grpc/grpc-js'
import { expect, it, onTestFinished, vi } from 'vitest'
import { cacheServiceOf, loadProtos } from '../../../../src/adapters/grpc/proto.ts'
import { streamMethods } from '../../../../src/adapters/grpc/server/stream-methods.ts'
import type { StreamContext } from '../../../../src/wire/services/cache-streams.ts'
import { type Reply, requestFrame } from '../../../support/protocol/grpc-stub.ts'

async function openStream(headers = {}) {
  const contexts: StreamContext[] = []
  const streams = async (_method: string, _request: object, context: StreamContext): Promise<void> => {
    context.send({ started: {} }, () => contexts.push(context))
    await once(context.signal, 'abort')
  }
  const { Subscribe }: Reply = cacheServiceOf(loadProtos())
  const ports: Reply = { callers: { identify: async () => ({}) }, refused() {} }
  const server = new Server()
  onTestFinished(() => server.forceShutdown())
  server.addService({ Subscribe }, streamMethods(streams, { Subscribe }, ports))
  const port = await new Promise((resolve) =>
    server.bindAsync('127.0.0.1:0', ServerCredentials.createInsecure(), (_, bound) => resolve(bound)),
  )
  const session = connectHttp2(`http://127.0.0.1:${port}`).on('error', () => {})
  onTestFinished(() => session.destroy())
  const stream = session
    .request({ ':method': 'POST', ':path': Subscribe.path, 'content-type': 'application/grpc', ...headers })
    .on('error', () => {})
    .end(requestFrame('Subscribe', { channel: 'c' }))
  await expect.poll(() => contexts.length).toBe(1)
  const context = contexts[0] as StreamContext
  const sent = vi.fn()
  context.write([new Uint8Array(1_000_000)], sent)
  await expect.poll(() => stream.readableLength).toBeGreaterThan(1000)
  return { stream, context, sent }
}

it('a write is reported as sent once the caller has read it', async () => {
  const { stream, sent } = await openStream()
  expect(sent).not.toHaveBeenCalled()
  stream.resume()
  await expect.poll(() => sent.mock.calls.length).toBe(1)
})

it.for(['caller', 'node'])('a write is not reported as sent if the %s ends the stream first', async (who) => {
  const { stream, context, sent } = await openStream()
  const ended = once(context.signal, 'abort')
  if (who === 'caller') stream.close(constants.NGHTTP2_CANCEL)
  else context.reset()
  await ended
  for (let turn = 0; turn < 5; turn++) await new Promise(setImmediate)
  expect(sent).not.toHaveBeenCalled()
})

it('a stream whose deadline has passed is reset as cancelled, and not for lack of memory', async () => {
  using timers = vi.spyOn(globalThis, 'setTimeout')
  const { stream, context } = await openStream({ 'grpc-timeout': '1H' })
  context.signal.addEventListener('abort', () => context.reset())
  const [passDeadline] = timers.mock.calls.find(([, ms]) => ms === 3_600_000) ?? []
  passDeadline?.()
  await once(stream.resume(), 'close')
  expect(stream.rstCode).toBe(constants.NGHTTP2_CANCEL)
})
