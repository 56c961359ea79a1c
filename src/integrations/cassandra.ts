/**
 * `ringcache/cassandra` uses a Cassandra table as the backing store of a region (docs/reference/stores.md). It needs
 * the package `cassandra-driver`.
 *
 * Each write has a stamp, a number that orders the writes of a key. A stamp does not fit into Cassandra's write
 * timestamp, so it is stored as a clustering column in descending order. A write inserts its row and deletes the rows
 * with lower stamps, and a read takes the first row. No clock therefore decides which write wins, and only `generation`
 * needs a lightweight transaction.
 */

import type { DataStore, StoreRow } from '../client/stores/data-store.ts'
import { invalidArgument, throwIfAborted } from '../kernel/errors.ts'
import { refuseUnknown } from '../kernel/option-checks.ts'
import {
  type CassandraClient,
  type CassandraConsistency,
  type ClientSettings,
  type Execute,
  innermost,
  isInvalid,
  LEVELS,
  SERIAL,
  Session,
} from './cassandra/session.ts'
import {
  checkName,
  lostGenerations,
  misconfigured,
  quoted,
  refusal,
  sideTableName,
} from './stores/store-calls.ts'
import { TaggedJson } from './stores/tagged-json.ts'

export type { CassandraClient, CassandraConsistency }

/** The options of `cassandraStore`. Pass either `client`, or `contactPoints` and `localDataCenter`. */
export interface CassandraStoreOptions {
  /** The application's own `Client`, which allows TLS and all other driver settings. The store never shuts it down. */
  readonly client?: CassandraClient | undefined
  /** Nodes of Cassandra, as `host` or `host:port`. */
  readonly contactPoints?: readonly string[] | undefined
  readonly localDataCenter?: string | undefined
  readonly credentials?: { readonly username: string; readonly password: string } | undefined
  /** The case-sensitive name of the keyspace, which must already exist. */
  readonly keyspace: string
  /** The case-sensitive name of the table, which the store creates. */
  readonly table: string
  /**
   * The consistency level of loads and writes. With LOCAL_QUORUM, all processes of a cache cluster must use the same
   * data centre. Default: the level of `client` if it is a `CassandraConsistency`, and otherwise QUORUM.
   */
  readonly consistency?: CassandraConsistency | undefined
}

export interface CassandraStore<V> extends Required<DataStore<V>> {
  /** Closes the connections that the store opened. Until then they keep the process alive. */
  close(): Promise<void>
}

interface EncodedRow {
  readonly key: string
  readonly stamp: string
  readonly json: string | undefined
  readonly bytes: number
}

const NAME_LENGTH_MAX = 48
const KEY_BYTES_MAX = 65_535
/** The maximum size of a value. By default, Cassandra accepts requests of up to 16 MiB. */
const VALUE_BYTES_MAX = 15 * 1024 * 1024
/**
 * The maximum number of concurrent requests per store call. Each key needs its own request, because Cassandra refuses
 * multi-partition batches above 50 KiB.
 */
const REQUESTS_MAX = 64
const TABLE_OPTIONS: readonly string[] = ['keyspace', 'table', 'consistency']

/**
 * Creates a store backed by a Cassandra table. The store connects on its first call.
 *
 * Calls throw `StoreRefusal` for a row that Cassandra rejects. They throw CONFIGURATION for a wrong password or a
 * missing driver, keyspace, column or permission, and STORAGE_FAILED for any other failure.
 * @throws CacheError INVALID_ARGUMENT
 */
