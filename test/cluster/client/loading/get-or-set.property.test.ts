/**
 * A property test that compares `getOrSet` and `getOrSetMany` with a model in which each key's entry is absent, fresh
 * or stale.
 */

import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { createTestCluster } from '../../../../src/testing/test-cluster.ts'
import { sized } from '../../../support/runner/test-size.ts'

const KEYS = ['a', 'b'] as const
const TTL_MS = 120_000
const LOAD_MS = 100

type Key = (typeof KEYS)[number]
/** The version of a database row, or undefined if the row does not exist. */
type Row = number | undefined
interface Value {
  key: string
  version: number
  seenBy: number[]
}

const key = fc.constantFrom(...KEYS)
const sometimes = fc.nat(4).map((n) => n === 0)
const asks = fc.record({
  kind: fc.constant('ask' as const),
  keys: fc.uniqueArray(key, { minLength: 1 }),
  isMany: fc.boolean(),
  callers: fc.integer({ min: 1, max: 4 }),
  fails: sometimes,
  firstAborts: sometimes,
  isAway: sometimes,
})
const changes = fc.record({
  kind: fc.constant('change' as const),
  key,
  exists: fc.boolean(),
  told: fc.constantFrom('nobody', 'delete', 'tag', 'delete as stale', 'tag as stale'),
})
const step = fc.oneof(
  { weight: 6, arbitrary: asks },
  { weight: 4, arbitrary: changes },
  { weight: 1, arbitrary: fc.constant({ kind: 'expire' as const }) },
)
const scenario = fc.record({
  hasGrace: fc.boolean(),
  nearCache: fc.boolean(),
  steps: fc.array(step, { minLength: 4, maxLength: 14, size: 'max' }),
})

it('getOrSet and getOrSetMany agree with a reference model for random calls, and give each caller its own copy', async () => {
  const property = fc.property(scenario, async ({ hasGrace, nearCache, steps }) => {
    const cluster = await createTestCluster({ nodes: 1 })
    try {
      const cache = await cluster.connect({ nearCache })
      const writer = await cluster.connect({}, 'writer')
      cache.on('loaderError', () => {})
      const host = cluster.nodes[0]?.host.name as string
      const rows: Record<Key, Row> = { a: 1, b: undefined }
      const entries: Partial<Record<Key, { version: number; isStale: boolean }>> = {}
      let versions = 1
      const age = (one: Key): void => {
        const entry = entries[one]
        if (entry !== undefined && hasGrace) entry.isStale = true
        else delete entries[one]
      }

      for (const next of steps) {
        if (next.kind === 'expire') {
          await cluster.time.advance(TTL_MS)
          KEYS.forEach(age)
        } else if (next.kind === 'change') {
          rows[next.key] = next.exists ? ++versions : undefined
          if (next.told === 'nobody') continue
          const mode = next.told.endsWith('stale') ? 'stale' : 'delete'
          const isTag = next.told.startsWith('tag')
          await cluster.run<unknown>(
            isTag ? writer.invalidateTags(`tag:${next.key}`, { mode }) : writer.delete(next.key, { mode }),
          )
          await cluster.time.advance(200)
          // A tag invalidation affects both keys, because every loaded entry carries the tags of both keys.
          for (const one of isTag ? KEYS : [next.key]) {
            if (mode === 'stale') age(one)
            else delete entries[one]
          }
        } else {
          const { keys, isMany, callers, fails, firstAborts, isAway } = next
          const loads: string[] = []
          const query = async (one: string, signal: AbortSignal | undefined): Promise<Value | undefined> => {
            await new Promise<void>((resolve) => cluster.time.after(LOAD_MS, resolve))
            signal?.throwIfAborted()
            loads.push(one)
            if (fails) throw new Error('the database is down')
            const version = rows[one as Key]
            return version === undefined ? undefined : { key: one, version, seenBy: [] }
          }
          const ask = async (caller: number, signal?: AbortSignal): Promise<unknown[]> => {
            const options = {
              ttl: TTL_MS,
              tags: KEYS.map((one) => `tag:${one}`),
              graceBackoff: 1,
              ...(hasGrace ? { grace: '1d' } : {}),
              ...(signal ? { signal } : {}),
            } as const
            const take = (value: Value | undefined, one: Key): Row => {
              value?.seenBy.push(caller)
              if (value !== undefined)
                expect(value).toEqual({ key: one, version: value.version, seenBy: [caller] })
              return value?.version
            }
            const failure = (error: Error & { code?: string }): string => error.code ?? error.message
            if (!isMany)
              return Promise.all(
                keys.map((one) =>
                  cache
                    .getOrSet(one, () => query(one, signal), options)
                    .then((value) => take(value, one), failure),
                ),
              )
            return cache
              .getOrSetMany<Value>(
                keys,
                (missing) => Promise.all(missing.map((one) => query(one, signal))),
                options,
              )
              .then(
                (values) => keys.map((one, i) => take(values[i], one)),
                (error) => keys.map(() => failure(error)),
              )
          }

          if (isAway)
            for (const [from, to] of [
              ['app', host],
              [host, 'app'],
            ] as const)
              cluster.network.cut(from, to)
          const abort = new AbortController()
          const aborted = firstAborts ? ask(-1, abort.signal) : undefined
          await cluster.time.advance(30)
          const asked = Array.from({ length: callers }, (_, i) => ask(i))
          await cluster.time.advance(30)
          abort.abort()
          const answers = await cluster.run(Promise.all(asked))
          await cluster.run(aborted ?? Promise.resolve([]))
          cluster.network.healAll()
          await cluster.time.advance(isAway ? 5000 : 700)

          const DOWN = 'the database is down'
          for (const [i, one] of keys.entries()) {
            const entry = entries[one]
            const loaded = fails ? DOWN : rows[one]
            const got = answers.map((answer) => answer[i])
            const count = loads.filter((other) => other === one).length
            let allowed: unknown[]
            if (isAway) allowed = nearCache && entry !== undefined ? [loaded, entry.version] : [loaded]
            else if (entry === undefined) allowed = [loaded]
            else allowed = entry.isStale && !fails ? [entry.version, loaded] : [entry.version]
            // A failed load of either key makes the whole `getOrSetMany` call fail.
            if (isMany && fails && keys.length > 1) allowed.push(DOWN)
            for (const value of got)
              expect(allowed, `${one}, which is ${JSON.stringify(entry)}`).toContain(value)
            if (isAway) continue
            // A stale entry stays stale if the first caller aborts its load. The other callers have already received
            // the stale value by then, and start no load of their own.
            const isLoaded = entry === undefined || (entry.isStale && !firstAborts)
            if (!isLoaded || (!firstAborts && !fails && rows[one] !== undefined))
              expect(count).toBe(isLoaded ? 1 : 0)
            else expect(count).toBeGreaterThan(0)
            if (!isLoaded || fails) continue
            const version = rows[one]
            if (version === undefined) delete entries[one]
            else entries[one] = { version, isStale: false }
          }
        }
        for (const one of KEYS) {
          const stored = await cluster.run(writer.get<Value>(one, { allowStale: true }))
          expect(stored, `stored under ${one}`).toEqual(
            entries[one] && { key: one, version: entries[one].version, seenBy: [] },
          )
        }
      }
    } finally {
      cluster.close()
    }
  })
  await fc.assert(property, { numRuns: sized(10, 600) })
})
