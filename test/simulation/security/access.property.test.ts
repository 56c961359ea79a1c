/**
 * A property test with random roles, rules, rule changes, reconnects and calls. No byte of a forbidden value may reach
 * a connection.
 */

import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import { type GivenRule, GuardedCluster } from '../../support/clusters/guarded-cluster.ts'
import { isFull } from '../../support/runner/test-size.ts'

const ROLES = ['web', 'pay', 'web+pay'] as const
const KEYS = ['a:1', 'a:2', 'b:1'] as const
const MARKER = /SECRET-(\d+)-/g

const host = fc.constantFrom(...ROLES)
const key = fc.constantFrom(...KEYS)
const rules = fc.array(
  fc.record({
    pattern: fc.constantFrom('a:*', 'a:1', 'b:*', '*'),
    permissions: fc.constantFrom(['read'], ['read', 'write', 'delete'], ['write', 'delete']),
    roles: fc.constantFrom(['web'], ['pay']),
  }),
  { minLength: 1, maxLength: 4 },
) as fc.Arbitrary<{ pattern: string; permissions: GivenRule['permissions']; roles: string[] }[]>

const CALLS: Readonly<Record<string, (cache: Cache, key: string) => Promise<unknown>>> = {
  get: (cache, one) => cache.get(one),
  'get of a stale entry': (cache, one) => cache.getEntry(one, { allowStale: true }),
  'get from a follower': (cache, one) => cache.get(one, { read: 'replica' }),
  mget: (cache) => cache.mget(KEYS),
  getOrSet: (cache, one) => cache.getOrSet(one, ({ skip }) => skip(), { grace: '1h' }),
  'set with a condition': (cache, one) => cache.set(one, 'own', { when: 'absent' }),
  getAndTouch: (cache, one) => cache.getAndTouch(one),
  getAndDelete: (cache, one) => cache.getAndDelete(one),
  'atomic group': (cache, one) => cache.atomic().check(one, 'absent').getAndDelete(one).execute(),
  watch: async (cache) => void drain(await cache.watch({ pattern: '*' })),
  subscribe: (cache) => cache.subscribe({ pattern: '*' }, () => {}),
}

async function drain(changes: AsyncIterable<unknown>): Promise<void> {
  try {
    for await (const _ of changes);
  } catch {
    // Ignore the error with which a watch ends when the rules change.
  }
}

const step = fc.oneof(
  {
    weight: 4,
    arbitrary: fc.record({ kind: fc.constant('call' as const), host, key, name: fc.constant('get') }),
  },
  {
    weight: 4,
    arbitrary: fc.record({
      kind: fc.constant('call' as const),
      host,
      key,
      name: fc.constantFrom(...Object.keys(CALLS)),
    }),
  },
  {
    weight: 6,
    arbitrary: fc.record({
      kind: fc.constant('write' as const),
      key,
      reservedFor: fc.constantFrom(undefined, undefined, 'web', 'pay'),
      isStale: fc.nat(4).map((n) => n === 0),
    }),
  },
  { weight: 1, arbitrary: fc.record({ kind: fc.constant('publish' as const), key }) },
  {
    weight: 3,
    arbitrary: fc.record({ kind: fc.constantFrom('reconnect' as const, 'reset' as const), host }),
  },
  { weight: 1, arbitrary: fc.record({ kind: fc.constant('rules' as const), rules }) },
)

