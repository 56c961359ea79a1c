/** Tests the PostgreSQL store against a real server. */

import { execFile } from 'node:child_process'
import { inspect, promisify } from 'node:util'
import pg from 'pg'
import { afterAll, beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest'
import type { CacheClient } from '../../src/client/cache-client.ts'
import { StoreRefusal } from '../../src/client/stores/data-store.ts'
import { connect } from '../../src/index.ts'
import {
  type PostgresStore,
  type PostgresStoreOptions,
  postgresStore,
} from '../../src/integrations/postgres.ts'
import { dataStoreContract } from '../../src/testing/index.ts'
import {
  configurationError,
  expectAbortOnSilence,
  keyValueStoreContract,
  never,
} from '../contract/data-store.contract.ts'
import {
  type PostgresServer,
  pgBouncerInstalled,
  postgresInstalled,
  postgresUrl,
  startPgBouncer,
  startPostgres,
} from '../harness/databases/postgres-server.ts'
import { PATIENT } from '../support/runner/patience.ts'

const PORT = 21460
const BOUNCER_PORT = 21461
const url = postgresUrl(PORT)

describe.skipIf(!postgresInstalled)('a store in PostgreSQL', () => {
  let server: PostgresServer
  let stamp = 0n
  const pool = new pg.Pool({ connectionString: url }).on('error', () => {})
  const stores: PostgresStore<unknown>[] = []
  const sql = async (text: string): Promise<unknown[]> => (await pool.query(text)).rows
  const open = (table: string, options: Partial<PostgresStoreOptions> = {}): PostgresStore<unknown> => {
    const store = postgresStore({ url, table, ...options })
    stores.push(store)
    return store
  }
  const put = (store: PostgresStore<unknown>, key: string, value: unknown, signal = never): Promise<void> =>
    store.write([{ key, value, stamp: ++stamp }], signal)
  const get = async (store: PostgresStore<unknown>, key: string): Promise<unknown> =>
    (await store.load([key], never)).get(key)
  const existing = async (table: string, columns: string): Promise<PostgresStore<unknown>> => {
    await sql(`create table ${table} (${columns})`)
    return open(table, { key: 'id' })
  }
  const existingTableContract = (table: string, options: Partial<PostgresStoreOptions>): void => {
    beforeAll(() => sql(`create table ${table} (id integer primary key, n integer not null check (n > 0))`))
    const store = open(table, { key: 'id', ...options })
    for (const { name, run } of dataStoreContract({ store, value: (n) => ({ n }), refused: { n: -1 } }))
      it(name, run)
  }

  beforeAll(async () => {
    server = await startPostgres(PORT)
  })
  afterAll(async () => {
    await Promise.all([pool.end(), ...stores.map((store) => store.close())])
    await server?.stop()
  })

  describe('with a table of keys and values', () => {
    keyValueStoreContract(open)

    it('stores values that SQL can query, and reads rows that were inserted by SQL', async () => {
      const store = open('readable')
      await put(store, '1', { name: 'Ada', since: new Date(0), note: '\0' })
      await sql(`insert into readable (key, value) values ('2', '{"name": "Bo"}')`)
      expect(await sql(`select key from readable where value->>'name' = 'Ada'`)).toEqual([{ key: '1' }])
      expect(await get(store, '2')).toEqual({ name: 'Bo' })
      await expect(put(store, 'a\0', 1)).rejects.toThrow(StoreRefusal)
    })

    it('gives each writer its own version prefix from a counter, even under concurrent requests', async () => {
      const asking = ['raced', 'public.raced'].flatMap((table) =>
        ['a', 'b', 'c', 'd'].map((owner) => open(table).generation(owner, never)),
      )
      const generations = await Promise.all(asking)
      expect(generations.slice(0, 4)).toEqual(generations.slice(4))
      expect(generations.slice(4).sort()).toEqual([1, 2, 3, 4])
    })

    it('refuses to restart its version counter if the counter is missing but the table has rows', async () => {
      const store = open('forgetful')
      await store.generation('a', never)
      await put(store, '1', 1)
      await sql('drop table forgetful_cache_generations')
      await expect(store.generation('b', never)).rejects.toMatchObject(configurationError(/restore/))
      await sql(`insert into forgetful_cache_generations values (100, 'restored')`)
      expect(await store.generation('b', never)).toBe(101)
    })
  })

  describe('with an existing table', () => {
    existingTableContract('numbers', { url: undefined, pool })

    it.each(['UTC', 'Asia/Kolkata', 'America/Los_Angeles'])(
      'loads every column type as it was written, in the time zone %s',
      async (zone) => {
        vi.stubEnv('TZ', zone)
        onTestFinished(() => void vi.unstubAllEnvs())
        const store = await existing(
          `typed_${++stamp}`,
          `id uuid primary key, big bigint, price numeric(6, 2), ratio float8, ok boolean, doc jsonb, list jsonb, word json,
         tags text[], grid integer[], at timestamptz, local timestamp, day date, times timestamptz[], photo bytea,
         photos bytea[], code char(3), span interval, place point, nothing text`,
        )
        const at = new Date('2024-03-01T23:30:00.123Z')
        const value = {
          ...{
            big: '9007199254740993',
            price: '1.50',
            ratio: Number.NaN,
            ok: false,
            doc: { a: [1, null] },
            list: [1, 'x'],
          },
          ...{
            word: 'text',
            tags: ['a,"b"\\', null],
            grid: [[1], [2]],
            at,
            local: at,
            day: new Date(2024, 2, 1),
            times: [at],
          },
          ...{
            photo: Buffer.alloc(2 << 20, 7),
            photos: [Buffer.from([0, 92])],
            code: 'abc',
            span: '1 day',
            place: '(1,2)',
            nothing: null,
          },
        }
        const key = '0a1b2c3d-0000-4000-8000-000000000000'
        await put(store, key, value)
        expect(await get(store, key)).toEqual(value)
      },
    )

    it('applies defaults, preserves omitted columns, and does not write generated columns', async () => {
      const store = await existing(
        'people',
        `id bigint generated by default as identity primary key, name text not null, role text not null default 'guest',
         loud text generated always as (upper(name)) stored`,
      )
      await put(store, '1', { id: 1, name: 'Ada', loud: 'x' })
      expect(await get(store, '1')).toEqual({ name: 'Ada', role: 'guest', loud: 'ADA' })
      const values = [{ role: 'admin' }, { name: 'Bo' }]
      await store.write(
        values.map((value, i) => ({ key: `${i + 1}`, value, stamp: ++stamp })),
        never,
      )
      await put(store, '1', {})
      expect(await get(store, '1')).toEqual({ name: 'Ada', role: 'admin', loud: 'ADA' })
      const narrow = open('people', { key: 'id', columns: ['id', 'name'] })
      expect(await get(narrow, '2')).toEqual({ id: '2', name: 'Bo' })
      await expect(put(narrow, '2', { role: 'admin' })).rejects.toThrow(StoreRefusal)
    })

    it.each([
      ['integer', '1', ['01', '+1', ' 1', '1.0', '-0', 'x', '2147483648']],
      [
        'uuid',
        'a'.repeat(8) + '-aaaa'.repeat(4) + 'a'.repeat(8),
        ['a'.repeat(32), 'A'.repeat(8) + '-AAAA'.repeat(4) + 'A'.repeat(8), 'x'],
      ],
      ['varchar(2)', 'a😀', ['a😀 ', 'a😀b', '\0']],
    ])('accepts only the canonical spelling of a key of the type %s', async (type, key, others) => {
      const store = await existing(`keyed_${++stamp}`, `id ${type} primary key, n integer`)
      await put(store, key, { n: 1 })
      for (const other of others)
        for (const value of [{ n: 2 }, undefined])
          await expect(put(store, other, value)).rejects.toThrow(StoreRefusal)
      expect(await store.load([key, ...others], never)).toEqual(new Map([[key, { n: 1 }]]))
    })

    it('reports a rejected row with its key and the reason, and adapts when the table is altered', async () => {
      const store = await existing(
        'strict',
        'id text primary key, name varchar(3) not null unique, n integer, doc jsonb',
      )
      await put(store, '1', { name: 'Ada' })
      for (const [value, reason] of [
        [{ n: 1 }, 'column "name"'],
        [{ name: 'Ada' }, 'strict_name_key'],
        [{ name: 'Grace' }, 'too long'],
        [{ name: 'Bo', n: 1.5 }, 'integer'],
        [{ name: 'B\0' }, 'Unicode'],
        [{ name: 'Bo', doc: { a: new Map() } }, '"doc"'],
        [{ name: 'Bo', id: '3' }, 'differs from the key'],
        ['Bo', 'not an object'],
      ] as const) {
        const message = expect.stringMatching(`"strict" refused the row "2": .*${reason}`)
        await expect(put(store, '2', value)).rejects.toMatchObject({ name: 'StoreRefusal', message })
      }
      expect(await get(store, '2')).toBeUndefined()
      await sql('alter table strict alter name type text, alter n type float8')
      await put(store, '2', { name: 'Grace', n: 1.5 })
      expect(await get(store, '2')).toEqual({ name: 'Grace', n: 1.5, doc: null })
    })

    it('stores the other rows of a batch if one row refers to a missing column', async () => {
      const store = await existing('narrow', 'id integer primary key, n integer')
      await using cache = await connect({
        ...PATIENT,
        embedded: { regions: [{ name: 'rows', write: 'behind' }] },
      })
      cache.on('storeError', () => {})
      const rows = cache.region('rows', { store, storeTimeout: '1m' })
      await rows.mset({ 1: { n: 1 }, 2: { n: 2, note: 'new' }, 3: { n: 3 } })
      await expect(rows.flush()).rejects.toThrow(/row "2".*no column "note"/)
      expect(await sql('select n from narrow order by id')).toEqual([{ n: 1 }, { n: 3 }])
      await sql('alter table narrow add note text')
      const { pendingWrites } = rows as CacheClient
      for await (const page of pendingWrites.list('failed')) await pendingWrites.change('retry', page)
      await rows.flush()
      expect(await get(store, '2')).toEqual({ n: 2, note: 'new' })
    })

    it('writes a Buffer correctly after the JSON serializer has turned it into a plain object', async () => {
      const store = await existing('photos', 'id integer primary key, photo bytea')
      await put(store, '1', JSON.parse(JSON.stringify({ photo: Buffer.from([1]) })))
      expect(await get(store, '1')).toEqual({ photo: Buffer.from([1]) })
    })

    it('preserves local times, NaN and infinities across time zones when the cache uses the JSON serializer', async () => {
      onTestFinished(() => void vi.unstubAllEnvs())
      const store = await existing(
        'texts',
        'id integer primary key, n integer, born date, seen timestamp, ratios float8[]',
      )
      await sql(
        `insert into texts values (1, 1, '1990-05-11', '2026-01-05 10:00:00.123456', '{NaN,-Infinity}')`,
      )
      await using cache = await connect({
        ...PATIENT,
        embedded: { regions: [{ name: 'rows', write: 'through' }] },
        serializer: 'json',
      })
      const rows = cache.region('rows', { store, storeTimeout: '1m' })
      for (const [n, zone] of ['Europe/Berlin', 'UTC', 'Asia/Kolkata'].entries()) {
        vi.stubEnv('TZ', zone)
        await rows.set('1', { ...(await rows.get<object>('1')), n })
      }
      expect(await sql('select texts::text from texts')).toEqual([
        { texts: '(1,2,1990-05-11,"2026-01-05 10:00:00.123456","{NaN,-Infinity}")' },
      ])
    })

    it('quotes schema, table and column names', async () => {
      await sql(
        `create schema "My Shop"; create table "My Shop"."a"";.b" ("user" text primary key, "v""; --" text, v text)`,
      )
      const store = open('My Shop.a";.b', { key: 'user' })
      const value = { 'v"; --': "'); --", v: '$1' }
      expect(await store.generation('a', never)).toBe(1)
      await put(store, "'", value)
      expect(await get(store, "'")).toEqual(value)
    })

    it('needs only the SELECT privilege to read from a view', async () => {
      await sql(
        `create view seen as select 1 id, 2 n; create user reader password 'p'; grant select on seen to reader`,
      )
      const store = open('seen', { key: 'id', url: `postgres://reader:p@127.0.0.1:${PORT}/postgres` })
      expect(await get(store, '1')).toEqual({ n: 2 })
      await expect(put(store, '1', { n: 3 })).rejects.toMatchObject(configurationError(/not unique/))
    })

    it('names a missing table or column in its error, and works once the schema is complete', async () => {
      const store = open('late', { key: 'id' })
      const writing = (): Promise<void> => put(store, '1', { n: 1 })
      await expect(writing()).rejects.toMatchObject(configurationError(/"late": it does not exist/))
      await sql('create table late (number integer)')
      await expect(writing()).rejects.toMatchObject(configurationError(/no column "id"/))
      await expect(get(open('late'), '1')).rejects.toMatchObject(
        configurationError(/no column "key".*option `key`/),
      )
      await sql('alter table late add id integer primary key')
      await expect(writing()).rejects.toMatchObject({ message: expect.stringContaining('no column "n"') })
      await sql('alter table late add n integer')
      await writing()
      await sql('alter table late drop number')
      expect(await get(store, '1')).toEqual({ n: 1 })
    })
  })

  describe.skipIf(!pgBouncerInstalled)('behind PgBouncer in transaction mode', () => {
    const through = { url: postgresUrl(BOUNCER_PORT) }
    beforeAll(async () => {
      const bouncer = await startPgBouncer(BOUNCER_PORT, PORT)
      return () => bouncer.stop()
    })
    describe('with a key-value table', () =>
      keyValueStoreContract((table) => open(`pooled_${table}`, through)))
    describe('with an existing table of rows', () => existingTableContract('pooled_numbers', through))
  })

  it.each([
    [url.replace('only-for-tests', 'hunter2'), /check the user and the password/],
    [postgresUrl(PORT).replace('only-for-tests', 'hunter2#/'), /percent-encode/],
    [`${url}_absent`, /"postgres_absent" does not exist; create the database/],
  ])('explains why a URL is wrong without revealing its password (case %#)', async (wrong, text) => {
    const error: unknown = await put(open('any', { url: wrong }), '1', 1).catch((thrown) => thrown)
    expect(error).toMatchObject(configurationError(text))
    expect(inspect(error, { depth: 5 })).not.toMatch(/hunter2|only-for-tests/)
  })

  it('rejects options that cannot work', () => {
    for (const options of [
      {},
      { url, pool },
      { pool: new pg.Client() },
      { url, table: '' },
      { url, columns: ['a'] },
    ])
      expect(() => postgresStore({ table: 't', ...options } as PostgresStoreOptions)).toThrow(
        expect.objectContaining({ code: 'INVALID_ARGUMENT' }),
      )
  })

  it('lets an AbortSignal cancel a load if the server never answers', () =>
    expectAbortOnSilence((port) => open('any', { url: postgresUrl(port) })))

  it('leaves the pool of the application open', async () => {
    const store = postgresStore({ pool, table: 'borrowed' })
    await put(store, '1', 1)
    await store.close()
    await expect(get(store, '1')).rejects.toMatchObject({ code: 'CLOSED' })
    expect(await sql('select key from borrowed')).toEqual([{ key: '1' }])
  })

  it('does not keep an idle process alive', async () => {
    const script = `import { postgresStore } from '${new URL('../../src/integrations/postgres.ts', import.meta.url)}'
      await postgresStore({ url: '${url}', table: 'idle' }).load(['1'], new AbortController().signal)
      console.log(process.getActiveResourcesInfo().filter((kind) => /TCP|Timeout/.test(kind)))`
    const args = ['--input-type=module', '-e', script]
    expect((await promisify(execFile)(process.execPath, args)).stdout).toBe('[]\n')
  })

  it('stops waiting for a lock if the caller aborts the write or the server crashes', async () => {
    const store = await existing('crashing', 'id integer primary key, n integer')
    await put(store, '1', { n: 1 })
    const blocker = (await pool.connect()).on('error', () => {})
    await blocker.query('begin; lock crashing')
    const caller = new AbortController()
    const aborted = put(store, '1', { n: 2 }, caller.signal).catch((error: unknown) => error)
    const cut = put(store, '2', { n: 2 }).catch((error: unknown) => error)
    await expect.poll(() => sql('select from pg_locks where not granted')).toHaveLength(2)
    caller.abort()
    expect(await aborted).toMatchObject({ code: 'ABORTED' })
    await server.kill()
    blocker.release(true)
    expect(await cut).toMatchObject({ code: 'STORAGE_FAILED' })
    await expect(get(store, '1')).rejects.toMatchObject({ code: 'STORAGE_FAILED' })
    await server.start()
    expect(await store.load(['1', '2'], never)).toEqual(new Map([['1', { n: 1 }]]))
  })
})
