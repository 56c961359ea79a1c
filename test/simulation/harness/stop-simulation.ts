/**
 * Simulates a run in which all nodes of a cluster with snapshots stop gracefully and then start together. The seed
 * determines the number of nodes and copies, the order of the stops, the pauses between them, the speed of each disk,
 * and whether the nodes are full. Applications write all the time, and no faults are injected.
 *
 * Invariants: every node saves its data, and every acknowledged write exists afterwards. If the cluster replicates to a
 * second site, neither site has to discard the entries of a partition.
 */

import type { Cache } from '../../../src/client/cache.ts'
import { integerBetween, SeededRandom, uniform } from '../../../src/kernel/random.ts'
import { sleep } from '../../../src/kernel/timing/sleep.ts'
import { direct, type Synchronizer, synchronizer } from '../../../src/sites/index.ts'
import { TestCluster, type TestClusterOptions } from '../../../src/testing/test-cluster.ts'
import { link } from '../../support/sites/sites.ts'
import { noCoverage } from './coverage.ts'
import { unhealed } from './healing.ts'
import { RunLog } from './run-log.ts'
import { ANY_SIZE, type RunOptions } from './scenario.ts'
import type { SimulationReport, simulate } from './simulation.ts'
import { StopLedger } from './stop-ledger.ts'

interface Kind {
  readonly hasSites: boolean
}

interface Site {
  readonly name: string
  readonly cluster: TestCluster
  readonly cache: Cache
  readonly ledger: StopLedger
}

/**
 * The stop simulation runs for one seed out of this many. No other parameter of a run depends on the seed modulo this
 * number.
 */
const EVERY = 11
/** A timeout that is long enough for the slowest disk to save or load the largest data set. */
const STOP_TIMEOUT_MS = 600_000
/**
 * Each run picks one of these values as its longest pause between two node stops. Some values exceed 30 s, the time
 * after which the cluster replaces an absent node.
 */
const PAUSES_MAX_MS = [0, 30, 300, 3000, 12_000, 12_000, 45_000, 150_000]
/**
 * The possible disk speeds. Slower speeds are left out, because a single write of up to 700 kB would then take more
 * than 5 s, and the node could consider the disk hung.
 */
const BYTES_PER_SECOND = [150e3, 600e3, 4e6, 40e6, 500e6]
const PAGE_BYTES = 16_000
const MIB = 2 ** 20
/** Memory options that leave a node room for 2 MiB of entries. */
const SMALL_MEMORY = { memoryLimitBytes: 16 * MIB, memoryHighShare: 0.25, backlogBytes: MIB }
/**
 * How long applications write at a high rate after a node has begun or finished stopping. At other times they write
 * only rarely.
 */
const BUSY_MS = 300
const DELIVERY_MS = 20_000

/** Wraps a simulation function so that some of the seeds run the stop simulation instead. */
export function withOrderlyStops(others: typeof simulate, kind: Kind): typeof simulate {
  return (seed, options) => (seed % EVERY === 0 ? simulateStops(seed, kind, options) : others(seed, options))
}

export function simulateStops(seed: number, kind: Kind, options: RunOptions = {}): Promise<SimulationReport> {
  return new StopRun(seed, kind, options).run()
}

class StopRun {
  readonly #seed: number
  readonly #random: SeededRandom
  readonly #log: RunLog
  /** The cluster whose nodes are stopped. */
  readonly #cluster: TestCluster
  readonly #other: TestCluster | undefined
  /** Whether the nodes have so little memory that they evict filler entries from the region `pages`. */
  readonly #isFull: boolean
  #busyUntilMs = 0
  #isWriting = false

