/**
 * Tests that each cache key either identifies exactly one row of a table, or is refused before its write is
 * acknowledged.
 */

import { describe, expect, it } from 'vitest'
import type { PostgresStoreOptions } from '../../src/integrations/postgres.ts'
import { postgresInstalled } from '../harness/databases/postgres-server.ts'
import { cacheWith, sharePostgres } from '../support/databases/shared-postgres.ts'

const PORT = 21427
const UUID = '3f2a9c1e-0b7d-4e55-8a10-abcdef012345'

interface Case {
  readonly name: string
  /** The SQL that creates the table, which must have a column `n`. `$T` is replaced by the table's name. */
  readonly table: string
  readonly options?: Partial<PostgresStoreOptions>
  /** Different spellings of the same key. */
  readonly keys: readonly string[]
  /** An SQL condition that matches the key's row. */
  readonly where: string
  readonly refused: readonly string[]
}

const keyed = (type: string): string => `create table $T (id ${type} primary key, n integer)`
const PAIRED = 'create table $T (tenant integer, id text, n integer, primary key (tenant, id))'

const CASES: readonly Case[] = [
  {
    name: 'two columns',
    table: PAIRED,
    options: { key: ['tenant', 'id'] },
    keys: ['1:a:b'],
    where: `tenant = 1 and id = 'a:b'`,
    refused: ['1', 'x:a', '01:a', '1:\0'],
  },
  {
    name: 'a pattern',
    table: PAIRED,
    options: { key: ['tenant', 'id'], keyPattern: 'user.{id}@{tenant}' },
    keys: ['user.a@1'],
    where: `tenant = 1 and id = 'a'`,
    refused: ['a@1', 'user-a@1', 'user.a@'],
  },
  {
    name: 'uuid',
    table: keyed('uuid'),
    keys: [UUID.toUpperCase(), UUID, UUID.replaceAll('-', '')],
    where: `id = '${UUID}'`,
    refused: ['x'],
  },
  {
    name: 'citext',
    table: `create extension if not exists citext; ${keyed('citext')}`,
    keys: ['Ada', 'ADA'],
    where: `id = 'ada'`,
    refused: ['\0'],
  },
  { name: 'char', table: keyed('char(3)'), keys: ['DE ', 'DE'], where: `id = 'DE'`, refused: ['DEUT'] },
  {
    name: 'date',
    table: keyed('date'),
    keys: ['2026-01-31'],
    where: `id = '2026-01-31'`,
    refused: ['2026-02-30', '2026-1-31', 'today'],
  },
  {
    name: 'an enum',
    table: `create type $T_mood as enum ('sad', 'glad'); ${keyed('$T_mood')}`,
    keys: ['glad'],
    where: `id = 'glad'`,
    refused: ['GLAD'],
  },
  {
    name: 'a partitioned table',
    table: `${keyed('integer')} partition by range (id); create table $T_low partition of $T for values from (0) to (10); create table $T_rest partition of $T default`,
    keys: ['11'],
    where: 'id = 11',
    refused: ['2147483648'],
  },
]

describe.skipIf(!postgresInstalled)('keys in PostgreSQL', () => {
  const { sql, column, store } = sharePostgres(PORT)
  let tableCount = 0
  const create = async (text: string): Promise<string> => {
    const table = `rows_${++tableCount}`
    await sql(text.replaceAll('$T', table))
    return table
  }

  describe.each(['through', 'behind'] as const)('with write-%s', (mode) => {
    it.each(CASES)(
      'a key either identifies exactly one row or is refused at once (case: $name)',
      async ({ table: text, options, keys, where, refused }) => {
        const table = await create(text)
        await using cache = await cacheWith({ rows: mode })
        const rows = cache.region('rows', { store: store(table, options), storeTimeout: '1m' })
        for (const key of refused) {
          await expect(rows.set(key, { n: 0 })).rejects.toMatchObject({ code: 'INVALID_ARGUMENT' })
          await expect(rows.delete(key)).rejects.toMatchObject({ code: 'INVALID_ARGUMENT' })
          expect(await rows.get(key)).toBeUndefined()
        }
        for (const [n, key] of [...keys, ...keys].entries()) {
          await rows.set(key, { n })
          expect(await rows.mget(keys)).toEqual(keys.map(() => ({ n })))
          await rows.flush()
          expect(await column(`select n from ${table} where ${where}`)).toEqual([n])
        }
        await sql(`update ${table} set n = 9`)
        await rows.evict(keys[0] ?? '')
        expect(await rows.mget(keys)).toEqual(keys.map(() => ({ n: 9 })))
        await rows.delete(keys[0] ?? '')
        await rows.flush()
        expect(await sql(`select from ${table}`)).toEqual([])
      },
    )

    it('an enum label works as a key even if it was added after the store was opened', async () => {
      const table = await create(`create type $T_mood as enum ('sad'); ${keyed('$T_mood')}`)
      await using cache = await cacheWith({ rows: mode })
      const rows = cache.region('rows', { store: store(table), storeTimeout: '1m' })
      await rows.set('sad', { n: 1 })
      await sql(`alter type ${table}_mood add value 'glad'`)
      await sql(`alter type ${table}_mood add value 'wild'`)
      await sql(`insert into ${table} values ('wild', 3)`)
      expect(await rows.get('wild')).toEqual({ n: 3 })
      await rows.set('glad', { n: 2 })
      await rows.flush()
      expect(await column(`select n from ${table} order by id`)).toEqual([1, 2, 3])
    })

    it('a write is refused and changes no row if the key column is not unique', async () => {
      const table = await create(`${PAIRED}; insert into $T values (1, 'a', 0), (2, 'a', 0)`)
      const cache = await cacheWith({ rows: mode })
      const rows = cache.region('rows', { store: store(table), storeTimeout: '1m' })
      await expect(rows.get('a')).rejects.toThrow(/unique/)
      await expect(rows.set('a', { n: 1 }).then(() => rows.flush())).rejects.toThrow(/unique/)
      expect(await column(`select n from ${table}`)).toEqual([0, 0])
      await cache.close().catch(() => {})
    })
  })
})
