/**
 * Lends a pooled connection to one call at a time, and converts the driver's errors to ringcache errors.
 *
 * A store runs a bounded number of statements on the server. A statement that its caller has abandoned is cancelled,
 * and counts towards the limit until it has ended.
 *
 * No server-side state outlives a transaction: there are no named statements, session settings or session locks. The
 * store therefore works through PgBouncer in transaction mode.
 *
 * A connection that turns out to be read-only is closed, so that the next connection can reach the new primary after a
 * failover.
 */

import { cancel } from '../../adapters/postgres/cancel.ts'
import { systemScheduler } from '../../adapters/system/scheduler.ts'
import { StoreRefusal } from '../../client/stores/data-store.ts'
import { StoreRollback } from '../../client/stores/table-store.ts'
import { CacheError, invalidArgument, throwIfAborted } from '../../kernel/errors.ts'
import { Slots } from '../stores/slots.ts'
import {
  misconfigured,
  missingDriver,
  outdatedDriver,
  storeClosed,
  storeFailed,
  unlessAborted,
} from '../stores/store-calls.ts'

/** The part of `Pool` from the package `pg` that the store uses. */
export interface PostgresPool {
  connect(): Promise<{
    query(config: { text: string; values: unknown[]; rowMode: 'array' }): Promise<{ rows: unknown[] }>
    release(destroy?: boolean): void
    on(event: 'error', listener: () => void): unknown
    off(event: 'error', listener: () => void): unknown
  }>
}

/**
 * Runs a statement and returns its rows, each as a tuple of type `Row`. Without `values`, the text may contain several
 * statements, and the last non-empty result is returned.
 */
export type Query = <Row = unknown[]>(text: string, ...values: unknown[]) => Promise<Row[]>

const CONNECTIONS_MAX = 10
const CONNECT_TIMEOUT_MS = 10_000
const QUERY_TIMEOUT_MS = 30_000

const CHECK_PASSWORD = 'check the user and the password'
/** Advice for the operator, indexed by SQLSTATE or by Node.js error code. */
const ADVICE: Readonly<Record<string, string>> = {
  '28000': CHECK_PASSWORD,
  '28P01': CHECK_PASSWORD,
  '3D000': 'create the database, or correct the URL',
  '3F000': 'create the schema, or correct the option `table`',
  '42501': 'grant the privilege to the user',
  '42703': 'add the column, or correct the options of the store',
  '42P10': 'restore the primary key of the table',
  '42P01': 'create the table, or correct the option `table`',
  ERR_INVALID_URL: 'write it as postgres://user:password@host:port/database, and percent-encode the password',
}
export const READ_ONLY_ADVICE =
  'the session is read-only, so the next attempt uses another; if this lasts, connect to the primary and check default_transaction_read_only'
/** Matches the authentication errors that the driver and PgBouncer report without a specific SQLSTATE. */
const NOT_AUTHENTICATED = /^SASL|authentication failed/

/**
 * Returns the URL or the pool from the options, which must contain exactly one of the two.
 * @param user the name of the calling function, for the error message
 * @throws CacheError INVALID_ARGUMENT
 */
export function sourceOf(
  user: string,
  options: { readonly url?: string | undefined; readonly pool?: PostgresPool | undefined } | undefined,
): string | PostgresPool {
  const { url, pool } = options ?? {}
  if (pool === undefined && typeof url === 'string' && url !== '') return url
  // A single pg.Client also has `connect`, so exclude it by its `connection` property.
  if (url === undefined && typeof pool?.connect === 'function' && !('connection' in pool)) return pool
  throw invalidArgument(
    `${user} needs either url (postgres://user:password@host/database) or pool (a pg.Pool)`,
  )
}

export class Connections {
  readonly #place: string
  readonly #source: string | PostgresPool
  readonly #slots: Slots
  readonly #advice: Readonly<Record<string, string>>
  #own: Promise<PostgresPool & { end(): Promise<void> }> | undefined
  #closed: Promise<void> | undefined

  /**
   * @param source a connection URL, or the application's pool
   * @param advice error advice by SQLSTATE, which overrides the defaults in `ADVICE`
   */
  constructor(place: string, source: string | PostgresPool, advice: Readonly<Record<string, string>> = {}) {
    this.#advice = advice
    this.#place = place
    this.#source = source
    // Use at most half of the application's pool, so that the application gets connections even if the store is
    // blocked.
    const half = Math.ceil(Object(Object(source).options).max / 2)
    this.#slots = new Slots(half > 0 ? Math.min(half, CONNECTIONS_MAX) : CONNECTIONS_MAX)
  }

