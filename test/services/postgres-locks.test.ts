/**
 * Tests that locked rows and tables do not delay other writes, and that the store puts a bounded load on the server.
 */

import pg from 'pg'
import { beforeAll, describe, expect, it, onTestFinished } from 'vitest'
import { resultsOfMset } from '../../src/client/operations/mset-results.ts'
import { connect, type Duration, type StoredCache } from '../../src/index.ts'
import type { PostgresStore } from '../../src/integrations/postgres.ts'
import { never } from '../contract/data-store.contract.ts'
import {
  pgBouncerInstalled,
  postgresInstalled,
  postgresUrl,
  startPgBouncer,
} from '../harness/databases/postgres-server.ts'
import { startNodeCluster } from '../support/clusters/node-cluster.ts'
import { cacheWith, type Row, sharePostgres } from '../support/databases/shared-postgres.ts'
import { PATIENT, until } from '../support/runner/patience.ts'

const NODE_PORT = 21423
const PORT = 21424
const BOUNCER_PORT = 21425
const ROW_COUNT = 60
const LONG_TIMEOUT = { flushInterval: 50, storeTimeout: '1m' } as const
/**
 * Options with a short `storeTimeout`, for flushes that are expected to fail. A flush stops retrying after a fraction
 * of `storeTimeout`.
 */
const SHORT_TIMEOUT = { flushInterval: '1h', storeTimeout: 1000 } as const
const KEYS = Array.from({ length: ROW_COUNT }, (_, i) => String(i))
const entries = (n: number) => KEYS.map((key) => [key, { n }] as const)

interface Timing {
  readonly flushInterval: Duration
  readonly storeTimeout: Duration
}

/**
 * Starts a node with a write-behind region for one test. Returns a function that opens the region with a given flush
 * interval and store timeout. Each call connects a new client, because a client has only one `storeTimeout`.
 */
async function startBehind(
  store: PostgresStore<Row>,
): Promise<(timing: Timing) => Promise<StoredCache<Row>>> {
  const more = { regions: { rows: { write: 'behind' } }, replication: { partitions: 4 } }
  const cluster = await startNodeCluster(NODE_PORT, 1, more)
  onTestFinished(() => cluster.close())
  return async (timing) => {
    const cache = await connect({ ...PATIENT, nodes: cluster.addresses })
    onTestFinished(() => cache.close())
    cache.on('storeError', () => {})
    return cache.region('rows', { store, ...timing })
  }
}

