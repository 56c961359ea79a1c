import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import type { SetOptions } from '../../../src/client/options/client-options.ts'
import { partitioner } from '../../../src/client/partitioner.ts'
import { CacheError } from '../../../src/kernel/errors.ts'
import { shareCluster } from '../../support/clients/client-on-cluster.ts'
import { openBench } from '../../support/clients/client-on-loopback.ts'
import { openStored } from './stores/stored-cluster.ts'

const open = shareCluster()

type Kind = 'valid' | 'unstorable' | 'conditional'
type Entry = readonly [string, unknown, SetOptions?]

interface Subject {
  readonly cache: Pick<Cache, 'mset' | 'mget'>
  run<T>(promise: Promise<T>): Promise<T>
}

const SUBJECTS: Record<string, () => Promise<Subject>> = {
  'a region': () => open(),
  'a partitioner': async () => {
    const { cache, run } = await open()
    const partitionKey = (key: string) => (key.endsWith('a') ? 'sessions' : 'default')
    return { cache: partitioner(cache, { partitionKey }), run }
  },
  'a region with a store': async () => {
    const { users, run } = await openStored({ region: { write: 'behind' } })
    return { cache: users, run }
  },
}

const CODES = { unstorable: 'SERIALIZATION', conditional: 'CONDITION_FAILED' }

function entryOf(key: string, kind: Kind, value: number): Entry {
  if (kind === 'valid') return [key, value]
  if (kind === 'unstorable') return [key, () => value]
  return [key, value, { when: { version: { partitionEpoch: 1, sequence: 1_000_000 } } }]
}

describe('mset', () => {
  it.each(Object.keys(SUBJECTS))(
    'of %s rejects if any entry fails, with the result for each key',
    async (name) => {
      const { cache, run } = await (SUBJECTS[name] as () => Promise<Subject>)()
      const kinds = fc.constantFrom<Kind>('valid', 'valid', 'unstorable', 'conditional')
      let round = 0
      await fc.assert(
        fc.property(
          fc.array(fc.tuple(fc.constantFrom('a', 'b', 'c'), kinds), { maxLength: 5 }),
          async (drawn) => {
            round++
            const plan = drawn.map(([suffix, kind], value) => ({ key: `${round}${suffix}`, kind, value }))
            const call = cache.mset(plan.map(({ key, kind, value }) => entryOf(key, kind, value)))
            const end = await run(call.catch((error: CacheError) => error))

            const stored = plan.filter(({ kind }) => kind === 'valid')
            const values = new Map(stored.map(({ key, value }) => [key, value]))
            const lastKinds = new Map(plan.map(({ key, kind }) => [key, kind]))
            const keys = [...lastKinds.keys()]
            expect(await run(cache.mget(keys))).toEqual(keys.map((key) => values.get(key)))
            if (stored.length === plan.length) expect(end).toBeInstanceOf(Map)
            else
              expect(end).toMatchObject({
                code: plan.some(({ kind }) => kind === 'unstorable') ? CODES.unstorable : CODES.conditional,
                operation: 'mset',
                done: stored.length,
                outcome: stored.length > 0 ? 'unknown' : 'none',
              })
            const results = end instanceof CacheError ? end.results : end
            expect(results?.size).toBe(keys.length)
            for (const [key, kind] of lastKinds)
              expect(results?.get(key)).toMatchObject(
                kind === 'valid'
                  ? { sequence: expect.any(Number) }
                  : { code: CODES[kind], key, outcome: 'none' },
              )
          },
        ),
        { numRuns: 60 },
      )
    },
  )

  it('rejects with the unknown outcome of one entry, even if an earlier entry was invalid', async () => {
    const { cache, failure, cluster } = await openBench()
    for (const node of cluster.nodes) node.behave = () => 'hold'
    expect(await failure(cache.mset({ invalid: () => {}, held: 1 }))).toMatchObject({
      code: 'OUTCOME_UNKNOWN',
      key: 'held',
      done: 0,
      outcome: 'unknown',
    })
  })

  it('reports the entries that it stored before its iterator threw', async () => {
    const { cache, run, failure } = await open()
    function* entries(): Iterable<Entry> {
      for (let i = 0; i < 1100; i++) yield [`k${i}`, i]
      throw new Error('no more')
    }
    const error = await failure(cache.mset(entries()))
    expect(error).toMatchObject({ done: (await run(cache.keys())).length, outcome: 'unknown' })
  })
})