it.runIf(isFull)('a connection receives only values that its roles may read at that moment', async () => {
  let delivered = 0
  const steps = fc.array(step, { minLength: 40, maxLength: 80 })
  const property = fc.property(rules, steps, async (first, all) => {
    const guarded = await GuardedCluster.open({ nodes: 2 })
    const { cluster } = guarded
    try {
      let present = first
      const allow = (): Promise<void> =>
        guarded.allow(...present.map((one) => ({ ...one, channels: [one.pattern] })))
      await allow()
      const secrets: { key: string; reservedFor?: string | undefined }[] = []
      const leaks: string[] = []
      cluster.network.onDelivery = (_from, to, body) => {
        if (!ROLES.some((one) => one === to)) return
        const roles = to.split('+')
        for (const [, number] of Buffer.from(body).toString('latin1').matchAll(MARKER)) {
          const { key: name = '', reservedFor } = secrets[Number(number)] ?? {}
          const mayRead = present.some(
            ({ pattern, permissions, roles: [role = ''] }) =>
              roles.includes(role) &&
              permissions.includes('read') &&
              (pattern.endsWith('*') ? name.startsWith(pattern.slice(0, -1)) : name === pattern),
          )
          if (mayRead && (reservedFor === undefined || roles.includes(reservedFor))) delivered++
          else leaks.push(`${to} received the value of ${name}`)
        }
      }
      const open = (roles: string): Promise<Cache> =>
        guarded.connect(roles, { nearCache: { mode: 'update' } })
      const admin = await open('admin')
      // Read through the admin's near cache, so that at least one near cache stays registered with the nodes
      // throughout.
      await cluster.run(admin.mget(Array.from({ length: 20 }, (_, i) => `other:${i}`)))
      const clients = new Map<string, Cache>()
      for (const roles of ROLES) clients.set(roles, await open(roles))

      for (const next of all) {
        if (next.kind === 'call') {
          await guarded.codeOf(
            CALLS[next.name]?.(clients.get(next.host) as Cache, next.key) as Promise<unknown>,
          )
        } else if (next.kind === 'write') {
          const value = `SECRET-${secrets.push(next) - 1}-`
          const accessControl = next.reservedFor === undefined ? undefined : { roles: [next.reservedFor] }
          await cluster.run(
            admin.set(next.key, value, { accessControl, ...(next.isStale ? { ttl: 10, grace: '1h' } : {}) }),
          )
        } else if (next.kind === 'publish') {
          await cluster.run(admin.publish(next.key, `SECRET-${secrets.push(next) - 1}-`))
        } else if (next.kind === 'rules') {
          // Skip unchanged rules, because a change without effect is never committed.
          if (JSON.stringify(present) === JSON.stringify(next.rules)) continue
          present = next.rules
          await allow()
        } else if (next.kind === 'reset') {
          for (const node of cluster.nodes) cluster.network.reset(next.host, node.host.name)
        } else {
          await cluster.run(clients.get(next.host)?.close() as Promise<void>)
          await cluster.time.advance(50)
          clients.set(next.host, await open(next.host))
        }
        await cluster.time.advance(250)
        expect(leaks).toEqual([])
      }
    } finally {
      cluster.close()
    }
  })
  await fc.assert(property, { numRuns: 60, endOnFailure: true })
  expect(delivered).toBeGreaterThan(20)
})

it('a near cache is not sent updates for keys that its client may not read, even after a rule change', async () => {
  const guarded = await GuardedCluster.open({ nodes: 1 })
  const { cluster } = guarded
  const reads = (role: string, pattern: string): GivenRule => ({
    pattern,
    permissions: ['read'],
    roles: [role],
  })
  await guarded.allow(reads('pay', 'salary'), reads('web', 'product'), reads('web', 'offer'))
  const admin = await guarded.connect('admin', { nearCache: true })
  await cluster.run(admin.mset({ salary: 'old', product: 'old', offer: 'old' }))
  await cluster.run(admin.get('product'))
  const pay = await guarded.connect('pay', { nearCache: true })
  await cluster.run(pay.get('salary'))
  await cluster.run(pay.close())
  await cluster.time.advance(300)
  let received = ''
  cluster.network.onDelivery = (_from, to, body) => {
    if (to === 'web') received += Buffer.from(body).toString('latin1')
  }
  const web = await guarded.connect('web', { nearCache: { mode: 'update' } })
  await cluster.run(web.mget(['product', 'offer']))
  await cluster.run(admin.set('salary', 'SECRET'))
  await guarded.allow(reads('web', 'product'))
  await cluster.run(web.get('product', { read: 'primary' }))
  await cluster.time.advance(300)
  await cluster.run(web.get('product'))
  await cluster.run(admin.mset({ offer: 'SECRET', product: 'ALLOWED' }))
  await cluster.time.advance(300)
  cluster.close()
  expect(received).toContain('ALLOWED')
  expect(received).not.toContain('SECRET')
})
