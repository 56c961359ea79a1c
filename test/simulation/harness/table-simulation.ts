/**
 * Simulates a region that is backed by a database table (R150). Applications write single fields ("members") of a few
 * rows, delete rows, read and flush. The nodes suffer the same faults as in every simulation, applications are killed
 * and paused, and the table is slow, down or has locked rows.
 *
 * Each member is checked as a register: no read may return a value that an acknowledged write or deletion had replaced
 * before the read began. At the end, each cached copy must equal its row.
 */

import { isDeepStrictEqual } from 'node:util'
import type { StoredCache } from '../../../src/client/cache.ts'
import { type CacheClient, openLazyClient } from '../../../src/client/cache-client.ts'
import { resolveSettings } from '../../../src/client/options/client-options.ts'
import type { Row } from '../../../src/client/stores/local-times.ts'
import type { TableStore } from '../../../src/client/stores/table-store.ts'
import { CacheError } from '../../../src/kernel/errors.ts'
import { integerBetween, SeededRandom, uniform } from '../../../src/kernel/random.ts'
import { sleep } from '../../../src/kernel/timing/sleep.ts'
import { TestCluster } from '../../../src/testing/test-cluster.ts'
import { WatchedTable } from '../../support/databases/watched-table.ts'
import { noCoverage } from './coverage.ts'
import { Faults } from './faults.ts'
import { unhealed } from './healing.ts'
import { Invariants, LEASE_MAX_MS } from './invariants.ts'
import { RunLog } from './run-log.ts'
import { HASTY, type RunOptions } from './scenario.ts'
import type { SimulationReport } from './simulation.ts'
import { TopologyWatch } from './topology-watch.ts'

const REGION = 'rows'
const APPLICATIONS = ['app-0', 'app-1', 'app-near']
const MEMBERS = ['a', 'b', 'c']
/**
 * How long to wait for the faults to wear off. This exceeds the longest database statement, process pause and network
 * cut, and the longest period in which streams are refused.
 */
const CALM_MS = 8500

/** A change of one member (field) of a row. Deleting a row counts as changing each of its members to `null`. */
interface Change {
  readonly key: string
  readonly member: string
  readonly value: number | null
  readonly begunMs: number
  /** When the change was acknowledged, or Infinity while its outcome is unknown. */
  endedMs: number
  hasFailed?: boolean
}

export function simulateTable(seed: number, options: RunOptions = {}): Promise<SimulationReport> {
  return new TableRun(seed, options).run()
}

class TableRun {
  readonly #seed: number
  readonly #options: RunOptions
  readonly #random: SeededRandom
  readonly #cluster: TestCluster
  readonly #log: RunLog
  readonly #coverage = noCoverage()
  readonly #table = new WatchedTable({ a: null, b: null, c: null, sum: 0 })
  readonly #keys: readonly string[]
  readonly #changes: Change[]
  readonly #applications = new Map<string, { rows: StoredCache<Row>; copies: CacheClient }>()
  readonly #counts = new Map<string, number>()
  #isBusy = true

