/**
 * Tests that a row which PostgreSQL rejects does not block other rows, and is stored automatically once the cause is
 * gone.
 */

import { describe, expect, it } from 'vitest'
import { resultsOfMset } from '../../src/client/operations/mset-results.ts'
import { postgresInstalled } from '../harness/databases/postgres-server.ts'
import { cacheWith, sharePostgres } from '../support/databases/shared-postgres.ts'

const PORT = 21426
const BY_TIMER = { flushInterval: 50, storeTimeout: '1m' } as const
/**
 * Timing options for tests that call `flush` explicitly. If a write's error looks like a database outage, the write is
 * retried for 12 s. The rest of the 20 s `storeTimeout` is a margin for a stalled machine.
 */
const BY_CALL = { flushInterval: '1h', storeTimeout: '20s' } as const

const trigger = (body: string, kind = 'trigger guard before insert on $T'): string => `
  create function $T() returns trigger language plpgsql as $$ declare x int; begin
    if new.n < 0 then ${body}; end if; return new; end $$;
  create ${kind} for each row execute function $T()`

/**
 * SQL statements that make the table reject rows with a negative `n`. Each key is a substring of the resulting error
 * message.
 */
const GUARDS = {
  'check constraint': 'alter table $T add check (n >= 0)',
  'own code': trigger(`raise 'own code' using errcode = 'AP001'`),
  'code of a privilege': trigger(`raise 'code of a privilege' using errcode = '42501'`),
  'code of an outage': trigger(`raise 'code of an outage' using errcode = '08006'`),
  'no rows': trigger('select 1 into strict x where false'),
  'assertion failed': trigger('assert false'),
  'at commit': trigger(`raise 'at commit'`, 'constraint trigger guard after insert on $T initially deferred'),
  'row-level security':
    'alter table $T enable row level security; create policy p on $T using (true) with check (n >= 0)',
}

