/**
 * Simulates a region that is backed by a database. The nodes suffer the same faults as in every simulation. In
 * addition, applications are killed and paused, and the database is slow, down, or refuses rows. In some runs all nodes
 * lose their memory, or the region is dropped and created again.
 *
 * store-witness.ts lists the invariants. At the end, the cache and the rows must also agree, and no write may be
 * pending.
 */

import type { StoredCache } from '../../../src/client/cache.ts'
import { type CacheClient, openLazyClient } from '../../../src/client/cache-client.ts'
import { resolveSettings } from '../../../src/client/options/client-options.ts'
import type { PendingRecord } from '../../../src/client/stores/pending-records.ts'
import { CacheError } from '../../../src/kernel/errors.ts'
import { integerBetween, SeededRandom, uniform } from '../../../src/kernel/random.ts'
import { sleep } from '../../../src/kernel/timing/sleep.ts'
import type { SimulatedHost } from '../../../src/testing/simulated-host.ts'
import { TestCluster } from '../../../src/testing/test-cluster.ts'
import { resolveTestRegions } from '../../../src/testing/test-regions.ts'
import { type Coverage, noCoverage } from './coverage.ts'
import { Faults } from './faults.ts'
import { unhealed } from './healing.ts'
import { Invariants, LEASE_MAX_MS } from './invariants.ts'
import { loweredLimits } from './lowered-limits.ts'
import { recreateRegion } from './recreated-region.ts'
import { RunLog } from './run-log.ts'
import { HASTY, type RunOptions } from './scenario.ts'
import type { SimulationReport } from './simulation.ts'
import { StoreWitness, type Value } from './store-witness.ts'
import { TopologyWatch } from './topology-watch.ts'
import { COLD_REGIONS, WholeData } from './whole-data.ts'

const REGION = 'rows'
const APPLICATIONS = ['app-0', 'app-1', 'app-near']
const TTL_MS = 20_000
const STORE_TIMEOUT_MS = 1500
const LARGE_BYTES = 70_000
/**
 * How long to wait for the faults to wear off. This exceeds the longest database statement, the longest network cut,
 * and the longest period in which streams are refused.
 */
const CALM_MS = 8500
const EXPECTED = new Set(['INVALID_ARGUMENT', 'OUTCOME_UNKNOWN', 'UNKNOWN_REGION'])

interface Application {
  readonly host: SimulatedHost
  readonly rows: StoredCache<Value>
  readonly copies: CacheClient
}

export function simulateStore(seed: number, options: RunOptions = {}): Promise<SimulationReport> {
  return new StoreRun(seed, options).run()
}

class StoreRun {
  readonly #seed: number
  readonly #random: SeededRandom
  readonly #cluster: TestCluster
  readonly #log: RunLog
  readonly #coverage: Coverage = noCoverage()
  readonly #watch: TopologyWatch
  readonly #witness: StoreWitness
  readonly #data: WholeData
  readonly #options: RunOptions
  readonly #isThrough: boolean
  readonly #hasLoss: boolean
  readonly #keys: readonly string[]
  readonly #applications = new Map<string, Application>()
  /** Counts the events of the run and the errors that applications got, by name. */
  readonly #counts = new Map<string, number>()
  #isBusy = true
  #isLosing = false

