/** Connects to Cassandra and sets up once for all calls, and turns the driver's errors into ours. */

import { StoreRefusal } from '../../client/stores/data-store.ts'
import { CacheError, throwIfAborted } from '../../kernel/errors.ts'
import {
  misconfigured,
  missingDriver,
  storeClosed,
  storeFailed,
  unlessAborted,
} from '../stores/store-calls.ts'

interface RequestOptions {
  prepare?: boolean
  isIdempotent?: boolean
  consistency?: number
  serialConsistency?: number
  fetchSize?: number
}

/** What the store uses of a `Client` of the package `cassandra-driver`. */
export interface CassandraClient {
  execute(query: string, params: unknown[], options: RequestOptions): Promise<{ rows?: unknown[] }>
}

export interface ClientSettings {
  readonly contactPoints: string[]
  readonly localDataCenter: string
  readonly credentials?: { readonly username: string; readonly password: string }
}

/** Runs a statement, by default prepared and at quorum. */
export type Execute = <Row>(query: string, params: unknown[], options?: RequestOptions) => Promise<Row[]>

type OwnClient = CassandraClient & { shutdown(): Promise<void> }

/** Consistency levels and error codes of the native protocol. */
const QUORUM = 0x04
export const SERIAL = 0x08
const BAD_CREDENTIALS = 0x0100
const UNAUTHORIZED = 0x2100
const INVALID = 0x2200
const CONFIG_ERROR = 0x2300

const DEFAULTS: RequestOptions = {
  prepare: true,
  isIdempotent: true,
  consistency: QUORUM,
  serialConsistency: SERIAL,
}

export class Session {
  readonly #place: string
  readonly #source: CassandraClient | ClientSettings
  readonly #setUp: (execute: Execute) => Promise<void>
  #own: Promise<OwnClient> | undefined
  /** Calls share the set-up, because concurrent changes of the schema can conflict. The driver's timeouts end it. */
  #ready: Promise<Execute> | undefined
  #closed: Promise<void> | undefined

  constructor(
    place: string,
    source: CassandraClient | ClientSettings,
    setUp: (execute: Execute) => Promise<void>,
  ) {
    this.#place = place
    this.#source = source
    this.#setUp = setUp
  }

  /** When the signal fires, requests that were sent may still take effect. */
  async use<T>(signal: AbortSignal, work: (execute: Execute) => Promise<T>): Promise<T> {
    throwIfAborted(signal)
    if (this.#closed !== undefined) throw storeClosed(this.#place)
    this.#ready ??= this.#open().catch((error: unknown) => {
      this.#ready = undefined
      throw error
    })
    try {
      return await unlessAborted(this.#ready.then(work), signal)
    } catch (error) {
      // The table may have been dropped.
      if (Object(error).code === INVALID) this.#ready = undefined
      throw this.#explained(error)
    }
  }

  /** The client of the application stays open. */
  close(): Promise<void> {
    this.#closed ??= this.#own?.then((client) => client.shutdown(), ignore) ?? Promise.resolve()
    return this.#closed
  }

  async #open(): Promise<Execute> {
    const client = await this.#client()
    const execute: Execute = async <Row>(query: string, params: unknown[], options?: RequestOptions) =>
      // The caller knows the columns of its statement.
      ((await client.execute(query, params, { ...DEFAULTS, ...options })).rows ?? []) as Row[]
    await this.#setUp(execute)
    return execute
  }

  async #client(): Promise<CassandraClient> {
    if ('execute' in this.#source) return this.#source
    this.#own ??= this.#connect(this.#source).catch((error: unknown) => {
      this.#own = undefined
      throw error
    })
    return this.#own
  }

  async #connect(settings: ClientSettings): Promise<OwnClient> {
    const { default: driver } = await import('cassandra-driver').catch((cause: unknown) => {
      throw missingDriver(this.#place, 'cassandra-driver', cause)
    })
    const client = new driver.Client({
      ...settings,
      // By default the driver waits up to ten minutes before it tries a node again.
      policies: { reconnection: new driver.policies.reconnection.ExponentialReconnectionPolicy(250, 2_000) },
      monitorReporting: { enabled: false },
    })
    await client.connect()
    return client
  }

  #explained(error: unknown): Error {
    if (error instanceof CacheError || error instanceof StoreRefusal) return error
    const { name, code, message } = innermost(error)
    const advised = (advice: string): Error => misconfigured(this.#place, `${message}; ${advice}`, error)
    if (name === 'AuthenticationError' || code === BAD_CREDENTIALS)
      return advised('check the user and the password')
    if (name === 'ArgumentError') return advised('correct the options of the store')
    if (code === UNAUTHORIZED) return advised('grant the permission to the user')
    if (code === INVALID || code === CONFIG_ERROR)
      return advised('create what is missing, or correct the options of the store')
    return storeFailed(this.#place, message, error)
  }
}

/** Whether the server's own limit rejected a write. It has no error code for that. */
export function isTooLarge(error: unknown): boolean {
  return /oversized mutation|Mutation of .* too large|Request is too big/i.test(innermost(error).message)
}

/** When no node could serve a request, the driver wraps the error of each. */
function innermost(error: unknown): {
  readonly name: unknown
  readonly code: unknown
  readonly message: string
} {
  const [inner = error] = Object.values(Object(error).innerErrors ?? {})
  const { name, code, message = inner } = Object(inner)
  return { name, code, message: String(message) }
}

function ignore(): void {}
