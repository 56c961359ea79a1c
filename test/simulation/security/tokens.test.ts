/**
 * Tests clients whose authentication tokens expire after five seconds, on a cluster that rejects expired tokens without
 * any tolerance.
 */

import { afterEach, beforeEach, expect, it } from 'vitest'
import { CacheError } from '../../../src/kernel/errors.ts'
import { sleep } from '../../../src/kernel/timing/sleep.ts'
import type { Identity } from '../../../src/security/identity.ts'
import { createTestCluster, type TestCluster } from '../../../src/testing/test-cluster.ts'

const LIFE_MS = 5000

let cluster: TestCluster

/** Issues a token whose text is its own expiry time. */
function issue(): { token: string; expiresAt: number } {
  const expiresAt = Math.floor(cluster.time.wallMs()) + LIFE_MS
  return { token: String(expiresAt), expiresAt }
}

function identify(_remote: unknown, token: string): Identity {
  const expiresAtMs = Number(token)
  if (expiresAtMs <= cluster.time.wallMs()) throw new CacheError('UNAUTHENTICATED', 'the token has expired')
  return { name: 'shop', roles: ['admin'], proof: 'token', expiresAtMs }
}

beforeEach(async () => {
  cluster = await createTestCluster({ authenticator: { identify } })
})
afterEach(() => cluster.close())

it('tokens are renewed under load without a failed call, a lost message or a lost lock', async () => {
  const client = await cluster.connect<number>({ auth: { token: issue } })
  const received: unknown[] = []
  await cluster.run(client.subscribe('ticks', (tick) => void received.push(tick)))
  const ticks = Array.from({ length: (3 * LIFE_MS) / 50 }, (_, i) => i + 1)
  const work = async (): Promise<void> => {
    for (const tick of ticks) {
      expect(await client.increment('counter')).toBe(tick)
      await client.publish('ticks', tick)
      await sleep(cluster.time, 50)
    }
  }
  // `withLock` rejects if the lock is lost, which would fail the test.
  await cluster.run(client.withLock('work', work, { ttl: '4s' }))
  expect(received).toEqual(ticks)
})

it("a client's calls fail once its token has expired without renewal, and succeed again with a new token", async () => {
  let isDown = false
  const token = (): ReturnType<typeof issue> => {
    if (isDown) throw new Error('the issuer is down')
    return issue()
  }
  const client = await cluster.connect<number>({ auth: { token } })
  const errors: unknown[] = []
  client.on('tokenError', (error) => errors.push(error))
  isDown = true
  await cluster.run(client.set('k', 1, { ttl: '1h' }))
  await cluster.time.advance(LIFE_MS - 500)
  expect(errors.length).toBeGreaterThan(0)
  expect(await cluster.run(client.get('k'))).toBe(1)
  await cluster.time.advance(2000)
  await expect(cluster.run(client.get('k'))).rejects.toMatchObject({ code: 'UNAUTHENTICATED' })
  isDown = false
  await cluster.time.advance(10_000)
  expect(await cluster.run(client.get('k'))).toBe(1)
})
