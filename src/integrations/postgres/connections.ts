/**
 * Lends a connection of a pool to one call, and turns the driver's errors into ours.
 *
 * Nothing outlives a transaction on the server: there are no named statements, settings or locks of a session. So
 * PgBouncer may stand in between, in transaction mode.
 */

import { StoreRefusal } from '../../client/stores/data-store.ts'
import { CacheError, throwIfAborted } from '../../kernel/errors.ts'
import {
  misconfigured,
  missingDriver,
  refusal,
  storeClosed,
  storeFailed,
  unlessAborted,
} from '../stores/store-calls.ts'

/** What the store uses of a `Pool` of the package `pg`. */
export interface PostgresPool {
  connect(): Promise<{
    query(config: { text: string; values: unknown[]; rowMode: 'array' }): Promise<{ rows: unknown[] }>
    release(destroy?: boolean): void
    on(event: 'error', listener: () => void): unknown
    off(event: 'error', listener: () => void): unknown
  }>
}

/** Runs a statement. `Row` is the tuple of its columns. */
export type Query = <Row = unknown[]>(text: string, ...values: unknown[]) => Promise<Row[]>

const CONNECT_TIMEOUT_MS = 10_000
const QUERY_TIMEOUT_MS = 30_000

/** SQLSTATEs: a data exception, a violated constraint or check option, a value too large to index, `RAISE` in a trigger. */
const REFUSED = /^(22...|23...|44000|54000|P0001)$/
const CHECK_PASSWORD = 'check the user and the password'
/** By SQLSTATE, or by the code of an error of Node.js. */
const ADVICE: Readonly<Record<string, string>> = {
  '28000': CHECK_PASSWORD,
  '28P01': CHECK_PASSWORD,
  '3D000': 'create the database, or correct the URL',
  '3F000': 'create the schema, or correct the option `table`',
  '42501': 'grant the privilege to the user',
  '42703': 'add the column, or correct the options of the store',
  '42P01': 'create the table, or correct the option `table`',
  ERR_INVALID_URL: 'write it as postgres://user:password@host:port/database, and percent-encode the password',
}
/** The driver and PgBouncer report these without a SQLSTATE of their own. */
const NOT_AUTHENTICATED = /^SASL|authentication failed/

export class Connections {
  readonly #place: string
  readonly #source: string | PostgresPool
  #own: Promise<PostgresPool & { end(): Promise<void> }> | undefined
  #closed: Promise<void> | undefined

  /** @param source a URL, or the pool of the application */
  constructor(place: string, source: string | PostgresPool) {
    this.#place = place
    this.#source = source
  }

  /** When the signal fires, the connection is closed. A statement that was sent may still take effect. */
  async use<T>(signal: AbortSignal, work: (query: Query) => Promise<T>): Promise<T> {
    throwIfAborted(signal)
    if (this.#closed !== undefined) throw storeClosed(this.#place)
    try {
      return await this.#lend(signal, work)
    } catch (error) {
      throw this.#explained(error)
    }
  }

  /** Waits for running calls. The pool of the application stays open. */
  close(): Promise<void> {
    this.#closed ??= this.#own?.then((pool) => pool.end(), ignore) ?? Promise.resolve()
    return this.#closed
  }

  async #lend<T>(signal: AbortSignal, work: (query: Query) => Promise<T>): Promise<T> {
    const connecting = (await this.#pool()).connect()
    const client = await unlessAborted(connecting, signal).catch((error: unknown) => {
      connecting.then((late) => late.release(), ignore)
      throw error
    })
    const query: Query = async <Row>(text: string, ...values: unknown[]) => {
      throwIfAborted(signal)
      // The caller knows the columns of its statement.
      return (await client.query({ text, values, rowMode: 'array' })).rows as Row[]
    }
    // Without a listener, a lost connection would end the process. The statement fails, too.
    client.on('error', ignore)
    let isSound = true
    try {
      return await unlessAborted(work(query), signal)
    } catch (error) {
      isSound = error instanceof StoreRefusal
      throw error
    } finally {
      client.off('error', ignore)
      client.release(!isSound)
    }
  }

  async #pool(): Promise<PostgresPool> {
    const source = this.#source
    if (typeof source !== 'string') return source
    this.#own ??= import('pg').then(
      ({ default: pg }) =>
        new pg.Pool({
          connectionString: source,
          connectionTimeoutMillis: CONNECT_TIMEOUT_MS,
          query_timeout: QUERY_TIMEOUT_MS,
          allowExitOnIdle: true,
        }).on('error', ignore),
      (cause: unknown) => {
        this.#own = undefined
        throw missingDriver(this.#place, 'pg', cause)
      },
    )
    return this.#own
  }

  /** No message has the URL, which may hold a password. Those of the driver name the host. */
  #explained(error: unknown): Error {
    if (error instanceof CacheError || error instanceof StoreRefusal) return error
    const { code, message } = partsOf(error)
    const advice = NOT_AUTHENTICATED.test(message) ? CHECK_PASSWORD : ADVICE[code]
    if (advice === undefined) return storeFailed(this.#place, message || code, error)
    // The error about an invalid URL may quote it.
    return misconfigured(this.#place, `${message}; ${advice}`, code === 'ERR_INVALID_URL' ? undefined : error)
  }
}

/** Returns a StoreRefusal if the error of a write says that its data was rejected, or else the error. */
export function asRefusal(place: string, rows: readonly { readonly key: string }[], error: unknown): unknown {
  const { code, message } = partsOf(error)
  return REFUSED.test(code) ? refusal(place, rows, message, error) : error
}

function partsOf(error: unknown): { readonly code: string; readonly message: string } {
  const { code = '', message = error } = Object(error)
  return { code: String(code), message: String(message) }
}

function ignore(): void {}
