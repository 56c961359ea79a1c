/**
 * `ringcache/postgres` uses a PostgreSQL table as the backing store of a region (docs/reference/stores.md), and
 * provides invalidations that commit together with a transaction (docs/reference/invalidator.md). It needs the package
 * `pg`.
 */

import { type DataStore, StoreRefusal, type StoreRow } from '../client/stores/data-store.ts'
import {
  type Layout,
  StoreRollback,
  type TableSource,
  type TableStore,
} from '../client/stores/table-store.ts'
import { CacheError, invalidArgument } from '../kernel/errors.ts'
import { refuseUnknown } from '../kernel/option-checks.ts'
import { type Begin, locate, type Table, TableChanged } from './postgres/catalog.ts'
import { Connections, type PostgresPool, type Query, sourceOf } from './postgres/connections.ts'
import { ExistingTable } from './postgres/existing-table.ts'
import { openKeyValueTable } from './postgres/key-value-table.ts'
import { keyPatternOf } from './postgres/row-keys.ts'
import { isolated, needOfTransaction } from './postgres/sessions.ts'
import { Stamps } from './postgres/stamps.ts'
import { checkName, misconfigured, quotedTable } from './stores/store-calls.ts'

export {
  type PostgresInvalidator,
  type PostgresInvalidatorOptions,
  postgresInvalidator,
} from './postgres/invalidator/invalidator.ts'
export type { InvalidatorStats } from './postgres/invalidator/outbox.ts'
export {
  type InvalidationTrigger,
  type InvalidatorSqlOptions,
  invalidatorSql,
} from './postgres/invalidator/triggers.ts'
export type { PostgresPool }

/** The options of `postgresStore`. Pass either `url` or `pool`. */
export interface PostgresStoreOptions {
  /**
   * The connection URL, such as `postgres://user:password@host:5432/database`. The store opens up to 10 connections.
   */
  readonly url?: string | undefined
  /**
   * The application's own `pg.Pool`. The store uses at most half of the pool's connections, and never closes the pool.
   */
  readonly pool?: PostgresPool | undefined
  /** The case-sensitive table name, as `table` or `schema.table`, without quotes. */
  readonly table: string
  /**
   * The key column or columns of an existing table. The table's other columns become the properties of the cached
   * value. Without this option, the store creates its own table of keys and values.
   */
  readonly key?: string | readonly string[] | undefined
  /**
   * The pattern that builds a cache key from the `key` columns, such as `'user:{tenant}:{id}'`. Default: the key
   * columns, joined by `:`.
   */
  readonly keyPattern?: string | undefined
  /** The columns to load and write. This option requires `key`. Default: all columns except the key columns. */
  readonly columns?: readonly string[] | undefined
}

export interface PostgresStore<V> extends Required<DataStore<V>> {
  /** Closes the connections that the store opened. Idle connections do not keep the process alive. */
  close(): Promise<void>
}

/**
 * Creates a store backed by a table in PostgreSQL 12 or later. The store connects on its first call.
 *
 * Calls throw `StoreRefusal` for rejected data. They throw CONFIGURATION for a wrong password or a missing driver,
 * table, column or privilege, and STORAGE_FAILED for any other failure.
 * @throws CacheError INVALID_ARGUMENT
 */
export function postgresStore<V = unknown>(options: PostgresStoreOptions): PostgresStore<V> {
  const source = sourceOf('postgresStore', options)
  refuseUnknown(options, ['url', 'pool', 'table', 'key', 'keyPattern', 'columns'], 'postgresStore')
  const { table, key, keyPattern, columns } = options
  checkName('postgresStore: table', table)
  const keyColumns = key === undefined ? [] : [key].flat()
  for (const one of keyColumns) checkName('postgresStore: key', one)
  if (
    (key ?? keyPattern) !== undefined &&
    (keyColumns.length === 0 || new Set(keyColumns).size < keyColumns.length)
  )
    throw invalidArgument('postgresStore: key must name the key columns of the table, each once')
  const pattern = key === undefined ? undefined : keyPatternOf(keyColumns, keyPattern)
  if (columns !== undefined && (key === undefined || !Array.isArray(columns)))
    throw invalidArgument('postgresStore: columns must be a list of names, and needs the option key')
  for (const one of columns ?? []) checkName('postgresStore: each of columns', one)
  const name = quotedTable(table)
  const place = `the PostgreSQL table ${name}`

  return new Store(place, new Connections(place, source), pattern !== undefined, async (query, before) => {
    if (pattern === undefined) return openKeyValueTable(query, place, name, before?.relation)
    const relation = await locate(query, place, name, before?.relation)
    if (relation === undefined)
      throw misconfigured(place, 'it does not exist; create it, or correct the option `table`')
    return new ExistingTable(place, relation, { key: pattern, columns }, before?.layout)
  })
}

