/**
 * Tests the invalidator in a database that other clusters, roles and tools also use. Each test gets its own database.
 */

import { readFileSync } from 'node:fs'
import pg from 'pg'
import { beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest'
import { connect } from '../../src/index.ts'
import {
  type InvalidationTrigger,
  invalidatorSql,
  type PostgresInvalidatorOptions,
  type PostgresPool,
  postgresInvalidator,
} from '../../src/integrations/postgres.ts'
import { postgresInstalled, postgresUrl } from '../harness/databases/postgres-server.ts'
import { sharePostgres } from '../support/databases/shared-postgres.ts'
import { PATIENT, until } from '../support/runner/patience.ts'

const PORT = 21434
const FLUSH = { timeout: '100s' }
const TAG = 'product:1'
const PRODUCTS = { table: 'products', region: 'pages', tags: ['product:{id}'] }
const create = (table: string): string =>
  `create table ${table} (id integer, cents integer); insert into ${table} values (1, 0);`
const raise = (table = 'products'): string => `update ${table} set cents = cents + 1`
const migration = (more: Partial<InvalidationTrigger> = {}, schema?: string) =>
  invalidatorSql({ schema, triggers: [{ ...PRODUCTS, ...more }] })

describe.skipIf(!postgresInstalled)('PostgreSQL invalidation in a shared database', () => {
  const server = sharePostgres(PORT)
  let databases = 0
  beforeAll(async () => {
    for (const role of ['billing', 'carrier']) await server.sql(`create user ${role} password 'p'`)
  })

  /** Creates a database with the table `products`, and returns helpers for using it. */
  async function database() {
    const name = `shared${++databases}`
    await server.sql(`create database ${name}`)
    const urlOf = (role?: string): string => {
      const url = Object.assign(new URL(postgresUrl(PORT)), { pathname: name })
      return String(role === undefined ? url : Object.assign(url, { username: role, password: 'p' }))
    }
    const poolOf = (config: pg.PoolConfig = {}): pg.Pool => {
      const pool = new pg.Pool({ connectionString: urlOf(), ...config }).on('error', () => {})
      onTestFinished(() => pool.end())
      return pool
    }
    const pool = poolOf()
    const sql = (text: string) => pool.query(text)
    const column = async (text: string) =>
      (await pool.query({ text, rowMode: 'array' })).rows.map(([first]) => first)
    await sql(`grant all on schema public to public; ${create('products')}`)

    async function open(options: PostgresInvalidatorOptions = {}) {
      const cache = await connect({ ...PATIENT, region: 'pages', embedded: { regions: [{ name: 'pages' }] } })
      onTestFinished(() => cache.close())
      const errors: string[] = []
      const invalidator = await postgresInvalidator(cache, {
        url: options.pool === undefined ? urlOf() : undefined,
        onError: ({ message }) => errors.push(message),
        ...options,
      })
      onTestFinished(() => invalidator.close())
      const follows = async (change = raise()): Promise<boolean> => {
        await invalidator.flush(FLUSH)
        await cache.set('page', 1, { tags: [TAG] })
        await sql(change)
        await invalidator.flush(FLUSH)
        return !(await cache.has('page'))
      }
      return { cache, invalidator, errors, follows }
    }
    return {
      urlOf,
      poolOf,
      sql,
      column,
      open,
      as: (role: string, text: string) => sql(`set local role ${role}; ${text}`),
      /** Returns the number of triggers and the number of ringcache's trigger functions. */
      objects: () =>
        column(`select count(*)::integer from pg_trigger union all
          select count(*)::integer from pg_proc where proname like 'ringcache%' and prorettype = 'trigger'::regtype`),
    }
  }

  /** Wraps a pool so that it calls and awaits `seen` before each SQL statement. */
  function observedPool(pool: pg.Pool, seen: (text: string) => unknown): PostgresPool {
    return {
      async connect() {
        const client = await pool.connect()
        return {
          query: async (config) => {
            await seen(config.text)
            return client.query(config)
          },
          release: (destroy) => client.release(destroy),
          on: (event, listener) => client.on(event, listener),
          off: (event, listener) => client.off(event, listener),
        }
      },
    }
  }

  describe('a migration', () => {
    it('leaves alone the triggers that belong to other outbox tables or cache regions', async () => {
      const { sql, open, objects } = await database()
      await sql('create schema green')
      await sql(migration().up + migration({}, 'green').up + migration({ region: 'other' }).up)
      const [blue, green] = [await open(), await open({ schema: 'green' })]
      expect([await blue.follows(), await green.follows(), await objects()]).toEqual([true, true, [6, 3]])
      await sql(migration({}, 'green').down + migration({ region: 'other' }).down)
      expect([await blue.follows(), await green.follows(), await objects()]).toEqual([true, false, [2, 1]])
    })

    it('finds its existing triggers after the table was renamed, even if a new table has the old name', async () => {
      const { sql, open, objects } = await database()
      await sql(migration().up + migration({ table: 'public.products' }).up + migration().up)
      expect(await objects()).toEqual([2, 1])
      const { follows } = await open()
      await sql(`alter table products rename to articles; create table products (code text);
        ${migration({ tags: ['code:{code}'] }).up}`)
      expect(await follows(raise('articles'))).toBe(true)
      await sql(`${migration().down} alter table articles rename id to number;
        ${migration({ table: 'articles', tags: ['product:{number}'] }).up}`)
      expect([await follows(raise('articles')), await objects()]).toEqual([true, [2, 1]])
      await sql(`drop table articles; ${migration({ table: 'articles' }).down}`)
      expect(await objects()).toEqual([0, 0])
    })

    it('distinguishes tables of the same name by the search_path, and leaves the search_path unchanged', async () => {
      const { sql, open, column } = await database()
      for (const tenant of ['a', 'b'])
        await sql(`create schema ${tenant}; set local search_path = ${tenant}; ${migration().down}
          ${create('products')} ${migration().up} create table later ()`)
      await sql(`set local search_path = a; ${migration().down}`)
      const { follows } = await open()
      expect([await follows(raise('a.products')), await follows(raise('b.products'))]).toEqual([false, true])
      expect(await column(`select schemaname from pg_tables where tablename = 'later' order by 1`)).toEqual([
        'a',
        'b',
      ])
    })

    it('can be applied to a table partition without changing the triggers that the partition inherits', async () => {
      const { sql, open } = await database()
      await sql(`create table orders (id integer, cents integer) partition by list (id);
        alter table orders attach partition products default; ${migration({ table: 'orders' }).up} ${migration().up}`)
      const { follows, invalidator } = await open({ triggers: [PRODUCTS, { ...PRODUCTS, table: 'orders' }] })
      await invalidator.check()
      await sql(migration().down)
      expect(await follows()).toBe(true)
    })

    it("preserves the trigger function's owner and the ENABLE ALWAYS setting when it runs again", async () => {
      const { sql, as, open, column } = await database()
      await sql('alter table products owner to app')
      await as('app', migration().up)
      for (const name of await column('select tgname from pg_trigger'))
        await sql(`alter table products enable always trigger ${name}`)
      await sql(migration().up)
      const { follows } = await open()
      expect(await follows(`set local session_replication_role = replica; ${raise()}`)).toBe(true)
      expect(
        await column('select proowner::regrole from pg_proc, pg_trigger where pg_proc.oid = tgfoid'),
      ).toEqual(['app', 'app'])
    })

    it('creates working triggers even if schema and table names contain special characters', async () => {
      const { sql, open, poolOf } = await database()
      const [schema, table] = [`o'$$ %s \\ "x`, `T'$$ %I \\ $1`]
      const triggers = [{ ...PRODUCTS, table }]
      await sql(`${create(`"${table}"`)} ${invalidatorSql({ schema, triggers }).up}`)
      const pool = poolOf({ options: '-c standard_conforming_strings=off' })
      const { follows, invalidator } = await open({ pool, schema, triggers })
      await invalidator.check()
      const refused = `select ${pg.escapeIdentifier(schema)}.ringcache_invalidate('it''s \\', array['a'])`
      expect(await follows(`${refused}; ${raise(`"${table}"`)}`)).toBe(true)
    })

    it('creates its schema, even when several migrations run concurrently', async () => {
      const { sql, open, objects } = await database()
      await Promise.all([1, 2, 3, 4].map(() => sql(migration({}, 'ringcache_outbox').up)))
      const { follows } = await open({ schema: 'ringcache_outbox' })
      expect([await follows(), await objects()]).toEqual([true, [2, 1]])
    })

    it('fails if the role that runs it may not insert into the existing outbox table', async () => {
      const { sql, as, open, urlOf } = await database()
      const { follows } = await open({ url: urlOf('carrier') })
      await as('billing', create('invoices'))
      const { up } = migration({ table: 'invoices' })
      await expect(as('billing', up)).rejects.toThrow(/would fail: grant insert on .* to billing/)
      await sql('grant insert on ringcache_invalidations to billing')
      await as('billing', up)
      expect(await follows(raise('invoices'))).toBe(true)
    })
  })

  describe('a dropped outbox table', () => {
    const LOST = expect.stringContaining('invalidations may be lost')

    it.each(['table ringcache_invalidations', 'function ringcache_invalidate'])(
      'the invalidator repairs the outbox after `drop %s`, and reports that invalidations may be lost',
      async (what) => {
        const { sql, as, open, urlOf } = await database()
        await sql('alter table products owner to app')
        await as('app', `${migration().up} grant all on ringcache_invalidations to carrier`)
        const { follows, errors } = await open({ url: urlOf('carrier') })
        await sql(`drop ${what}`)
        await until(() => errors.length > 0)
        expect([await follows(), errors]).toEqual([true, [LOST]])
      },
    )

    it('the invalidator recreates a dropped schema and its outbox, but not the triggers', async () => {
      const { sql, open, objects } = await database()
      await sql(`create schema own; ${migration({}, 'own').up}`)
      const { follows, errors, invalidator } = await open({ schema: 'own', triggers: [PRODUCTS] })
      await sql('drop schema own cascade')
      expect(await follows(`select own.ringcache_invalidate('pages', array['${TAG}'])`)).toBe(true)
      expect([await objects(), errors]).toEqual([[0, 0], [LOST]])
      await expect(invalidator.check()).rejects.toThrow('are missing')
    })

    it('the invalidator reports the drop even if it happened before startup or the table was already recreated', async () => {
      const warn = vi.spyOn(process, 'emitWarning').mockImplementation(() => {})
      onTestFinished(() => warn.mockRestore())
      const { sql, open } = await database()
      await sql(`${migration().up} drop table ringcache_invalidations`)
      const first = await open()
      await first.invalidator.close()
      await expect.poll(() => first.errors).toEqual([LOST])
      const { follows } = await open({ onError: undefined })
      await follows(`select ringcache_invalidate('pages', array[''])`)
      await sql(`drop table ringcache_invalidations; ${invalidatorSql().up}`)
      await expect
        .poll(() => warn.mock.calls.map(([message]) => message))
        .toEqual([expect.stringContaining('is left out'), LOST])
    })

    it('the invalidator reports repair instructions if its role may not recreate the table', async () => {
      const { sql, open, urlOf } = await database()
      await sql(`${migration().up} grant all on ringcache_invalidations to carrier;
        revoke create on schema public from public`)
      const { invalidator, errors } = await open({ url: urlOf('carrier') })
      await sql('drop table ringcache_invalidations')
      await expect(invalidator.flush(FLUSH)).rejects.toThrow(/may be lost.*run the SQL.*permission denied/)
      await expect.poll(() => errors).toContainEqual(LOST)
    })
  })

  describe('unusual session defaults', () => {
    it('the invalidator causes no serialization failures if sessions default to SERIALIZABLE', async () => {
      const { sql, open, poolOf } = await database()
      await sql(`${migration().up} ${create('rates')}`)
      const pool = poolOf({ options: '-c default_transaction_isolation=serializable' })
      const { invalidator } = await open({ pool })
      const session = await pool.connect()
      onTestFinished(() => session.release())
      await session.query('begin; select from rates')
      await pool.query(raise('rates'))
      await session.query(raise())
      await Promise.all([invalidator.flush(FLUSH), invalidator.stats()])
      await expect(session.query('commit')).resolves.toMatchObject({ command: 'COMMIT' })
    })

    it("the invalidator calls PostgreSQL's built-in functions even if the search_path shadows them", async () => {
      const { sql, open, poolOf } = await database()
      const trap = (signature: string, type: string): string =>
        `create function public.${signature} returns ${type} language plpgsql as $$ begin raise 'trapped'; end $$;`
      await sql(`${trap('array_remove(text[], text)', 'text[]')} ${trap('octet_length(text)', 'integer')}
        ${trap('format(text, name, regclass)', 'text')} ${migration().up} ${migration().up}`)
      const { follows } = await open({ pool: poolOf({ options: '-c search_path=public,pg_catalog' }) })
      expect(await follows(`select ringcache_invalidate('pages', array['${TAG}'])`)).toBe(true)
      expect(await follows()).toBe(true)
    })

    it("the invalidator ignores the timeouts of the application's sessions, and leaves them unchanged", async () => {
      const { sql, open, poolOf, column } = await database()
      const pool = poolOf({ max: 1, options: '-c lock_timeout=1 -c statement_timeout=1500' })
      const SHOW = `select current_setting(name) from unnest(array['search_path', 'lock_timeout', 'statement_timeout']) as name`
      const settings = async () => (await pool.query(SHOW)).rows
      const before = await settings()
      const { invalidator, errors } = await open({ pool })
      const locked = sql('do $$ begin lock ringcache_invalidations; perform pg_sleep(2.5); end $$')
      await until(
        async () => (await column(`select from pg_stat_activity where wait_event = 'PgSleep'`)).length > 0,
      )
      await Promise.all([invalidator.flush(FLUSH), locked])
      expect([errors, await settings()]).toEqual([[], before])
    })

    it('the invalidator refuses to start if its session is read-only', async () => {
      const { sql, open, poolOf, column } = await database()
      const pool = poolOf({ options: '-c default_transaction_read_only=on' })
      await expect(open({ pool })).rejects.toThrow(/read-only.*connect to the primary/)
      expect(await column(`select to_regclass('ringcache_invalidations')`)).toEqual([null])
      await sql(migration().up)
      await expect(open({ pool })).rejects.toMatchObject({ code: 'CONFIGURATION' })
    })
  })

  it('the invalidator never idles in a transaction, so pausing its process cannot block other transactions', async () => {
    const { sql, open, poolOf, column } = await database()
    await sql(migration().up)
    const waiting: unknown[] = []
    const seen = async (): Promise<unknown> =>
      waiting.push(
        ...(await column(`select query from pg_stat_activity
          where datname = current_database() and state = 'idle in transaction'`)),
      )
    const { invalidator, follows } = await open({
      pool: observedPool(poolOf({ max: 1 }), seen),
      triggers: [PRODUCTS],
    })
    expect(await follows(`select ringcache_invalidate('unknown', array['a']); ${raise()}`)).toBe(true)
    await Promise.all([invalidator.stats(), invalidator.check()])
    expect(waiting).toEqual([])
  })

  describe('after a failover', () => {
    it('the invalidator replaces a connection that has become read-only, even if the outbox looks empty', async () => {
      const [former, next] = [await database(), await database()]
      for (const { sql } of [former, next]) await sql(migration().up)
      const pool = former.poolOf({ max: 1 })
      const { cache, invalidator, errors } = await next.open({ pool })
      await cache.set('page', 1, { tags: [TAG] })
      await invalidator.flush(FLUSH)
      Object.assign(pool.options, { connectionString: next.urlOf() })
      await pool.query('set default_transaction_read_only = on')
      await next.sql(raise())
      await expect.poll(() => cache.has('page')).toBe(false)
      expect(errors[0]).toContain('read-only')
    })

    it('the invalidator does not delete a new outbox row that reuses the id of a processed row', async () => {
      const { sql, open, poolOf } = await database()
      const pool = poolOf()
      let atDeletion: (() => Promise<unknown>) | undefined
      const seen = (text: string) => (text.includes('skip locked') ? atDeletion?.() : undefined)
      const { cache, invalidator } = await open({ pool: observedPool(pool, seen) })
      await cache.set('page', 1, { tags: [TAG] })
      atDeletion = () => {
        atDeletion = undefined
        return sql(
          `truncate ringcache_invalidations restart identity; select ringcache_invalidate('pages', array['${TAG}'])`,
        )
      }
      await sql(`select ringcache_invalidate('pages', array['other'])`)
      await invalidator.flush(FLUSH)
      await invalidator.flush(FLUSH)
      expect(await cache.has('page')).toBe(false)
    })
  })

  it('the documented workarounds invalidate the cache after table changes that fire no trigger', async () => {
    const page = readFileSync(new URL('../../docs/reference/invalidator.md', import.meta.url), 'utf8')
    const [detach, clear] = page.slice(page.indexOf('### Changes that fire')).matchAll(/```sql(.*?)```/gs)
    const { sql, open } = await database()
    await sql(`create table orders (id integer, cents integer) partition by list (id); ${create('orders_2025')}
      alter table orders attach partition orders_2025 default; create table heir () inherits (products);
      ${migration({ table: 'orders', tags: ['order:{id}'] }, 'ringcache_outbox').up} ${migration({}, 'ringcache_outbox').up}`)
    const { cache, follows } = await open({ schema: 'ringcache_outbox' })
    await cache.set('order', 1, { tags: ['order:1'] })
    expect([await follows(String(detach?.[1])), await cache.has('order')]).toEqual([false, false])
    expect(await follows(String(clear?.[1]))).toBe(true)
    expect(await follows('insert into heir values (1, 0)')).toBe(false)
    await sql(migration({ table: 'heir' }, 'ringcache_outbox').up)
    expect(await follows(raise('heir'))).toBe(true)
  })

  it('the invalidator reports an error if row security hides the outbox rows from it', async () => {
    const { sql, open, urlOf, poolOf } = await database()
    await sql(`${migration().up} grant all on ringcache_invalidations to carrier`)
    const pool = poolOf({ connectionString: urlOf('carrier'), options: '-c row_security=off' })
    const { invalidator, errors, follows } = await open({ url: urlOf('carrier') })
    const HIDDEN = { code: 'CONFIGURATION', message: expect.stringContaining('row security may hide') }
    const policy = (name: string, rest: string) =>
      sql(`create policy ${name} on ringcache_invalidations ${rest}`)

    await sql('alter table ringcache_invalidations enable row level security')
    for (const call of [() => invalidator.flush(FLUSH), () => invalidator.stats(), () => invalidator.check()])
      await expect(call()).rejects.toMatchObject(HIDDEN)
    await expect(open({ pool })).rejects.toMatchObject(HIDDEN)
    await expect.poll(() => errors).toContainEqual(HIDDEN.message)
    await policy('of_another', 'to app using (true)')
    await policy('reading', 'for select using (true)')
    await policy('no_row', 'using (false)')
    await expect(invalidator.flush(FLUSH)).rejects.toMatchObject(HIDDEN)
    await policy('all_rows', 'to carrier using (true)')
    expect(await follows()).toBe(true)
    await (await open({ pool })).invalidator.flush(FLUSH)
    await invalidator.check()
    await policy('none_after_all', 'as restrictive using (false)')
    await expect(invalidator.flush(FLUSH)).rejects.toMatchObject(HIDDEN)
  })

  it.each([`using (current_user = 'carrier')`, `as restrictive using (region = 'pages')`])(
    'the row security policy %s causes one error report, but invalidations still work',
    async (rest) => {
      const { sql, open, urlOf } = await database()
      await sql(`${migration().up} grant all on ringcache_invalidations to carrier;
        alter table ringcache_invalidations enable row level security;
        create policy conditional on ringcache_invalidations ${rest}`)
      if (rest.includes('restrictive'))
        await sql('create policy base on ringcache_invalidations using (true)')
      const { invalidator, errors, follows } = await open({ url: urlOf('carrier') })
      expect(await follows()).toBe(true)
      await expect(invalidator.check()).rejects.toThrow('row security may hide')
      expect(errors).toEqual([expect.stringContaining('row security may hide')])
    },
  )

  it('check() names triggers that are missing, disabled, outdated or unable to write', async () => {
    const { sql, as, open, urlOf, column } = await database()
    const ORDERS = { ...PRODUCTS, table: 'hidden.orders' }
    const triggers = [PRODUCTS, ORDERS]
    const { invalidator } = await open({ url: urlOf('carrier'), triggers })
    const undescribed = (await open()).invalidator
    const faults = (of = invalidator) => of.check().then(() => 'none', String)
    expect(await faults()).toMatch(
      /of products for the region "pages" are missing \(run.*orders.* so is the table/,
    )

    await sql(`create schema hidden; create table hidden.orders (id integer) partition by list (id);
      create table part partition of hidden.orders default;
      ${invalidatorSql({ triggers }).up.replaceAll('\n', '\r\n  ')}`)
    expect([await faults(), await faults(undescribed)]).toEqual(['none', 'none'])

    await sql('alter table part disable trigger all')
    for (const one of [invalidator, undescribed])
      expect(await faults(one)).toMatch(/on public.part is disabled/)
    await sql(`${migration(ORDERS).up} ${migration({ columns: ['cents'] }).up}`)
    expect(await faults()).toMatch(/: the triggers of products for the region "pages" are outdated \([^;]*$/)
    await sql(`${migration().up} alter table products rename id to number`)
    expect(await faults()).toMatch(/outdated, because the table has no column id/)
    const [truncate] = await column(`select tgname from pg_trigger where tgname like '%products%truncate'`)
    await sql(`alter table products rename number to id; drop trigger ${truncate} on products`)
    expect(await faults()).toMatch(/products for the region "pages" are missing/)

    await sql(
      `${migration().down} alter table products owner to app; grant insert on ringcache_invalidations to app`,
    )
    await as('app', migration().up)
    await sql('revoke insert on ringcache_invalidations from app')
    expect(await faults()).toMatch(/on public.products cannot write \(grant insert on .* to app\)$/)
  })
})