  constructor(seed: number, options: RunOptions) {
    this.#seed = seed
    this.#options = options
    this.#random = new SeededRandom(seed ^ 0x5707_e5ed)
    this.#isThrough = seed % 2 === 0
    this.#hasLoss = seed % 8 >= 6
    this.#keys = Array.from({ length: this.#between(2, 8) }, (_, i) => `k${i}`)
    const nowMs = (): number => this.#cluster?.time.monotonicMs() ?? 0
    this.#log = new RunLog(nowMs, options.trace)
    const snapshots = { intervalMs: 1000, onStop: false, keepFulls: 1, bytesPerSecond: 0 }
    const write = this.#isThrough ? 'through' : 'behind'
    this.#cluster = new TestCluster({
      seed,
      nodes: this.#between(3, 4),
      node: {
        partitionCount: this.#between(2, 4),
        ...loweredLimits(seed),
        onMajorityLoss: 'serve',
        ...(this.#chance(0.3) && { backlogBytes: 128 * 1024 }),
        ...(this.#chance(0.5) && { membership: HASTY }),
        ...(this.#hasLoss && this.#chance(0.7) && { snapshots }),
        // These are the node's own settings, because the small pending limit is below the minimum for users.
        regions: resolveTestRegions(
          [
            {},
            { name: REGION, write, ttlMs: TTL_MS, maxEntries: this.#chance(0.5) ? 3 : 0 },
            ...COLD_REGIONS,
          ],
          3,
        ).map((one) =>
          one.name === REGION ? { ...one, maxPendingBytes: this.#chance(0.2) ? 600 : 1_000_000 } : one,
        ),
      },
      log: (nodeId) => this.#log.of(nodeId),
      ...(options.brokenRules && { brokenRules: options.brokenRules }),
    })
    this.#data = new WholeData(this.#cluster)
    this.#watch = new TopologyWatch(this.#coverage, this.#log, nowMs)
    this.#witness = new StoreWitness(this.#cluster.time, new SeededRandom(this.#random.uint32()), (what) =>
      this.#log.violation(what),
    )
  }

  async run(): Promise<SimulationReport> {
    const cluster = this.#cluster
    try {
      await cluster.start()
      await cluster.run(this.#data.write())
      const invariants = new Invariants(cluster, this.#watch, this.#coverage, this.#log)
      cluster.time.afterEvent = () => {
        const { recovered } = this.#coverage
        invariants.check()
        // Allow unflushed writes to be lost when a partition has lost its in-sync replicas. Two simultaneous faults can
        // cause such a loss.
        if (!this.#isThrough && (this.#isLosing || this.#coverage.recovered > recovered))
          this.#witness.allowLossOfAllWrites()
      }
      for (const name of APPLICATIONS) this.#start(name)
      await this.#underFaults(this.#between(3000, 6000))
      if (this.#hasLoss) {
        await this.#lose()
        await this.#underFaults(2000)
      }
      await this.#finish()
    } catch (error) {
      this.#log.violation(error instanceof Error ? (error.stack ?? error.message) : String(error))
    }
    cluster.close()
    for (const [what, count] of Object.entries(this.#witness.counts)) this.#counts.set(what, count)
    const { violations } = this.#log
    const traceHash = cluster.trace.digest
    return {
      seed: this.#seed,
      violations,
      coverage: this.#coverage,
      errors: this.#counts,
      history: [],
      traceHash,
    }
  }

  async #underFaults(ms: number): Promise<void> {
    const cluster = this.#cluster
    const faults = new Faults({
      cluster,
      random: new SeededRandom(this.#random.uint32()),
      watch: this.#watch,
      coverage: this.#coverage,
      clients: APPLICATIONS,
      everyMs: this.#between(400, 1500),
      say: (line) => this.#log.say(line),
    })
    faults.start()
    faults.superviseNodes()
    for (const untilMs = cluster.time.monotonicMs() + ms; cluster.time.monotonicMs() < untilMs;) {
      await cluster.time.advance(this.#between(100, 900))
      this.#strike()
    }
    faults.end()
    await this.#heal()
  }

  #strike(): void {
    const { time, network } = this.#cluster
    const name = APPLICATIONS[this.#between(0, APPLICATIONS.length - 1)] as string
    const host = this.#cluster.clientHost(name)
    const dice = uniform(this.#random)
    if (dice < 0.3) {
      this.#count('application killed', name)
      host.crash()
      network.crash(host)
      this.#start(name)
    } else if (dice < 0.55 && !host.paused) {
      this.#count('application paused', name)
      host.pause()
      time.after(this.#between(100, 12_000), () => host.resume())
    } else if (dice < 0.7 && !this.#witness.isDown) {
      this.#count('database down')
      this.#witness.isDown = true
      time.after(this.#between(100, 3000), () => {
        this.#witness.isDown = false
      })
    }
  }

  async #lose(): Promise<void> {
    const cluster = this.#cluster
    this.#isLosing = true
    if (this.#chance(0.3)) {
      this.#count('region created again')
      await recreateRegion(cluster, REGION)
    } else {
      this.#count('all memory lost')
      for (const node of cluster.nodes) cluster.killNode(node)
      for (const node of cluster.nodes) cluster.startNode(node)
      await cluster.time.advance(1000)
    }
    this.#isLosing = false
    await this.#heal()
  }

  async #heal(): Promise<void> {
    for (let waitedMs = 0; unhealed(this.#cluster).length > 0; waitedMs += 100) {
      if (waitedMs > 120_000) throw new Error(`not healed: ${unhealed(this.#cluster)[0]}`)
      // Pause the applications after at most 3 s, because followers never fully catch up while writes continue.
      this.#isBusy = waitedMs < 3000 && this.#hasLoss
      await this.#cluster.time.advance(100)
    }
    this.#isBusy = false
    for (const problem of await this.#cluster.run(this.#data.check(), 120_000)) this.#log.violation(problem)
    this.#isBusy = true
  }

  async #finish(): Promise<void> {
    const cluster = this.#cluster
    const witness = this.#witness
    this.#isBusy = false
    witness.isMoody = false
    for (const { host } of this.#applications.values()) host.resume()
    await cluster.time.advance(CALM_MS)
    const { rows, copies } = this.#applications.get('app-0') as Application
    // Waits until the background flush has written all pending writes to the database. This can be slow, because the
    // flush needs a lock. That lock is unavailable for 30 s after a data loss, and for 10 s after its holder has died.
    const settle = async (): Promise<void> => {
      for (let waitedMs = 0; (await this.#records(copies, 'pending')).length > 0; waitedMs += 1000) {
        if (waitedMs > 50_000) throw new Error('a record is never flushed')
        await cluster.time.advance(1000)
      }
    }
    await settle()
    await cluster.run(copies.pendingWrites.change('retry', await this.#records(copies, 'failed')))
    await settle()
    const failed = new Set((await this.#records(copies, 'failed')).map(({ key }) => key))
    const hasLost = this.#hasLoss || this.#coverage.recovered > 0
    // After a data loss, let the cached entries expire, because they may be outdated. A write may have reached the
    // database although the cluster has lost all record of it.
    await cluster.time.advance(hasLost ? TTL_MS : 100)
    for (const key of this.#keys) {
      const value = await cluster.run(rows.get(key))
      witness.found('the last read', key, value, cluster.time.monotonicMs(), this.#isThrough)
      if (failed.has(key)) continue
      witness.found('the row', key, witness.row(key), cluster.time.monotonicMs(), false)
      for (const [name, application] of this.#applications) {
        const found = await cluster.run(application.rows.get(key))
        if (found?.id !== witness.row(key)?.id)
          this.#log.violation(
            `at rest ${name} reads ${found?.id} of ${key}, and the row is ${witness.row(key)?.id}`,
          )
      }
    }
    // Check that no refused write reached the database. Skip this check after a data loss, because the recovery may
    // bring back a pending write that had been discarded.
    if (!hasLost) witness.finish()
  }

  #records(copies: CacheClient, state: 'pending' | 'failed'): Promise<PendingRecord[]> {
    const list = async (): Promise<PendingRecord[]> => {
      const records: PendingRecord[] = []
      for await (const page of copies.pendingWrites.list(state)) records.push(...page)
      return records
    }
    return this.#cluster.run(list())
  }

  /** Starts a process of the application. It runs until its machine crashes. */
  #start(name: string): void {
    const { network, nodes } = this.#cluster
    const host = this.#cluster.clientHost(name)
    network.powerOn(host)
    const random = new SeededRandom(this.#random.uint32())
    const { brokenRules } = this.#options
    const cache = openLazyClient(
      { clock: host, scheduler: host, random, dialer: network.dialer(host), brokenRules },
      resolveSettings({
        nodes: nodes.map(({ address }) => address),
        timeout: 1500,
        compression: false,
        nearCache: name === 'app-near',
      }),
    )
    cache.on('storeError', () => {})
    cache.on('loaderError', () => {})
    const flushInterval = this.#between(200, 1500)
    const store = this.#witness.storeOf(host)
    const rows = cache.region(REGION, { store, flushInterval, storeTimeout: STORE_TIMEOUT_MS, batchSize: 3 })
    const application = { host, rows, copies: cache.region(REGION) as CacheClient }
    this.#applications.set(name, application)
    const work = async (): Promise<void> => {
      for (;;) {
        await sleep(host, this.#isBusy ? uniform(random) * 120 : 1000)
        if (this.#isBusy) await this.#act(name, application).catch((error) => this.#failed(error))
      }
    }
    void work()
    void work()
  }

  async #act(name: string, { rows, copies }: Application): Promise<void> {
    const witness = this.#witness
    const { time, nodes } = this.#cluster
    const key = this.#keys[this.#between(0, this.#keys.length - 1)] as string
    const sinceMs = time.monotonicMs()
    const dice = uniform(this.#random)
    if (dice < 0.4) await this.#write(name, rows, key)
    else if (dice < 0.85) {
      const value = await rows.get(key)
      this.#count('reads', `${name} ${key} ${value?.id}`)
      // Check that the read is up to date, except in two cases where stale data is allowed:
      // - The application has a near cache, which may lag behind.
      // - A node's clock has stopped, so that a replaced primary may still consider its lease valid.
      const spanMs = time.monotonicMs() - sinceMs + LEASE_MAX_MS
      if (name !== 'app-near' && !nodes.some(({ host }) => host.lostTimeWithin(spanMs)))
        witness.found('a read', key, value, sinceMs, this.#isThrough)
    } else if (dice < 0.95) await copies.evict(key)
    else if (dice < 0.97) await copies.clear()
    else {
      await rows.flush()
      this.#count('flushes')
      for (const one of this.#keys) witness.found('the flushed row', one, witness.row(one), sinceMs, false)
    }
  }

  async #write(name: string, rows: StoredCache<Value>, key: string): Promise<void> {
    const isDeletion = this.#chance(0.2)
    const write = this.#witness.begin(key, isDeletion, !isDeletion && this.#chance(0.05))
    const { id } = write
    this.#log.say(`${name} begins write ${id} of ${key}${isDeletion ? ', a deletion' : ''}`)
    try {
      if (isDeletion) await rows.delete(key)
      else await rows.set(key, this.#chance(0.04) ? { id, filler: new Uint8Array(LARGE_BYTES) } : { id })
    } catch (error) {
      write.isReportedRefused = (error as CacheError).outcome === 'none'
      throw error
    }
    write.acknowledgedMs = this.#cluster.time.monotonicMs()
    this.#count('writes', `${id} acknowledged`)
  }

  #failed(error: unknown): void {
    const isExpected =
      error instanceof CacheError &&
      (error.retryable || EXPECTED.has(error.code)) &&
      (error.code !== 'INVALID_ARGUMENT' || error.message.includes('refused the row'))
    if (isExpected) this.#count(error.code, error.message)
    else this.#log.violation(`an application got ${error instanceof Error ? error.stack : String(error)}`)
  }

  #count(what: string, details = ''): void {
    this.#counts.set(what, (this.#counts.get(what) ?? 0) + 1)
    this.#log.say(`${what} ${details}`)
  }

  #between(min: number, max: number): number {
    return integerBetween(this.#random, min, max)
  }

  #chance(share: number): boolean {
    return uniform(this.#random) < share
  }
}