type Open<V> = (query: Query, before: Table<V> | undefined) => Promise<Table<V>>

/** The table definition and set-up state that the store caches until its next failure. */
interface Known<V> {
  readonly table: Table<V>
  isWritable?: boolean
  begin?: Begin
  /**
   * Whether a load has found that the database session has non-default settings. All further loads then run in a
   * transaction that overrides those settings.
   */
  isUnusual?: boolean
}

class Store<V> implements PostgresStore<V>, TableStore<V> {
  readonly table: TableSource | undefined
  readonly #connections: Connections
  readonly #open: Open<V>
  readonly #stamps: Stamps
  /**
   * The result of setting up the table, once that has succeeded. Concurrent calls do not share a set-up in progress, so
   * that aborting one call cannot make another call fail.
   */
  #known: Known<V> | undefined
  /**
   * The most recently read table definition. Unlike `#known`, this field survives a failure, so that the store finds
   * the same table when it reads the definition again.
   */
  #last: Table<V> | undefined

  constructor(place: string, connections: Connections, isExisting: boolean, open: Open<V>) {
    this.#connections = connections
    this.#open = open
    this.#stamps = new Stamps(place)
    const layout = (): Layout | undefined => this.#last?.layout
    const source: TableSource = {
      get layout() {
        return layout()
      },
      describe: (signal) => {
        this.#known = undefined
        return this.#call('read', signal, async () => {})
      },
    }
    this.table = isExisting ? source : undefined
  }

  faultOfKey(key: string): string | undefined {
    return key.includes('\0') ? 'PostgreSQL has no text with NUL' : this.#last?.faultOfKey?.(key)
  }

  load(keys: readonly string[], signal: AbortSignal): Promise<ReadonlyMap<string, V>> {
    return this.#call('read', signal, async (known, query) => {
      try {
        if (!known.isUnusual) return await known.table.load(query, keys)
      } catch (error) {
        const need = needOfTransaction(error)
        if (need === undefined) throw error
        if (need === 'always') known.isUnusual = true
      }
      return known.table.load(isolated(query), keys)
    })
  }

  write(rows: readonly StoreRow<V>[], signal: AbortSignal, timeoutMs?: number): Promise<void> {
    const sorted = rows.toSorted((a, b) => (a.key < b.key ? -1 : 1))
    const work = async (known: Known<V>, query: Query): Promise<void> => {
      known.begin ??= await this.#stamps.prepare(isolated(query), known.table)
      return known.table.write(query, sorted, known.begin, timeoutMs)
    }
    return this.#call('write', signal, work).catch((error: unknown) => {
      if (!(error instanceof CacheError) || error instanceof StoreRollback || error.code !== 'CONFIGURATION')
        throw error
      // Report the write as rolled back, because a configuration error always occurs before the commit.
      throw new StoreRollback(error.code, error.message, 'table', error.cause)
    })
  }

  generation(owner: string, signal: AbortSignal): Promise<number> {
    return this.#call('write', signal, ({ table }, query) =>
      this.#stamps.generation(isolated(query), table, owner),
    )
  }

  close(): Promise<void> {
    return this.#connections.close()
  }

  /**
   * Runs `work` on a connection, setting up the table first if necessary. Only write access creates the auxiliary
   * tables, so a reader needs only the SELECT privilege.
   */
  async #call<T>(
    access: 'read' | 'write',
    signal: AbortSignal,
    work: (known: Known<V>, query: Query) => Promise<T>,
    isRepeated = false,
  ): Promise<T> {
    const wasKnown = this.#known !== undefined
    try {
      return await this.#connections.use(signal, async (query) => {
        const known = this.#known ?? { table: await this.#open(isolated(query), this.#last) }
        this.#known = known
        this.#last = known.table
        if (access === 'write' && !known.isWritable) {
          await known.table.prepareWrites(isolated(query))
          known.isWritable = true
        }
        return work(known, query)
      })
    } catch (error) {
      const code = error instanceof CacheError ? error.code : undefined
      const isOfRows =
        error instanceof StoreRefusal || (error instanceof StoreRollback && error.of !== 'table')
      if (code !== 'ABORTED' && !isOfRows) this.#known = undefined
      // Retry once, because the table may have been altered since its definition was read.
      if (
        !isRepeated &&
        (error instanceof TableChanged || (wasKnown && code === 'CONFIGURATION' && !isOfRows))
      )
        return this.#call(access, signal, work, true)
      throw error
    }
  }
}