export function cassandraStore<V = unknown>(options: CassandraStoreOptions): CassandraStore<V> {
  checkName('cassandraStore: keyspace', options?.keyspace)
  checkName('cassandraStore: table', options.table)
  const { client, contactPoints, localDataCenter, credentials, consistency } = options
  if (consistency !== undefined && !Object.hasOwn(LEVELS, consistency))
    throw invalidArgument(
      `cassandraStore: consistency is ${String(consistency)}; give one of ${Object.keys(LEVELS).join(', ')}, because at other levels a load can miss a write`,
    )
  if (typeof client?.execute === 'function' && contactPoints === undefined) {
    refuseUnknown(options, ['client', ...TABLE_OPTIONS], 'cassandraStore with a client')
    return new TableStore(options, client)
  }
  if (client === undefined && Array.isArray(contactPoints) && contactPoints.length > 0 && localDataCenter) {
    for (const one of contactPoints) checkName('cassandraStore: each of contactPoints', one)
    checkName('cassandraStore: localDataCenter', localDataCenter)
    refuseUnknown(
      options,
      ['contactPoints', 'localDataCenter', 'credentials', ...TABLE_OPTIONS],
      'cassandraStore',
    )
    refuseUnknown(credentials, ['username', 'password'], 'cassandraStore: credentials')
    const settings = {
      contactPoints: [...contactPoints],
      localDataCenter,
      ...(credentials && { credentials }),
    }
    return new TableStore(options, settings)
  }
  throw invalidArgument('cassandraStore needs either client, or contactPoints (a list) and localDataCenter')
}

class TableStore<V> implements CassandraStore<V> {
  readonly #table: string
  readonly #generations: string
  readonly #place: string
  readonly #session: Session
  readonly #values: TaggedJson<V>

