/**
 * Runs the statements of one write batch, and determines the cause if the database rejects them.
 *
 * The error code cannot show whether a row is at fault, because triggers can raise any code. Instead, the failed
 * statement is run again without rows. If it then succeeds, one of the rows is the cause. The error code only
 * determines whether that row is worth retrying.
 */

import { StoreRefusal } from '../../client/stores/data-store.ts'
import { StoreRollback, TableLocked, TemporaryRefusal } from '../../client/stores/table-store.ts'
import { refusal } from '../stores/store-calls.ts'
import { adviceOn, isReadOnly, type Query, READ_ONLY_ADVICE, serverErrorOf } from './connections.ts'
import { beginOf, IDLE_MS } from './sessions.ts'

export interface Batch {
  readonly place: string
  readonly rows: readonly { readonly key: string }[]
  /** Begins a transaction with its time limits. */
  begin(query: Query): Promise<unknown>
  /**
   * Writes the batch. Each statement must take its rows as array or JSON array parameters. After a failure, the
   * statement is rerun with empty arrays to find out whether a row was the cause.
   */
  write(query: Query): Promise<void>
  /** Returns the keys whose rows another transaction has locked. */
  locked(query: Query): Promise<string[]>
}

/** Matches the SQLSTATEs for invalid data and violated constraints, which are always caused by a row. */
const DATA_ERROR_CODES = /^2[23]/
/**
 * Matches the SQLSTATEs of refusals that may be temporary: a foreign key, unique or exclusion constraint, or a missing
 * object in a trigger. Row security violations (42501) are excluded.
 */
const MAY_BE_ACCEPTED = /^(23001|23503|23505|23P01|42(?!501)...)$/
/** Matches the SQLSTATEs that are not caused by the data: deadlocks, locks, time limits and server problems. */
const SERVER_ERROR_CODES = /^(08|25|40|53|55|57|58|XX)/
const LOCK_NOT_AVAILABLE = '55P03'

/**
 * The maximum time that the store waits for a lock. It is below PostgreSQL's default `deadlock_timeout`, so in a
 * deadlock the store gives up first and the application's transaction survives.
 */
const LOCK_MS_MAX = 500
const LOCK_MS_WITHOUT_LIMIT = 10_000
/**
 * The `statement_timeout`, as a fraction of the caller's timeout. The server should time out first, because the
 * statement's outcome is then known.
 */
const STATEMENT_SHARE = 0.6

/**
 * The slowest network speed that the store supports. A transaction's idle timeout is extended by the time needed to
 * send its statement at this speed.
 */
const CHARACTERS_PER_MS = 100

/**
 * Returns the SQL that begins a write transaction. If `timeoutMs` is given, the transaction waits only briefly for
 * locks, because callers with a timeout skip locked rows and retry them later.
 * @param length the total length of the values that the next statement sends
 */
export function beginOfWrite(timeoutMs: number | undefined, length = 0): string {
  const idleMs = IDLE_MS + Math.floor(length / CHARACTERS_PER_MS)
  if (timeoutMs === undefined) return beginOf(LOCK_MS_WITHOUT_LIMIT, 0, idleMs)
  const lockMs = Math.ceil(Math.min(LOCK_MS_MAX, timeoutMs / 4))
  return beginOf(lockMs, Math.ceil(timeoutMs * STATEMENT_SHARE), idleMs)
}

/**
 * Writes the batch, and classifies any failure.
 * @throws StoreRefusal or StoreRollback if nothing was stored, or any other error if the outcome is unknown
 */
export async function writeBatch(query: Query, batch: Batch): Promise<void> {
  let last: Parameters<Query> | undefined
  try {
    await batch.write((...statement) => {
      last = statement
      return query(...statement)
    })
  } catch (error) {
    const failure = serverErrorOf(error)
    if (failure === undefined && !(error instanceof StoreRefusal)) throw error
    // If the session is read-only, leave the transaction open instead of sending ROLLBACK. When the store then
    // disconnects, a connection pooler must close its own server connection too. The next attempt gets a new
    // connection, which can reach a writable server.
    if (isReadOnly(error)) throw rollback(batch.place, error, 'table')
    // If the rollback fails too, throw the original error, which means that the outcome is unknown. The session may
    // have ended just after a successful commit.
    await query('rollback').catch(() => Promise.reject(error))
    if (failure === undefined) throw error
    const { place, rows } = batch
    const { code, message } = failure
    const ofTable = DATA_ERROR_CODES.test(code)
      ? undefined
      : await errorWithoutRows(query, batch, last, error)
    if (ofTable !== undefined) throw rollback(place, ofTable, 'table')
    if (!SERVER_ERROR_CODES.test(code))
      throw refusal(place, rows, message, error, MAY_BE_ACCEPTED.test(code) ? TemporaryRefusal : StoreRefusal)
    if (rows.length === 1)
      throw rollback(
        place,
        error,
        rows.map(({ key }) => key),
      )
    const locked =
      code === LOCK_NOT_AVAILABLE
        ? await runAndRollBack(query, batch, () => batch.locked(query)).catch(() => [])
        : []
    throw rollback(place, error, locked.length === 0 ? undefined : locked)
  }
}

async function errorWithoutRows(
  query: Query,
  batch: Batch,
  statement: Parameters<Query> | undefined,
  first: unknown,
): Promise<unknown> {
  const [text, ...values] = statement ?? ['commit']
  // A failed commit is always caused by the written rows, so there is no need to test the statement without rows.
  if (text === 'commit') return undefined
  // A statement without parameters is the statement that begins the transaction. It writes nothing, so no row can have
  // caused its error.
  if (values.length === 0) return first
  const none = values.map((value) =>
    Array.isArray(value) ? [] : String(value).startsWith('[') ? '[]' : value,
  )
  return runAndRollBack(query, batch, () => query(text, ...none)).then(
    () => undefined,
    (error: unknown) => error,
  )
}

/** Runs `work` in a transaction that is rolled back. */
async function runAndRollBack<T>(query: Query, { begin }: Batch, work: () => Promise<T>): Promise<T> {
  try {
    await begin(query)
    return await work()
  } finally {
    await query('rollback')
  }
}

function rollback(place: string, error: unknown, of: StoreRollback['of']): StoreRollback {
  const { code = '', message = String(error) } = serverErrorOf(error) ?? {}
  const advice = adviceOn(code)
  if (advice !== undefined)
    return new StoreRollback('CONFIGURATION', `${place}: ${message}; ${advice}`, of, error)
  const next = isReadOnly(error)
    ? READ_ONLY_ADVICE
    : code === LOCK_NOT_AVAILABLE
      ? `another transaction has locked ${of === 'table' ? 'the table' : 'what the write needs'}: see pg_stat_activity`
      : 'see the log of the database'
  const Rollback = code === LOCK_NOT_AVAILABLE && of === 'table' ? TableLocked : StoreRollback
  return new Rollback('STORAGE_FAILED', `${place} rolled the write back: ${message}; ${next}`, of, error)
}
