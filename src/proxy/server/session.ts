/** The state that the commands of one connection build up: who it is, its database, its watched keys and subscriptions. */

import type { Clock } from '../../kernel/clock.ts'
import type { Version } from '../../kernel/ids.ts'
import type { Database, Holder } from '../data/database.ts'
import { ARGUMENT_BYTES, WATCHED_MAX } from '../limits.ts'
import { connectionClosed, Refusal, unsupported } from '../resp/errors.ts'
import type { Binary, Protocol, ReplyError } from '../resp/reply.ts'
import type { Account } from './account.ts'
import type { Accounts } from './accounts.ts'
import type { Subscriber } from './fan-out.ts'
import type { ProxyMetrics } from './proxy-metrics.ts'
import { Subscriptions } from './subscriptions.ts'

export interface SessionPorts extends Subscriber, Holder {
  readonly id: number
  readonly clock: Clock
  /** Monotonic time at which the proxy started. */
  readonly startedMs: number
  readonly accounts: Accounts
  readonly metrics: ProxyMetrics
  warn(message: string): void
  /** Reports the error reply of a command, whose name is in lower case. */
  failed(name: Binary, error: ReplyError): void
  /** Reads no further commands, and ends the connection after the replies that are due. */
  quit(): void
}

export interface Watch {
  readonly versions: Map<string, Version | undefined>
  bytes: number
  /** Undefined after a WATCH has failed. A client that ignores that error must not commit unguarded. */
  database: Database | undefined
}

export class Session {
  readonly ports: SessionPorts
  readonly subscriptions: Subscriptions
  protocol: Protocol = 2
  name: Binary = ''
  /**
   * The database that was asked for last, even if SELECT failed. Some clients report that error and go on, and must not
   * write to another database then.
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

  /** Undefined until the connection is admitted. */
  get account(): Account | undefined {
    return this.#account
  }

  /** The memory of its watched keys and subscriptions. */
  get heldBytes(): number {
    return (this.watch?.bytes ?? 0) + this.subscriptions.heldBytes
  }

  /** Whether it has yet to give a password. */
  get isStranger(): boolean {
    return this.#account === undefined && this.ports.accounts.needsPassword
  }

  /** Without a token, it keeps the account that it has. @throws ReplyError NOAUTH, WRONGPASS */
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

  /** The command WATCH. */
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
