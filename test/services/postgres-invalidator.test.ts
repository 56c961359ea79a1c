/**
 * Tests cache invalidation from a real PostgreSQL server: the outbox table, the triggers that fill it, and the
 * invalidator that applies its rows to the cache. Faults and shared databases are tested in separate files.
 */

import { setTimeout as sleep } from 'node:timers/promises'
import pg from 'pg'
import { beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest'
import type { Cache } from '../../src/client/cache.ts'
import { connect } from '../../src/index.ts'
import {
  type InvalidationTrigger,
  invalidatorSql,
  type PostgresInvalidatorOptions,
  type PostgresPool,
  postgresInvalidator,
} from '../../src/integrations/postgres.ts'
import type { CacheError } from '../../src/kernel/errors.ts'
import { SeededRandom } from '../../src/kernel/random.ts'
import { hashOfToken, newToken } from '../../src/security/tokens.ts'
import { examples, run } from '../cluster/repository/guide-examples.ts'
import {
  pgBouncerInstalled,
  postgresInstalled,
  postgresUrl,
  startPgBouncer,
} from '../harness/databases/postgres-server.ts'
import { startNodeCluster } from '../support/clusters/node-cluster.ts'
import { PRINT_SETTINGS, sharePostgres } from '../support/databases/shared-postgres.ts'
import { PATIENT, until } from '../support/runner/patience.ts'

const PORT = 21430
const url = postgresUrl(PORT)
const FLUSH = { timeout: '100s' }

describe.skipIf(!postgresInstalled)('with PostgreSQL', () => {
  const { sql, column, hold, store, appUrl } = sharePostgres(PORT)
  const waiting = async (): Promise<number> => (await column('select from ringcache_invalidations')).length
  const commit = (region: string | null, tags: unknown, keys: unknown = []) =>
    sql('select ringcache_invalidate($1, $2, $3)', region, tags, keys)

  async function openCache(): Promise<Cache> {
    const regions = [
      { name: 'pages' },
      { name: 'rows', write: 'behind' as const },
      { name: 'through', write: 'through' as const },
    ]
    const cache = await connect({ ...PATIENT, region: 'pages', embedded: { regions } })
    onTestFinished(() => cache.close())
    return cache
  }

  async function start(cache: Cache, options: PostgresInvalidatorOptions = { url }) {
    const errors: CacheError[] = []
    const invalidator = await postgresInvalidator(cache, {
      onError: (error) => errors.push(error),
      ...options,
    })
    onTestFinished(() => invalidator.close())
    return { invalidator, errors }
  }

  /** Opens a cache with an invalidator, and stores one entry for each tag. The key of each entry equals its tag. */
  async function open(tags: readonly string[], options?: PostgresInvalidatorOptions) {
    const cache = await openCache()
    const { invalidator, errors } = await start(cache, options)
    const fill = () => cache.mset(tags.map((tag) => [tag, 1, { tags: [tag] }] as const))
    /**
     * Waits until the invalidator has processed the outbox, and notes which entries it has removed. Then stores all
     * entries again for the next check.
     * @returns the keys of the removed entries
     */
    const dropped = async (): Promise<string[]> => {
      await invalidator.flush(FLUSH)
      const values = await cache.mget(tags)
      await fill()
      return tags.filter((_, i) => values[i] === undefined)
    }
    await invalidator.flush(FLUSH)
    await fill()
    return { cache, invalidator, errors, dropped }
  }

  /** Returns a pool that calls and awaits `seen` before each SQL statement. */
  function observedPool(seen: (text: string) => unknown): PostgresPool {
    const pool = new pg.Pool({ connectionString: url }).on('error', () => {})
    onTestFinished(() => pool.end())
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

  describe('the SQL function ringcache_invalidate', () => {
    it('is installed correctly when several invalidators start at once', async () => {
      const cache = await openCache()
      await Promise.all([start(cache), start(cache), start(cache)])
      await cache.set('page', 1, { tags: ['product:7'] })
      await sql(`select ringcache_invalidate('pages', array['product:7'])`)
      await until(async () => !(await cache.has('page')))
      await expect.poll(waiting).toBe(0)
    })

    it('takes effect only when the calling transaction commits, however late that is', async () => {
      const { dropped } = await open(['late', 'early', 'undone'])
      const end = await hold(`select ringcache_invalidate('pages', array['late'])`)
      await sql(`begin; select ringcache_invalidate('pages', array['undone']); rollback`)
      await commit('pages', ['early'])
      expect(await dropped()).toEqual(['early'])
      await end()
      expect(await dropped()).toEqual(['late'])
    })

    it('accepts any number of tags and keys, and treats special characters as plain text', async () => {
      const odd = [`a'b"c\\`, '{x,y}', 'NULL', 'käse 🧀', '$$; drop table ringcache_invalidations; --']
      const many = Array.from({ length: 2500 }, (_, i) => `t${i}`)
      const { dropped } = await open([...odd, ...many, 'other'])
      await commit('pages', [...odd, null, ...many])
      expect(await dropped()).toEqual([...odd, ...many])
      await commit('pages', null, [...odd, ...many])
      expect(await dropped()).toEqual([...odd, ...many])
    })

    it('prevents a getOrSet that is already loading from caching an outdated value', async () => {
      const { cache, invalidator } = await open([])
      const load = async (): Promise<string> => {
        await commit('pages', ['tag'], ['by key'])
        await invalidator.flush(FLUSH)
        return 'outdated'
      }
      await cache.getOrSet('by tag', load, { tags: ['tag'] })
      await cache.getOrSet('by key', load)
      expect(await cache.mget(['by tag', 'by key'])).toEqual([undefined, undefined])
    })

    it('evicts a cached row, but keeps the database row and any pending write-behind write', async () => {
      await sql(
        `create table users (id integer primary key, name text); insert into users values (1, 'a'), (2, 'a')`,
      )
      await sql(invalidatorSql({ triggers: [{ table: 'users', region: 'rows', keys: ['{id}'] }] }).up)
      const { cache, invalidator } = await open([])
      const users = cache.region('rows', { store: store('users'), flushInterval: '1h', storeTimeout: '1m' })
      await users.get('1')
      await users.set('2', { name: 'pending' })
      await sql(`update users set name = 'sql'`)
      await invalidator.flush(FLUSH)
      expect(await users.mget(['1', '2'])).toEqual([{ name: 'sql' }, { name: 'pending' }])
      await users.flush()
      expect(await column('select name from users order by id')).toEqual(['sql', 'pending'])
    })
  })

  it.each([50, 1000])(
    'a write-through that stalls for %i ms after its commit leaves no outdated row in the cache',
    async (ms) => {
      const table = `stalled${ms}`
      await sql(`create table ${table} (id integer primary key, name text)`)
      await sql(invalidatorSql({ triggers: [{ table, region: 'through', keys: ['{id}'] }] }).up)
      const { cache, invalidator } = await open([])
      const real = store(table)
      let flushed: Promise<void> | undefined
      const stalling: typeof real = {
        load: (...args) => real.load(...args),
        generation: (...args) => real.generation(...args),
        async write(...args) {
          await real.write(...args)
          await sql(`update ${table} set name = 'sql'`)
          flushed = invalidator.flush(FLUSH)
          await sleep(ms)
        },
      } as typeof real
      const users = cache.region('through', { store: stalling, storeTimeout: '1m' })
      await users.set('1', { name: 'written' })
      await flushed
      await expect.poll(waiting).toBe(0)
      expect(await users.get('1')).toEqual({ name: 'sql' })
    },
  )

  describe('outbox rows that cannot be applied', () => {
    it("the invalidator reports a row's invalid tags and keys to onError, and applies the rest of the row", async () => {
      const { cache, dropped, errors } = await open(['a', 'b', 'c'])
      const long = 'x'.repeat(2_000_000)
      await expect(cache.set('k', 1, { tags: [long] })).rejects.toMatchObject({
        code: 'INVALID_ARGUMENT',
      })
      await commit('pages', ['a', long, '', 'b'], [long, 'c', ''])
      expect(await dropped()).toEqual(['a', 'b', 'c'])
      expect(await waiting()).toBe(0)
      expect(errors.map(String)).toEqual([
        expect.stringMatching(/^.{0,200}is left out, because no entry can have it/),
      ])
    })

    it('a row with an unknown region does not block other rows, and is eventually dropped', async () => {
      const { invalidator, dropped, errors } = await open(['a'])
      await sql(`select ringcache_invalidate('pagse', array['a']) from generate_series(1, 1500);
        select ringcache_invalidate(null, array['a']), ringcache_invalidate('pages', array['a']);
        update ringcache_invalidations set created = now() - interval '1 day'`)
      expect(await dropped()).toEqual(['a'])
      expect(errors.map(String)).toContainEqual(
        expect.stringMatching(/set aside: there is no region "pagse"/),
      )
      expect(await invalidator.stats()).toMatchObject({ backlog: 0, lagMs: 0 })
      await expect.poll(waiting).toBe(0)
    })

    it('an invalidator leaves a row to other invalidators if it lacks the permission to apply the row', async () => {
      const roles = ['web', 'admin']
      const tokens = roles.map((_, i) => newToken(new SeededRandom(i + 1)))
      await using cluster = await startNodeCluster(PORT + 2, 1, {
        auth: {
          tokens: roles.map((role, i) => ({
            name: role,
            hash: hashOfToken(tokens[i] as string),
            roles: [role],
          })),
        },
        access: [{ pattern: 'user:*', permissions: ['read', 'write', 'delete'], roles: ['web'] }],
      })
      const as = (i: number) =>
        connect({ ...PATIENT, nodes: cluster.addresses, auth: { token: tokens[i] as string } })
      await using web = await as(0)
      await using admin = await as(1)
      await admin.mset({ 'user:1': 1, 'user:2': 1, secret: 1 })
      const { invalidator } = await start(web)
      await sql(
        `select ringcache_invalidate('default', keys => array['secret', 'user:1']), ringcache_invalidate('default', keys => array['user:2'])`,
      )
      await expect.poll(() => invalidator.stats()).toEqual({ backlog: 0, lagMs: 0, failed: 1 })
      expect(await admin.mget(['user:1', 'user:2', 'secret'])).toEqual([undefined, undefined, 1])
      expect(await column('select error from ringcache_invalidations')).toEqual([
        expect.stringContaining('needs one of the roles admin'),
      ])
      await start(admin)
      await expect.poll(waiting).toBe(0)
      expect(await admin.has('secret')).toBe(false)
    })
  })

  describe('an invalidator', () => {
    it('keeps a row in the outbox until the cache has applied the invalidation', async () => {
      await using away = await connect({ nodes: [`127.0.0.1:${PORT + 3}`], lazy: true, timeout: 200 })
      const { invalidator } = await start(away)
      await commit('pages', ['a'])
      await sql(`update ringcache_invalidations set created = now() - interval '1 hour'`)
      await expect(invalidator.flush(FLUSH)).rejects.toMatchObject({ retryable: true })
      const { backlog, lagMs, failed } = await invalidator.stats()
      expect([backlog, failed, Math.floor(lagMs / 3_600_000)]).toEqual([1, 0, 1])
    })

    it('starts a new read of the outbox on flush(), even if another read is in progress', async () => {
      let gate: Promise<void> | undefined
      let isHeld = false
      const pool = observedPool((text) => {
        if (!text.includes('skip locked') || gate === undefined) return undefined
        isHeld = true
        return gate
      })
      const { cache, invalidator } = await open(['first', 'second'], { pool })
      let pass = (): void => {}
      gate = new Promise((resolve) => (pass = resolve))
      await commit('pages', ['first'])
      await until(() => isHeld)
      await commit('pages', ['second'])
      await expect(invalidator.flush({ tiemout: 20 } as never)).rejects.toThrow('has no option "tiemout"')
      await expect(invalidator.flush({ timeout: 20 })).rejects.toMatchObject({ code: 'TIMEOUT' })
      const flushed = invalidator.flush(FLUSH)
      pass()
      await flushed
      expect(await cache.has('second')).toBe(false)
    })

    it('stays on standby while another invalidator polls the outbox, and takes over when that invalidator closes', async () => {
      const cache = await openCache()
      const polls = Array.from({ length: 8 }, () => 0)
      const all = await Promise.all(
        polls.map((_, i) =>
          start(cache, {
            pool: observedPool(
              (text) => text.includes('failed is null') && polls.splice(i, 1, (polls[i] as number) + 1),
            ),
          }),
        ),
      )
      await until(() => polls.some((count) => count >= 5))
      expect(polls.filter((count) => count === 0).length).toBeGreaterThanOrEqual(6)
      const { invalidator } = all[polls.indexOf(Math.max(...polls))] as (typeof all)[number]
      await invalidator.close()
      await expect(invalidator.flush()).rejects.toMatchObject({ code: 'CLOSED' })
      await commit('pages', ['a'])
      await expect.poll(waiting).toBe(0)
    })

    it('does not delay `cache.close({ drain: true })`, whether the invalidator is polling or on standby', async () => {
      const { cache } = await open([])
      await start(cache)
      await sleep(300)
      await cache.close({ drain: true, timeout: '1h' })
      expect(cache.status).toBe('closed')
    })

    it('closes with its cache, and emits a single process warning if onError is not set', async () => {
      const warn = vi.spyOn(process, 'emitWarning').mockImplementation(() => {})
      onTestFinished(() => warn.mockRestore())
      const cache = await openCache()
      const invalidator = await postgresInvalidator(cache, { url })
      for (let i = 0; i < 2; i++) await commit('pages', ['']).then(() => invalidator.flush(FLUSH))
      expect(warn.mock.calls).toEqual([[expect.stringContaining('is left out'), 'CacheWarning']])
      await cache.close()
      await expect(invalidator.stats()).rejects.toMatchObject({ code: 'CLOSED' })
    })

    it('works without superuser rights, and names a missing privilege, schema or option in its errors', async () => {
      const cache = await openCache()
      const refusal = (options: object) => postgresInvalidator(cache, options).then(String, String)
      expect(await refusal({ url: appUrl })).toMatch(/permission denied.*grant the privilege/)
      expect(await refusal({ url, schema: 'Own "one"' })).toMatch(
        /does not exist; create the schema, or correct the option `schema`/,
      )
      expect(await refusal({ url, table: 'outbox' })).toMatch(/has no option "table"/)
      expect(await refusal({})).toMatch(/postgresInvalidator needs either url/)
      await sql('create schema "Own ""one""" authorization app')
      const { dropped } = await open(['a'], { url: appUrl, schema: 'Own "one"' })
      await sql(`select "Own ""one""".ringcache_invalidate('pages', array['a'])`)
      expect(await dropped()).toEqual(['a'])
    })

    it.skipIf(!pgBouncerInstalled)('works through PgBouncer', async () => {
      const bouncer = await startPgBouncer(PORT + 1, PORT)
      onTestFinished(() => bouncer.stop())
      await sql('create schema bounced')
      const { cache, errors } = await open(['a'], { url: bouncer.url, schema: 'bounced' })
      await sql(`select bounced.ringcache_invalidate('pages', array['a'])`)
      await until(async () => !(await cache.has('a')))
      expect(errors).toEqual([])
    })
  })

  describe('triggers', () => {
    const TAGS = ['product:1', 'product:2', 'category:a', 'category:b', 'category:null', 'unrelated']
    const PRODUCTS = { table: 'products', region: 'pages', tags: ['product:{id}', 'category:{category}'] }
    async function install(definition: string, trigger: InvalidationTrigger): Promise<void> {
      const { up } = invalidatorSql({ triggers: [trigger] })
      await sql(`drop table if exists products; ${definition}; ${up}; ${up}`)
    }
    const products = (more: Partial<InvalidationTrigger> = {}, partitioning = '') =>
      install(
        `create table products (id integer, category text, views integer, details json) ${partitioning}`,
        { ...PRODUCTS, ...more },
      )
    const droppedBy = async (tags: readonly string[] = TAGS) => {
      const { dropped } = await open(tags)
      return (text: string) => sql(text).then(dropped)
    }

    it('invalidate the tags of both the old and the new values, and only for changed rows', async () => {
      await products()
      const dropped = await droppedBy()
      expect(await dropped(`insert into products values (1, 'a'), (2, null)`)).toEqual([
        'product:1',
        'product:2',
        'category:a',
        'category:null',
      ])
      expect(await dropped(`update products set category = 'b' where id = 1`)).toEqual([
        'product:1',
        'category:a',
        'category:b',
      ])
      expect(await dropped('update products set views = 1 where id = 1')).toEqual(['product:1', 'category:b'])
      expect(await dropped('delete from products where id = 2')).toEqual(['product:2', 'category:null'])
      expect(await dropped('begin; truncate products; rollback')).toEqual([])
      expect(await dropped('truncate products')).toEqual(['product:1', 'category:b'])
    })

    it('clear the whole cache region if they cannot list the rows that a TRUNCATE removes', async () => {
      await products()
      const dropped = await droppedBy()
      expect(await dropped('begin isolation level repeatable read; truncate products; commit')).toEqual(TAGS)
      await sql(
        `set session_replication_role = replica; insert into products select generate_series(10, 100010); reset all`,
      )
      expect(await dropped('truncate products')).toEqual(TAGS)
    })

    it('ignore updates of unrelated columns if the option `columns` is set', async () => {
      await products({ columns: ['details'] })
      await sql(`insert into products values (1, 'a')`)
      const dropped = await droppedBy()
      expect(await dropped('update products set views = 1')).toEqual([])
      expect(await dropped(`update products set details = '{}'`)).toEqual(['product:1', 'category:a'])
      expect(await dropped('update products set id = 2')).toEqual(['product:1', 'product:2', 'category:a'])
    })

    it('fire for writes to a partition, even by a role that has no access to the outbox', async () => {
      await products({}, 'partition by list (id)')
      await sql('create table part partition of products default; grant all on part to app')
      const dropped = await droppedBy()
      expect(
        await dropped(
          `begin; set local role app; set local search_path = ''; insert into public.part values (1, 'a'); commit`,
        ),
      ).toEqual(['product:1', 'category:a'])
      expect(await dropped('truncate products')).toEqual(['product:1', 'category:a'])
    })

    it('build correct tags and keys from names and values that contain special characters', async () => {
      const table = `Shop.it's $$ "odd"`
      const definition = `create extension citext; create domain email as citext; create schema "Shop"; create table "Shop"."it's $$ ""odd""" ("a'\\b" text, day date, name email, code char(4))`
      await install(definition, {
        table,
        region: 'pages',
        tags: [`'$q1$\\:{a'\\b}`],
        keys: ['{{{name}}}:{day}:{code}'],
      })
      const names = [`'$q1$\\:'); drop table x; --`, '{ada}:2026-01-02:ab']
      const dropped = await droppedBy(names)
      const insert = `insert into "Shop"."it's $$ ""odd""" values ('''); drop table x; --', '2026-01-02', 'Ada', 'ab')`
      expect(await dropped(`begin; set local datestyle = 'German'; ${insert}; commit`)).toEqual(names)
    })

    it.each(PRINT_SETTINGS)(
      'produce the usual tags even if the session uses the setting %s',
      async (setting) => {
        await install(
          `drop table if exists scores; create table scores (score real, at timestamptz, span interval, b bytea, f float8, origin regclass);
        insert into scores values (1234567, '2026-01-02 03:04Z', '1 day', 'a', 0.30000000000000004, 'scores')`,
          {
            table: 'scores',
            region: 'pages',
            tags: ['{at}', '{span}', '{b}', '{f}', '{origin}'],
            columns: ['score'],
          },
        )
        const names = ['2026-01-02 03:04:00+00', '1 day', '\\x61', '0.30000000000000004', 'public.scores']
        const dropped = await droppedBy(names)
        expect(
          await dropped(`begin; set local ${setting}; update scores set score = score + 1; commit`),
        ).toEqual(names)
      },
    )

    it('can be reinstalled while an open transaction has written to the outbox', async () => {
      await products()
      await hold(`select ringcache_invalidate('pages', array['a'])`)
      const { up } = invalidatorSql({ triggers: [{ table: 'products', region: 'pages', tags: ['a'] }] })
      await expect(sql(`set local lock_timeout = '5s'; ${up}`)).resolves.toBeUndefined()
    })

    it('do not make a transaction fail if a tag is too long', async () => {
      await products()
      const dropped = await droppedBy()
      expect(await dropped(`insert into products values (1, repeat('x', 100000))`)).toEqual(['product:1'])
    })

    it('cannot be installed if a tag refers to an unknown column', async () => {
      await expect(products({ tags: ['product:{di}'] })).rejects.toThrow('column t.di does not exist')
    })

    it('are removed by their down migration, while the outbox table stays', async () => {
      await sql('create schema removed; create table removed.products (id integer, category text)')
      const options = { schema: 'removed', triggers: [{ ...PRODUCTS, table: 'removed.products' }] }
      const objects = () =>
        column(`select relname from pg_class where relnamespace = 'removed'::regnamespace and relkind = 'r'
        union all select proname from pg_proc where pronamespace = 'removed'::regnamespace
        union all select tgname from pg_trigger where tgrelid = 'removed.products'::regclass order by 1`)
      await sql(invalidatorSql(options).up + invalidatorSql(options).down)
      expect(await objects()).toEqual(['products', 'ringcache_invalidate', 'ringcache_invalidations'])
      await sql(invalidatorSql({ schema: 'removed' }).down)
      expect(await objects()).toEqual(['products'])
    })
  })

  describe('the guide', () => {
    beforeAll(() =>
      sql(
        'drop table if exists products; create table products (id integer, category_id integer, cents integer)',
      ).then(() => {}),
    )

    it('has examples that work', async () => {
      const [usage, , triggers, check] = examples('js').filter(({ name }) =>
        name.includes('Invalidating with the transaction'),
      )
      const pool = new pg.Pool({ connectionString: url })
      onTestFinished(() => pool.end())
      const cache = await openCache()
      await cache.set('page', 1, { tags: ['product:7'] })
      const ends: unknown[] = []
      pool.on('release', (destroy) => ends.push(destroy))
      await run(usage as NonNullable<typeof usage>, { cache, pool, postgresInvalidator })
      expect(ends.filter(Boolean)).toEqual([])
      expect(await cache.has('page')).toBe(false)
      const writeFileSync = vi.fn()
      const described = await run<object>(triggers as NonNullable<typeof triggers>, {
        invalidatorSql,
        writeFileSync,
      })
      const checked = () =>
        run(check as NonNullable<typeof check>, { ...described, cache, pool, postgresInvalidator })
      await expect(checked()).rejects.toThrow('are missing')
      await sql(writeFileSync.mock.calls[0]?.[1])
      await checked()
      await cache.set('list', 1, { tags: ['category:3'] })
      await sql('insert into products values (7, 3, 100)')
      await until(async () => !(await cache.has('list')))
    })
  })
})
