/**
 * Tests the invalidator under faults, with real applications, nodes and PostgreSQL. After any fault, every cached entry
 * must match its row once activity has stopped.
 */

import { execFile } from 'node:child_process'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import pg from 'pg'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import type { Cache } from '../../src/client/cache.ts'
import { connect } from '../../src/index.ts'
import { invalidatorSql } from '../../src/integrations/postgres.ts'
import {
  type PostgresServer,
  postgresInstalled,
  postgresUrl,
  startPostgres,
} from '../harness/databases/postgres-server.ts'
import { DirectNetwork } from '../harness/network/direct-network.ts'
import { type NodeProcesses, startNodeProcesses } from '../harness/node-processes.ts'
import { RemoteProcess } from '../harness/remote-process.ts'
import { PATIENT, until } from '../support/runner/patience.ts'
import type { InvalidatingMethods } from './invalidating-process.ts'

const APPLICATION = fileURLToPath(new URL('./invalidating-process.ts', import.meta.url))
const PORT = 21435
const ROWS = 100_000
/** The number of rows that the applications use. Few rows are used so that each row is changed and read often. */
const BUSY_ROWS = 200

describe.skipIf(!postgresInstalled)('PostgreSQL invalidation with several applications', () => {
  const url = postgresUrl(PORT)
  const pool = new pg.Pool({ connectionString: url }).on('error', () => {})
  const number = async (text: string): Promise<number> =>
    Number((await pool.query({ text, rowMode: 'array' })).rows[0]?.[0])
  const backlog = (): Promise<number> => number('select count(*) from ringcache_invalidations')
  let server: PostgresServer
  let nodes: NodeProcesses
  let cache: Cache
  let apps: { remote: RemoteProcess<InvalidatingMethods>; pid: number }[] = []

  async function startApp(): Promise<(typeof apps)[number]> {
    const remote = new RemoteProcess<InvalidatingMethods>(new DirectNetwork(0), 'app', APPLICATION)
    return { remote, pid: await remote.call('start', { nodes: nodes.addresses, url, products: BUSY_ROWS }) }
  }

  async function commits(count: number): Promise<void> {
    const sum = (): Promise<number> => number(`select sum(cents) from products where id < ${BUSY_ROWS}`)
    const before = await sum()
    await until(async () => (await sum()) >= before + count, 20)
  }

  /**
   * Compares the cached entries with the first `count` rows.
   * @returns the number of cached entries, and the ids of the entries that differ from their rows
   */
  async function compare(count: number): Promise<{ cached: number; outdated: number[] }> {
    const { rows } = await pool.query('select id, cents from products where id < $1 order by id', [count])
    const pages = await cache.mget(rows.map(({ id }) => `page:${id}`))
    const outdated = rows.filter(({ cents }, i) => pages[i] !== undefined && pages[i] !== cents)
    return {
      cached: pages.filter((page) => page !== undefined).length,
      outdated: outdated.map(({ id }) => id),
    }
  }

  async function fill(count: number): Promise<void> {
    const { rows } = await pool.query('select id, cents from products where id < $1', [count])
    const pages = rows.map(({ id, cents }) => [`page:${id}`, cents, { tags: [`product:${id}`] }] as const)
    await cache.mset(pages)
  }

  /**
   * Injects `fault` while the applications work, runs `repair`, and asserts that no entry is outdated. The applications
   * stop before the repair, because later changes would hide any outdated entries.
   */
  async function expectConsistentAfterFault(
    fault: () => Promise<void>,
    repair: () => Promise<void>,
    resting = apps,
  ): Promise<void> {
    await fill(BUSY_ROWS)
    await Promise.all(apps.map(({ remote }) => remote.call('work', null)))
    await commits(10)
    await fault()
    await Promise.all(resting.map(({ remote }) => remote.call('rest', null)))
    await repair()
    await until(async () => (await backlog()) === 0, 50)
    expect((await compare(BUSY_ROWS)).outdated).toEqual([])
  }

  beforeAll(async () => {
    ;[server, nodes] = await Promise.all([
      startPostgres(PORT),
      startNodeProcesses(PORT + 1, 3, { replication: { partitions: 64 } }),
    ])
    await pool.query(`create table products (id integer primary key, cents integer not null);
      insert into products select generate_series(0, ${ROWS - 1}), 0;
      ${invalidatorSql({ triggers: [{ table: 'products', region: 'default', tags: ['product:{id}'] }] }).up}`)
    cache = await connect({ ...PATIENT, nodes: nodes.addresses })
    apps = await Promise.all([startApp(), startApp()])
  }, 300_000)
  afterAll(async () => {
    await Promise.all(apps.map(({ remote }) => remote[Symbol.asyncDispose]()))
    await cache?.close()
    await nodes?.[Symbol.asyncDispose]()
    await pool.end()
    await server?.stop()
  })

  it('no stale entry remains after all applications are killed and restarted', async () => {
    const kill = async (): Promise<void> => {
      await Promise.all(apps.map(({ remote }) => remote[Symbol.asyncDispose]()))
      await fill(10)
      await pool.query('update products set cents = cents + 1 where id < 10')
      expect((await compare(10)).outdated).toHaveLength(10)
    }
    const restart = async (): Promise<void> => {
      apps = await Promise.all([startApp(), startApp()])
    }
    await expectConsistentAfterFault(kill, restart, [])
  })

  it.each([0, 1])('invalidation continues while application %i is paused', async (index) => {
    const [paused, other] = [apps[index], apps[1 - index]] as [(typeof apps)[number], (typeof apps)[number]]
    const pause = async (): Promise<void> => {
      process.kill(paused.pid, 'SIGSTOP')
      await commits(20)
    }
    await expectConsistentAfterFault(pause, async () => {}, [other])
    process.kill(paused.pid, 'SIGCONT')
    await paused.remote.call('rest', null)
    await until(async () => (await backlog()) === 0, 50)
    expect((await compare(BUSY_ROWS)).outdated).toEqual([])
  })

  it('no stale entry remains after a cache node is killed', async () => {
    await expectConsistentAfterFault(
      () => nodes.kill('node1').then(() => commits(20)),
      async () => {},
    )
    nodes.start('node1')
    const isWhole = (): Promise<boolean> =>
      cache.set('probe', 1, { durability: 'all' }).then(
        async () => (await cache.stats()).nodes.length === 3,
        () => false,
      )
    await until(isWhole, 200)
  })

  it('the invalidators wait out a 30 s cache outage without an open transaction, and then catch up', async () => {
    const signalAll = async (signal: NodeJS.Signals): Promise<void> => {
      for (const { child } of nodes.nodes) child.kill(signal)
    }
    const outage = async (): Promise<void> => {
      await signalAll('SIGSTOP')
      await sleep(30_000)
      expect(await backlog()).toBeGreaterThan(0)
      expect(await number(`select count(*) from pg_stat_activity where state = 'idle in transaction'`)).toBe(
        0,
      )
    }
    await expectConsistentAfterFault(outage, () => signalAll('SIGCONT'))
  })

  it('no stale entry remains after the database crashes', async () => {
    await expectConsistentAfterFault(
      () => server.kill(),
      () => server.start(),
    )
    await expectConsistentAfterFault(
      () => commits(20),
      async () => {},
    )
  })

  it('the invalidators do not miss a long transaction that commits after many newer transactions', async () => {
    const session = await pool.connect()
    await session.query(`begin; update products set cents = cents + 1 where id = ${BUSY_ROWS}`)
    await expectConsistentAfterFault(
      () => commits(20),
      async () => {},
    )
    await fill(BUSY_ROWS + 1)
    await session.query('commit')
    session.release()
    await until(async () => (await backlog()) === 0, 50)
    expect(await compare(BUSY_ROWS + 1)).toEqual({ cached: BUSY_ROWS, outdated: [] })
  })

  it('the invalidators handle an UPDATE of 100,000 rows from psql', async () => {
    await fill(ROWS)
    await promisify(execFile)('psql', [url, '-X', '-c', 'update products set cents = cents + 1'])
    await until(async () => (await backlog()) === 0, 200)
    expect(await compare(ROWS)).toEqual({ cached: 0, outdated: [] })
  })
})
