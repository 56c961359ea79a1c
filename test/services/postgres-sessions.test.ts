/**
 * Tests that a store does not depend on the default settings of its database sessions, and discards sessions that
 * cannot write.
 */

import { once } from 'node:events'
import { createServer, connect as dial, type Socket } from 'node:net'
import { createServer as createTlsServer } from 'node:tls'
import pg from 'pg'
import { beforeAll, describe, expect, it, onTestFinished } from 'vitest'
import { createAuthority, issueCertificate } from '../../src/adapters/tls/authority.ts'
import { TableLocked } from '../../src/client/stores/table-store.ts'
import type { PostgresPool, PostgresStore } from '../../src/integrations/postgres.ts'
import { never } from '../contract/data-store.contract.ts'
import {
  pgBouncerInstalled,
  postgresInstalled,
  postgresUrl,
  startPgBouncer,
  startPostgres,
} from '../harness/databases/postgres-server.ts'
import { PRINT_SETTINGS, type Row, sharePostgres } from '../support/databases/shared-postgres.ts'

const PORT = 21450
const BOUNCER_PORT = 21451
const PROXY_PORT = 21452
const STANDBY_PORT = 21453
const SERIALIZABLE = 'default_transaction_isolation=serializable'
const READ_ONLY = { code: 'STORAGE_FAILED', message: expect.stringMatching(/read-only.*primary/) }

let stamp = 0n
const put = (store: PostgresStore<Row>, value: Row, key = '1', timeoutMs?: number): Promise<void> =>
  store.write([{ key, value, stamp: ++stamp }], never, timeoutMs)
const get = async (store: PostgresStore<Row>, key = '1') => (await store.load([key], never)).get(key)
const urlWith = (...settings: string[]): string =>
  `${postgresUrl(PORT)}?options=${encodeURIComponent(settings.map((one) => `-c ${one}`).join(' '))}`

function poolOf(config: pg.PoolConfig): pg.Pool {
  const pool = new pg.Pool(config).on('error', () => {})
  onTestFinished(() => pool.end())
  return pool
}

