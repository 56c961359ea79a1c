/**
 * Checks the access control property of ../security/access.property.test.ts for replication between sites: change
 * streams, conflicts, explicit copies and incoming changes. A synchronizer (the process that forwards changes between
 * sites) must not receive a value or key that it may not read. The changes that it applies must not replace an entry
 * that is reserved for other roles.
 */

import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import { direct, synchronizer } from '../../../src/sites/index.ts'
import { GuardedCluster } from '../../support/clusters/guarded-cluster.ts'
import { isFull } from '../../support/runner/test-size.ts'
import { link } from '../../support/sites/sites.ts'

const FOR_PAY = { accessControl: { roles: ['pay'] }, grace: '1h' } as const
/** The keys that the test writes. Only the role `pay` may ever learn the name of the last key. */
const KEYS = ['a', 'b', 'SECRET-KEY'] as const
const LARGE = 'x'.repeat(70_000)

const CALLS: Readonly<Record<string, (cache: Cache, key: string) => Promise<unknown>>> = {
  set: (cache, key) => cache.set(key, 'SECRET', FOR_PAY),
  'large set': (cache, key) => cache.set(key, `SECRET${LARGE}`, FOR_PAY),
  load: (cache, key) => cache.getOrSet(key, () => 'SECRET', FOR_PAY),
  'open set': async (cache, key) => key === 'SECRET-KEY' || cache.set(key, 'OPEN'),
  // Write a role-restricted entry first, so that the delete finds it. Deleting a missing entry would reveal the key to
  // the synchronizer.
  delete: (cache, key) => cache.set(key, 'SECRET', FOR_PAY).then(() => cache.delete(key)),
  stale: (cache, key) => cache.set(key, 'SECRET', FOR_PAY).then(() => cache.delete(key, { mode: 'stale' })),
  expire: (cache, key) => cache.set(key, 'SECRET', FOR_PAY).then(() => cache.expire(key, '1h')),
  'atomic group': (cache, key) =>
    cache.atomic().set(key, 'SECRET', { accessControl: FOR_PAY.accessControl }).execute(),
}

/** Starts two linked sites whose synchronizers have the role `web`. */
async function guardedSites(mode: 'copy' | 'invalidate' = 'copy') {
  const eu = await GuardedCluster.open({ nodes: 1, site: 'eu' })
  const us = await GuardedCluster.open({ nodes: 1, site: 'us', beside: eu.cluster })
  await link({ eu: eu.cluster, us: us.cluster }, { mode })
  const { network, time } = eu.cluster
  const run = <T>(promise: Promise<T>): Promise<T> => eu.cluster.run(promise)
  const seen = { bytes: '', conflicts: [] as unknown[] }
  network.onDelivery = (_from, to, body) => {
    if (to.endsWith('+web')) seen.bytes += Buffer.from(body).toString('latin1')
  }
  const start = async (own: GuardedCluster, name: string, other: GuardedCluster) => {
    const far = await own.connect('sync+web', { nodes: other.cluster.nodes.map(({ address }) => address) })
    const options = { bus: direct({ [name]: far }), onError: () => {} }
    const sync = await run(synchronizer(await own.connect('sync+web'), options))
    sync.on('conflict', (_, versions) => seen.conflicts.push(...versions.map(({ value }) => value)))
    return sync
  }
  const syncs = [await start(eu, 'us', us), await start(us, 'eu', eu)] as const
  const options = { compression: false } as const
  const pay = [await eu.connect('app+pay', options), await us.connect('app+pay', options)] as const
  const settle = (): Promise<void> => time.advance(1600)
  await settle()
  const close = (): void => {
    for (const { cluster } of [eu, us]) cluster.close()
  }
  return { eu, syncs, pay, seen, run, time, settle, close }
}

const step = fc.record({
  site: fc.constantFrom(0 as const, 1 as const),
  key: fc.constantFrom(...KEYS),
  call: fc.constantFrom('copy', 'open set', 'open set', 'open set', ...Object.keys(CALLS)),
  // Most steps have no pause, so that the two sites make concurrent changes.
  pauseMs: fc.constantFrom(0, 0, 0, 100),
})

it('a synchronizer receives neither the value nor the key of an entry that is reserved for other roles', async () => {
  let open = 0
  const modes = fc.constantFrom('copy' as const, 'copy' as const, 'invalidate' as const)
  const property = fc.property(
    modes,
    fc.array(step, { minLength: 60, maxLength: 80 }),
    async (mode, steps) => {
      const { syncs, pay, seen, run, time, settle, close } = await guardedSites(mode)
      try {
        // Count the deletes that find no entry, because each such delete reveals the secret key once. A delete finds
        // nothing if a change from the other site removes the entry between the step's set and its delete.
        let named = 0
        for (const { site, key, call, pauseMs } of steps) {
          if (call !== 'copy') {
            const answer = await run(CALLS[call]?.(pay[site], key) as Promise<unknown>)
            if (key === 'SECRET-KEY' && (call === 'delete' || call === 'stale') && answer === false) named++
          } else if (mode === 'copy') await run(syncs[site].syncAcrossRegions({ pattern: '*' }))
          await time.advance(pauseMs)
        }
        await settle()
        expect(seen.bytes.match(/SECRET[-A-Z]*/g) ?? []).toEqual(Array(named).fill('SECRET-KEY'))
        if (seen.bytes.includes('OPEN')) open++
        const [here, there] = [await run(pay[0].mget(KEYS)), await run(pay[1].mget(KEYS))]
        // If both sites have a value, both values must be the unrestricted 'OPEN'. Role-restricted values are never
        // replicated, so any other pair would mean that the sites hold different writes.
        if (mode === 'copy')
          for (const [i, value] of here.entries())
            if (value !== undefined && there[i] !== undefined)
              expect([value, there[i]]).toEqual(['OPEN', 'OPEN'])
      } finally {
        close()
      }
    },
  )
  await fc.assert(property, {
    numRuns: isFull ? 30 : 4,
    endOnFailure: true,
    examples: [['copy', await fc.sample(step, { numRuns: 80 })]],
  })
  expect(open).toBeGreaterThan(0)
})

it('a concurrent set from another site neither replaces a role-restricted entry nor raises a conflict', async () => {
  const { pay, seen, run, time, settle, close } = await guardedSites()
  await run(pay[1].mset({ b: 'old', other: 'stays' }))
  await settle()
  await run(pay[0].set('a', 'SECRET', FOR_PAY))
  await time.advance(2)
  await run(pay[1].set('a', 'OPEN'))
  await run(pay[0].set('b', 'SECRET', FOR_PAY))
  await settle()
  expect(seen.conflicts).toEqual([])
  expect(await run(pay[0].get('a'))).not.toBe('OPEN')
  expect(await run(pay[1].mget(['b', 'other']))).toEqual([undefined, 'stays'])
  close()
})

it("a synchronizer's open stream receives no more changes once an access rule forbids them", async () => {
  const { eu, pay, seen, run, settle, close } = await guardedSites()
  await eu.allow({ pattern: '*', permissions: ['read', 'write', 'delete'], roles: ['pay'] })
  await run(pay[0].mset(Array.from({ length: 20 }, (_, i) => [`k${i}`, 'SECRET'] as const)))
  await settle()
  expect(seen.bytes).not.toContain('SECRET')
  close()
})
