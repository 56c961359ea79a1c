/**
 * Keeps the memory of a cluster full by writing filler entries ("pages") to a region without a budget, and checks the
 * resulting evictions:
 *
 * - No region within its budget loses an entry, and no write or copy is refused for lack of memory.
 * - Pages are evicted only after a node was nearly full of live data.
 *
 * Once the cluster has healed and all pages have been replaced, these checks also apply:
 *
 * - The newest pages exist, and no node exceeds its memory limit for entries.
 * - A primary evicts only if it already uses its fair share of the memory on some full node.
 */

import type { Cache } from '../../../src/client/cache.ts'
import { CacheError } from '../../../src/kernel/errors.ts'
import { integerBetween, type SeededRandom, uniform } from '../../../src/kernel/random.ts'
import { sleep } from '../../../src/kernel/timing/sleep.ts'
import type { DataPlane } from '../../../src/server/data-plane.ts'
import type { SimulatedHost } from '../../../src/testing/simulated-host.ts'
import type { TestCluster } from '../../../src/testing/test-cluster.ts'

export const PAGES: string = 'pages'

export interface MemoryPressurePorts {
  readonly cluster: TestCluster
  /** A client for the region `PAGES`. */
  readonly cache: Cache
  readonly host: SimulatedHost
  readonly random: SeededRandom
  violation(what: string): void
}

const MIB = 1024 * 1024
const PAGE_BYTES_MIN = 8000
const PAGE_BYTES_MAX = 56_000
const PAUSE_MS_MAX = 80
const WRITERS = 6
const NEWEST = 12
const FILLS_MAX = 3
const UNEVEN = 1.25
/**
 * How long to wait for evictions to finish, which is two heartbeat intervals. In this time, each node assigns memory
 * quotas to the primaries whose data it holds, and each primary evicts entries to meet its quota.
 */
const SETTLE_MS = 600
/**
 * A node counts as nearly full if its live data is within this margin of the memory level at which eviction starts. The
 * margin allows for the node's tables and spare segments, and for memory quotas that are slightly out of date.
 */
const OTHER_BYTES_MAX = 3 * MIB

export class MemoryPressure {
  readonly #ports: MemoryPressurePorts
  readonly #page = new Uint8Array(PAGE_BYTES_MAX)
  #written = 0
  #wasNearlyFull = false
  /** The number of filler entries that each node process has evicted. */
  readonly #evictions = new Map<DataPlane, number>()
  readonly #reported = new Set<string>()

  constructor(ports: MemoryPressurePorts) {
    this.#ports = ports
  }

