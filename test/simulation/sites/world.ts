/**
 * Holds the shared state of one simulation run with several sites: the parameters chosen by the seed, the random
 * generator, and the logs and counters.
 */

import { integerBetween, SeededRandom, uniform } from '../../../src/kernel/random.ts'
import { RunLog } from '../harness/run-log.ts'
import type { RunOptions } from '../harness/scenario.ts'
import { type Mode, SiteWitness } from './witness.ts'

export const REGION = 'shared'
export const REGION_TTL_MS = 120_000

/**
 * The events that must each occur at least once in a batch of simulation runs. Otherwise the batch would leave them
 * untested.
 */
export const EVENTS = [
  'sets',
  'large sets',
  'loads',
  'deletes',
  'expiries',
  'tag invalidations',
  'pattern invalidations',
  'clears',
  'copies',
  'conflicts',
  'resolutions',
  'near hits',
  'values from another site',
  'values in all sites at rest',
  'writes during a cut',
  'cuts',
  'one-way cuts',
  'partial cuts',
  'synchronizers killed',
  'synchronizers paused',
  'two senders at once',
  'full queues',
  'nodes killed',
  'nodes paused',
  'nodes cut off',
  'nodes joined',
  'nodes left',
  'calls in a partly healed site',
  'sites lost',
  'sites restarted',
  'entries that outlast a restart',
  'sites rebuilt',
  'sites added',
  'sites removed',
  'promotions',
  'gaps',
  'repeated messages',
  'retention overruns',
] as const

export type SiteEvent = (typeof EVENTS)[number]

/** The change or failure of a whole site that happens in the middle of a run. */
export type Upheaval = 'none' | 'restart' | 'loss' | 'rebuild' | 'add' | 'remove' | 'promote'

const MODES: readonly Mode[] = ['active', 'active', 'active', 'passive', 'invalidate']

export class World {
  readonly seed: number
  readonly options: RunOptions
  readonly mode: Mode
  readonly names: readonly string[]
  readonly bus: 'direct' | 'log'
  readonly hasFaults: boolean
  readonly upheaval: Upheaval
  readonly partitionCount: number
  /** The maximum difference between any two wall clocks. */
  readonly skewMs: number
  readonly keys: readonly string[]
  readonly log: RunLog
  readonly witness: SiteWitness
  /** Counts the events of the run by name, and the applications' errors by code. */
  readonly counts: Map<string, number> = new Map()
  readonly nowMs: () => number
  /** The time until which calls may be slow because clients are still learning of a change to the list of sites. */
  changingUntilMs = 0
  readonly #random: SeededRandom

  constructor(seed: number, options: RunOptions, nowMs: () => number) {
    this.seed = seed
    this.options = options
    this.nowMs = nowMs
    this.#random = new SeededRandom(seed ^ 0x517e_5eed)
    this.mode = MODES[seed % MODES.length] ?? 'active'
    this.names = seed % 2 === 0 ? ['eu', 'us'] : ['eu', 'us', 'ap']
    this.bus = seed % 3 === 0 ? 'log' : 'direct'
    this.hasFaults = seed % 7 > 0
    const upheavals: Upheaval[] = ['none', 'none', 'none', 'none', 'loss', 'rebuild', 'add', 'remove']
    if (this.mode === 'passive') upheavals.push('promote', 'promote', 'promote', 'promote')
    upheavals.push('restart', 'restart', 'restart')
    // Runs without faults may still restart a site, to check that a restart alone empties nothing.
    this.upheaval = this.hasFaults ? this.pick(upheavals) : this.pick(['none', 'restart', 'restart'])
    this.partitionCount = this.between(1, 3)
    this.skewMs = this.pick([0, 0, 40, 1500])
    const groups = ['{a}', '{b}', '{c}'].slice(0, this.between(1, 3))
    this.keys = groups.flatMap((group) => [`${group}:1`, `${group}:1:x`, `${group}:2`])
    this.log = new RunLog(nowMs, options.trace)
    const { mode, skewMs } = this
    this.witness = new SiteWitness({ mode, skewMs, nowMs, violation: (what) => this.log.violation(what) })
  }

  /**
   * Whether other sites are allowed to miss changes because a site with followers was restarted twice in quick
   * succession. The first restart restores the log from a snapshot, but the followers do not get that log. Changes that
   * are still unsent at the second stop may therefore be lost (X15).
   */
  isResumptionCut = false

  /** Whether graceful restarts are the only disruption of the run, so that no entry may be lost. */
  get keepsEntries(): boolean {
    return !this.hasFaults && this.upheaval === 'restart' && !this.isResumptionCut
  }

  count(event: SiteEvent, details = '', times = 1): void {
    this.tally(event, times)
    this.log.say(`${event}: ${details}`)
  }

  tally(what: string, times = 1): void {
    if (times > 0) this.counts.set(what, (this.counts.get(what) ?? 0) + times)
  }

  between(min: number, max: number): number {
    return integerBetween(this.#random, min, max)
  }

  chance(share: number): boolean {
    return uniform(this.#random) < share
  }

  pick<T>(list: readonly T[]): T {
    const one = list[this.between(0, list.length - 1)]
    if (one === undefined) throw new Error('there is nothing to pick')
    return one
  }

  newSeed(): number {
    return this.#random.uint32()
  }
}
