/**
 * The core of a proxy: its connections and the limits that they share. The core opens no sockets itself, so tests can
 * run it on virtual time.
 */

import type { Duplex } from 'node:stream'
import { toCacheError } from '../../kernel/errors.ts'
import { every, type Timer } from '../../kernel/scheduler.ts'
import type { MetricFamily } from '../../observability/metric-families.ts'
import { encodeRefused } from '../../wire/refused-commands.ts'
import { BUFFERED_BYTES_MAX, CONNECTIONS_MAX, STOP_MS } from '../limits.ts'
import { LUA_MISSING, Lua, type LuaPorts } from '../lua/lua.ts'
import { regionAdvice } from './account.ts'
import { Accounts, type AccountsPorts } from './accounts.ts'
import { ArgumentBudget } from './argument-budget.ts'
import { Connection, type ConnectionPorts, type DropReason } from './connection.ts'
import { ProxyMetrics } from './proxy-metrics.ts'
import { RefusalLog } from './refusal-log.ts'
import { SharedTurn } from './shared-turn.ts'

export type ProxyPorts = Omit<AccountsPorts, 'lua' | 'conflicted'> & LuaPorts

const CHECK_MS = 1000
/** The interval within which the same warning is logged only once. */
const REPEAT_MS = 60_000
const WARNINGS_MAX = 100
const CLUSTER_LOST = 'the cluster is unreachable or has no majority, so commands fail: run `ringcache status`'
const CLUSTER_REGAINED = 'the cluster is reachable again'

const DROP_TEXTS: Readonly<Record<DropReason, string>> = {
  protocol: 'it sent something other than a Redis command, or too large a one',
  password: 'it gave no valid password in time',
  output: 'too many of its replies or messages were unread',
  memory: 'all connections together held too much data, and this one the most',
  cluster: 'it had subscriptions, and the cluster is unreachable or refuses its token',
  messages:
    'messages for it may have been lost: a channel has moved to another node, a connection to a node broke, or the proxy was too slow',
  connections: `the proxy has ${CONNECTIONS_MAX} already`,
  stop: 'its commands did not end in time when the proxy stopped',
}

export class ProxyCore {
  readonly #ports: ProxyPorts
  readonly #metrics = new ProxyMetrics()
  readonly #lua: Lua
  readonly #refusals: RefusalLog
  readonly #turn: SharedTurn
  readonly #budgets: ConnectionPorts['budgets']
  readonly #accounts: Accounts
  readonly #connections = new Set<Connection>()
  readonly #warned = new Set<string>()
  readonly #timers: readonly Timer[]
  readonly #startedMs: number
  #isStopping = false
  #hasCluster = true
  #lastClosed: (() => void) | undefined

