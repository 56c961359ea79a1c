/**
 * An account holds the state that all connections with the same token share: a client of the cluster, the databases,
 * the subscriptions and the loaded scripts.
 */

import type { CacheClient } from '../../client/cache-client.ts'
import { toCacheError } from '../../kernel/errors.ts'
import { sleep } from '../../kernel/timing/sleep.ts'
import { Database } from '../data/database.ts'
import type { ExecutorPorts } from '../data/executor.ts'
import type { Value } from '../data/values.ts'
import type { Lua } from '../lua/lua.ts'
import { Scripts } from '../lua/scripts.ts'
import { binaryOf, ReplyError } from '../resp/reply.ts'
import { FanOut, MESSAGE_DATABASE } from './fan-out.ts'
import { Usage } from './usage.ts'

export interface AccountPorts extends ExecutorPorts {
  readonly lua: Lua
  /** The region names, by Redis database number. */
  readonly regions: ReadonlyMap<number, string>
  /** Creates the region with either the proxy's own credentials or `token`, and resolves once the region exists. */
  createRegion(name: string, token: string): Promise<void>
  warn(message: string): void
}

const POLL_MS = 20
/**
 * The minimum interval between attempts to create a region. Meanwhile, commands get the error of the failed attempt.
 */
const RETRY_MS = 1000

export class Account {
  readonly client: CacheClient<Value>
  readonly scripts: Scripts
  readonly fanOut: FanOut
  readonly usage: Usage
  /** The number of connections that use this account. */
  users = 0
  /** The monotonic time at which a connection last began or ceased to use this account. */
  usedMs: number
  readonly #token: string
  readonly #ports: AccountPorts
  /** The databases, by region name. */
  readonly #databases = new Map<string, Database>()
  readonly #creations = new Map<string, { readonly sinceMs: number; readonly done: Promise<void> }>()

  constructor(client: CacheClient<Value>, token: string, ports: AccountPorts) {
    this.client = client
    this.scripts = new Scripts(ports.lua)
    this.fanOut = new FanOut(client.core, ports.regions.get(MESSAGE_DATABASE) ?? '')
    client.on('disconnected', () => this.fanOut.disconnected())
    this.usage = new Usage(ports.clock, () =>
      Array.from(ports.regions.keys(), (index) => [index, this.find(index)]),
    )
    this.usedMs = ports.clock.monotonicMs()
    this.#token = token
    this.#ports = ports
  }

  /** Returns the databases whose regions exist in the cluster. */
  existing(): Database[] {
    return [...this.#ports.regions.keys()].flatMap((index) => this.find(index) ?? [])
  }

  /**
   * Returns the database with this number, or undefined if its region does not exist. A region can disappear at any
   * time, for example when the cluster is recreated.
   */
  find(index: number): Database | undefined {
    const region = this.#ports.regions.get(index)
    if (region === undefined) return undefined
    let database = this.#databases.get(region)
    if (database === undefined) {
      database = new Database(this.client, region, this.#ports)
      this.#databases.set(region, database)
    }
    return database.exists ? database : undefined
  }

  /**
   * Returns the database with this number, after creating its region if that is missing.
   * @throws ReplyError whose message says how to fix the problem
   */
  async open(index: number): Promise<Database> {
    const { regions, clock, scheduler, warn } = this.#ports
    const region = regions.get(index)
    if (region === undefined) throw new ReplyError('ERR DB index is out of range')
    let reason = 'the nodes have not announced it'
    try {
      if (this.find(index) === undefined) await this.#create(region)
      const untilMs = clock.monotonicMs() + this.client.core.settings.timeoutMs
      while (this.find(index) === undefined && clock.monotonicMs() < untilMs) await sleep(scheduler, POLL_MS)
    } catch (error) {
      reason = toCacheError(error).message
    }
    const database = this.find(index)
    if (database !== undefined) return database
    const advice = regionAdvice(index, region, reason)
    warn(advice)
    throw new ReplyError(`ERR ${binaryOf(advice)}`)
  }

  #create(region: string): Promise<void> {
    const nowMs = this.#ports.clock.monotonicMs()
    const last = this.#creations.get(region)
    if (last !== undefined && nowMs - last.sinceMs < RETRY_MS) return last.done
    const done = this.#ports.createRegion(region, this.#token)
    this.#creations.set(region, { sinceMs: nowMs, done })
    return done
  }
}

export function regionAdvice(index: number, region: string, reason: string): string {
  return `database ${index} needs the region ${region}, which the proxy could not find or create (${reason}). If it is missing, an administrator has to run: ringcache region create ${region}`
}