  constructor(seed: number, { hasSites }: Kind, { limits = ANY_SIZE, brokenRules, trace }: RunOptions) {
    this.#seed = seed
    this.#random = new SeededRandom(seed ^ 0x570b_5eed)
    this.#log = new RunLog(() => this.#cluster?.time.monotonicMs() ?? 0, trace)
    const isAnySize = limits.nodesMin === ANY_SIZE.nodesMin && limits.nodesMax === ANY_SIZE.nodesMax
    const nodes = isAnySize ? this.#between(1, 7) : this.#between(limits.nodesMin, limits.nodesMax)
    const replicationFactor = Math.min(nodes, this.#pick([1, 2, 2, 3, 3, 3]))
    const partitionCount = this.#between(4, 16)
    const intervalMs = this.#pick([5000, 300_000])
    const snapshots = {
      intervalMs,
      onStop: true,
      stopTimeoutMs: STOP_TIMEOUT_MS,
      keepFulls: 2,
      bytesPerSecond: 0,
    }
    this.#isFull = seed % 3 === 0
    const shared: TestClusterOptions = {
      // On full nodes, the default region gets a budget, which protects the entries of the `StopLedger` from eviction.
      regions: [this.#isFull ? { sizeBytes: MIB } : {}, { name: 'pages' }],
      log: (nodeId) => this.#log.of(nodeId),
      ...(brokenRules && { brokenRules }),
    }
    this.#cluster = new TestCluster({
      ...shared,
      seed,
      nodes,
      node: { partitionCount, replicationFactor, snapshots, ...(this.#isFull && SMALL_MEMORY) },
      network: { latencyMaxMs: this.#pick([3, 12]), bufferBytes: 4e6, receiveBytes: 4e6 },
      ...(hasSites && { site: 'eu' }),
    })
    const beside = this.#cluster
    if (hasSites)
      this.#other = new TestCluster({ ...shared, site: 'us', beside, nodes: 1, node: { partitionCount } })
    const speeds = [this.#pick(BYTES_PER_SECOND), this.#pick(BYTES_PER_SECOND)]
    for (const { snapshotDisk } of beside.nodes)
      if (snapshotDisk) snapshotDisk.bytesPerSecond = this.#pick(speeds)
    this.#log.say(JSON.stringify({ nodes, replicationFactor, partitionCount, intervalMs, speeds }))
  }

  async run(): Promise<SimulationReport> {
    const { time, trace } = this.#cluster
    const errors = new Map([['orderly stops of all nodes', 1]])
    try {
      const sites = await this.#begin()
      await this.#stopAll(sites)
      await this.#startAll()
      await this.#check(sites)
      errors.set('writes that outlast them', sites[0]?.ledger.acknowledged ?? 0)
    } catch (error) {
      this.#log.violation(error instanceof Error ? error.stack || error.message : String(error))
    }
    this.#cluster.close()
    this.#other?.close()
    return {
      seed: this.#seed,
      violations: this.#log.violations,
      coverage: { ...noCoverage(), events: time.events, virtualMs: Math.round(time.monotonicMs()) },
      errors,
      history: [],
      traceHash: trace.digest,
    }
  }

  async #begin(): Promise<Site[]> {
    const eu = this.#cluster
    const us = this.#other
    const sites: Site[] = []
    for (const [name, cluster] of Object.entries({ eu, ...(us && { us }) })) {
      await cluster.start()
      const cache = await cluster.connect({ timeout: 2000, compression: false })
      const ledger = new StopLedger(cache, name, new SeededRandom(this.#random.uint32()))
      sites.push({ name, cluster, cache, ledger })
    }
    if (us !== undefined) {
      await link({ eu, us }, { mode: 'copy' })
      await this.#synchronize(eu, 'us', us)
      await this.#synchronize(us, 'eu', eu)
      await eu.time.advance(2000)
    }
    for (const { ledger } of sites)
      await eu.run(Promise.all(Array.from({ length: 60 }, () => ledger.write())))
    // Write filler entries so that the disks have data to save. They are not replicated to the other site.
    const pages = (await eu.connect({ timeout: 30_000, compression: false }, 'pages')).region('pages')
    const page = Uint32Array.from({ length: PAGE_BYTES / 4 }, () => this.#random.uint32())
    const keys = Array.from({ length: this.#pick([0, 20, 100]) }, (_, i) => `page:${i}`)
    await eu.run(Promise.all(keys.map((key) => pages.set(key, new Uint8Array(page.buffer)))))
    for (let at = 0; this.#isFull && (await eu.run(pages.stats())).entries >= keys.length + at; at += 20)
      await eu.run(
        pages.mset(
          Array.from({ length: 20 }, (_, i) => [`more:${at + i}`, new Uint8Array(page.buffer)] as const),
        ),
      )
    return sites
  }

  async #synchronize(from: TestCluster, name: string, to: TestCluster): Promise<Synchronizer> {
    const peer = await from.connect({ nodes: to.nodes.map(({ address }) => address) }, 'sync')
    const own = await from.connect({}, 'sync')
    return from.run(synchronizer(own, { bus: direct({ [name]: peer }), onError: () => {} }))
  }

  async #stopAll(sites: readonly Site[]): Promise<void> {
    const cluster = this.#cluster
    const { time } = cluster
    const pauseMaxMs = this.#pick(PAUSES_MAX_MS)
    const overlapShare = this.#pick([0, 0.5, 1])
    this.#isWriting = true
    const writers = sites.map(({ ledger }) => this.#write(ledger))
    const stops: Promise<void>[] = []
    for (const left = [...cluster.nodes]; left.length > 0;) {
      for (const node of left.splice(this.#between(0, left.length - 1), 1)) {
        this.#mark(`STOP ${node.nodeId}`)
        const stop = cluster.stopNode(node).then((error) => {
          this.#mark(`STOPPED ${node.nodeId}`)
          if (error !== undefined) this.#log.violation(`${node.nodeId} exits with: ${error.message}`)
        })
        stops.push(stop)
        if (uniform(this.#random) >= overlapShare) await cluster.run(stop, 2 * STOP_TIMEOUT_MS)
        // The random factor is cubed, so that a run with long pauses also has short ones.
        await time.advance(pauseMaxMs * uniform(this.#random) ** 3)
      }
    }
    await cluster.run(Promise.all(stops), 2 * STOP_TIMEOUT_MS)
    this.#isWriting = false
    await cluster.run(Promise.all(writers))
  }

  async #write(ledger: StopLedger): Promise<void> {
    const { time } = this.#cluster
    const writes: Promise<void>[] = []
    while (this.#isWriting) {
      writes.push(ledger.write())
      await sleep(time, this.#between(1, time.monotonicMs() < this.#busyUntilMs ? 30 : 1000))
    }
    await Promise.all(writes)
  }

  async #startAll(): Promise<void> {
    const cluster = this.#cluster
    this.#log.say('START')
    for (const node of cluster.nodes) {
      cluster.startNode(node)
      await cluster.time.advance(this.#between(0, 300))
    }
    const untilMs = cluster.time.monotonicMs() + STOP_TIMEOUT_MS
    while (unhealed(cluster).length > 0) {
      if (cluster.time.monotonicMs() > untilMs) throw new Error(`not healed: ${unhealed(cluster)[0]}`)
      await cluster.time.advance(100)
    }
  }

  async #check(sites: readonly Site[]): Promise<void> {
    const { time } = this.#cluster
    const readers = new Map<string, Cache>()
    for (const { name, cluster } of sites)
      readers.set(name, await cluster.connect({ timeout: 10_000 }, 'reader'))
    const problems = async (): Promise<string[]> => {
      const found: string[] = []
      for (const [name, reader] of readers)
        for (const { ledger } of sites) {
          const losses = await this.#cluster.run(ledger.losses(reader))
          if (losses.length > 0) found.push(`${losses.length} writes are lost in ${name}: ${losses[0]}`)
        }
      return found
    }
    if (this.#other !== undefined) {
      // Wait for the replication between the sites to resume, because only then can a site detect that it has missed
      // changes.
      const untilMs = time.monotonicMs() + DELIVERY_MS
      do await time.advance(4000)
      while ((await problems()).length > 0 && time.monotonicMs() < untilMs)
    }
    for (const problem of await problems()) this.#log.violation(problem)
    for (const { nodeId, core } of sites.flatMap(({ cluster }) => cluster.nodes))
      for (const { cause, partitions } of core?.dataPlane?.features.links.emptyings() ?? [])
        this.#log.violation(`${nodeId} has emptied ${partitions} partitions: ${cause}`)
  }

  #mark(line: string): void {
    this.#log.say(line)
    this.#busyUntilMs = this.#cluster.time.monotonicMs() + BUSY_MS
  }

  #between(min: number, max: number): number {
    return integerBetween(this.#random, min, max)
  }

  #pick(list: readonly number[]): number {
    return list[this.#between(0, list.length - 1)] ?? 0
  }
}
