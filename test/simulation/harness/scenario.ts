/**
 * Derives the parameters of a run from its seed: the size of the cluster, the speed of the network, the number of
 * clients and the faults.
 */

import { integerBetween, SeededRandom, uniform } from '../../../src/kernel/random.ts'
import type { BrokenRules } from '../../../src/kernel/rule-switch.ts'
import type { MembershipOptions } from '../../../src/membership/options.ts'
import type { TestClusterOptions } from '../../../src/testing/test-cluster.ts'
import { defaultMinInSync } from '../../../src/topology/region-settings.ts'
import { PAGES } from './memory-pressure.ts'
import { MANY_WRITES, type NodeEnd } from './old-age.ts'
import { drawSpeeds, FAST, type Speeds } from './slowness.ts'
import { COLD_REGIONS } from './whole-data.ts'

export interface ScenarioLimits {
  readonly nodesMin: number
  readonly nodesMax: number
}

/** The membership options of a run with `hasty` set, in which nodes suspect each other very quickly. */
export const HASTY: Partial<MembershipOptions> = {
  probeIntervalMs: 150,
  probeTimeoutMs: 60,
  gossipIntervalMs: 100,
  suspicionMultiplier: 3,
}

/** The name of the region whose entries are loaded with `getOrSet`. It is the third region, so its id is 2. */
export const LOADED: string = 'loaded'
export const LOADED_ID: number = 2
/** The name of the coherent region, which is created after the region `LOADED`. */
export const COHERENT: string = 'coherent'
/** The name of the region with `keepAfterLoss`, whose entries must outlive a forced recovery. */
export const KEPT: string = 'kept'
/**
 * The name of the region for the client that makes overlapping calls. It is the last of the cluster's initial regions.
 */
export const ORDERED: string = 'ordered'

const MIB = 1024 * 1024
/** The possible eviction policies of the region `PAGES`, which keeps the cluster's memory full. */
const PAGE_POLICIES = ['lru', 's3-fifo', 'w-tinylfu'] as const

export const ANY_SIZE: ScenarioLimits = { nodesMin: 3, nodesMax: 5 }

export interface Scenario {
  readonly seed: number
  readonly nodes: number
  readonly replicationFactor: number
  readonly partitions: number
  readonly backlogBytes: number
  readonly minInSync: number
  readonly latencyMaxMs: number
  readonly slowShare: number
  /** Clock rates of the nodes, 1 ± 0.05 at most. */
  readonly clockRates: readonly number[]
  readonly clients: number
  /** The total number of operations, over all clients, that are recorded in histories. */
  readonly operations: number
  /** Longest pause of a client between two operations. */
  readonly thinkMaxMs: number
  readonly timeoutMs: number
  readonly keys: number
  /** Milliseconds between two faults, on average. */
  readonly faultEveryMs: number
  readonly faultsMin: number
  /**
   * Whether failure detection is so aggressive that a node is suspected after a tenth of a second without an answer.
   */
  readonly hasty: boolean
  /**
   * Whether a client also writes to a small region whose entries are evicted and expire. These writes are not checked
   * for linearizability.
   */
  readonly churn: boolean
  /** The number of additional clients that load entries with `getOrSet` and invalidate them. */
  readonly loaders: number
  /** The number of additional clients that publish and subscribe to messages. */
  readonly messengers: number
  /** The number of additional clients that use locks. */
  readonly lockers: number
  /** The number of clients with near caches. They read the entries that the loading clients (`loaders`) store. */
  readonly readers: number
  /** How many clients use a coherent region. */
  readonly coherent: number
  /**
   * How many clients use operations that both change an entry and return data, such as `getAndDelete` or `rateLimit`.
   */
  readonly primitives: number
  /** The number of clients that both change entries and watch for changes. */
  readonly watchers: number
  /** Whether a client makes calls on a key without awaiting the earlier ones. */
  readonly overlaps: boolean
  /** Whether the majority of the voters is lost for good, and a recovery is forced. */
  readonly losesMajority: boolean
  /**
   * The memory limits, assigned to the nodes round-robin, in a run where a client keeps the nodes full. The list is
   * empty in other runs.
   */
  readonly memoryLimitsBytes: readonly number[]
  /** Whether an operator changes replication factors, and creates and moves placement groups. */
  readonly regroups: boolean
  /**
   * The speeds of connections, disks and event loops in the slow phases of the run. These phases are the first faults
   * and the time in which only some nodes have recovered.
   */
  readonly speeds: Speeds
  /** Whether some nodes stay unavailable for minutes after the faults. */
  readonly healsPartly: boolean
  /** Simulates long-lived clients: each main client starts as if it had already sent this many writes to each node. */
  readonly earlierWrites: number
  /** If set, one node ends in this way and is removed from the cluster before the run begins. */
  readonly removedNode: NodeEnd | undefined
  /** Whether the clients are idle before the faults, until the nodes have forgotten their sessions. */
  readonly beginsIdle: boolean
  /** Whether some hosts cannot reach healthy nodes, because of DNS caches, long cuts or a single known address. */
  readonly hasPathFaults: boolean
}

