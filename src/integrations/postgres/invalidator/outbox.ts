/**
 * Accesses the outbox, the table of invalidations that are committed but not yet applied to the cache.
 *
 * Each transaction is a single round trip, so no transaction stays open while the process waits for the cache or is
 * paused. Each transaction sets its own isolation level, `search_path` and time limits. It does not override a
 * session's read-only setting.
 *
 * Every scan of the table starts again at the lowest id, because a row with a low id may commit after rows with higher
 * ids.
 */

import { CacheError, toCacheError } from '../../../kernel/errors.ts'
import { misconfigured } from '../../stores/store-calls.ts'
import { type Connections, serverErrorOf } from '../connections.ts'
import { faultsOf } from './check.ts'
import type { Description } from './descriptions.ts'
import {
  arrayOf,
  literal,
  OWN_PATH,
  outboxName,
  outboxSql,
  schemaId,
  schemaSql,
  signature,
} from './outbox-sql.ts'

export interface OutboxRow {
  readonly id: string
  readonly created: string
  readonly region: string
  readonly tags: readonly string[]
  readonly keys: readonly string[]
  /** Whether the whole region is to be cleared. */
  readonly clear: boolean
}

export interface Batch {
  readonly rows: readonly OutboxRow[]
  /** The highest id in the table at the time of the read. */
  readonly lastId: string
}

export interface InvalidatorStats {
  /** The number of rows that wait for an invalidator. */
  readonly backlog: number
  /** The age of the oldest waiting row, measured from its insertion rather than its commit, or 0 if no row waits. */
  readonly lagMs: number
  /** The number of rows that the cache has refused. These rows are retried every few seconds. */
  readonly failed: number
}

const ROWS_MAX = 1000
/** The size limit of a batch. The row that crosses the limit is the last row of the batch. */
const BATCH_BYTES = 1024 * 1024
const TRANSACTION_MS = 10_000
/**
 * The SQL that begins a transaction with known settings:
 * - READ COMMITTED, because a SERIALIZABLE read of the outbox would abort transactions that write to the outbox.
 * - `row_security` on, because PostgreSQL applies row security policies only with that setting.
 */
const BEGIN = `begin isolation level read committed; set local statement_timeout = ${TRANSACTION_MS};
  set local lock_timeout = 0; set local row_security = on`
const SET_PATH = `set local search_path = ${OWN_PATH}`
/** The SQLSTATEs for a missing table, a missing schema and a missing function. */
const MISSING: ReadonlySet<string | undefined> = new Set(['42P01', '3F000', '42883'])
const MAY_HIDE =
  'row security may hide invalidations; disable it for this table, or give the user a policy with `using (true)`'

/**
 * How many outbox rows the invalidator can read, update and delete under the table's row security policies. `unknown`
 * means that a policy has a condition that might hide some rows.
 */
type Visible = 'all' | 'unknown' | 'none'

export class Outbox {
  readonly #connections: Connections
  readonly #schema: string
  readonly #table: string
  readonly #closed: AbortSignal
  readonly #report: (error: CacheError) => void
  /** The last known OIDs of the table and the function. A change means that one of them was dropped and recreated. */
  #known: string | undefined
  #visible: Visible = 'all'

  constructor(
    connections: Connections,
    schema: string,
    closed: AbortSignal,
    report: (error: CacheError) => void,
  ) {
    this.#connections = connections
    this.#schema = schema
    this.#table = outboxName(schema)
    this.#closed = closed
    this.#report = report
  }

