/** Runs one real PostgreSQL server that all tests of a file share. */

import pg from 'pg'
import { beforeAll, onTestFinished } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import { connect } from '../../../src/index.ts'
import {
  type PostgresStore,
  type PostgresStoreOptions,
  postgresStore,
} from '../../../src/integrations/postgres.ts'
import type { WriteMode } from '../../../src/topology/region-settings.ts'
import { postgresUrl, startPostgres } from '../../harness/databases/postgres-server.ts'
import { PATIENT } from '../runner/patience.ts'

export type Row = Record<string, unknown>

/**
 * The settings of a session that change how values are printed or read, from "Client Connection Defaults" in
 * PostgreSQL's manual.
 */
export const PRINT_SETTINGS: readonly string[] = [
  `datestyle = 'German'`,
  `datestyle = 'SQL, DMY'`,
  'intervalstyle = sql_standard',
  'intervalstyle = iso_8601',
  `timezone = 'Europe/Amsterdam'`,
  'extra_float_digits = 0',
  'extra_float_digits = -15',
  'bytea_output = escape',
  'xmlbinary = hex',
  'xmloption = document',
  'array_nulls = off',
  'standard_conforming_strings = off',
  'quote_all_identifiers = on',
  'client_encoding = LATIN1',
]

export interface SharedPostgres {
  /** The connection URL for the role `app`, which may create tables and has no other privilege. */
  readonly appUrl: string
  /** Runs statements as the superuser. */
  sql(text: string, ...values: unknown[]): Promise<Row[]>
  /** Runs a query and returns the first column of each row. */
  column(text: string): Promise<unknown[]>
  /** Runs statements in a transaction, which stays open until the returned function is called or the test ends. */
  hold(text: string): Promise<() => Promise<void>>
  /** Creates a store with the key column `id`. The store is closed when the test ends. */
  store(table: string, options?: Partial<PostgresStoreOptions>): PostgresStore<Row>
}

export function sharePostgres(port: number): SharedPostgres {
  const url = postgresUrl(port)
  const pool = new pg.Pool({ connectionString: url }).on('error', () => {})
  beforeAll(async () => {
    const server = await startPostgres(port)
    await pool.query('alter system set fsync = off')
    await pool.query(
      `select pg_reload_conf(); create user app password 'p'; grant all on schema public to app`,
    )
    return async () => {
      await pool.end()
      await server.stop()
    }
  })
  return {
    appUrl: `postgres://app:p@127.0.0.1:${port}/postgres`,
    sql: async (text, ...values) => (await pool.query(text, values)).rows,
    column: async (text) => (await pool.query({ text, rowMode: 'array' })).rows.map(([first]) => first),
    async hold(text) {
      const session = await pool.connect()
      let ended: Promise<void> | undefined
      const end = (): Promise<void> => {
        ended ??= session.query('commit').then(() => session.release())
        return ended
      }
      onTestFinished(end)
      await session.query(`begin; ${text}`)
      return end
    },
    store(table, options) {
      const store = postgresStore<Row>({ url, table, key: 'id', ...options })
      onTestFinished(() => store.close())
      return store
    },
  }
}

/** Starts an embedded cache with the given regions and their write modes. `storeError` events are ignored. */
export async function cacheWith(modes: Readonly<Record<string, WriteMode>>): Promise<Cache> {
  const regions = Object.entries(modes).map(([name, write]) => ({ name, write }))
  const cache = await connect({ ...PATIENT, embedded: { regions } })
  cache.on('storeError', () => {})
  return cache
}