  constructor(seed: number, options: RunOptions) {
    this.#seed = seed
    this.#options = options
    this.#random = new SeededRandom(seed ^ 0x7ab1_e5ed)
    this.#log = new RunLog(() => this.#nowMs(), options.trace)
    this.#keys = Array.from({ length: this.#between(1, 4) }, (_, i) => `k${i}`)
    this.#changes = this.#keys.flatMap((key) =>
      MEMBERS.map((member) => ({ key, member, value: null, begunMs: -1, endedMs: -1 })),
    )
    this.#table.trigger = (row) => ({
      ...row,
      sum: MEMBERS.reduce((sum, name) => sum + Number(row[name]), 0),
    })
    this.#table.beforeWrite = this.#table.afterLoad = () =>
      sleep(this.#cluster.time, this.#between(0, this.#isBusy && this.#chance(0.05) ? 2500 : 20))
    this.#cluster = new TestCluster({
      seed,
      nodes: 3,
      node: { partitionCount: 2, onMajorityLoss: 'serve', ...(this.#chance(0.5) && { membership: HASTY }) },
      regions: [{}, { name: REGION, write: seed % 4 === 0 ? 'through' : 'behind' }],
      log: (nodeId) => this.#log.of(nodeId),
      ...(options.brokenRules && { brokenRules: options.brokenRules }),
    })
  }

  async run(): Promise<SimulationReport> {
    const cluster = this.#cluster
    const coverage = this.#coverage
    try {
      await cluster.start()
      const watch = new TopologyWatch(coverage, this.#log, () => this.#nowMs())
      const invariants = new Invariants(cluster, watch, coverage, this.#log)
      cluster.time.afterEvent = () => invariants.check()
      for (const name of APPLICATIONS) this.#start(name)
      const random = new SeededRandom(this.#random.uint32())
      const say = (line: string): void => this.#log.say(line)
      const everyMs = this.#between(400, 1500)
      const faults = new Faults({ cluster, random, watch, coverage, clients: APPLICATIONS, everyMs, say })
      faults.start()
      faults.superviseNodes()
      for (let strikes = 0; strikes < 10; strikes++) {
        await cluster.time.advance(this.#between(100, 900))
        this.#strike()
      }
      faults.end()
      this.#isBusy = false
      await cluster.waitFor(() => unhealed(cluster).length === 0, 120_000)
      await cluster.time.advance(CALM_MS)
      await cluster.run(this.#checkAtRest())
    } catch (error) {
      this.#log.violation(error instanceof Error ? (error.stack ?? error.message) : String(error))
    }
    cluster.close()
    const { violations } = this.#log
    return {
      seed: this.#seed,
      violations,
      coverage,
      errors: this.#counts,
      history: [],
      traceHash: cluster.trace.digest,
    }
  }

  #strike(): void {
    const { time, network } = this.#cluster
    const table = this.#table
    const name = this.#oneOf(APPLICATIONS)
    const host = this.#cluster.clientHost(name)
    const key = this.#oneOf(this.#keys)
    const dice = uniform(this.#random)
    const later = (end: () => unknown): unknown => time.after(this.#between(100, 3000), end)
    if (dice < 0.25) {
      host.crash()
      network.crash(host)
      this.#start(name)
    } else if (dice < 0.5 && !host.paused) {
      host.pause()
      later(() => host.resume())
    } else if (dice < 0.6) {
      table.isDown = true
      later(() => Object.assign(table, { isDown: false }))
    } else if (dice < 0.75) {
      table.locked.add(key)
      later(() => table.locked.delete(key))
    }
  }

  async #checkAtRest(): Promise<void> {
    await this.#applications.get('app-0')?.rows.flush()
    await sleep(this.#cluster.time, 100)
    for (const key of this.#keys) {
      const row = this.#table.rows.get(key)
      this.#checkObservedRow('the last row', key, row, this.#nowMs())
      for (const [name, { rows, copies }] of this.#applications)
        for (const found of [(await copies.get(key)) ?? row, await rows.get(key)])
          if (!isDeepStrictEqual(found, row) && this.#coverage.recovered === 0)
            this.#log.violation(
              `at rest ${name} reads ${JSON.stringify(found)} of ${key}, not ${JSON.stringify(row)}`,
            )
    }
  }

  #checkObservedRow(what: string, key: string, row: Row | undefined, sinceMs: number): void {
    // Skip the check once a partition has lost its in-sync replicas, because writes may then be missing. Two
    // simultaneous faults can cause such a loss.
    if (this.#coverage.recovered > 0) return
    this.#count('checks')
    for (const member of MEMBERS) {
      const value = row?.[member] ?? null
      const changes = this.#changes.filter(
        (one) => one.key === key && one.member === member && !one.hasFailed,
      )
      const newestMs = Math.max(...changes.map((one) => (one.endedMs < sinceMs ? one.begunMs : -1)))
      if (!changes.some((one) => one.value === value && one.endedMs >= newestMs))
        this.#log.violation(`${what} shows ${value} as ${key}.${member}, which was replaced or never written`)
    }
  }

  /** Starts a process of the application. It runs until its machine crashes. */
  #start(name: string): void {
    const { network, nodes } = this.#cluster
    const table = this.#table
    const host = this.#cluster.clientHost(name)
    network.powerOn(host)
    const random = new SeededRandom(this.#random.uint32())
    const { brokenRules } = this.#options
    const cache = openLazyClient(
      { clock: host, scheduler: host, random, dialer: network.dialer(host), brokenRules },
      resolveSettings({
        nodes: nodes.map(({ address }) => address),
        timeout: 1500,
        nearCache: name === 'app-near',
      }),
    )
    cache.on('storeError', () => {})
    cache.on('loaderError', () => {})
    // Delivers the result of a database call through the host's event loop, so that a paused or dead process does not
    // receive it.
    const answered = async <T>(call: Promise<T>): Promise<T> => {
      try {
        return await call
      } finally {
        await sleep(host, 0)
      }
    }
    const store: TableStore<Row> = {
      table: table.newSource(),
      load: (keys, signal) => answered(table.load(keys, signal)),
      write: (written) => answered(table.write(written)),
      generation: (owner, signal) => answered(table.generation(owner, signal)),
    }
    const rows = cache.region(REGION, { store, flushInterval: this.#between(200, 1500), storeTimeout: 1500 })
    this.#applications.set(name, { rows, copies: cache.region(REGION) as CacheClient })
    const work = async (): Promise<void> => {
      while (this.#isBusy) {
        await this.#act(name, rows).catch((error) => this.#failed(error))
        await sleep(host, uniform(random) * 150)
      }
    }
    void work()
    void work()
  }

  async #act(name: string, rows: StoredCache<Row>): Promise<void> {
    const key = this.#oneOf(this.#keys)
    const sinceMs = this.#nowMs()
    const dice = uniform(this.#random)
    if (dice < 0.5) await this.#write(name, rows, key)
    else if (dice < 0.85) {
      const load = async () => (await this.#table.load([key], new AbortController().signal)).get(key) as Row
      const row = await (dice < 0.75 ? rows.get(key) : rows.getOrSet(key, load))
      // Skip the check if the read may be inexact:
      // - The application has a near cache, which may lag behind.
      // - A node's clock has stopped, which makes leases unreliable.
      const spanMs = this.#nowMs() - sinceMs + LEASE_MAX_MS
      const isExact =
        name !== 'app-near' && !this.#cluster.nodes.some(({ host }) => host.lostTimeWithin(spanMs))
      if (isExact) this.#checkObservedRow(`a read of ${name}`, key, row, sinceMs)
    } else if (dice < 0.9) await rows.evict(key)
    else {
      await rows.flush()
      for (const one of this.#keys)
        this.#checkObservedRow('the flushed row', one, this.#table.rows.get(one), sinceMs)
    }
  }

  async #write(name: string, rows: StoredCache<Row>, key: string): Promise<void> {
    const value = this.#chance(0.12) ? null : this.#changes.length
    const members =
      value === null ? MEMBERS : [this.#oneOf(MEMBERS), this.#oneOf(MEMBERS)].slice(this.#between(0, 1))
    const begunMs = this.#nowMs()
    const changes = members.map((member): Change => ({ key, member, value, begunMs, endedMs: Infinity }))
    this.#changes.push(...changes)
    this.#log.say(`${name} begins to write ${value} to ${members} of ${key}`)
    try {
      if (value === null) await rows.delete(key)
      else await rows.set(key, Object.fromEntries(members.map((member) => [member, value])))
    } catch (error) {
      for (const change of changes) change.hasFailed = (error as CacheError).outcome === 'none'
      throw error
    }
    for (const change of changes) change.endedMs = this.#nowMs()
    this.#log.say(`${name} has written ${value} to ${members} of ${key}`)
    this.#count('writes')
  }

  #failed(error: unknown): void {
    if (error instanceof CacheError && (error.retryable || error.code === 'OUTCOME_UNKNOWN'))
      this.#count(error.code)
    else this.#log.violation(`an application got ${error instanceof Error ? error.stack : String(error)}`)
  }

  #count(what: string): void {
    this.#counts.set(what, (this.#counts.get(what) ?? 0) + 1)
  }

  #nowMs(): number {
    return this.#cluster?.time.monotonicMs() ?? 0
  }

  #oneOf(list: readonly string[]): string {
    return list[this.#between(0, list.length - 1)] as string
  }

  #between(min: number, max: number): number {
    return integerBetween(this.#random, min, max)
  }

  #chance(share: number): boolean {
    return uniform(this.#random) < share
  }
}
