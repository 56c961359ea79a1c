/**
 * Tests the integrations on a cluster of `ringcache/testing`, whose clock differs from the system's. The frameworks
 * compare the times that they get with the system's clock. next.test.ts runs on such a cluster throughout.
 */

import { BentoCache, bentostore } from 'bentocache'
import { Cookie, type SessionData } from 'express-session'
import Keyv from 'keyv'
import { expect, it } from 'vitest'
import { ringcacheDriver } from '../../../src/integrations/bentocache.ts'
import { RingcacheRateLimitStore } from '../../../src/integrations/express-rate-limit.ts'
import { RingcacheStore as SessionStore } from '../../../src/integrations/express-session.ts'
import { KeyvRingcache } from '../../../src/integrations/keyv.ts'
import unstorageDriver from '../../../src/integrations/unstorage.ts'
import { shareCluster } from '../../support/clients/client-on-cluster.ts'
import { call, save } from './sessions.ts'

const HOUR_MS = 3_600_000
const open = shareCluster({ nodes: 1 })

function hoursFromNow(time: Date | undefined): number {
  return Math.round((Number(time) - Date.now()) / HOUR_MS)
}

it('a session cookie expires when the entry does, by the clock of the system', async () => {
  const { cache, run, time } = await open()
  const store = new SessionStore({ cache })
  const load = () => run(call<SessionData>((callback) => store.get('id', callback)))
  const cookie = Object.assign(new Cookie(), { maxAge: 5 * HOUR_MS })
  await run(save(store, 'id', { cookie } as SessionData))
  expect(hoursFromNow((await load())?.cookie.expires ?? undefined)).toBe(5)
  await time.advance('2h')
  expect(hoursFromNow((await load())?.cookie.expires ?? undefined)).toBe(3)
  await time.advance('4h')
  expect(await load()).toBeUndefined()
})

it('a rate limit resets when its window ends, by the clock of the system', async () => {
  const { cache, run } = await open()
  const store = new RingcacheRateLimitStore({ cache, prefix: 'limit:' })
  store.init({ windowMs: 2 * HOUR_MS } as never)
  expect(hoursFromNow((await run(store.increment('client'))).resetTime)).toBe(2)
})

it('Keyv, BentoCache and unstorage return a value until it expires on virtual time', async () => {
  const { cache, run, time } = await open()
  const keyv = new Keyv({ store: new KeyvRingcache(cache) })
  const bento = new BentoCache({
    default: 'shared',
    stores: { shared: bentostore().useL2Layer(ringcacheDriver({ cache })) },
  })
  const storage = unstorageDriver({ cache })
  await run(
    Promise.all([
      keyv.set('a', 1, HOUR_MS),
      bento.set({ key: 'b', value: 2, ttl: '1h' }),
      storage.setItem('c', '3', { ttl: 3600 }),
    ]),
  )
  const read = () => run(Promise.all([keyv.get('a'), bento.get({ key: 'b' }), storage.getItem('c')]))
  expect(await read()).toEqual([1, 2, '3'])
  await time.advance('2h')
  expect(await read()).toEqual([undefined, undefined, null])
})
