/**
 * Tests how a store reacts when other tools alter its tables. Each change must either do no harm, or cause an error
 * that says how to fix the problem.
 */

import { describe, expect, it } from 'vitest'
import type { PostgresStore } from '../../src/integrations/postgres.ts'
import { configurationError, never } from '../contract/data-store.contract.ts'
import { postgresInstalled } from '../harness/databases/postgres-server.ts'
import { type Row, sharePostgres } from '../support/databases/shared-postgres.ts'

const PORT = 21454

let sequence = 0n
const put = (store: PostgresStore<Row>, n: number | undefined, generation = 1, key = '1'): Promise<void> => {
  const stamp = (BigInt(generation) << 80n) | ++sequence
  return store.write([{ key, value: n === undefined ? undefined : { n }, stamp }], never)
}
const get = async (store: PostgresStore<Row>, key = '1') => (await store.load([key], never)).get(key)

describe.skipIf(!postgresInstalled)('with PostgreSQL', () => {
  const { sql, column, store, appUrl } = sharePostgres(PORT)
  let tableCount = 0

  /**
   * Creates a table and opens a store on it as the role `app`. The store gets generation 3. A generation is a number
   * from a counter in the database, and forms the high bits of the version numbers that order writes.
   *
   * In SQL that is passed to `run`, $T is the data table, $S is the table of row versions, and $G is the table of
   * generations.
   */
  const create = async (key: string | undefined) => {
    const table = `rows_${++tableCount}`
    const names = { $T: table, $S: key ? `${table}_cache_stamps` : table, $G: `${table}_cache_generations` }
    const run = (text: string) =>
      sql(Object.entries(names).reduce((all, [mark, name]) => all.replaceAll(mark, name), text))
    if (key !== undefined) await run('create table $T (id integer primary key, n integer)')
    const owner = store(table, { key })
    for (const earlier of ['a', 'b']) await owner.generation(earlier, never)
    await run('grant all on $T, $S, $G to app')
    const open = () => store(table, { key, url: appUrl })
    const opened = open()
    await put(opened, 0, await opened.generation('c', never))
    return { table, run, open, opened }
  }

  describe.each([
    ['an existing table', 'id'],
    ['a table of keys and values', undefined],
  ])('a store on %s', (_, key) => {
    it.each([
      ['its stamp and generation tables are dropped', 'drop table $S, $G'],
      ['its generation table is dropped', 'drop table $G'],
      ['a database failover loses a row of the generation table', 'delete from $G where generation = 3'],
    ])('loses no write from any process when %s', async (_, harm) => {
      const { run, open, opened } = await create(key)
      await run(harm)
      await put(opened, 1, 3)
      const later = open()
      expect(await later.generation('d', never)).toBe(4)
      await put(later, 2, 4)
      expect(await get(opened)).toEqual({ n: 2 })
    })

    it('refuses a write whose version was issued before the version counter was reset', async () => {
      const { run, open, opened } = await create(key)
      await run('drop table $S, $G')
      const later = open()
      const generation = await later.generation('c', never)
      await expect(put(opened, 1, 3)).rejects.toMatchObject(
        configurationError(/lost the generation 3.*restart/),
      )
      await put(later, 2, generation)
      expect(await get(opened)).toEqual({ n: 2 })
    })

    it.each([
      ['alter stamp type float8', 'alter stamp type numeric(39)', /"stamp" of the type numeric\(39\)/],
      ['alter stamp type numeric(10) using 0', 'alter stamp type numeric(65, 30)', /"stamp" of the type/],
      ['drop constraint $S_pkey', 'add primary key (key)', /needs the primary key "key"/],
    ])(
      'fails with a configuration error after its table of row versions is altered with "%s"',
      async (harm, repair, text) => {
        const { run, opened } = await create(key)
        await run(`alter table $S ${harm}`)
        await expect(put(opened, 1, 3)).rejects.toMatchObject(configurationError(text))
        await run(`alter table $S ${repair}; update $S set stamp = 0`)
        await put(opened, 2, 3)
        expect(await get(opened)).toEqual({ n: 2 })
      },
    )

    it('reports that its table was renamed, and does not create the table again', async () => {
      const { run, opened } = await create(key)
      await run('alter table $T rename to $T_away')
      const renamed = configurationError(/renamed to public.rows_\d+_away/)
      await expect(get(opened)).rejects.toMatchObject(renamed)
      await expect(put(opened, 1, 3)).rejects.toMatchObject(renamed)
      await run('alter table $T_away rename to $T')
      expect(await get(opened)).toEqual({ n: 0 })
    })

    it('keeps working after a migration has swapped its table for a new table', async () => {
      const { run, opened } = await create(key)
      await run(
        `alter table $T rename to $T_old; create table $T (like $T_old including all); grant all on $T to app`,
      )
      await put(opened, 1, 3)
      expect(await get(opened)).toEqual({ n: 1 })
    })

    it('reports an error if row security hides all rows from its database role', async () => {
      const { run, opened } = await create(key)
      await run(
        'alter table $T enable row level security; create policy other on $T to pg_monitor using (true)',
      )
      const hidden = configurationError(/row security hides all rows.*role app/)
      await expect(get(opened)).rejects.toMatchObject(hidden)
      for (const n of [1, undefined]) await expect(put(opened, n, 3)).rejects.toMatchObject(hidden)
      await run('create policy own on $T to app using (true)')
      expect([await get(opened), await get(opened, '2')]).toEqual([{ n: 0 }, undefined])
      await put(opened, undefined, 3)
      expect(await get(opened)).toBeUndefined()
    })

    it.each(['$S', '$G'])(
      'reports a configuration error if row security is enabled on its bookkeeping table %s',
      async (side) => {
        const { run, opened } = await create(key)
        await run(`alter table ${side} enable row level security`)
        await expect(put(opened, 1, 3)).rejects.toMatchObject(configurationError(/row security hides/))
      },
    )

    it('refuses a write or delete that a row security policy forbids', async () => {
      const { run, opened } = await create(key)
      await run(`alter table $T enable row level security; create policy r on $T for select using (true);
        create policy i on $T for insert with check (true)`)
      for (const n of [1, undefined])
        await expect(put(opened, n, 3)).rejects.toMatchObject({
          name: 'StoreRefusal',
          message: expect.stringMatching(/row "1".*row.*security/),
        })
      await put(opened, undefined, 3, '2')
      expect(await get(opened)).toEqual({ n: 0 })
    })

    it('names the privileges that its role lacks, and does not need to own the tables', async () => {
      const { run, open, opened } = await create(key)
      await run('revoke all on $S, $G from app')
      const denied = configurationError(/permission denied for table rows_\d+.*grant/)
      await expect(put(opened, 1, 3)).rejects.toMatchObject(denied)
      await expect(open().generation('c', never)).rejects.toMatchObject(denied)
      await run('grant select, insert, update, delete on $S, $G to app')
      await put(opened, 2, await open().generation('c', never))
      expect(await get(opened)).toEqual({ n: 2 })
    })
  })

  it('a trigger that raises a read-only error for one row fails only that row, and not the whole table', async () => {
    const { table, run, opened } = await create('id')
    await run(`create function $T() returns trigger language plpgsql as $$ begin raise 'archived' using errcode = '25006'; end $$;
      create trigger archived before update on $T for each row execute function $T()`)
    await expect(put(opened, 1, 3)).rejects.toMatchObject({ of: ['1'] })
    expect(await column(`select n from ${table}`)).toEqual([0])
  })
})