  constructor(ports: ProxyPorts) {
    this.#ports = ports
    this.#refusals = new RefusalLog(this.#metrics, (message) => ports.warn(message))
    this.#startedMs = ports.clock.monotonicMs()
    this.#turn = new SharedTurn(ports.scheduler)
    this.#budgets = { short: new ArgumentBudget(ports.scheduler), long: new ArgumentBudget(ports.scheduler) }
    this.#lua = new Lua(ports)
    this.#accounts = new Accounts({
      ...ports,
      lua: this.#lua,
      warn: (message) => this.warn(message),
      conflicted: () => this.#metrics.conflicts++,
    })
    this.#timers = [
      every(ports.scheduler, CHECK_MS, () => this.#check()),
      every(ports.scheduler, REPEAT_MS, () => {
        this.#warned.clear()
        this.#refusals.age()
      }),
    ]
  }

  async loadLua(): Promise<void> {
    await this.#lua.load().catch((error: unknown) => {
      this.warn(
        /MODULE_NOT_FOUND/.test(Object(error).code) ? LUA_MISSING : `${LUA_MISSING} (${String(error)})`,
      )
    })
  }

  /** Contacts the cluster, and creates the region of database 0 if the proxy has the permission. @throws CacheError */
  async contact(): Promise<void> {
    await this.#accounts.contact()
    const { anonymous } = this.#accounts
    const region = this.#ports.regions.get(0) ?? ''
    // An error of `anonymous.open` is ignored, because that method logs its own warning.
    if (anonymous !== undefined) await anonymous.open(0).catch(() => {})
    else
      await this.#ports
        .createRegion(region, '')
        .catch((error: unknown) => this.warn(regionAdvice(0, region, toCacheError(error).message)))
  }

  /**
   * Serves a new connection, unless the proxy is stopping or has too many connections.
   * @param address the client's address, for the log
   */
  accept(socket: Duplex, address: string): void {
    if (this.#isStopping) {
      socket.destroy()
      return
    }
    if (this.#connections.size >= CONNECTIONS_MAX) {
      this.#dropped('connections')
      socket.end('-ERR max number of clients reached\r\n', () => socket.destroy())
      return
    }
    const metrics = this.#metrics
    const connection = new Connection(socket, {
      id: ++metrics.accepted,
      startedMs: this.#startedMs,
      clock: this.#ports.clock,
      scheduler: this.#ports.scheduler,
      accounts: this.#accounts,
      metrics,
      turn: this.#turn,
      budgets: this.#budgets,
      address,
      refusals: this.#refusals,
      warn: (message) => this.warn(message),
      held: (bytes) => this.#addBufferedBytes(bytes),
      dropped: (reason) => this.#dropped(reason),
      closed: () => {
        this.#connections.delete(connection)
        if (--metrics.connections === 0) this.#lastClosed?.()
      },
      missed: () => {
        metrics.messageGaps++
        this.warn(
          'subscribers may have missed messages, because a node has failed or a message was encrypted',
        )
      },
    })
    this.#connections.add(connection)
    metrics.connections++
  }

  metrics(): MetricFamily[] {
    return this.#metrics.families(this.#lua.isInstalled)
  }

  async isReady(): Promise<boolean> {
    return !this.#isStopping && (await this.#accounts.isReady())
  }

  warn(message: string): void {
    if (this.#warned.has(message) || this.#warned.size >= WARNINGS_MAX) return
    this.#warned.add(message)
    this.#ports.warn(message)
  }

  /** Answers the commands that have arrived, and then closes the Redis connections and the proxy's cluster clients. */
  async close(): Promise<void> {
    this.#isStopping = true
    for (const timer of this.#timers) timer.cancel()
    for (const connection of this.#connections) connection.drain()
    const deadline = this.#ports.scheduler.after(STOP_MS, () => {
      for (const connection of this.#connections) connection.drop('stop')
    })
    if (this.#connections.size > 0)
      await new Promise<void>((resolve) => {
        this.#lastClosed = resolve
      })
    deadline.cancel()
    await this.#accounts.close()
  }

  #check(): void {
    const nowMs = this.#ports.clock.monotonicMs()
    for (const connection of this.#connections) connection.check(nowMs)
    this.#accounts.sweep()
    this.#reportRefusals()
    if (this.#accounts.hasCluster() === this.#hasCluster) return
    this.#hasCluster = !this.#hasCluster
    // Log every change in the cluster's availability, bypassing the filter for repeated warnings, so that the last line
    // always shows the current state. This cannot flood the log, because the cluster counts as lost only after a whole
    // timeout.
    this.#ports.warn(this.#hasCluster ? CLUSTER_REGAINED : CLUSTER_LOST)
  }

  /** Tells the nodes what is refused, so that `cluster check` shows it. A report is repeated, and so reaches new streams. */
  #reportRefusals(): void {
    const { persistent, reason } = this.#refusals
    if (persistent.length === 0) return
    for (const { operations } of this.#accounts.latest?.client.core.router.nodes ?? [])
      operations.send(encodeRefused(persistent, reason))
  }

  #addBufferedBytes(bytes: number): void {
    this.#metrics.bufferedBytes += bytes
    if (this.#metrics.bufferedBytes <= BUFFERED_BYTES_MAX) return
    const all = [...this.#connections]
    all.reduce((most, one) => (one.heldBytes > most.heldBytes ? one : most)).drop('memory')
  }

  #dropped(reason: DropReason): void {
    this.#metrics.dropped(reason)
    this.warn(`a connection was closed, because ${DROP_TEXTS[reason]}`)
  }
}
