/** Tests how the admin client looks up the names that nodes advertise. */

import dns from 'node:dns'
import { once } from 'node:events'
import { createServer } from 'node:http2'
import type { AddressInfo } from 'node:net'
import { afterAll, afterEach, beforeAll, expect, it, onTestFinished, vi } from 'vitest'
import { AdminChannel } from '../../src/adapters/grpc/admin-channel.ts'
import { adminServiceOf, loadProtos } from '../../src/adapters/grpc/proto.ts'
import { WAIT_MS_MAX } from '../support/runner/patience.ts'

type Answer = (error: Error | null, found?: dns.LookupAddress[]) => void

const server = createServer((_, response) => response.writeHead(404).end())
beforeAll(() => once(server.listen(0, '127.0.0.1'), 'listening').then(() => {}))
afterAll(() => void server.close())
afterEach(() => void vi.restoreAllMocks())

/** Resolves with the error of a call. It is UNSUPPORTED if the call has reached the server. */
function callAt(host: string): Promise<unknown> {
  const address = `${host}:${(server.address() as AddressInfo).port}`
  const channel = new AdminChannel(
    address,
    adminServiceOf(loadProtos()),
    undefined,
    undefined,
    undefined,
    true,
  )
  onTestFinished(() => channel.close())
  return channel.call('status', {}, WAIT_MS_MAX).catch((error: unknown) => error)
}

it('unknown names are looked up one at a time, and each call gets the result for its own name', async () => {
  const asked = new Map<string, Answer>()
  const lookup = (name: string, _: unknown, answer: Answer) => void asked.set(name, answer)
  vi.spyOn(dns, 'lookup').mockImplementation(lookup as typeof dns.lookup)
  const [missing, present] = [callAt('missing.localhost'), callAt('present.localhost')]
  // An IP address needs no look-up, and does not wait for those of other channels.
  expect(await callAt('127.0.0.1')).toMatchObject({ code: 'UNSUPPORTED' })
  expect([...asked.keys()]).toEqual(['missing.localhost'])

  asked.get('missing.localhost')?.(new Error('not found'))
  expect(await missing).toMatchObject({
    code: 'UNAVAILABLE',
    message: expect.stringContaining('missing.localhost'),
  })
  asked.get('present.localhost')?.(null, [{ address: '127.0.0.1', family: 4 }])
  expect(await present).toMatchObject({ code: 'UNSUPPORTED' })
})