describe.skipIf(!postgresInstalled)('with PostgreSQL', () => {
  const { sql, column, hold, store } = sharePostgres(PORT)
  const waiting = () => column(`select pid from pg_stat_activity where wait_event_type = 'Lock'`)
  let tableCount = 0

  describe.each([
    ['an existing table', 'id'],
    ['a table of keys and values', undefined],
  ])('a store on %s', (_, key) => {
    const create = async (): Promise<string> => {
      const table = `rows_${++tableCount}`
      if (key !== undefined) await sql(`create table ${table} (id integer primary key, n integer)`)
      const first = store(table, { key })
      await first.generation('a', never)
      await put(first, { n: 0 })
      return table
    }

    it('loads in one round trip, and writes in the documented number of round trips', async () => {
      const own = poolOf({ connectionString: postgresUrl(PORT) })
      let count = 0
      const pool: PostgresPool = {
        async connect() {
          const client = await own.connect()
          const query: Awaited<ReturnType<PostgresPool['connect']>>['query'] = (config) => {
            count++
            return client.query(config)
          }
          return { query, release: client.release, on() {}, off() {} }
        },
      }
      const opened = store(await create(), { key, url: undefined, pool })
      await put(opened, { n: 1 })
      count = 0
      await get(opened)
      await get(opened, '2')
      expect(count).toBe(2)
      await put(opened, { n: 2 })
      expect(count - 2).toBe(key === undefined ? 3 : 5)
    })

    it('does not raise the idle-in-transaction timeout for a large write', async () => {
      const own = poolOf({ connectionString: postgresUrl(PORT) })
      const limits = new Set<unknown>()
      const pool: PostgresPool = {
        async connect() {
          const client = await own.connect()
          const query: Awaited<ReturnType<PostgresPool['connect']>>['query'] = async (config) => {
            if (config.text === 'commit') {
              const { rows } = await client.query('show idle_in_transaction_session_timeout')
              limits.add(rows[0].idle_in_transaction_session_timeout)
            }
            return client.query(config)
          }
          return { query, release: client.release, on() {}, off() {} }
        },
      }
      await put(store(await create(), { key, url: undefined, pool }), { n: '1'.padStart(100_000) })
      expect([...limits]).toEqual(['5s'])
    })

    if (key === undefined)
      it('can write through a view', async () => {
        const table = await create()
        await sql(`alter table ${table} rename to ${table}_new; create view ${table} as table ${table}_new`)
        const opened = store(table, { key })
        await opened.generation('a', never)
        await put(opened, { n: 1 })
        expect(await get(opened)).toEqual({ n: 1 })
      })

    it('takes no predicate locks, even if its session defaults to SERIALIZABLE', async () => {
      const table = await create()
      // Keep a serializable transaction open, so that any predicate locks stay visible. They persist while an
      // overlapping transaction runs.
      await hold('set transaction isolation level serializable; select')
      const opened = store(table, { key, url: urlWith(SERIALIZABLE) })
      await opened.generation('b', never)
      await put(opened, { n: 1 })
      expect([await get(opened), await get(opened)]).toEqual([{ n: 1 }, { n: 1 }])
      expect(await column(`select relation::regclass from pg_locks where mode = 'SIReadLock'`)).toEqual([])
    })

    it('writes a row that a concurrent transaction has just changed, even if the session defaults to SERIALIZABLE', async () => {
      const table = await create()
      const opened = store(table, { key, url: urlWith(SERIALIZABLE) })
      const commit = await hold(`update ${table} set ${key === undefined ? 'value' : 'n'} = '5'`)
      const writing = put(opened, { n: 1 })
      await expect.poll(waiting).toHaveLength(1)
      await commit()
      await writing
      expect(await get(opened)).toEqual({ n: 1 })
    })

    it.each(['lock_timeout', 'statement_timeout'])(
      "is not limited by the session's %s, and leaves that setting unchanged",
      async (limit) => {
        const table = await create()
        const pool = poolOf({ connectionString: urlWith(`${limit}=500`) })
        const opened = store(table, { key, url: undefined, pool })
        const unlock = await hold(`lock ${table}`)
        const calls = Promise.all([get(opened), put(opened, { n: 1 }, '2')])
        const long = `select from pg_stat_activity where wait_event_type = 'Lock' and query_start < now() - interval '1s'`
        await Promise.race([calls, expect.poll(() => column(long)).toHaveLength(2)])
        await unlock()
        expect(await calls).toEqual([{ n: 0 }, undefined])
        expect((await pool.query(`show ${limit}`)).rows).toEqual([{ [limit]: '500ms' }])
      },
    )

    it('limits how long a write waits for a locked table', async () => {
      const table = await create()
      await hold(`lock ${table} in share mode`)
      const error: unknown = await put(store(table, { key }), { n: 1 }, '1', 60_000).catch((thrown) => thrown)
      expect(error).toBeInstanceOf(TableLocked)
      expect(error).toMatchObject({ of: 'table', message: expect.stringContaining('has locked the table') })
    })

    it('applies a statement timeout to its writes', async () => {
      const table = await create()
      await sql(`create function ${table}() returns trigger language plpgsql as $$ begin perform pg_sleep(20); return new; end $$;
        create trigger slow before update on ${table} for each row execute function ${table}()`)
      await expect(put(store(table, { key }), { n: 1 }, '1', 1000)).rejects.toThrow(/statement timeout/)
    })

    it('keeps using the same table when the search_path of a session changes', async () => {
      const table = await create()
      await sql(`create schema ${table}; create table ${table}.${table} (like ${table} including all)`)
      const pool = poolOf({ connectionString: postgresUrl(PORT), max: 1 })
      const opened = store(table, { key, url: undefined, pool })
      await get(opened)
      pool.on('connect', (client) => void client.query(`set search_path = ${table}`))
      // Provoke a failure, which makes the store look up its table again.
      await sql(`alter table ${table} rename to away`)
      await get(opened).catch(() => {})
      await sql(`alter table away rename to ${table}`)
      await put(opened, { n: 1 })
      expect(await get(store(table, { key }))).toMatchObject({ n: 1 })
    })

    it.for([
      ['directly', PORT],
      ['behind PgBouncer', BOUNCER_PORT],
    ] as const)(
      'fails to write in a read-only session, and recovers once new sessions may write (connected %s)',
      async ([, port], { skip }) => {
        skip(port === BOUNCER_PORT && !pgBouncerInstalled)
        const table = await create()
        const writable = async () =>
          void (await sql('begin read write; alter role ringcache reset all; commit'))
        onTestFinished(writable)
        await sql('alter role ringcache set default_transaction_read_only = on')
        if (port === BOUNCER_PORT) {
          const bouncer = await startPgBouncer(BOUNCER_PORT, PORT)
          onTestFinished(() => bouncer.stop())
        }
        const opened = store(table, { key, url: postgresUrl(port) })
        expect(await get(opened)).toEqual({ n: 0 })
        await expect(opened.generation('b', never)).rejects.toThrow(/read-only/)
        await expect(put(opened, { n: 1 })).rejects.toMatchObject({ of: 'table' })
        await writable()
        await put(opened, { n: 2 })
        expect(await get(opened)).toEqual({ n: 2 })
      },
    )
  })

  describe.each(PRINT_SETTINGS)('a store in a session with %s', (setting) => {
    const opened = async (table: string, key: string | undefined) => {
      const pool = poolOf({ connectionString: postgresUrl(PORT), max: 1 })
      await pool.query(`set ${setting}`)
      const one = store(table, { url: undefined, pool, key })
      await one.generation('a', never)
      return one
    }

    it('writes and loads each column type as in a default session', async () => {
      const table = `rows_${++tableCount}`
      const id = '123e4567-e89b-12d3-a456-426614174000'
      await sql(`create table ${table} (id uuid primary key, r real, d float8, ds float8[], p point, n numeric, day date, at timestamp,
        old timestamptz, olds timestamptz[], b bytea, bs bytea[], words text[], j jsonb, x xml, span interval)`)
      const old = new Date('1890-01-02T03:04:05.678Z')
      const b = Buffer.from([0, 92, 120, 34, 255])
      const row = {
        ...{
          r: 7654321,
          d: 0.1 + 0.2,
          ds: [1 / 3],
          p: `(${1 / 3},1)`,
          n: '1.50',
          j: { a: 1 / 3 },
          x: 'a<b/>',
        },
        ...{ day: new Date(2026, 0, 31), at: new Date(2026, 1, 3, 4), old, olds: [old] },
        ...{ b, bs: [b], words: ['é\\€', null, 'NULL'], span: '-1 days +02:03:04' },
      }
      const [unusual, ordinary] = [await opened(table, 'id'), store(table)]
      await put(unusual, row, id)
      expect(await get(ordinary, id)).toEqual(row)
      // Ignore `span` in this comparison, because the text form of an interval depends on the session's settings.
      const loaded = await get(unusual, id)
      expect({ ...loaded, span: row.span }).toEqual(row)
      await put(unusual, { ...loaded, r: 7654320 }, id)
      expect(await get(ordinary, id)).toEqual({ ...row, r: 7654320 })
    })

    it('loads nested bytea values and regclass names as in a default session', async () => {
      const table = `rows_${++tableCount}`
      await sql(String.raw`create domain ${table}_digest as bytea; create type ${table}_file as (body bytea);
        create table ${table} (id integer primary key, digests ${table}_digest[], file ${table}_file, origin regclass);
        insert into ${table} values (1, array['\x00ff'::bytea], row('\x00ff'), '${table}')`)
      expect(await get(await opened(table, 'id'))).toEqual({
        digests: String.raw`{"\\x00ff"}`,
        file: String.raw`("\\x00ff")`,
        origin: table,
      })
    })

    it('writes, loads and deletes keys and values', async () => {
      const table = `rows_${++tableCount}`
      const unusual = await opened(table, undefined)
      await put(unusual, { n: 1 / 3, text: 'é\\€' }, 'é\\')
      for (const one of [unusual, store(table, { key: undefined })])
        expect(await get(one, 'é\\')).toEqual({ n: 1 / 3, text: 'é\\€' })
      await unusual.write([{ key: 'é\\', value: undefined, stamp: ++stamp }], never)
      expect(await get(unusual, 'é\\')).toBeUndefined()
    })
  })

  it('a store finds types and operators outside the search_path without changing the path for triggers', async () => {
    await sql(`create extension citext; create type mood as enum ('glad');
      create table moods (id citext primary key, mood mood); insert into moods values ('Ada');
      create schema audit; create table audit.log ();
      create function logged() returns trigger language plpgsql as $$ begin insert into log default values; return new; end $$;
      create trigger logged after update on moods for each row execute function logged()`)
    const pool = poolOf({ connectionString: postgresUrl(PORT), max: 1 })
    const opened = store('moods', { url: undefined, pool })
    await get(opened, 'ada')
    await pool.query('set search_path = audit')
    expect(await get(opened, 'ada')).toEqual({ mood: null })
    await put(opened, { mood: 'glad' }, 'ada')
    expect(await sql('select moods.* from moods, audit.log')).toEqual([{ id: 'Ada', mood: 'glad' }])
    expect(await get(store('public.moods', { url: urlWith('search_path=audit') }), 'ada')).toEqual({
      mood: 'glad',
    })
  })

  it('a store loads from a standby that defaults to SERIALIZABLE, and writes once the standby is promoted', async () => {
    const server = await startPostgres(STANDBY_PORT)
    onTestFinished(() => server.stop())
    const admin = poolOf({
      connectionString: server.url,
      options: '-c default_transaction_isolation=read\\ committed',
    })
    const opened = store('pairs', { key: undefined, url: server.url })
    await put(opened, { n: 1 })
    await admin.query(`copy (select) to program 'cat > standby.signal'`)
    await admin.query(`alter system set ${SERIALIZABLE}`)
    await server.kill()
    await server.start()
    await expect.poll(() => get(opened).catch(String)).toEqual({ n: 1 })
    await expect(put(opened, { n: 2 })).rejects.toMatchObject(READ_ONLY)
    await admin.query('select pg_promote()')
    await put(opened, { n: 3 })
    expect(await get(opened)).toEqual({ n: 3 })
  })

  describe('behind a proxy that requires TLS, a server name and a certificate', () => {
    beforeAll(() => sql('create table secret (id integer primary key)'))

    it.each(['postgres', 'direct'] as const)(
      'an aborted load is cancelled on the server (sslnegotiation: %s)',
      async (sslnegotiation) => {
        const validity = { fromMs: Date.now() - 60_000, untilMs: Date.now() + 3_600_000 }
        const authority = await createAuthority('test', validity)
        const pair = await issueCertificate(authority, { ...validity, name: 'db', hosts: ['db.test'] })
        const tls = { ...pair, ca: authority.cert }
        let refusedCount = 0
        const secure = createTlsServer(
          { ...tls, requestCert: true, ALPNProtocols: ['postgresql'] },
          (near) => {
            if (near.servername !== 'db.test' || (sslnegotiation === 'direct' && !near.alpnProtocol))
              return void near.destroy()
            const far = dial(PORT, '127.0.0.1').on('error', () => {})
            near.on('error', () => {}).on('close', () => far.destroy())
            near.pipe(far).pipe(near)
          },
        ).on('tlsClientError', () => refusedCount++)
        const proxy = createServer((socket: Socket) => {
          socket.on('error', () => {})
          if (sslnegotiation === 'direct') return void secure.emit('connection', socket)
          socket.once('data', () => {
            socket.write('S')
            secure.emit('connection', socket)
          })
        }).listen(PROXY_PORT, '127.0.0.1')
        onTestFinished(async () => void (await once(proxy.close(), 'close')))
        await once(proxy, 'listening')
        const config = { ssl: { ...tls, servername: 'db.test' }, sslnegotiation }
        const pool = poolOf({ connectionString: postgresUrl(PROXY_PORT), ...config })

        await hold('lock secret')
        const caller = new AbortController()
        const loading = store('secret', { url: undefined, pool }).load(['1'], caller.signal).catch(String)
        await expect.poll(waiting).toHaveLength(1)
        caller.abort()
        await loading
        await expect.poll(waiting).toEqual([])
        expect(refusedCount).toBe(0)
      },
    )
  })
})
