/** What kind of run a seed is: how large the cluster, how fast its network, how many clients, which faults. */

import { integerBetween, SeededRandom, uniform } from '../../../src/kernel/random.ts'
import type { BrokenRules } from '../../../src/kernel/rule-switch.ts'
import type { MembershipOptions } from '../../../src/membership/options.ts'
import type { TestClusterOptions } from '../../../src/testing/test-cluster.ts'
import { PAGES } from './memory-pressure.ts'
import { MANY_WRITES } from './old-age.ts'
import { drawSpeeds, FAST, type Speeds } from './slowness.ts'
import { COLD_REGIONS } from './whole-data.ts'

export interface ScenarioLimits {
  readonly nodesMin: number
  readonly nodesMax: number
}

/** Constants of membership in a hasty run. */
export const HASTY: Partial<MembershipOptions> = {
  probeIntervalMs: 150,
  probeTimeoutMs: 60,
  gossipIntervalMs: 100,
  suspicionMultiplier: 3,
}

/** The region of entries that are loaded, and its id: the third one. */
export const LOADED: string = 'loaded'
export const LOADED_ID: number = 2
/** The coherent region. It follows that one. */
export const COHERENT: string = 'coherent'
/** The region of the client whose calls overlap. It is the last one that a cluster starts with. */
export const ORDERED: string = 'ordered'

const MIB = 1024 * 1024
/** The pages of a full cluster have any of these policies. */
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
  /** Operations of all clients together that are noted in histories. */
  readonly operations: number
  /** Longest pause of a client between two operations. */
  readonly thinkMaxMs: number
  readonly timeoutMs: number
  readonly keys: number
  /** Milliseconds between two faults, on average. */
  readonly faultEveryMs: number
  readonly faultsMin: number
  /** Whether nodes suspect each other after a tenth of a second. */
  readonly hasty: boolean
  /** Whether a region that evicts and expires is written to, beside the keys with histories. */
  readonly churn: boolean
  /** How many further clients load and change entries. */
  readonly loaders: number
  /** How many further clients publish messages and subscribe to them. */
  readonly messengers: number
  /** How many further clients use locks. */
  readonly lockers: number
  /** How many clients with near caches read these entries. */
  readonly readers: number
  /** How many clients use a coherent region. */
  readonly coherent: number
  /** How many clients use operations that return more than whether they were done. */
  readonly primitives: number
  /** How many clients watch entries that they change. */
  readonly watchers: number
  /** Whether a client makes calls on a key without awaiting the earlier ones. */
  readonly overlaps: boolean
  /** Whether the majority of the voters is lost for good, and a recovery is forced. */
  readonly losesMajority: boolean
  /** The memory limits of the nodes, in turn, if a client keeps them full; otherwise empty. */
  readonly memoryLimitsBytes: readonly number[]
  /** Whether an operator changes factors, and creates and moves placement groups. */
  readonly regroups: boolean
  /** Of the machines, during the first faults, and while the cluster is partly healed. */
  readonly speeds: Speeds
  /** Whether some nodes stay away for minutes after the faults. */
  readonly healsPartly: boolean
  /** How many writes the clients with histories have made to each node before the run. */
  readonly earlierWrites: number
  /** How a node ended that was removed before the run, if there is one. */
  readonly removedNode: 'crash' | 'stop' | undefined
  /** Whether the clients are idle before the faults, until the nodes have forgotten their sessions. */
  readonly beginsIdle: boolean
}

/** The same seed and limits draw the same scenario. */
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
    // With more than 16, clients share invalidations and search before they clear.
    partitions: between(4, 8) + (seed % 16 === 9 ? 13 : 0),
    backlogBytes: chance(0.3) ? 4096 : MIB,
    minInSync: chance(0.2) ? 2 : 1,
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
  // A page would overrun the small backlog.
  const isFull = chance(0.2) && drawn.backlogBytes >= MIB
  const memoryLimitsBytes = isFull
    ? Array.from({ length: chance(0.5) ? 1 : nodes }, () => between(14, 20) * MIB)
    : []
  // The loss of a majority pauses nodes for good, which the end of a stall would undo.
  const speeds = { ...drawSpeeds(random), ...(drawn.losesMajority && { stalls: undefined }) }
  const more = { speeds, healsPartly: seed % 4 === 3, memoryLimitsBytes }
  const past = {
    earlierWrites: chance(0.5) ? MANY_WRITES : 0,
    removedNode: (['crash', 'stop', undefined, undefined] as const)[between(0, 3)],
    beginsIdle: seed % 8 === 6,
  }
  return { ...drawn, ...past, readers, coherent, messengers, primitives, lockers, watchers, ...more }
}

/** Only the clients whose keys have histories. Such runs are cheap, which suits a search for a violation. */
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
}

export interface RunOptions {
  readonly limits?: ScenarioLimits
  readonly brokenRules?: BrokenRules
  /** Replaces what the seed draws. */
  readonly scenario?: Partial<Scenario>
  /** Whether nodes go on writing to a database in which a write failed, as if nothing could be lost. */
  readonly trustsDisks?: boolean
  /** Called with a line for each thing that happens. */
  readonly trace?: (line: string) => void
}

export function regionsOf({
  seed,
  minInSync,
  replicationFactor,
  loaders,
  coherent,
  memoryLimitsBytes,
}: Scenario): NonNullable<TestClusterOptions['regions']> {
  const isFull = memoryLimitsBytes.length > 0
  const policy = PAGE_POLICIES[(seed % 7) % 3] ?? 'lru'
  // Within their budgets these regions lose nothing, so their histories hold in a full cluster, too.
  const budget = isFull ? { sizeBytes: 4 * MIB } : {}
  const ofKeys = { minInSync: Math.min(minInSync, replicationFactor), ...budget }
  return [
    ofKeys,
    { name: 'churn', maxEntries: 12, ttlMs: 0 },
    ...(loaders > 0 ? [{ name: LOADED, ...ofKeys }] : []),
    ...(coherent > 0 ? [{ name: COHERENT, coherent: true, ...budget }] : []),
    ...(isFull ? [{ name: PAGES, policy }] : []),
    ...COLD_REGIONS,
    { name: ORDERED, sizeBytes: 64 * MIB },
  ]
}

/** The memory limit of a node, if the scenario has one. */
export function memoryOf(
  { memoryLimitsBytes: limits }: Scenario,
  nodeId: string,
): { memoryLimitBytes?: number } {
  const memoryLimitBytes = limits[Number(nodeId.slice('node-'.length)) % limits.length]
  return memoryLimitBytes === undefined ? {} : { memoryLimitBytes }
}
