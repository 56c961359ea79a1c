/** Tests that the client names the real cause of a failure, and no secret. */

import { once } from 'node:events'
import { type AddressInfo, createServer } from 'node:net'
import { inspect } from 'node:util'
import { expect, it, onTestFinished, vi } from 'vitest'
import { connect } from '../../../src/client/connect.ts'
import { withoutPasswords } from '../../../src/kernel/errors.ts'
import { createTestCluster } from '../../../src/testing/test-cluster.ts'

it('a lazy client that has never connected warns once, with the cause', async () => {
  const server = createServer((socket) => void socket.destroy()).listen(0, '127.0.0.1')
  await once(server, 'listening')
  const address = `127.0.0.1:${(server.address() as AddressInfo).port}`
  const warn = vi.spyOn(process, 'emitWarning').mockImplementation(() => {})
  const cache = await connect({ nodes: [address], lazy: true, timeout: 100 })
  onTestFinished(async () => {
    warn.mockRestore()
    server.close()
    await cache.close()
  })
  await expect.poll(() => cache.status).toBe('disconnected')
  for (let i = 0; i < 3; i++) await cache.getOrSet('k', () => 1)
  expect(warn.mock.calls).toEqual([[expect.stringMatching(`never connected.*${address}`), 'CacheWarning']])
})

it.for([true, false])(
  'a timeout names the event loop of the application only if that was blocked: %s',
  async (isBlocked) => {
    const cluster = await createTestCluster({ nodes: 1 })
    onTestFinished(() => cluster.close())
    const cache = await cluster.connect({}, 'app')
    const host = isBlocked ? cluster.clientHost('app') : cluster.nodes[0]?.host
    const result = cache.get('k').catch(String)
    host?.pause()
    await cluster.time.advance(2300)
    host?.resume()
    expect(await cluster.run(result)).toMatch(isBlocked ? 'event loop of this process' : /^CacheError: node/)
  },
)

it.for(['app:secret', ':secret', 'app:p@ss/secret', 'ada@example.com:secret'])(
  'an error hides the password in redis://%s@',
  async (user) => {
    const message = await connect({ nodes: [`redis://${user}@127.0.0.1:7401`] }).catch(inspect)
    expect(message).toContain(':***@127.0.0.1:7401')
    expect(message).not.toContain('secret')
  },
)

it('a URL without a password stays as it is', () => {
  for (const url of ['https://example.com:8443/@ada', 'https://example.com/a:b@c', 'http://[::1]:80/@ada'])
    expect(withoutPasswords(url)).toBe(url)
})

it('an empty array passes as the options of a region', async () => {
  await using cache = await connect({ embedded: { memory: '64mb' }, connectTimeout: '60s' })
  expect(cache.region('default', [] as object).regionName).toBe('default')
})