  /**
   * Creates the outbox table and its function if they are missing. No CREATE privilege is needed if both exist. A
   * missing schema causes an error instead of being created, because its name may be misspelt.
   */
  async open(): Promise<void> {
    const [[found] = []] = await this.#transaction(`select case
      when to_regclass(${literal(this.#table)}) is not null and to_regprocedure(${signature(this.#schema)}) is not null then 'all'
      when exists (select from pg_proc where pronamespace = ${schemaId(this.#schema)} and starts_with(proname, 'ringcache_'))
        and not exists (select from pg_class where relnamespace = ${schemaId(this.#schema)} and relname = 'ringcache_invalidations')
        then 'remains' end`)
    if (found === 'remains') this.#known = found
    if (found !== 'all') await this.#transaction(outboxSql(this.#schema))
    // Run a no-op read and delete, so that a missing privilege shows at startup rather than with the first row.
    await this.#verified('null')
    await this.#change(`delete from ${this.#table} where false`)
  }

  /**
   * Checks the database's triggers against the descriptions.
   * @throws CacheError CONFIGURATION, which names all triggers that do not work as described
   */
  async check(descriptions: readonly Description[]): Promise<void> {
    await this.#verified('null')
    const [path] = await this.#transaction(
      'select pg_catalog.array_to_json(pg_catalog.current_schemas(false))::pg_catalog.text',
      BEGIN,
    )
    const query = (statement: string): Promise<[string][]> => this.#transaction(statement)
    const faults = await faultsOf(query, this.#schema, descriptions, JSON.parse(path?.[0] ?? ''))
    if (this.#visible !== 'all') faults.push(MAY_HIDE)
    if (faults.length > 0) throw misconfigured(this.#place, faults.join('; '))
  }

  /**
   * Returns an id that distinguishes this outbox from outboxes in other databases, even on cloned servers. The id
   * changes when the database server restarts.
   */
  identity(): Promise<string> {
    const parts = `extract(epoch from pg_postmaster_start_time()), current_database(), ${this.#oid}`
    return this.#verified(`concat_ws(':', ${parts})`)
  }

  /** Returns the next batch of rows after `afterId` in id order, excluding failed rows. */
  waiting(afterId: string): Promise<Batch | undefined> {
    return this.#read(`failed is null and id > ${literal(afterId)}`)
  }

  /** Returns a batch of rows that failed more than `seconds` ago. */
  async due(seconds: number): Promise<readonly OutboxRow[]> {
    const batch = await this.#read(`failed < now() - ${seconds} * interval '1 second'`)
    return batch?.rows ?? []
  }

  /**
   * Deletes finished rows without waiting for the disk. If a database crash undoes the deletion, the invalidations are
   * merely repeated.
   */
  async delete(rows: readonly OutboxRow[]): Promise<void> {
    if (rows.length === 0) return
    await this.#change(
      `set local synchronous_commit = off; delete from ${this.#table} where ${this.#unlocked(rows)}`,
    )
  }

  /** Marks the rows as failed, so that `waiting` skips them and `due` returns them for a later retry. */
  async setAside(rows: readonly OutboxRow[], error: string): Promise<void> {
    await this.#change(
      `update ${this.#table} set failed = now(), error = ${literal(error)} where ${this.#unlocked(rows)}`,
    )
  }

  stats(): Promise<InvalidatorStats> {
    return this.#verified(`select json_build_object(
      'backlog', count(*) - count(failed),
      'lagMs', coalesce(round(1000 * extract(epoch from clock_timestamp() - min(created) filter (where failed is null))), 0),
      'failed', count(failed)) from ${this.#table}`)
  }

  get #place(): string {
    return `the PostgreSQL table ${this.#table}`
  }

  get #oid(): string {
    return `${literal(this.#table)}::regclass::oid`
  }

  /**
   * Returns an SQL condition that matches the given rows by id and creation time. The id alone is not enough, because
   * ids may be reused after a failover or in a recreated table. The condition skips rows that another invalidator has
   * locked, because waiting for them could deadlock.
   */
  #unlocked(rows: readonly OutboxRow[]): string {
    const [ids, times] = [rows.map(({ id }) => id), rows.map(({ created }) => created)]
    return `id = any(array(select id from ${this.#table}
      where id = any(${arrayOf(ids, 'bigint')}) and created = any(${arrayOf(times, 'timestamptz')}) for update skip locked))`
  }

  #change(statement: string): Promise<unknown> {
    return this.#restoring(() => this.#transaction(statement))
  }

  async #read(condition: string): Promise<Batch | undefined> {
    const batch = await this.#verified<Batch | null>(`
      select json_build_object('rows', json_agg(row order by failed, id), 'lastId', (select max(id) from ${this.#table})::text) from (
        select row, failed, id, sum(octet_length(row::text)) over (order by failed, id) - octet_length(row::text) as before from (
          select failed, id, json_build_object('id', id::text, 'created', created, 'region', region, 'tags', tags, 'keys', keys, 'clear', clear) as row
          from ${this.#table} where ${condition} order by failed, id limit ${ROWS_MAX}) as first) as sized
      where before < ${BATCH_BYTES} having count(*) > 0`)
    return batch ?? undefined
  }

  /**
   * Evaluates an SQL expression or query, and throws if the session cannot see the outbox rows. A read-only session is
   * refused too, because it may be connected to a former primary that lacks the rows.
   */
  async #verified<T>(value: string): Promise<T> {
    // The empty `select … for update` has two purposes. It fails if the session is read-only. It also takes a lock that
    // keeps the table's definition and policies from changing during the transaction.
    const [row] = await this.#restoring(() =>
      this.#transaction(`select from ${this.#table} where false for update;
        select json_build_array(concat(${this.#oid}, ' ', ${signature(this.#schema)}::regprocedure::oid),
          case when row_security_active(${this.#oid}) then (${visibleIn(this.#oid)}) else 'all' end, (${value}))::text`),
    )
    const [ids, visible, result]: [string, Visible, T] = JSON.parse(row?.[0] ?? '')
    if (this.#known !== undefined && this.#known !== ids) this.#reportLoss()
    this.#known = ids
    if (visible === 'none') throw misconfigured(this.#place, MAY_HIDE)
    // If a row security policy might hide outbox rows, warn but continue. The policy may in fact hide nothing, whereas
    // stopping would prevent all invalidations.
    if (visible === 'unknown' && this.#visible !== visible) this.#report(misconfigured(this.#place, MAY_HIDE))
    this.#visible = visible
    return result
  }

  /**
   * Runs `work`. If the outbox table or its function is missing, recreates both and runs `work` again. As long as they
   * are missing, the application cannot write to any table that has invalidation triggers.
   */
  async #restoring<T>(work: () => Promise<T>): Promise<T> {
    try {
      return await work()
    } catch (error) {
      if (!MISSING.has(serverErrorOf(Object(error).cause)?.code)) throw error
    }
    try {
      await this.#transaction(schemaSql(this.#schema) + outboxSql(this.#schema))
    } catch (thrown) {
      const cause = toCacheError(thrown)
      if (cause.code === 'CLOSED') throw cause
      const problem =
        'the outbox or its function is missing, so invalidations may be lost and writes may fail'
      const message = `${problem}; run the SQL of invalidatorSql(), because restoring it failed: ${cause.message}`
      throw new CacheError(cause.code, message, { cause })
    }
    return work()
  }

  #reportLoss(): void {
    const problem = 'it or its function was dropped and has been created again, so invalidations may be lost'
    const remedy = 'call check(), grant its privileges again, and clear the regions that it serves'
    this.#report(misconfigured(this.#place, `${problem}; ${remedy}`))
  }

  /**
   * Runs the statements as one transaction. A failure closes the connection, which ends the transaction, and the pool
   * then reconnects to the current primary. All results are read as text, so that custom type parsers of the
   * application's pool have no effect.
   */
  #transaction(statements: string, begin = `${BEGIN}; ${SET_PATH}`): Promise<[string][]> {
    return this.#connections.useWithin(TRANSACTION_MS, this.#closed, (query) =>
      query<[string]>(`${begin}; ${statements}; commit`),
    )
  }
}

/**
 * Returns a query that determines whether the table's row security policies hide rows. The query's result is a
 * `Visible` value.
 * @param oid an SQL expression for the table's OID
 */
function visibleIn(oid: string): string {
  return `select case
      when count(distinct command) filter (where polpermissive and passes <> 'false') < 3
        or bool_or(not polpermissive and passes = 'false') then 'none'
      when count(distinct command) filter (where polpermissive and passes = 'true') < 3
        or bool_or(not polpermissive and passes <> 'true') then 'unknown'
      else 'all' end
    from pg_policy, pg_get_expr(polqual, polrelid) as passes, unnest(array['r', 'w', 'd']) as command
    where polrelid = ${oid} and polcmd::text in (command, '*')
      and exists (select from unnest(polroles) as role where case role when 0 then true else pg_has_role(role, 'usage') end)`
}