describe.skipIf(!postgresInstalled)('with PostgreSQL', () => {
  const { sql, column, hold, store, appUrl } = sharePostgres(PORT)
  const waiting = () => column(`select pid from pg_stat_activity where wait_event_type = 'Lock'`)
  let tableCount = 0
  const create = async (): Promise<string> => {
    const table = `rows_${++tableCount}`
    await sql(`create table ${table} (id integer primary key, n integer); grant all on ${table} to app;
      insert into ${table} select generate_series(0, ${ROW_COUNT - 1}), 0`)
    return table
  }

  describe.each(['an existing table', 'a table of keys and values'])('locked rows of %s', (kind) => {
    const open = async (lockedCount: number) => {
      const isExisting = kind === 'an existing table'
      const table = isExisting ? await create() : `pairs_${++tableCount}`
      const opened = store(table, isExisting ? {} : { key: undefined })
      await opened.generation('earlier', never)
      if (!isExisting)
        await sql(`insert into ${table} select generate_series(0, ${ROW_COUNT - 1}), '{"n": 0}'`)
      const [id, n] = isExisting ? ['id', 'n'] : ['key::int', `(value->>'n')::int`]
      const unlock = await hold(`select from ${table} where ${id} < ${lockedCount} for update`)
      const changed = async () => (await column(`select from ${table} where ${n} = 1`)).length
      return { opened, unlock, changed }
    }

    it.each([1, 40])(
      'write-behind stores the unlocked rows at once, and the locked rows after their release (%i locked)',
      async (lockedCount) => {
        const { opened, unlock, changed } = await open(lockedCount)
        const client = await startBehind(opened)
        const [rows, hasty] = [await client(LONG_TIMEOUT), await client(SHORT_TIMEOUT)]
        await rows.mset(entries(1))
        await expect.poll(changed).toBe(ROW_COUNT - lockedCount)
        await expect.poll(() => hasty.flush().catch(String)).toMatch(/row "\d+" was not stored.*locked/)
        expect(await rows.get('0')).toEqual({ n: 1 })
        await unlock()
        await expect.poll(changed).toBe(ROW_COUNT)
      },
    )

    it.each([1, 40])(
      'write-through fails only for the locked rows, and leaves them unchanged (%i locked)',
      async (lockedCount) => {
        const { opened, unlock, changed } = await open(lockedCount)
        await using cache = await cacheWith({ rows: 'through' })
        // The `storeTimeout` must let the writes of the locked rows time out, while the other writes of the same call
        // succeed. With 20 s, the locked rows are retried for 12 s, which leaves a margin for a stalled machine.
        const rows = cache.region('rows', { store: opened, flushInterval: '1h', storeTimeout: '20s' })
        const outcomes = await resultsOfMset(rows.mset(entries(1)))
        const failed = KEYS.filter((key) => outcomes.get(key) instanceof Error)
        expect(failed).toEqual(KEYS.slice(0, lockedCount))
        for (const key of failed)
          expect(outcomes.get(key)).toMatchObject({ code: 'STORAGE_FAILED', outcome: 'none' })
        expect(await rows.get('0')).toEqual({ n: 0 })
        await unlock()
        await rows.flush()
        expect(await changed()).toBe(ROW_COUNT - lockedCount)
        await rows.set('0', { n: 1 })
      },
    )
  })

  it('fewer than ten SQL statements wait at a time, even if write-through hits many locked rows', async () => {
    const table = await create()
    await using cache = await cacheWith({ rows: 'through' })
    const rows = cache.region('rows', { store: store(table), storeTimeout: '1m' })
    const unlock = await hold(`select from ${table} for update`)
    const writing = rows.mset(entries(1))
    const transactions = new Set<unknown>()
    await until(async () => {
      const now = await column(`select xact_start::text from pg_stat_activity where wait_event_type = 'Lock'`)
      expect(now.length).toBeLessThan(10)
      for (const start of now) transactions.add(start)
      return transactions.size >= 3
    }, 50)
    await unlock()
    await writing
    expect(await column(`select distinct n from ${table}`)).toEqual([1])
  })

  it('a slow trigger on one row does not delay the other rows', async () => {
    const table = await create()
    await sql(`create function slow() returns trigger language plpgsql as $$ begin perform pg_sleep(600); return new; end $$;
      create trigger slow before update on ${table} for each row when (new.id = 7) execute function slow()`)
    const client = await startBehind(store(table))
    const rows = await client({ ...LONG_TIMEOUT, flushInterval: '1h' })
    await rows.mset(entries(1).slice(0, 8))
    // Flush from a client with a short `storeTimeout`, because only a statement timeout can identify the slow row.
    await client({ ...SHORT_TIMEOUT, flushInterval: 50 })
    const unchanged = () => column(`select id from ${table} where n = 0 and id < 8`)
    await expect.poll(unchanged).toEqual([7])
    await sql(`drop trigger slow on ${table}`)
    await expect.poll(unchanged).toEqual([])
  })

  it('writes to a locked table are stored once the lock is released', async () => {
    const table = await create()
    const client = await startBehind(store(table))
    const [rows, hasty] = [await client(LONG_TIMEOUT), await client(SHORT_TIMEOUT)]
    await rows.get('0')
    const unlock = await hold(`alter table ${table} add age integer`)
    await rows.mset(entries(1))
    await expect.poll(() => hasty.flush().catch(String)).toMatch(/has locked the table/)
    await unlock()
    await expect.poll(() => column(`select distinct n from ${table}`)).toEqual([1])
  })

  it('a store has at most 10 statements waiting for a locked table, however many calls are aborted', async () => {
    const table = await create()
    const opened = store(table, { url: appUrl })
    await opened.load(['0'], never)
    const unlock = await hold(`lock ${table}`)
    let earlier: unknown[] = []
    for (let round = 0; round < 3; round++) {
      const callers = KEYS.map(() => new AbortController())
      const loads = Promise.allSettled(callers.map(({ signal }) => opened.load(['0'], signal)))
      let now: unknown[] = []
      await expect
        .poll(async () => {
          now = await waiting()
          return now.filter((pid) => !earlier.includes(pid)).length
        })
        .toBeGreaterThanOrEqual(10)
      expect(now).toHaveLength(10)
      earlier = now
      for (const caller of callers) caller.abort()
      await loads
    }
    await expect.poll(waiting).toEqual([])
    await unlock()
    expect((await opened.load(['0'], never)).size).toBe(1)
  })

  it("a store uses at most half of the connections in the application's pool", async () => {
    const table = await create()
    const pool = new pg.Pool({ connectionString: appUrl, max: 4 })
    onTestFinished(() => pool.end())
    const opened = store(table, { url: undefined, pool })
    const unlock = await hold(`lock ${table}`)
    const loads = Promise.all(KEYS.slice(0, 8).map((key) => opened.load([key], never)))
    await expect.poll(waiting).toHaveLength(2)
    await pool.query('select')
    await unlock()
    await loads
  })

  const expectCancelledOnServer = (port: number) => async (access: string) => {
    const table = await create()
    const opened = store(table, { url: postgresUrl(port) })
    await opened.generation('earlier', never)
    const unlock = await hold(`lock ${table}`)
    const caller = new AbortController()
    const call =
      access === 'load'
        ? opened.load(['0'], caller.signal)
        : opened.write([{ key: '0', value: { n: 1 }, stamp: 1n }], caller.signal)
    const outcome = call.catch((error: unknown) => error)
    await expect.poll(waiting).toHaveLength(1)
    caller.abort()
    expect(await outcome).toMatchObject({ code: 'ABORTED' })
    await expect.poll(waiting).toEqual([])
    await unlock()
    expect(await opened.load(['0'], never)).toEqual(new Map([['0', { n: 0 }]]))
  }

  it.each(['load', 'write'])('an aborted %s is cancelled on the server', expectCancelledOnServer(PORT))

  describe.skipIf(!pgBouncerInstalled)('behind PgBouncer', () => {
    beforeAll(async () => {
      const bouncer = await startPgBouncer(BOUNCER_PORT, PORT)
      return () => bouncer.stop()
    })
    it.each(['load', 'write'])(
      'an aborted %s is cancelled on the server through the pooler',
      expectCancelledOnServer(BOUNCER_PORT),
    )
  })
})