  /** Runs `work` on a pooled connection. An abort cancels the running statement, which may still take effect. */
  async use<T>(signal: AbortSignal, work: (query: Query) => Promise<T>): Promise<T> {
    throwIfAborted(signal)
    if (this.#closed !== undefined) throw storeClosed(this.#place)
    try {
      return await unlessAborted(
        this.#slots.use(signal, () => this.#lend(signal, work)),
        signal,
      )
    } catch (error) {
      throw this.#toStoreError(error)
    }
  }

  /**
   * Runs `work` on a pooled connection, with a time limit.
   * @throws CacheError STORAGE_FAILED after `limitMs`, or CLOSED once `closed` has aborted
   */
  async useWithin<T>(limitMs: number, closed: AbortSignal, work: (query: Query) => Promise<T>): Promise<T> {
    const limit = new AbortController()
    const abort = (): void => limit.abort()
    const timer = systemScheduler.after(limitMs, abort)
    closed.addEventListener('abort', abort)
    try {
      throwIfAborted(closed)
      return await this.use(limit.signal, work)
    } catch (error) {
      if (closed.aborted) throw new CacheError('CLOSED', `the connections to ${this.#place} are closed`)
      throw limit.signal.aborted ? storeFailed(this.#place, `no answer within ${limitMs} ms`, error) : error
    } finally {
      timer.cancel()
      closed.removeEventListener('abort', abort)
    }
  }

  /** Closes the store's own pool after running calls have ended. A pool that the application passed in stays open. */
  close(): Promise<void> {
    this.#closed ??= this.#own?.then((pool) => pool.end(), ignore) ?? Promise.resolve()
    return this.#closed
  }

  async #lend<T>(signal: AbortSignal, work: (query: Query) => Promise<T>): Promise<T> {
    const client = await (await this.#pool()).connect()
    /** The statement in flight, which stays set until the server has answered. */
    let statement: Promise<{ rows: unknown[] }> | undefined
    let isUsed = false
    let isWritable = true
    const query: Query = async <Row>(text: string, ...values: unknown[]) => {
      throwIfAborted(signal)
      isUsed = true
      statement = client.query({ text, values, rowMode: 'array' })
      try {
        const rows = [await statement].flat().findLast((result) => result.rows.length > 0)?.rows ?? []
        statement = undefined
        // The cast trusts the caller, which knows the columns of its statement.
        return rows as Row[]
      } catch (error) {
        if (serverErrorOf(error) !== undefined) statement = undefined
        if (isReadOnly(error)) isWritable = false
        throw error
      }
    }
    // Add an empty `error` listener, because an unhandled `error` event would crash the process. A lost connection is
    // still noticed, because the running statement fails too.
    client.on('error', ignore)
    let isSound = true
    try {
      return await unlessAborted(work(query), signal)
    } catch (error) {
      const isRolledBack = error instanceof StoreRefusal || error instanceof StoreRollback
      isSound = !isUsed || (isRolledBack && statement === undefined && !signal.aborted)
      if (statement !== undefined) await cancel(client, statement)
      throw error
    } finally {
      client.off('error', ignore)
      client.release(!isSound || !isWritable)
    }
  }

  async #pool(): Promise<PostgresPool> {
    const source = this.#source
    if (typeof source !== 'string') return source
    this.#own ??= import('pg').then(
      ({ default: pg }) => {
        // Version 7 has no such class, and never connects on current versions of Node.js.
        if (pg.DatabaseError === undefined) throw outdatedDriver(this.#place, 'pg', '8.11')
        return new pg.Pool({
          connectionString: source,
          max: CONNECTIONS_MAX,
          connectionTimeoutMillis: CONNECT_TIMEOUT_MS,
          query_timeout: QUERY_TIMEOUT_MS,
          allowExitOnIdle: true,
        }).on('error', ignore)
      },
      (cause: unknown) => {
        this.#own = undefined
        throw missingDriver(this.#place, 'pg', cause)
      },
    )
    return this.#own
  }

  /**
   * Converts a driver error to a ringcache error with advice. The message omits the connection URL, which may contain a
   * password. The driver's own message already identifies the host.
   */
  #toStoreError(error: unknown): Error {
    if (error instanceof CacheError || error instanceof StoreRefusal) return error
    const { code, message } = partsOf(error)
    if (isReadOnly(error) && this.#advice[code] === undefined)
      return new CacheError('STORAGE_FAILED', `${this.#place} failed: ${message}; ${READ_ONLY_ADVICE}`, {
        cause: error,
      })
    const advice = NOT_AUTHENTICATED.test(message) ? CHECK_PASSWORD : (this.#advice[code] ?? adviceOn(code))
    if (advice === undefined) return storeFailed(this.#place, message || code, error)
    // Omit the cause for an invalid URL, because that error may quote the URL with its password.
    return misconfigured(this.#place, `${message}; ${advice}`, code === 'ERR_INVALID_URL' ? undefined : error)
  }
}

/** Returns advice for an error that persists until an operator fixes its cause, or undefined for any other error. */
export function adviceOn(code: string): string | undefined {
  return ADVICE[code]
}

/** Returns the SQLSTATE (`code`) and message of an error that the server sent, or undefined for any other error. */
export function serverErrorOf(
  error: unknown,
): { readonly code: string; readonly message: string } | undefined {
  return Object(error).severity === undefined ? undefined : partsOf(error)
}

/**
 * Returns whether the error shows that the session is read-only. A trigger can raise the same SQLSTATE for a single
 * row, so errors from `RAISE` do not count.
 */
export function isReadOnly(error: unknown): boolean {
  return serverErrorOf(error)?.code === '25006' && Object(error).routine !== 'exec_stmt_raise'
}

function partsOf(error: unknown): { readonly code: string; readonly message: string } {
  const { code = '', message = error } = Object(error)
  return { code: String(code), message: String(message) }
}

function ignore(): void {}
