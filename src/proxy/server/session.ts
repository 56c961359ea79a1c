/** The state of one Redis connection: its account, selected database, watched keys and subscriptions. */

import type { Clock } from '../../kernel/clock.ts'
import type { Version } from '../../kernel/ids.ts'
import type { Database, MemoryHolder } from '../data/database.ts'
import { ARGUMENT_BYTES, WATCHED_MAX } from '../limits.ts'
import { connectionClosed, Refusal, unsupported } from '../resp/errors.ts'
import type { Binary, Protocol, ReplyError } from '../resp/reply.ts'
import type { Account } from './account.ts'
import type { Accounts } from './accounts.ts'
import type { Subscriber } from './fan-out.ts'
import type { ProxyMetrics } from './proxy-metrics.ts'
import { Subscriptions } from './subscriptions.ts'

export interface SessionPorts extends Subscriber, MemoryHolder {
  readonly id: number
  readonly clock: Clock
  /** Monotonic time at which the proxy started. */
  readonly startedMs: number
  readonly accounts: Accounts
  readonly metrics: ProxyMetrics
  warn(message: string): void
  /** Reports the error reply of a command, whose name is in lower case. */
  failed(name: Binary, error: ReplyError): void
  /** Stops reading commands, and ends the connection once the pending replies are sent. */
  quit(): void
}

export interface Watch {
  readonly versions: Map<string, Version | undefined>
  bytes: number
  /**
   * The database of the watched keys, or undefined after a WATCH has failed. EXEC then fails too, so a client that
   * ignores the error cannot commit without the check for conflicts.
   */
  database: Database | undefined
}

export class Session {
  readonly ports: SessionPorts
  readonly subscriptions: Subscriptions
  protocol: Protocol = 2
  name: Binary = ''
  /**
   * The database number of the latest SELECT, even if that SELECT failed. Some clients carry on after the error, and
   * their writes must not go to the previously selected database.
   */
  index = 0
  watch: Watch | undefined
  #account: Account | undefined
  #isClosed = false

  constructor(ports: SessionPorts) {
    this.ports = ports
    this.subscriptions = new Subscriptions(ports)
    this.#use(ports.accounts.anonymous)
  }

  /** The account that this connection uses, or undefined until the connection is logged in. */
  get account(): Account | undefined {
    return this.#account
  }

  /** The memory that this session's watched keys and subscriptions take. */
  get heldBytes(): number {
    return (this.watch?.bytes ?? 0) + this.subscriptions.heldBytes
  }

  /** Whether the connection still has to authenticate with a password. */
  get isStranger(): boolean {
    return this.#account === undefined && this.ports.accounts.needsPassword
  }

  /**
   * Logs in with `token` and returns the account. Without a token, the session keeps its current account.
   * @throws ReplyError NOAUTH, WRONGPASS
   */
  async login(token?: string): Promise<Account> {
    if (token === undefined && this.#account !== undefined) return this.#account
    const account = await this.ports.accounts.login(token)
    if (account !== this.#account && this.subscriptions.count > 0)
      throw unsupported('another password while a connection has subscriptions', 'open a new connection')
    this.#checkOpen()
    this.#use(account)
    return account
  }

  async database(index: number = this.index): Promise<Database> {
    const database = await (await this.login()).open(index)
    this.#checkOpen()
    return database
  }

  /** Implements the command WATCH by recording the current versions of the keys. */
  async addWatched(keysOf: () => string[]): Promise<void> {
    const earlier = this.watch
    const watch: Watch = {
      versions: earlier?.versions ?? new Map(),
      bytes: earlier?.bytes ?? 0,
      database: undefined,
    }
    this.watch = watch
    const database = await this.database()
    if (earlier !== undefined && earlier.database !== database)
      throw new Refusal('ERR an earlier WATCH has failed or was for another database: send UNWATCH first')
    const keys = [...new Set(keysOf())].filter((key) => !watch.versions.has(key))
    if (keys.length + watch.versions.size > WATCHED_MAX)
      throw new Refusal(`ERR a connection may watch at most ${WATCHED_MAX} keys`)
    database.partitionOf([...watch.versions.keys(), ...keys])
    for (const key of keys) watch.bytes += Buffer.byteLength(key) + ARGUMENT_BYTES
    await Promise.all(
      keys.map(async (key) => watch.versions.set(key, (await database.cache.getEntry(key))?.version)),
    )
    watch.database = database
  }

  async reset(): Promise<void> {
    this.protocol = 2
    this.name = ''
    this.index = 0
    this.watch = undefined
    this.#use(this.ports.accounts.anonymous)
    await this.subscriptions.close()
  }

  close(): void {
    this.#isClosed = true
    this.#use(undefined)
    void this.subscriptions.close()
  }

  #checkOpen(): void {
    if (this.#isClosed) throw connectionClosed()
  }

  #use(account: Account | undefined): void {
    if (this.#account !== undefined) {
      this.#account.users--
      this.#account.usedMs = this.ports.clock.monotonicMs()
    }
    if (account !== undefined) account.users++
    this.#account = account
  }
}
