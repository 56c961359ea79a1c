/** Tests the stored state of a session that several requests share, with their steps interleaved in random orders. */

import * as fc from 'fast-check'
import { afterAll, beforeAll, expect, it } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import { connect } from '../../../src/client/connect.ts'
import { RingcacheStore } from '../../../src/integrations/express-session.ts'
import { PATIENT } from '../../support/runner/patience.ts'
import { sized } from '../../support/runner/test-size.ts'
import { call, load, type Members, type OpenSession, save, stored } from './sessions.ts'

let cache: Cache
let sessions = 0

beforeAll(async () => {
  cache = await connect({ ...PATIENT, embedded: { memory: '64mb' } })
})
afterAll(() => cache.close())

async function create(store: RingcacheStore, members: Members): Promise<string> {
  const sid = `s${sessions++}`
  await save(store, sid, { cookie: { originalMaxAge: null }, ...members } as unknown as OpenSession)
  return sid
}

const REQUESTS = 3
const MEMBERS = ['a', 'b', 'c']

type Step = { readonly request: number } & (
  | { readonly does: 'load' | 'save' | 'touch' | 'destroy' }
  | { readonly does: 'change' | 'remove'; readonly member: string }
)

const aStep: fc.Arbitrary<Step> = fc.oneof(
  {
    weight: 3,
    arbitrary: fc.record({
      request: fc.nat(REQUESTS - 1),
      does: fc.constantFrom('load' as const, 'save' as const, 'save' as const, 'touch' as const),
    }),
  },
  {
    weight: 4,
    arbitrary: fc.record({
      request: fc.nat(REQUESTS - 1),
      does: fc.constantFrom('change' as const, 'change' as const, 'remove' as const),
      member: fc.constantFrom(...MEMBERS),
    }),
  },
  {
    weight: 1,
    arbitrary: fc.record({ request: fc.nat(REQUESTS - 1), does: fc.constant('destroy' as const) }),
  },
)

/**
 * A model of the expected session. Each save applies only the properties that its request has written since the request
 * last loaded or saved.
 */
class Model {
  stored: Map<string, unknown> | undefined
  readonly #written: (Map<string, unknown> | undefined)[] = []
  /** The names of the session properties that each request had at its last load or save. */
  readonly #seen: (ReadonlySet<string> | undefined)[] = []

  constructor(members: Members) {
    this.stored = new Map(Object.entries(members))
  }

  load(request: number): void {
    this.#written[request] = new Map()
    this.#seen[request] = new Set(this.stored?.keys())
  }

  write(request: number, member: string, value: unknown): void {
    this.#written[request]?.set(member, value)
  }

  remove(request: number, member: string): void {
    if (this.#seen[request]?.has(member) === true) this.write(request, member, undefined)
    else this.#written[request]?.delete(member)
  }

  save(request: number, session: object): void {
    for (const [member, value] of this.#written[request] ?? []) {
      if (value === undefined) this.stored?.delete(member)
      else this.stored?.set(member, value)
    }
    this.#written[request] = new Map()
    this.#seen[request] = new Set(Object.keys(session))
  }
}

it('a save merges only the changes of its request into the stored session, and a destroyed session stays gone', async () => {
  await fc.assert(
    fc.property(fc.array(aStep, { minLength: 5, maxLength: 40 }), async (steps) => {
      // Every request has a store of its own, as if it ran in another process.
      const stores = Array.from({ length: REQUESTS }, () => new RingcacheStore({ cache }))
      const [first] = stores as [RingcacheStore]
      const model = new Model({ a: 'first' })
      const sid = await create(first, { a: 'first' })
      const open: (OpenSession | undefined)[] = []
      let value = 0
      for (const step of steps) {
        const { request } = step
        const store = stores[request] as RingcacheStore
        const session = open[request]
        if (step.does === 'load') {
          open[request] = await load(store, sid)
          expect(open[request] === undefined).toBe(model.stored === undefined)
          model.load(request)
        } else if (step.does === 'destroy') {
          await call((callback) => store.destroy(sid, callback))
          model.stored = undefined
        } else if (session === undefined) {
          continue
        } else if (step.does === 'save') {
          await save(store, sid, session)
          model.save(request, session)
        } else if (step.does === 'touch') {
          await call((callback) => store.touch(sid, session, callback))
        } else if (step.does === 'change') {
          session[step.member] = ++value
          model.write(request, step.member, value)
        } else if (step.does === 'remove' && step.member in session) {
          delete session[step.member]
          model.remove(request, step.member)
        }
        const expected = model.stored === undefined ? undefined : Object.fromEntries(model.stored)
        expect(await stored(first, sid)).toEqual(expected)
      }
    }),
    { numRuns: sized(40, 5000) },
  )
})

/** Wraps the cache so that the fast-check scheduler decides when each call is sent and when its answer arrives. */
function scheduled(scheduler: fc.Scheduler): Cache {
  return new Proxy(cache, {
    get(target, name): unknown {
      const method: unknown = Reflect.get(target, name, target)
      if (typeof method !== 'function') return method
      return async (...args: unknown[]): Promise<unknown> => {
        await scheduler.schedule(Promise.resolve(), `send ${String(name)}`)
        const answer: unknown = await method.apply(target, args)
        return scheduler.schedule(Promise.resolve(answer), `answer ${String(name)}`)
      }
    },
  })
}

it('concurrent requests that change different session properties lose none of the changes', async () => {
  await fc.assert(
    fc.property(fc.scheduler(), fc.integer({ min: 2, max: 5 }), async (scheduler, count) => {
      const quiet = new RingcacheStore({ cache })
      const sid = await create(quiet, { gone: 1, kept: 1 })
      const shared = scheduled(scheduler)
      const requests = Array.from({ length: count }, async (_, request) => {
        const store = new RingcacheStore({ cache: shared })
        const session = (await load(store, sid)) as OpenSession
        session[`early${request}`] = request
        const early = save(store, sid, session)
        session[`late${request}`] = request
        if (request === 0) delete session['gone']
        await Promise.all([early, save(store, sid, session)])
        await call((callback) => store.touch(sid, session, callback))
      })
      await scheduler.waitFor(Promise.all(requests))
      const expected: Members = { kept: 1 }
      for (let request = 0; request < count; request++) {
        expected[`early${request}`] = request
        expected[`late${request}`] = request
      }
      expect(await stored(quiet, sid)).toEqual(expected)
    }),
    { numRuns: sized(20, 1000) },
  )
})

it('a destroyed session is not recreated by any concurrent request', async () => {
  await fc.assert(
    fc.property(fc.scheduler(), fc.integer({ min: 1, max: 4 }), async (scheduler, count) => {
      const quiet = new RingcacheStore({ cache })
      const sid = await create(quiet, { user: 1 })
      const shared = scheduled(scheduler)
      const requests = Array.from({ length: count }, async (_, request) => {
        const store = new RingcacheStore({ cache: shared })
        const session = await load(store, sid)
        if (session === undefined) return
        session['user'] = request
        await save(store, sid, session)
        await call((callback) => store.touch(sid, session, callback))
        session['again'] = request
        await save(store, sid, session)
      })
      const logout = call((callback) => new RingcacheStore({ cache: shared }).destroy(sid, callback))
      await scheduler.waitFor(logout)
      expect(await stored(quiet, sid)).toBeUndefined()
      await scheduler.waitFor(Promise.all(requests))
      expect(await stored(quiet, sid)).toBeUndefined()
    }),
    { numRuns: sized(20, 1000) },
  )
})