describe.skipIf(!postgresInstalled)('with PostgreSQL', () => {
  const { sql, column, store, appUrl } = sharePostgres(PORT)
  let tableCount = 0
  const create = async (more = '') => {
    const table = `rows_${++tableCount}`
    await sql(
      `create table $T (id integer primary key, n integer); grant all on $T to app; ${more}`.replaceAll(
        '$T',
        table,
      ),
    )
    return {
      table,
      store: store(table, { url: appUrl }),
      values: () => column(`select n from ${table} order by id`),
    }
  }

  describe.each(['through', 'behind'] as const)('in a write-%s region', (mode) => {
    it.each(Object.entries(GUARDS))(
      'one row fails with "%s", and the other rows are stored',
      async (reason, guard) => {
        const { store, values } = await create(guard)
        await using cache = await cacheWith({ rows: mode })
        const rows = cache.region('rows', { store, ...BY_CALL })
        const outcomes = await resultsOfMset(
          rows.mset(Array.from({ length: 20 }, (_, i) => [`${i}`, { n: i === 7 ? -1 : 1 }] as const)),
        )
        const error =
          mode === 'through' ? outcomes.get('7') : await rows.flush().catch((thrown: unknown) => thrown)
        expect(error).toMatchObject({ key: '7', message: expect.stringContaining(reason) })
        expect(await values()).toHaveLength(19)
        await rows.set('7', { n: 1 })
        await rows.flush()
        expect(await values()).toHaveLength(20)
      },
    )

    it('rows whose key is GENERATED ALWAYS can be updated through the cache, but not inserted', async () => {
      const { table, store, values } = await create(`alter table $T alter id add generated always as identity,
        add number integer generated always as identity; insert into $T (n) values (1)`)
      await using cache = await cacheWith({ rows: mode })
      const rows = cache.region('rows', { store, ...BY_CALL })
      await rows.set('1', { ...(await rows.get('1')), n: 2 })
      await expect(rows.set('2', { n: 7 })).rejects.toMatchObject({ code: 'INVALID_ARGUMENT' })
      await rows.flush()
      await sql(`insert into ${table} (n) values (3)`)
      await rows.set('2', { n: 4 })
      await rows.flush()
      expect(await values()).toEqual([2, 4])
    })
  })

  it.each([
    ['a privilege', 'revoke update on $T from app', 'grant update on $T to app'],
    ['the table', 'alter table $T rename to $T_away', 'alter table $T_away rename to $T'],
    ['the key column', 'alter table $T rename id to away', 'alter table $T rename away to id'],
  ])(
    'a write-through fails without effect while %s is missing, and succeeds once that is fixed',
    async (_, harm, repair) => {
      const { table, store, values } = await create()
      await using cache = await cacheWith({ rows: 'through' })
      const rows = cache.region('rows', { store, ...BY_CALL, storeTimeout: '1h' })
      await rows.set('1', { n: 1 })
      await sql(harm.replaceAll('$T', table))
      for (const n of [2, 3])
        await expect(rows.set('1', { n })).rejects.toMatchObject({ code: 'CONFIGURATION', outcome: 'none' })
      await sql(repair.replaceAll('$T', table))
      expect(await rows.get('1')).toEqual({ n: 1 })
      await rows.set('1', { n: 4 })
      expect(await values()).toEqual([4])
    },
  )

  it.each(['insert', 'update', 'delete'])(
    'write-behinds stay pending until the privilege %s is granted',
    async (privilege) => {
      const { table, store, values } = await create(
        `insert into $T values (1, 0), (2, 0); revoke ${privilege} on $T from app`,
      )
      await using cache = await cacheWith({ rows: 'behind' })
      const rows = cache.region('rows', { store, ...BY_TIMER })
      await Promise.all([rows.set('1', { n: 1 }), rows.delete('2'), rows.set('3', { n: 3 })])
      await expect(rows.flush()).rejects.toMatchObject({
        code: 'CONFIGURATION',
        message: expect.stringContaining('grant'),
      })
      await sql(`grant ${privilege} on ${table} to app`)
      await expect.poll(values).toEqual([1, 3])
    },
  )

  describe('when a child row violates its foreign key because the parent row is not flushed yet', () => {
    const writeParentAndChild = async (parentTiming: object, childTiming: object) => {
      const parent = await create()
      const child = await create(`alter table $T add foreign key (n) references ${parent.table}`)
      const cache = await cacheWith({ children: 'behind', parents: 'behind' })
      const children = cache.region('children', { store: child.store, ...childTiming })
      const parents = cache.region('parents', { store: parent.store, ...parentTiming })
      await parents.set('1', { n: 0 })
      await children.set('1', { n: 1 })
      return { cache, parents, children, values: child.values }
    }

    it('a later periodic flush stores the child row', async () => {
      const { cache, parents, values } = await writeParentAndChild(BY_CALL, BY_TIMER)
      await using _ = cache
      await new Promise((resolve) => cache.on('storeError', resolve))
      await parents.flush()
      await expect.poll(values).toEqual([1])
    })

    it('the next explicit flush stores the child row', async () => {
      const { cache, parents, children, values } = await writeParentAndChild(BY_CALL, BY_CALL)
      await using _ = cache
      await expect(children.flush()).rejects.toThrow(/row "1".*foreign key/)
      await parents.flush()
      await children.flush()
      expect(await values()).toEqual([1])
    })

    it('closing the cache stores the child row', async () => {
      const { cache, children, values } = await writeParentAndChild(BY_CALL, BY_CALL)
      await expect(children.flush()).rejects.toThrow(/foreign key/)
      await cache.close()
      expect(await values()).toEqual([1])
    })

    it('a single flush stores both rows if they are in the same table', async () => {
      const { store, values } = await create('alter table $T add foreign key (n) references $T')
      await using cache = await cacheWith({ rows: 'behind' })
      const rows = cache.region('rows', { store, ...BY_CALL, batchSize: 2 })
      for (let id = 0; id < 12; id++) await rows.set(`${id}`, { n: id === 0 ? null : 0 })
      await rows.flush()
      expect(await values()).toHaveLength(12)
    })
  })
})
