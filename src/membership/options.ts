/** Options of membership (docs/internals/replication/membership.md). Durations are in milliseconds. */

import { CacheError } from '../kernel/errors.ts'

export interface MembershipOptions {
  /**
   * The interval between probes, from 50 to 60,000. Default 500. Members are probed one at a time, round-robin. A poor
   * local health score (awareness.ts) lengthens the interval.
   */
  readonly probeIntervalMs: number
  /**
   * The time without an ack after which other nodes are asked to probe, from 10 to 30,000. It must be below
   * `probeIntervalMs`. Default 250.
   */
  readonly probeTimeoutMs: number
  /** The number of other nodes that are asked to probe an unresponsive member, from 0 to 16. Default 3. */
  readonly indirectProbes: number
  /** Interval between exchanges of the full member table with one other member. 1,000..3,600,000. Default 30,000. */
  readonly pushPullIntervalMs: number
  /** Interval between gossip rounds, while there are updates. 10..10,000. Default 200. */
  readonly gossipIntervalMs: number
  /** The number of members that each gossip round sends updates to, from 1 to 16. Default 3. */
  readonly gossipFanOut: number
  /** Each update is sent `retransmitMultiplier · ceil(log10(n + 1))` times. 1..16. Default 4. */
  readonly retransmitMultiplier: number
  /** The factor that scales the suspicion timeout (see suspicion.ts), from 3 to 16. Default 4. */
  readonly suspicionMultiplier: number
  /**
   * The upper limit of the score that measures how unhealthy this node is (see awareness.ts), from 0 to 32. Default 8.
   */
  readonly awarenessMax: number
  /**
   * How long a refused connection counts as evidence that a member has died, from 1,000 to 600,000. Default 10,000.
   * Each further refusal restarts this time.
   */
  readonly evidenceTtlMs: number
  /** The maximum number of updates that wait to be gossiped, from 16 to 100,000. Default 1,024. */
  readonly queueMax: number
  /** The maximum number of remembered processes, including ended processes, from 16 to 1,000. Default 512. */
  readonly membersMax: number
}

/** The default, the minimum and the maximum of each option. */
const RANGES: Readonly<Record<keyof MembershipOptions, readonly [number, number, number]>> = {
  probeIntervalMs: [500, 50, 60_000],
  probeTimeoutMs: [250, 10, 30_000],
  indirectProbes: [3, 0, 16],
  pushPullIntervalMs: [30_000, 1000, 3_600_000],
  gossipIntervalMs: [200, 10, 10_000],
  gossipFanOut: [3, 1, 16],
  retransmitMultiplier: [4, 1, 16],
  suspicionMultiplier: [4, 3, 16],
  awarenessMax: [8, 0, 32],
  evidenceTtlMs: [10_000, 1000, 600_000],
  queueMax: [1024, 16, 100_000],
  membersMax: [512, 16, 1000],
}

/** @throws CacheError CONFIGURATION naming the option that is out of range */
export function resolveMembershipOptions(given: Partial<MembershipOptions> = {}): MembershipOptions {
  const names = Object.keys(RANGES) as (keyof MembershipOptions)[]
  const resolve = (name: keyof MembershipOptions): number => {
    const [preset, min, max] = RANGES[name]
    const value = given[name] ?? preset
    if (!(value >= min && value <= max)) {
      throw new CacheError(
        'CONFIGURATION',
        `membership.${name} is ${value}; choose a value from ${min} to ${max}`,
      )
    }
    return value
  }
  const options = Object.fromEntries(names.map((name) => [name, resolve(name)])) as Record<
    keyof MembershipOptions,
    number
  >
  if (options.probeTimeoutMs >= options.probeIntervalMs) {
    throw new CacheError(
      'CONFIGURATION',
      'membership.probeTimeoutMs must be below probeIntervalMs: indirect probes need the remaining time',
    )
  }
  return options
}
