import { Cookie, type SessionData } from 'express-session'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import { connect } from '../../../src/client/connect.ts'
import type { ConnectionEvent } from '../../../src/client/connection/connection-status.ts'
import { RingcacheStore, type RingcacheStoreOptions } from '../../../src/integrations/express-session.ts'
import { PATIENT } from '../../support/runner/patience.ts'
import { call, load, type OpenSession, save, stored } from './sessions.ts'

const HOUR_MS = 3_600_000
let cache: Cache
let sessions = 0

beforeAll(async () => {
  cache = await connect({ ...PATIENT, embedded: { memory: '64mb' } })
})
afterAll(() => cache.close())

/** Stores a new session directly, outside of any request, and returns its id. */
async function create(store: RingcacheStore, maxAge?: number, members: object = {}): Promise<string> {
  const sid = `s${sessions++}`
  const cookie = new Cookie()
  if (maxAge !== undefined) cookie.maxAge = maxAge
  await save(store, sid, { cookie, ...members } as SessionData)
  return sid
}

/** Returns the hours until the stored session expires, rounded up. */
async function hoursLeft(sid: string): Promise<number> {
  return Math.ceil(((await cache.ttl(`sess:${sid}`)) ?? 0) / HOUR_MS)
}

describe('RingcacheStore', () => {
  it('keeps a session until its cookie expires, or for the default ttl if the cookie has no expiry', async () => {
    const store = new RingcacheStore({ cache })
    expect(await hoursLeft(await create(store))).toBe(24)
    expect(await hoursLeft(await create(store, 3 * HOUR_MS))).toBe(3)
    expect(await hoursLeft(await create(new RingcacheStore({ cache, ttl: '2h' })))).toBe(2)
  })

  it('extends the lifetime of a session on touch(), without changing its data', async () => {
    const store = new RingcacheStore({ cache })
    const sid = await create(store, 3 * HOUR_MS, { user: 1 })
    await cache.expire(`sess:${sid}`, '1h')
    const session = (await load(store, sid)) as OpenSession
    session.cookie.maxAge = 3 * HOUR_MS
    await call((callback) => store.touch(sid, session, callback))
    expect(await hoursLeft(sid)).toBe(3)
    expect(await stored(store, sid)).toEqual({ user: 1 })
  })

  it('keeps a changed cookie lifetime even if a concurrent request saves the session with the old lifetime', async () => {
    const store = new RingcacheStore({ cache })
    const sid = await create(store, HOUR_MS)
    const other = (await load(store, sid)) as OpenSession
    const session = (await load(store, sid)) as OpenSession
    session.cookie.maxAge = 48 * HOUR_MS
    await call((callback) => store.touch(sid, session, callback))
    expect(await hoursLeft(sid)).toBe(48)
    await call((callback) => store.touch(sid, other, callback))
    expect(await hoursLeft(sid)).toBe(48)
    other['member'] = 1
    await save(store, sid, other)
    expect(await hoursLeft(sid)).toBe(48)
    expect((await load(store, sid))?.cookie.originalMaxAge).toBe(48 * HOUR_MS)
  })

  it('deletes a session that is saved with an expired cookie', async () => {
    const store = new RingcacheStore({ cache })
    const sid = await create(store, HOUR_MS)
    const session = (await load(store, sid)) as OpenSession
    session.cookie.maxAge = -1
    await save(store, sid, session)
    expect(await stored(store, sid)).toBeUndefined()
  })

  it('does not store a session under the id of a destroyed session', async () => {
    const store = new RingcacheStore({ cache })
    const sid = await create(store)
    await call((callback) => store.destroy(sid, callback))
    await save(store, sid, { cookie: new Cookie() } as SessionData)
    expect(await stored(store, sid)).toBeUndefined()
  })

  it('does not let a running request save its session again after all sessions are cleared', async () => {
    const store = new RingcacheStore({ cache, prefix: 'cleared:' })
    const sid = await create(store, HOUR_MS, { user: 1 })
    const session = (await load(store, sid)) as OpenSession
    await call((callback) => store.clear(callback))
    session['user'] = 2
    await save(store, sid, session)
    await call((callback) => store.touch(sid, session, callback))
    expect(await stored(store, sid)).toBeUndefined()
    expect(await call((callback) => store.length(callback))).toBe(0)
  })

  it('fails with SERIALIZATION on a cache entry that is not a session', async () => {
    const store = new RingcacheStore({ cache })
    for (const [sid, value] of Object.entries({ text: 'hello', number: 5, json: '{"a":1}' })) {
      await cache.set(`sess:${sid}`, value)
      await expect(call((callback) => store.get(sid, callback))).rejects.toMatchObject({
        code: 'SERIALIZATION',
        message: expect.stringContaining(`sess:${sid}`),
      })
      await cache.delete(`sess:${sid}`)
    }
  })

  it("emits disconnect and connect events to express-session only with whenDisconnected: 'skip'", () => {
    const listeners = new Map<ConnectionEvent, () => void>()
    const on = (event: ConnectionEvent, listener: () => void): (() => void) => {
      listeners.set(event, listener)
      return () => void listeners.delete(event)
    }
    const watched = new Proxy(cache, {
      get: (target, name): unknown => (name === 'on' ? on : Reflect.get(target, name, target)),
    })
    const emitted: string[] = []
    const skipping = new RingcacheStore({ cache: watched, whenDisconnected: 'skip' })
    for (const event of ['connect', 'disconnect']) skipping.on(event, () => void emitted.push(event))
    for (const event of ['disconnected', 'degraded', 'disconnected', 'connected'] as const)
      listeners.get(event)?.()
    expect(emitted).toEqual(['disconnect', 'connect', 'disconnect', 'connect'])
    void skipping.close()
    expect(listeners.size).toBe(0)
    new RingcacheStore({ cache: watched })
    expect(listeners.size).toBe(0)
  })

  it('rejects invalid option values with INVALID_ARGUMENT', () => {
    for (const wrong of [{}, { cache: 'a' }, { cache, ttl: 0.5 }, { cache, whenDisconnected: 'wait' }])
      expect(() => new RingcacheStore(wrong as unknown as RingcacheStoreOptions)).toThrow(
        expect.objectContaining({ code: 'INVALID_ARGUMENT' }),
      )
  })

  it('throws explanatory errors for a missing "cache" option and for unknown options', () => {
    for (const wrong of [undefined, cache, { nodes: ['127.0.0.1:7401'] }, { client: cache }])
      expect(() => new RingcacheStore(wrong as unknown as RingcacheStoreOptions)).toThrow(
        /needs the option cache, .* such as \{ cache: \{ nodes/,
      )
    const redis = { cache, disableTouch: true }
    expect(() => new RingcacheStore(redis)).toThrow(/no option "disableTouch"; there are: cache, prefix/)
  })
})
