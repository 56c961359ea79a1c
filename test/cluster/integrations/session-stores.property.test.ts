/**
 * Compares RingcacheStore with the MemoryStore of express-session. The same requests at the same times must see the
 * same sessions.
 */

import { IncomingMessage, ServerResponse } from 'node:http'
import { Socket } from 'node:net'
import session, { MemoryStore, type SessionOptions, type Store } from 'express-session'
import * as fc from 'fast-check'
import { afterEach, expect, it, vi } from 'vitest'
import { RingcacheStore } from '../../../src/integrations/express-session.ts'
import { createTestCluster } from '../../../src/testing/test-cluster.ts'
import { sized } from '../../support/runner/test-size.ts'

const SECOND_MS = 1000
const ACTIONS = ['count', 'forget', 'save', 'reload', 'touch', 'regenerate', 'destroy', 'remember'] as const
type Action = (typeof ACTIONS)[number]
type Request = IncomingMessage & { session?: session.Session & { visits?: number } }

afterEach(() => vi.useRealTimers())

/**
 * Simulates a browser that never discards its cookie. The returned function makes one request, and resolves to the
 * session's state at the start of that request.
 */
function browser(
  store: Store,
  options: Partial<SessionOptions>,
): (actions: readonly Action[]) => Promise<unknown> {
  const middleware = session({ store, secret: 'only for this test', saveUninitialized: false, ...options })
  let cookie = ''
  return (actions) =>
    new Promise((resolve, reject) => {
      const request: Request = Object.assign(new IncomingMessage(new Socket()), {
        url: '/',
        headers: { cookie },
      })
      const response = new ServerResponse(request)
      let seen: unknown
      response.end = (() => {
        if (!response.headersSent) response.writeHead(200)
        cookie = [response.getHeader('set-cookie') ?? []].flat().at(0)?.toString().split(';')[0] ?? cookie
        resolve(seen)
      }) as never
      middleware(request as never, response as never, async (error) => {
        if (error) return reject(error)
        seen = {
          visits: request.session?.visits,
          seconds: Math.round((request.session?.cookie.originalMaxAge ?? 0) / SECOND_MS),
        }
        for (const action of actions) await act(request, action)
        response.end()
      })
    })
}

async function act({ session: own }: Request, action: Action): Promise<void> {
  if (own === undefined) return
  if (action === 'count') own.visits = (own.visits ?? 0) + 1
  else if (action === 'forget') delete own.visits
  else if (action === 'remember') own.cookie.maxAge = 95 * SECOND_MS
  else if (action === 'touch') own.touch()
  else await new Promise((resolve) => own[action](resolve))
}

it('RingcacheStore behaves like the MemoryStore of express-session for sequential requests', async () => {
  vi.useFakeTimers({ toFake: ['Date'] })
  const cluster = await createTestCluster({ nodes: 1 })
  const cache = await cluster.connect()
  const visits = fc.array(
    fc.record({
      // No sum of these delays equals a session lifetime, so no request falls exactly on an expiry.
      afterSeconds: fc.constantFrom(0, 10, 20, 20, 30, 100),
      actions: fc.array(fc.constantFrom(...ACTIONS, 'count', 'save'), { maxLength: 3 }),
    }),
    { minLength: 3, maxLength: 16, size: 'max' },
  )
  const settings = fc.record({ rolling: fc.boolean(), resave: fc.boolean(), saveUninitialized: fc.boolean() })
  const property = fc.property(settings, visits, async (given, all) => {
    const options = { ...given, cookie: { maxAge: 35 * SECOND_MS } }
    const [ours, theirs] = [
      browser(new RingcacheStore({ cache }), options),
      browser(new MemoryStore(), options),
    ]
    for (const { afterSeconds, actions } of [...all, { afterSeconds: 30, actions: [] }]) {
      await cluster.time.advance(afterSeconds * SECOND_MS)
      vi.setSystemTime(cluster.clientHost('app').wallMs())
      expect(await cluster.run(ours(actions))).toEqual(await theirs(actions))
    }
  })
  // In this fixed example, only `touch` keeps the session alive beyond its first expiry, and a later request then saves
  // the session.
  const touched = [['count'], [], [], ['save']].map((actions) => ({ afterSeconds: 20, actions }))
  const examples = [[{ rolling: true, resave: false, saveUninitialized: false }, touched]] as never
  await fc.assert(property, { numRuns: sized(10, 300), examples }).finally(() => cluster.close())
})
