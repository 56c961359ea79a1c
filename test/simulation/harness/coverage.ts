/**
 * Counts how often situations such as crashes and takeovers occurred in simulation runs. The counts show what the runs
 * have actually tested.
 */

import type { NodeCore } from '../../../src/node/node-core.ts'

export interface Coverage {
  operations: number
  unknown: number
  errors: number
  faults: number
  /** The number of injected faults that were triggered by a specific type of frame (see `AimedFaults`). */
  aimed: number
  kills: number
  restarts: number
  failedWrites: number
  failedSyncs: number
  /** How often a running process reopened the database that holds its consensus state. */
  reopenings: number
  epochs: number
  takeovers: number
  /** The number of running primaries that were removed from their in-sync set for being unresponsive. */
  replaced: number
  shrinks: number
  learners: number
  promotions: number
  settled: number
  blocked: number
  recovered: number
  /**
   * The number of forced recoveries. `shutOut` counts the former members that came back after such a recovery and had
   * to shut down.
   */
  forced: number
  shutOut: number
  answeredFromTable: number
  weakReads: number
  /** How often a loader of `getOrSet` ran. */
  loads: number
  /** The number of acknowledged changes to the entries that are loaded with `getOrSet`. */
  changes: number
  /** The number of acknowledged published messages. `gaps` counts how often a subscription missed messages. */
  messages: number
  gaps: number
  /** The number of locks that clients acquired. `lostLocks` counts the locks that they lost. */
  locks: number
  lostLocks: number
  /** The number of reads that a near cache answered. */
  nearHits: number
  /** The number of reads in coherent regions that a near cache answered. */
  coherentHits: number
  /**
   * The number of successful calls that both change an entry and return data, such as `getAndDelete` or `rateLimit`.
   */
  primitives: number
  /** The number of answered calls that overlapped with another call of the same client on the same key. */
  overlapping: number
  /**
   * The number of changes that watches reported. `resumed` counts the watches that resumed from a cursor, and `missed`
   * counts the watches that missed changes.
   */
  watched: number
  resumed: number
  missed: number
  /** Entries evicted for lack of memory. */
  evictions: number
  /**
   * The number of changes to a placement group's replication factor. `movedGroups` counts changes to a group's nodes,
   * and `grouped` counts operations in groups that were created during faults.
   */
  factors: number
  movedGroups: number
  grouped: number
  /** The number of calls that succeeded while some nodes remained unavailable. */
  partlyHealed: number
  /**
   * How often a node gave up its IP address. `staleAnswers` counts the connections that a DNS cache led to a former
   * address.
   */
  moves: number
  staleAnswers: number
  /** The number of cuts between one client and some nodes (see `ClientCuts`). */
  clientCuts: number
  /** The number of clients that knew only a forwarded port or a load balancer. */
  confined: number
  /** The number of broken connections whose last frames arrived late. */
  lingered: number
  /**
   * How often a client began to reach a node through a relay. `returned` counts how often it then went back to its own
   * connection.
   */
  relayed: number
  returned: number
  checks: number
  events: number
  virtualMs: number
  checkerSteps: number
}

/** Returns the number of retries that this process answered with the stored result of the first attempt. */
export function answeredFromTable(core: NodeCore | undefined): number {
  return core?.dataPlane?.replicator.primary.answeredFromTable ?? 0
}

export type Counter = keyof Coverage

export function noCoverage(): Coverage {
  return {
    operations: 0,
    unknown: 0,
    errors: 0,
    faults: 0,
    aimed: 0,
    kills: 0,
    restarts: 0,
    failedWrites: 0,
    failedSyncs: 0,
    reopenings: 0,
    epochs: 0,
    takeovers: 0,
    replaced: 0,
    shrinks: 0,
    learners: 0,
    promotions: 0,
    settled: 0,
    blocked: 0,
    recovered: 0,
    forced: 0,
    shutOut: 0,
    answeredFromTable: 0,
    weakReads: 0,
    loads: 0,
    changes: 0,
    messages: 0,
    gaps: 0,
    locks: 0,
    lostLocks: 0,
    nearHits: 0,
    coherentHits: 0,
    primitives: 0,
    overlapping: 0,
    watched: 0,
    resumed: 0,
    missed: 0,
    evictions: 0,
    factors: 0,
    movedGroups: 0,
    grouped: 0,
    partlyHealed: 0,
    moves: 0,
    staleAnswers: 0,
    clientCuts: 0,
    confined: 0,
    lingered: 0,
    relayed: 0,
    returned: 0,
    checks: 0,
    events: 0,
    virtualMs: 0,
    checkerSteps: 0,
  }
}

export function addCoverage(sum: Coverage, more: Coverage): void {
  for (const name of Object.keys(sum) as Counter[]) sum[name] += more[name]
}

/** The situations around unreachable nodes, which batches of planned operations must cover too. */
export const NEEDED_FOR_RELAYS: readonly Counter[] = [
  'staleAnswers',
  'clientCuts',
  'confined',
  'lingered',
  'relayed',
  'returned',
]

const NEEDED: readonly Counter[] = [
  'takeovers',
  'replaced',
  'shrinks',
  'blocked',
  'answeredFromTable',
  'learners',
  'aimed',
  'kills',
  'failedWrites',
  'failedSyncs',
  'reopenings',
  'loads',
  'changes',
  'messages',
  'gaps',
  'locks',
  'lostLocks',
  'nearHits',
  'coherentHits',
  'primitives',
  'overlapping',
  'watched',
  'resumed',
  'evictions',
  'factors',
  'movedGroups',
  'grouped',
  'forced',
  'partlyHealed',
  ...NEEDED_FOR_RELAYS,
]

/** Returns the counters of the situations that a batch of runs must cover, but that never occurred. */
export function missingCoverage(sum: Coverage): Counter[] {
  return NEEDED.filter((name) => sum[name] === 0)
}
