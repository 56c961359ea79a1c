/** Tests that no way of reading returns a pending write of some columns as if it were the whole row. */

import { describe, expect, it } from 'vitest'
import { z } from 'zod'
import type { Cache } from '../../../../src/client/cache.ts'
import { ADA, openTable } from './stored-table.ts'

const PARTS = [{ name: 'Eve' }, { city: 'Rome' }]
const FALLBACK = { name: 'Guest' }
const FORMATS = {
  plain: {},
  schema: {
    schema: z.object({
      name: z.string().default(''),
      city: z.string().default(''),
      role: z.string().default(''),
    }),
  },
  migration: { version: 'v1', migrate: { v0: (row: unknown) => row } },
} as const
const READS: Readonly<Record<string, (users: Cache) => Promise<unknown>>> = {
  get: (users) => users.get('a'),
  'get from the primary': (users) => users.get('a', { read: 'primary' }),
  getEntry: async (users) => (await users.getEntry('a'))?.value,
  mget: async (users) => (await users.mget(['a']))[0],
  getOrSet: (users) => users.getOrSet('a', () => ADA),
  'getOrSet with a fallback': (users) => users.getOrSet<unknown>('a', () => ADA, { fallback: FALLBACK }),
  getOrSetMany: async (users) => (await users.getOrSetMany(['a'], () => [ADA]))[0],
  wrap: (users) => users.wrap(() => ADA, { key: () => 'a', ttl: '1m' })(),
  'a failed condition': async (users) => {
    const result = await users.set('a', ADA, { when: { version: { partitionEpoch: 0, sequence: 0 } } })
    return result.ok ? 'stored' : result.current?.value
  },
}

describe.for(['is up', 'has gone down', 'was never reached'] as const)('if the database %s', (state) => {
  it.for(Object.entries(FORMATS))(
    'a partial write is read as a whole row or not at all (%s)',
    async ([, format]) => {
      const { users, table, connect, run } = await openTable('behind', { options: { flushInterval: '1h' } })
      const cache = await connect()
      cache.on('storeError', () => {})
      cache.on('loaderError', () => {})
      const store = {
        table: table.newSource(),
        load: table.load.bind(table),
        write: table.write.bind(table),
        generation: table.generation.bind(table),
      }
      if (state !== 'was never reached') await store.table.describe(new AbortController().signal)
      await run(users.get('a'))
      table.isDown = state !== 'is up'
      const reader = cache.region<unknown>('users', { ...format, store, flushInterval: '1h' })
      let row = ADA
      for (const part of PARTS) {
        await run(users.set('a', part))
        row = { ...row, ...part }
        for (const [name, read] of Object.entries(READS)) {
          const outcome = await run(read(reader).catch(({ code }) => code))
          const failure = name.includes('fallback') ? FALLBACK : 'STORAGE_FAILED'
          expect(outcome, name).toEqual(state === 'is up' ? row : failure)
        }
      }
    },
  )
})