/** Generates a random scenario. The same seed and limits always give the same scenario. */
export function scenarioOf(seed: number, limits: ScenarioLimits = ANY_SIZE): Scenario {
  const random = new SeededRandom(seed ^ 0x5ce9a210)
  const chance = (share: number): boolean => uniform(random) < share
  const between = (min: number, max: number): number => integerBetween(random, min, max)
  const nodes = between(limits.nodesMin, limits.nodesMax)
  const replicationFactor = Math.min(nodes, [2, 3, 3, 3, 3, 3, 4, 5][between(0, 7)] as number)
  const drawn = {
    seed,
    nodes,
    replicationFactor,
    // Give some runs more than 16 partitions, because clients then use other code paths: they combine invalidations,
    // and search the nodes for matching entries before a clear.
    partitions: between(4, 8) + (seed % 16 === 9 ? 13 : 0),
    backlogBytes: chance(0.3) ? 4096 : MIB,
    minInSync: chance(replicationFactor >= 3 ? 0.7 : 0.2) ? 2 : 1,
    latencyMaxMs: chance(0.3) ? 12 : 3,
    slowShare: chance(0.3) ? 0.1 : 0.01,
    clockRates: Array.from({ length: nodes }, () => (chance(0.4) ? 0.95 + uniform(random) * 0.1 : 1)),
    clients: between(4, 6),
    operations: 310,
    thinkMaxMs: between(5, 70),
    timeoutMs: between(400, 2000),
    keys: between(3, 6),
    faultEveryMs: between(120, 700),
    faultsMin: 5,
    regroups: seed % 3 !== 0,
    overlaps: true,
    churn: chance(0.3),
    hasty: chance(0.5),
    losesMajority: seed % 5 === 0,
    loaders: chance(0.75) ? between(2, 4) : 0,
  }
  const readers = drawn.loaders === 0 ? 0 : between(0, 2)
  const coherent = chance(0.4) ? between(2, 4) : 0
  const messengers = chance(0.3) ? between(2, 3) : 0
  const primitives = between(0, 3)
  const lockers = chance(0.4) ? between(2, 4) : 0
  const watchers = chance(0.4) ? between(2, 3) : 0
  // Fill the nodes' memory only in runs with a large replication backlog. A single one of the values used for filling
  // would overflow the small backlog.
  const isFull = chance(0.2) && drawn.backlogBytes >= MIB
  const memoryLimitsBytes = isFull
    ? Array.from({ length: chance(0.5) ? 1 : nodes }, () => between(14, 20) * MIB)
    : []
  // Disable event-loop stalls in runs that lose the majority. Such runs pause nodes permanently, and the end of a stall
  // would resume them.
  const speeds = { ...drawSpeeds(random), ...(drawn.losesMajority && { stalls: undefined }) }
  const more = { speeds, healsPartly: seed % 4 === 3, memoryLimitsBytes }
  const past = {
    earlierWrites: chance(0.5) ? MANY_WRITES : 0,
    removedNode: (['crash', 'stop', 'power loss', undefined] as const)[between(0, 3)],
    beginsIdle: seed % 8 === 6,
  }
  const hasPathFaults = chance(0.6)
  return {
    ...drawn,
    ...past,
    hasPathFaults,
    readers,
    coherent,
    messengers,
    primitives,
    lockers,
    watchers,
    ...more,
  }
}

/**
 * A minimal scenario with only the main clients, whose calls are checked for linearizability. Such runs are cheap, so
 * many seeds can be searched for a violation.
 */
export const PLAIN: Partial<Scenario> = {
  loaders: 0,
  readers: 0,
  coherent: 0,
  messengers: 0,
  primitives: 0,
  lockers: 0,
  watchers: 0,
  overlaps: false,
  churn: false,
  regroups: false,
  losesMajority: false,
  memoryLimitsBytes: [],
  speeds: FAST,
  healsPartly: false,
  earlierWrites: 0,
  removedNode: undefined,
  beginsIdle: false,
  hasPathFaults: false,
}

export interface RunOptions {
  readonly limits?: ScenarioLimits
  readonly brokenRules?: BrokenRules
  /** Overrides parts of the scenario that is generated from the seed. */
  readonly scenario?: Partial<Scenario>
  /**
   * Whether a node keeps using its on-disk database after a write has failed, instead of reopening the database. This
   * is unsafe and can lose data.
   */
  readonly trustsDisks?: boolean
  /** Receives one line of text for each event of the run. */
  readonly trace?: (line: string) => void
}

export function regionsOf({
  seed,
  minInSync,
  replicationFactor,
  loaders,
  coherent,
  losesMajority,
  memoryLimitsBytes,
}: Scenario): NonNullable<TestClusterOptions['regions']> {
  const isFull = memoryLimitsBytes.length > 0
  const policy = PAGE_POLICIES[(seed % 7) % 3] ?? 'lru'
  // In a run with full memory, give the regions a memory budget, which protects their entries from eviction. The
  // linearizability check would mistake an eviction for a lost write.
  const budget = isFull ? { sizeBytes: 4 * MIB } : {}
  const ofKeys = { minInSync: Math.min(minInSync, replicationFactor), ...budget }
  // Regrouping may lower the factor to the scenario's `minInSync`, so no region may need more.
  const ofOthers = { minInSync: Math.min(minInSync, defaultMinInSync(replicationFactor)) }
  return [
    ofKeys,
    { name: 'churn', maxEntries: 12, ttlMs: 0 },
    ...(loaders > 0 ? [{ name: LOADED, ...ofKeys }] : []),
    ...(coherent > 0 ? [{ name: COHERENT, coherent: true, ...budget }] : []),
    ...(isFull ? [{ name: PAGES, policy }] : []),
    ...(losesMajority ? [{ name: KEPT, keepAfterLoss: true, ...ofKeys }] : []),
    ...COLD_REGIONS,
    { name: ORDERED, sizeBytes: 64 * MIB },
  ].map((region) => ({ ...ofOthers, ...region }))
}

/** The memory limit of a node, if the scenario has one. */
export function memoryOf(
  { memoryLimitsBytes: limits }: Scenario,
  nodeId: string,
): { memoryLimitBytes?: number } {
  const memoryLimitBytes = limits[Number(nodeId.slice('node-'.length)) % limits.length]
  return memoryLimitBytes === undefined ? {} : { memoryLimitBytes }
}