  constructor(options: CassandraStoreOptions, source: CassandraClient | ClientSettings) {
    const { keyspace, table, consistency } = options
    const generations = sideTableName(table, 'generations', NAME_LENGTH_MAX)
    this.#table = `${quoted(keyspace)}.${quoted(table)}`
    this.#generations = `${quoted(keyspace)}.${quoted(generations)}`
    this.#place = `the Cassandra table ${this.#table}`
    this.#values = new TaggedJson(this.#place)
    this.#session = new Session(this.#place, source, consistency, (execute) =>
      this.#createTables(execute, keyspace, table, generations),
    )
  }

  load(keys: readonly string[], signal: AbortSignal): Promise<ReadonlyMap<string, V>> {
    const select = `select value from ${this.#table} where key = ? limit 1`
    return this.#session.use(signal, async (execute) => {
      const found = new Map<string, V>()
      await forEach(keys.filter(canBeKey), signal, async (key) => {
        const [row] = await execute<{ value: string | null }>(select, [key])
        if (typeof row?.value === 'string') found.set(key, this.#values.read(key, row.value))
      })
      return found
    })
  }

  write(rows: readonly StoreRow<V>[], signal: AbortSignal): Promise<void> {
    return this.#session.use(signal, (execute) => {
      const encoded = rows.map((row) => this.#encode(row))
      return forEach(encoded, signal, (row) => this.#writeRow(execute, row))
    })
  }

  /**
   * Returns the generation number of `owner`. This number ranks the owner's writes above the writes of all earlier
   * owners of the table.
   *
   * For a new owner, the method reads the highest number and claims the next number with a conditional insert. The
   * insert fails if another owner has claimed that number first.
   */
  generation(owner: string, signal: AbortSignal): Promise<number> {
    const select = `select generation, owner from ${this.#generations} where scope = 0`
    const insert = `insert into ${this.#generations} (scope, generation, owner) values (0, ?, ?) if not exists`
    const read = (
      execute: Execute,
      level: { consistency?: number } = { consistency: SERIAL },
    ): Promise<{ generation: number; owner: string }[]> =>
      execute(select, [], { ...level, fetchSize: 2 ** 31 - 1 })
    return this.#session.use(signal, async (execute) => {
      // Look for the owner's generation number with an ordinary read first. This is safe because an assigned number
      // never changes. Only a new owner needs the SERIAL read, which involves the other data centres.
      const known = (await read(execute, {})).find((row) => row.owner === owner)
      if (known !== undefined) return known.generation
      for (;;) {
        throwIfAborted(signal)
        const rows = await read(execute)
        const own = rows.find((row) => row.owner === owner)
        if (own !== undefined) return own.generation
        const last = rows.at(-1)?.generation ?? 0
        if (last === 0 && (await this.#hasStamps(execute)) && (await read(execute)).length === 0)
          throw lostGenerations(this.#place, this.#generations)
        await execute(insert, [last + 1, owner], { isIdempotent: false })
      }
    })
  }

  close(): Promise<void> {
    return this.#session.close()
  }

  /**
   * Writes one row, and throws `StoreRefusal` if Cassandra rejects the row itself.
   *
   * Cassandra reports a bad row with the same error code as a problem with the table or the replicas, such as a full
   * disk. To tell these cases apart, the method sends a no-op update of the same key. The row is at fault only if that
   * update succeeds and the write then fails again.
   */
  async #writeRow(execute: Execute, { key, stamp, json, bytes }: EncodedRow): Promise<void> {
    const replace = `begin unlogged batch
      insert into ${this.#table} (key, stamp, value) values (?, ?, ?);
      delete from ${this.#table} where key = ? and stamp < ?;
      apply batch`
    for (let isProbed = false; ; isProbed = true) {
      try {
        await execute(replace, [key, stamp, json, key, stamp], { bytes })
        return
      } catch (error) {
        if (!isInvalid(error)) throw error
        if (isProbed || !canBeKey(key)) throw refusal(this.#place, [{ key }], innermost(error).message, error)
      }
      await execute(`update ${this.#table} set value = '' where key = ? and stamp in ()`, [key])
    }
  }

  /**
   * Samples one row to find out whether this store has written to the table. A row that another program inserted is
   * recognized by a 0 in the `stamp` column.
   */
  async #hasStamps(execute: Execute): Promise<boolean> {
    const [row] = await execute<{ stamp: unknown }>(`select stamp from ${this.#table} limit 1`, [])
    return row !== undefined && String(row.stamp) !== '0'
  }

  /** Encodes a row for writing. For a deleted row the value is left unset, so that Cassandra writes no tombstone. */
  #encode({ key, value, stamp }: StoreRow<V>): EncodedRow {
    const json = value === undefined ? undefined : this.#values.write(key, value)
    const bytes = Buffer.byteLength(json ?? '')
    if (bytes > VALUE_BYTES_MAX)
      throw refusal(
        this.#place,
        [{ key }],
        `its JSON has ${bytes} bytes, and the limit is ${VALUE_BYTES_MAX}`,
      )
    return { key, stamp: String(stamp), json, bytes }
  }

  /**
   * Creates the data table and the `generations` table if they are missing. If both exist, the database user needs no
   * permission to create tables.
   */
  async #createTables(execute: Execute, keyspace: string, table: string, generations: string): Promise<void> {
    const columnsOf = (
      name: string,
    ): Promise<{ column_name: string; type: string; clustering_order: string }[]> =>
      execute('select * from system_schema.columns where keyspace_name = ? and table_name = ?', [
        keyspace,
        name,
      ])
    const create = (definition: string): Promise<unknown> =>
      execute(`create table if not exists ${definition}`, [], { prepare: false })

    const columns = (await columnsOf(table)).map(
      (one) => `${one.column_name} ${one.type} ${one.clustering_order}`,
    )
    const missing = ['key text none', 'stamp varint desc', 'value text none'].find(
      (one) => !columns.includes(one),
    )
    if (columns.length === 0) {
      await create(`${this.#table} (key text, stamp varint, value text, primary key (key, stamp))
        with clustering order by (stamp desc)`)
    } else if (missing !== undefined) {
      const advice = 'choose a table that does not exist yet, and the store creates it'
      throw misconfigured(this.#place, `it has no column "${missing.replace(' none', '')}"; ${advice}`)
    }
    if ((await columnsOf(generations)).length === 0)
      await create(
        `${this.#generations} (scope int, generation int, owner text, primary key (scope, generation))`,
      )
  }
}

function canBeKey(key: string): boolean {
  return key !== '' && Buffer.byteLength(key) <= KEY_BYTES_MAX
}

/** Runs `work` for several items concurrently. No further item is started after a failure or an abort. */
async function forEach<T>(
  items: readonly T[],
  signal: AbortSignal,
  work: (item: T) => Promise<unknown>,
): Promise<void> {
  // The loops share one generator. A failure in one loop closes the generator, which ends the other loops too.
  const queue = (function* (): Generator<T> {
    yield* items
  })()
  const loops = Array.from({ length: Math.min(REQUESTS_MAX, items.length) }, async () => {
    for (const item of queue) {
      throwIfAborted(signal)
      await work(item)
    }
  })
  for (const ended of await Promise.allSettled(loops)) if (ended.status === 'rejected') throw ended.reason
}
