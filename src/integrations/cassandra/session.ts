/**
 * Manages the connection to Cassandra. A session sets up the tables once, limits concurrent requests, and converts the
 * driver's errors to ringcache errors.
 */

import { setMaxListeners } from 'node:events'
import { StoreRefusal } from '../../client/stores/data-store.ts'
import { CacheError, throwIfAborted } from '../../kernel/errors.ts'
import { Slots } from '../stores/slots.ts'
import {
  misconfigured,
  missingDriver,
  outdatedDriver,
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

/** The part of `Client` from the package `cassandra-driver` that the store uses. */
export interface CassandraClient {
  execute(query: string, params: unknown[], options: RequestOptions): Promise<{ rows?: unknown[] }>
}

export interface ClientSettings {
  readonly contactPoints: string[]
  readonly localDataCenter: string
  readonly credentials?: { readonly username: string; readonly password: string }
}

/** The consistency levels at which a read sees every completed write. */
export type CassandraConsistency = 'QUORUM' | 'LOCAL_QUORUM' | 'EACH_QUORUM' | 'ALL'

/**
 * Runs a statement, by default as a prepared statement at the store's consistency level. `bytes` is the size of the
 * value that the statement sends.
 */
export type Execute = <Row>(
  query: string,
  params: unknown[],
  options?: RequestOptions & { bytes?: number },
) => Promise<Row[]>

type OwnClient = CassandraClient & { shutdown(): Promise<void> }

/** Consistency levels and error codes of the native protocol. */
export const LEVELS: Readonly<Record<CassandraConsistency, number>> = {
  QUORUM: 0x04,
  ALL: 0x05,
  LOCAL_QUORUM: 0x06,
  EACH_QUORUM: 0x07,
}
export const SERIAL = 0x08
const BAD_CREDENTIALS = 0x0100
const UNAUTHORIZED = 0x2100
const INVALID = 0x2200
const CONFIG_ERROR = 0x2300
/** The error code that the driver reports when it could not prepare a statement again. */
const UNPREPARED = 0x2500

/**
 * The default request options. The serial consistency must be SERIAL, because the store assigns unique numbers with
 * conditional inserts. With LOCAL_SERIAL, two data centres could assign the same number.
 */
const DEFAULTS: RequestOptions = { prepare: true, isIdempotent: true, serialConsistency: SERIAL }

/**
 * The maximum number of concurrent requests. The driver allows 2,048 per connection, but other stores and the
 * application may share the connection.
 */
const REQUESTS_MAX = 128
/**
 * Values are divided into three size classes, to limit the bytes in flight. At most 8 MiB of small values and 8 MiB of
 * medium values are in flight at once. Larger values are sent one at a time.
 */
const SMALL_BYTES_MAX = 64 * 1024
const MEDIUM_BYTES_MAX = 1024 * 1024
const MEDIUM_REQUESTS_MAX = 8

export class Session {
  readonly #place: string
  readonly #source: CassandraClient | ClientSettings
  readonly #level: number
  readonly #setUp: (execute: Execute) => Promise<void>
  readonly #requests = new Slots(REQUESTS_MAX)
  readonly #medium = new Slots(MEDIUM_REQUESTS_MAX)
  readonly #large = new Slots(1)
  #own: Promise<OwnClient> | undefined
  /**
   * Resolves to the client once the tables are set up. All calls share one set-up, because concurrent schema changes
   * can conflict. The set-up has no deadline apart from the driver's timeouts.
   */
  #ready: Promise<CassandraClient> | undefined
  #closed: Promise<void> | undefined

  constructor(
    place: string,
    source: CassandraClient | ClientSettings,
    consistency: CassandraConsistency | undefined,
    setUp: (execute: Execute) => Promise<void>,
  ) {
    this.#place = place
    this.#source = source
    this.#level = consistency === undefined ? levelOf(source) : LEVELS[consistency]
    this.#setUp = setUp
  }

  /**
   * Runs `work` once the session is ready. After an abort, requests that were already sent may still take effect, and
   * count towards the concurrency limits until they end.
   */
  async use<T>(signal: AbortSignal, work: (execute: Execute) => Promise<T>): Promise<T> {
    throwIfAborted(signal)
    if (this.#closed !== undefined) throw storeClosed(this.#place)
    this.#ready ??= this.#open().catch((error: unknown) => {
      this.#ready = undefined
      throw error
    })
    // Every queued request adds a listener to this signal, so the limit on listeners is lifted.
    const call = new AbortController()
    setMaxListeners(0, call.signal)
    try {
      const done = this.#ready.then((client) => work(this.#executeOn(client, call.signal)))
      return await unlessAborted(done, signal)
    } catch (error) {
      call.abort(error)
      // Repeat the set-up on the next call, because the table may have been dropped.
      if (isInvalid(error) || innermost(error).code === UNPREPARED) this.#ready = undefined
      throw this.#toStoreError(error)
    }
  }

  /** Shuts down the client if the session created it. A client that the application passed in stays open. */
  close(): Promise<void> {
    this.#closed ??= this.#own?.then((client) => client.shutdown(), ignore) ?? Promise.resolve()
    return this.#closed
  }

  async #open(): Promise<CassandraClient> {
    const client = await this.#client()
    await this.#setUp(this.#executeOn(client, new AbortController().signal))
    return client
  }

  #executeOn(client: CassandraClient, signal: AbortSignal): Execute {
    return async <Row>(...[query, params, { bytes = 0, ...own } = {}]: Parameters<Execute>) => {
      const options = { ...DEFAULTS, consistency: this.#level, ...own }
      const send = () => this.#requests.use(signal, () => client.execute(query, params, options))
      const bySize = bytes > MEDIUM_BYTES_MAX ? this.#large : this.#medium
      const { rows } = await (bytes > SMALL_BYTES_MAX ? bySize.use(signal, send) : send())
      // The cast trusts the caller, which knows the columns of its statement.
      return (rows ?? []) as Row[]
    }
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
    if (Number.parseInt(String(Reflect.get(driver, 'version')), 10) < 4)
      throw outdatedDriver(this.#place, 'cassandra-driver', '4.7')
    const client = new driver.Client({
      ...settings,
      // Reconnect within 2 s. By default the driver waits up to ten minutes before it tries a node again.
      policies: { reconnection: new driver.policies.reconnection.ExponentialReconnectionPolicy(250, 2_000) },
      monitorReporting: { enabled: false },
    })
    await connectWithoutLeak(client)
    return client
  }

  #toStoreError(error: unknown): Error {
    if (error instanceof CacheError || error instanceof StoreRefusal) return error
    const { name, code, message } = innermost(error)
    const advised = (advice: string): Error => misconfigured(this.#place, `${message}; ${advice}`, error)
    if (name === 'AuthenticationError' || code === BAD_CREDENTIALS)
      return advised('check the user and the password')
    if (name === 'ArgumentError') return advised('correct the options of the store')
    if (code === UNAUTHORIZED) return advised('grant the permission to the user')
    if (code === UNPREPARED) return advised('check that the table and its columns still exist')
    if (code === INVALID || code === CONFIG_ERROR)
      return advised('create what is missing, or correct the options of the store')
    return storeFailed(this.#place, message, error)
  }
}

/**
 * Returns whether Cassandra rejected a request because of invalid data or an invalid table. Such a request has changed
 * nothing.
 */
export function isInvalid(error: unknown): boolean {
  return innermost(error).code === INVALID
}

/**
 * Returns the consistency level of the application's client. Falls back to QUORUM if that level is too weak, like the
 * driver's default LOCAL_ONE.
 */
function levelOf(source: CassandraClient | ClientSettings): number {
  const { profiles = [], queryOptions } = Object(source).options ?? {}
  const profile = profiles.find(({ name }: { name: string }) => name === 'default')
  const level = profile?.consistency ?? queryOptions?.consistency
  return Object.values(LEVELS).includes(level) ? level : LEVELS.QUORUM
}

/**
 * Connects the client, and closes the connections that the driver would leak. The driver leaks a connection whenever
 * initialization fails after a contact point has accepted the connection. With a wrong `localDataCenter`, this happens
 * for every contact point. No public method closes these connections, not even `shutdown`.
 */
async function connectWithoutLeak(client: { connect(): Promise<void> }): Promise<void> {
  const control = Object(Object(client).controlConnection)
  const create = control._createConnection
  const opened: { close(): void }[] = []
  control._createConnection = async (address: string) => {
    const connection = await create.call(control, address)
    opened.push(connection)
    return connection
  }
  try {
    await client.connect()
    // Keep the last connection open, because the driver uses it.
    opened.pop()
  } finally {
    control._createConnection = create
    for (const connection of opened) connection.close()
  }
}

/**
 * Unwraps a driver error. When no node could serve a request, the driver wraps the errors of all nodes, and this
 * function returns the first.
 */
export function innermost(error: unknown): {
  readonly name: unknown
  readonly code: unknown
  readonly message: string
} {
  const [inner = error] = Object.values(Object(error).innerErrors ?? {})
  const { name, code, message = inner } = Object(inner)
  return { name, code, message: String(message) }
}

function ignore(): void {}
