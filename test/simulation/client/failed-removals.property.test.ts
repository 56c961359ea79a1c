/**
 * Generates outages during which a client removes, writes and reads entries, and checks the promise for removals that
 * fail. Each value is the number of the step that wrote it.
 *
 * - The client never reads a value that is older than one of its removals that has ended, even with an error.
 * - Once the outage is over, no other client finds such a value either.
 * - A write that the client has made after a removal survives the repeat.
 */

import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import { createTestCluster } from '../../../src/testing/test-cluster.ts'
import { sized } from '../../support/runner/test-size.ts'

const KEYS = ['a', 'a:1', 'a:2', 'b', 'b:1', 'c']
const tagOf = (key: string): string => `tag-${KEYS.indexOf(key) % 2}`

interface Removal {
  covers(removed: string, key: string): boolean
  run(cache: Cache, key: string): Promise<unknown>
}

const isSame = (removed: string, key: string): boolean => removed === key
const REMOVALS: Record<string, Removal> = {
  delete: { covers: isSame, run: (cache, key) => cache.delete(key) },
  hastyDelete: { covers: isSame, run: (cache, key) => cache.delete(key, { timeout: 1 }) },
  staleDelete: { covers: isSame, run: (cache, key) => cache.delete(key, { mode: 'stale' }) },
  evict: { covers: isSame, run: (cache, key) => cache.evict(key) },
  mdelete: {
    covers: (one, key) => one === key || key === 'c',
    run: (cache, key) => cache.mdelete([key, 'c']),
  },
  tag: {
    covers: (one, key) => tagOf(one) === tagOf(key),
    run: (cache, key) => cache.invalidateTags(tagOf(key)),
  },
  pattern: {
    covers: (one, key) => key.startsWith(one),
    run: (cache, key) => cache.invalidate('pattern', `${key}*`),
  },
  cascade: {
    covers: (one, key) => one === key || key.startsWith(`${one}:`),
    run: (cache, key) => cache.invalidate('cascade', key),
  },
  clear: { covers: () => true, run: (cache) => cache.clear() },
}

const READS: Record<string, (cache: Cache, key: string) => Promise<unknown>> = {
  get: (cache, key) => cache.get(key),
  peek: async (cache, key) => cache.peek(key),
  mget: async (cache, key) => (await cache.mget(KEYS))[KEYS.indexOf(key)],
  getEntry: async (cache, key) => (await cache.getEntry(key, { read: 'linearizable' }))?.value,
  getOrSet: (cache, key) => cache.getOrSet(key, () => undefined),
  getAndTouch: (cache, key) => cache.getAndTouch(key),
  update: (cache, key) => cache.update(key, (value) => value),
}

const oneOf = (...names: string[]): fc.Arbitrary<string> => fc.constantFrom(...names)
const steps = fc.array(
  fc.record({
    action: fc.oneof(
      oneOf(...Object.keys(REMOVALS)),
      oneOf(...Object.keys(READS)),
      oneOf('set', 'patientSet', 'unawaitedSet'),
      oneOf('cutAll', 'cutAnswers', 'kill', 'heal', 'reconnect', 'wait'),
    ),
    key: oneOf(...KEYS),
  }),
  { minLength: 12, maxLength: 30 },
)
const setups = fc.record({
  seed: fc.nat(),
  nearCache: fc.boolean(),
  keyPrefix: oneOf('', 'app:'),
  outage: oneOf('cutAll', 'cutAnswers'),
})

it('a removal that fails in an outage hides its entries, reaches the cluster, and spares later writes', async () => {
  let failedCount = 0
  const property = fc.asyncProperty(
    setups,
    steps,
    async ({ seed, nearCache, keyPrefix, outage }, program) => {
      const cluster = await createTestCluster({ nodes: 3, seed })
      try {
        const cache = await cluster.connect({ keyPrefix, nearCache: nearCache && { maxStaleness: '1m' } })
        const other = await cluster.connect({ keyPrefix }, 'other')
        const { network, nodes, time } = cluster
        const hosts = nodes.map(({ host }) => host.name)
        /** The last step that has removed each key, or has called a write of it, and the last write that has succeeded. */
        const removedAt = new Map<string, number>()
        const calledAt = new Map<string, number>()
        const writtenAt = new Map<string, number>()
        const writes: Promise<unknown>[] = []
        const set = (key: string, step: number, timeout: number): Promise<unknown> => {
          calledAt.set(key, step)
          const write = cache.set(key, step, { tags: tagOf(key), grace: '1h', ttl: '1h', timeout }).then(
            () => writtenAt.set(key, Math.max(step, writtenAt.get(key) ?? 0)),
            () => {},
          )
          writes.push(write)
          return write
        }
        const expectCurrent = (key: string, value: unknown): void => {
          if (value !== undefined)
            expect(value, `the value of ${key}`).toBeGreaterThan(removedAt.get(key) ?? 0)
        }
        for (const key of KEYS) await cluster.run(set(key, 1, 2000).then(() => cache.get(key)))

        let hasKilled = false
        for (const [index, { action, key }] of [{ action: outage, key: 'a' }, ...program].entries()) {
          const step = index + 2
          const [removal, read] = [REMOVALS[action], READS[action]]
          if (removal !== undefined) {
            await cluster.run(removal.run(cache, key).catch(() => failedCount++))
            for (const one of KEYS) if (removal.covers(key, one)) removedAt.set(one, step)
          } else if (read !== undefined) {
            if (action !== 'peek' || nearCache)
              expectCurrent(key, await cluster.run(read(cache, key).catch(() => {})))
          } else if (action === 'set') await cluster.run(set(key, step, 2000))
          else if (action === 'patientSet' || action === 'unawaitedSet')
            void set(key, step, action === 'patientSet' ? 25_000 : 2000)
          else if (action === 'wait') await time.advance(700)
          else if (action === 'kill') {
            const node = nodes[KEYS.indexOf(key) % nodes.length]
            if (!hasKilled) if (node !== undefined) cluster.killNode(node)
            hasKilled = true
          } else if (action === 'heal' || action === 'reconnect') {
            network.healAll()
            if (action === 'reconnect') for (const host of hosts) network.reset('app', host)
          } else
            for (const host of hosts) {
              network.cut(host, 'app')
              if (action === 'cutAll') network.cut('app', host)
            }
        }

        network.healAll()
        for (const host of hosts) network.reset('app', host)
        await cluster.run(Promise.all(writes))
        await time.advance('15s')
        for (const key of KEYS) {
          const value = await cluster.run(other.get(key))
          expectCurrent(key, value)
          const step = writtenAt.get(key) ?? 0
          if (step > (removedAt.get(key) ?? 0) && step === calledAt.get(key)) expect(value, key).toBe(step)
        }
      } finally {
        cluster.close()
      }
    },
  )
  await fc.assert(property, { numRuns: sized(8, 100) })
  expect(failedCount).toBeGreaterThan(0)
})