  /** The total number of evicted filler entries. */
  get evictions(): number {
    return [...this.#evictions.values()].reduce((sum, count) => sum + count, 0)
  }

  /**
   * Fills the cluster's memory with new filler entries. Writing continues until the number of new evictions exceeds the
   * number of stored filler entries.
   */
  async fill(): Promise<void> {
    const before = this.evictions
    const held = (): number => this.#planes().reduce((sum, one) => sum + pagesOf(one).entries, 0)
    const write = async (): Promise<void> => {
      while (this.evictions - before <= held()) if ((await this.#write())?.code === 'OVERLOADED') return
    }
    await Promise.all(Array.from({ length: WRITERS }, write))
  }

  async run(enough: () => boolean): Promise<void> {
    while (!enough()) {
      await sleep(this.#ports.host, uniform(this.#ports.random) * PAUSE_MS_MAX)
      await this.#write()
    }
  }

  /**
   * Checks that no node has run out of memory or evicted entries that it should have kept. Call this after each event.
   */
  check(): void {
    for (const { nodeId, core, host } of this.#ports.cluster.nodes) {
      const plane = core?.dataPlane
      if (plane === undefined || !host.active) continue
      const { memory, engine, counters, topology } = plane
      if (memory.level === 'full') this.#violation(`the memory of ${nodeId} is full`)
      this.#wasNearlyFull ||=
        engine.entriesBytes + memory.held('backlog') + OTHER_BYTES_MAX >= memory.highBytes
      for (const { regionId, name, maxEntries } of topology.regions) {
        const { evictions } = counters.counts(regionId)
        if (name === PAGES) this.#evictions.set(plane, evictions)
        else if (evictions > 0 && maxEntries === 0)
          this.#violation(`${nodeId} evicted from the region ${name}`)
      }
    }
    if (!this.#wasNearlyFull && this.evictions > 0)
      this.#violation('pages were evicted before a node was full')
  }

  /**
   * Refills the cluster's memory, and checks that the newest filler entries exist and that memory is shared fairly.
   * Call this once the cluster has healed.
   */
  async finish(): Promise<void> {
    const epoch = (): number | undefined => this.#planes()[0]?.topology.epoch
    let filledIn: number | undefined
    for (let fills = 0; fills < FILLS_MAX && filledIn !== epoch(); fills++) {
      filledIn = epoch()
      await this.fill()
    }
    const before = new Map(this.#evictions)
    const keys: string[] = []
    while (keys.length < NEWEST) if ((await this.#write()) === undefined) keys.push(`page-${this.#written}`)
    await sleep(this.#ports.host, SETTLE_MS)
    // Only LRU is expected to keep all recent filler entries. The other eviction policies keep few entries that were
    // never read, but always keep the newest entry.
    const isLru = this.#planes()[0]?.topology.regions.find(({ name }) => name === PAGES)?.policy === 'lru'
    for (const key of isLru ? keys : keys.slice(-1))
      if (!(await this.#ports.cache.has(key).catch(() => true)))
        this.#violation('one of the newest pages is gone')
    // Skip the fairness check if the topology has changed. While partitions move, the primaries' memory quotas change
    // so fast that the writes cannot fill the quotas.
    if (filledIn !== epoch()) return
    const evicting = this.#planes().filter((plane) => this.#evictions.get(plane) !== before.get(plane))
    for (const problem of unfairShares(this.#planes(), evicting)) this.#violation(problem)
  }

  async #write(): Promise<CacheError | undefined> {
    const { cache, random } = this.#ports
    const page = this.#page.subarray(0, integerBetween(random, PAGE_BYTES_MIN, PAGE_BYTES_MAX))
    try {
      await cache.set(`page-${++this.#written}`, page)
      return undefined
    } catch (error) {
      if (!(error instanceof CacheError)) throw error
      if (error.code === 'OVERLOADED' || error.code === 'INTERNAL')
        this.#violation(`a page was refused: ${error.message}`)
      return error
    }
  }

  #planes(): DataPlane[] {
    return this.#ports.cluster.nodes.flatMap(({ core }) => core?.dataPlane ?? [])
  }

  #violation(what: string): void {
    if (!this.#reported.has(what)) this.#ports.violation(what)
    this.#reported.add(what)
  }
}

function pagesOf({ engine, topology }: DataPlane): { readonly entries: number } {
  return engine.regionStats(topology.regions.find(({ name }) => name === PAGES)?.regionId ?? 0)
}

/**
 * Returns the violations of max-min fairness in memory use. A primary may evict only if one of the nodes that hold its
 * data is full. On that node, no other primary may be using much more memory per partition than the evicting primary.
 */
function unfairShares(planes: readonly DataPlane[], evicting: readonly DataPlane[]): string[] {
  const problems: string[] = []
  const served = new Set<number>()
  const { topology } = planes[0] as DataPlane
  if (topology.partitions.some(({ learners }) => learners.length > 0)) return []
  for (const { replicator, engine } of planes) {
    const { heldBytes, roomBytes } = replicator.room.measure()
    const name = topology.nodes[replicator.self]?.nodeId
    if (heldBytes > roomBytes + 4 * PAGE_BYTES_MAX)
      problems.push(`${name} holds ${heldBytes} bytes of ${roomBytes}`)
    if (heldBytes * UNEVEN < roomBytes) continue
    const byPrimary = new Map<number, number[]>()
    for (const { primary, partition } of replicator.replicas()) {
      const bytes = engine.partitionBytes(partition) - engine.budgetedBytes(partition)
      byPrimary.set(primary, [...(byPrimary.get(primary) ?? []), bytes])
    }
    const mean = (all: readonly number[]): number => all.reduce((sum, bytes) => sum + bytes, 0) / all.length
    const most = Math.max(...[...byPrimary.values()].map(mean))
    for (const [primary, all] of byPrimary)
      if (mean(all) * UNEVEN + PAGE_BYTES_MAX >= most) served.add(primary)
  }
  for (const primary of evicting.map(({ replicator }) => replicator.self))
    if (!served.has(primary))
      problems.push(`${topology.nodes[primary]?.nodeId} has its share of no full node`)
  return problems
}
