import { once } from 'node:events'
import { createServer, type RequestListener } from 'node:http'
import type { AddressInfo } from 'node:net'
import { text } from 'node:stream/consumers'
import { expect, it, onTestFinished } from 'vitest'
import { postJson } from '../../../src/adapters/http/post-json.ts'

async function serve(listener: RequestListener): Promise<string> {
  const server = createServer(listener).listen(0, '127.0.0.1')
  onTestFinished(() => server.close().closeAllConnections())
  await once(server, 'listening')
  return `127.0.0.1:${(server.address() as AddressInfo).port}`
}

it('postJson sends the credentials of the URL as basic authentication, and follows no redirect', async () => {
  const received: unknown[] = []
  const address = await serve(async (request, response) => {
    received.push([request.url, request.headers.authorization, await text(request)])
    response.writeHead(307, { location: '/other' }).end()
  })
  const { signal } = new AbortController()
  expect(await postJson(`http://me:p%40ss@${address}/hook?a=1`, { b: 2 }, signal)).toBe(307)
  expect(received).toEqual([['/hook?a=1', `Basic ${btoa('me:p@ss')}`, '{"b":2}']])
})

it('postJson gives up when its signal is aborted, with an error that does not contain the URL', async () => {
  const controller = new AbortController()
  const address = await serve(() => controller.abort())
  await expect(postJson(`http://${address}/secret`, {}, controller.signal)).rejects.toThrow(
    /^no answer in time$/,
  )
})
