/**
 * Predictive warming. Every process records the keys that it reads. After each hour, the process adds these keys to the
 * history for that hour of the day. The 24 histories are stored as entries in the cluster. Shortly before each hour,
 * one process loads the keys that are likely to be read.
 *
 * Hits are recorded just like misses, so a key is still predicted after warming has turned its misses into hits. The
 * warmer's own loads are not recorded, so a key that the application no longer reads stops being predicted.
 */

import type { Cache } from '../client/cache.ts'
import { parseSpanMs, parseTtlMs } from '../client/options/client-options.ts'
import { parseSchedule, type Schedule } from '../jobs/schedule.ts'
import { invalidArgument } from '../kernel/errors.ts'
import { integerIn, numberIn } from '../kernel/option-checks.ts'
import type { Duration } from '../kernel/units.ts'
import {
  type HistoryLimits,
  type HourHistory,
  historyOf,
  likelyKeys,
  WINDOW_DAYS_MAX,
  withDay,
} from './hour-history.ts'
import { runOccurrences, sleepUntil, withAdvice } from './occurrences.ts'
import { type Plan, planOf, type WarmOptions } from './options.ts'
import { ReadKeys } from './read-keys.ts'
import type { Services, WarmingJob } from './services.ts'
import { warmInBackground } from './warm-run.ts'

/**
 * The options of `Warmer.predictive`. With `load`, `ttl` defaults to `predictionHorizon` plus 15 minutes. Without
 * `load`, the predicted keys are only read. A region that has a `store` then loads the missing values itself.
 */
export interface PredictiveOptions<V = unknown>
  extends Omit<WarmOptions<string, V>, 'key' | 'value' | 'refresh' | 'total'> {
  /**
   * The name of the predictor. Processes with the same region and name share their read history, so use a separate name
   * for each loader. Default `'default'`.
   */
  readonly name?: string
  /** How long reads are remembered: 2 to 28 days. Default `'28d'`. */
  readonly analysisWindow?: Duration
  /** How far ahead keys are loaded: 1 to 24 hours. Default `'1h'`. */
  readonly predictionHorizon?: Duration
  /** A key is loaded if its probability of being read in an hour is at least this value, 0 to 1. Default 0.7. */
  readonly threshold?: number
  /** The maximum number of keys that are remembered for each hour of the day, 1 to 50,000. Default 10,000. */
  readonly maxKeys?: number
  /** The time zone in which the daily and weekly read patterns repeat, such as `'Europe/Berlin'`. Default UTC. */
  readonly timeZone?: string
}

export interface Predictor<V = unknown> extends WarmingJob {
  /**
   * A view of the warmer's cache that records the keys passed to `get`, `getEntry`, `mget`, `getOrSet`, `getOrSetMany`
   * and `wrap`.
   */
  readonly cache: Cache<V>
  /** Records a read that does not go through `cache`. */
  record(key: string): void
}

const HOUR_MS = 3_600_000
const DAY_MS = 24 * HOUR_MS
/** The number of minutes before each hour at which the predicted keys are loaded. */
const LEAD_MINUTES = 5
const LEAD_MS = LEAD_MINUTES * 60_000
/**
 * A predicted key is reloaded if its entry has less time to live than this. Such an entry would expire before the
 * middle of the coming hour.
 */
const LASTING_MS = LEAD_MS + HOUR_MS / 2
const OPTIONS = ['name', 'analysisWindow', 'predictionHorizon', 'threshold', 'maxKeys', 'timeZone']

export class Prediction {
  readonly #services: Services
  readonly #name: string
  readonly #key: string
  readonly #plan: Plan<string>
  readonly #limits: HistoryLimits
  readonly #horizonHours: number
  readonly #threshold: number
  readonly #hours: Schedule
  readonly #loads: Schedule
  readonly #localTime: Intl.DateTimeFormat
  #read: ReadKeys

  /** @throws CacheError INVALID_ARGUMENT for an invalid option */
  constructor(services: Services, name: string, key: string, options: PredictiveOptions) {
    planOf(options, 'predictive', OPTIONS)
    const { analysisWindow = '28d', predictionHorizon = '1h', timeZone = 'UTC', load } = options
    this.#services = services
    this.#name = name
    this.#key = key
    this.#limits = {
      windowDays: unitsOf(analysisWindow, 'analysisWindow', DAY_MS, 2, WINDOW_DAYS_MAX),
      keysMax: integerIn(options.maxKeys ?? 10_000, 'maxKeys', 1, 50_000),
    }
    this.#horizonHours = unitsOf(predictionHorizon, 'predictionHorizon', HOUR_MS, 1, 24)
    this.#threshold = numberIn(options.threshold ?? 0.7, 'threshold', 0, 1)
    const ttl = options.ttl ?? this.#horizonHours * HOUR_MS + 3 * LEAD_MS
    const ttlMs = parseTtlMs(ttl)
    if (ttlMs > 0 && ttlMs <= LEAD_MS)
      throw invalidArgument(
        `ttl is ${ttlMs} ms, but keys are loaded ${LEAD_MINUTES} minutes before the hour: give more`,
      )
    this.#plan = planOf(load ? { ...options, ttl, refresh: true } : options, 'predictive', OPTIONS)
    this.#hours = parseSchedule('0 * * * *', String(timeZone))
    this.#loads = parseSchedule(`${60 - LEAD_MINUTES} * * * *`, timeZone)
    const field = 'numeric'
    const fields = { year: field, month: field, day: field, hour: field, hourCycle: 'h23' } as const
    this.#localTime = new Intl.DateTimeFormat('en', { ...fields, timeZone })
    this.#read = new ReadKeys(this.#limits.keysMax)
  }

  readonly record = (key: string): void => this.#read.add(key)

  /**
   * Records reads and loads predicted keys until the signal aborts. Resolves once the reads of the current hour are
   * saved.
   */
  async run(signal: AbortSignal): Promise<void> {
    const name = this.#name
    const run = (plannedMs: number, lost: AbortSignal): Promise<void> =>
      warmInBackground(
        this.#services,
        name,
        this.#plan,
        () => this.#dueKeys(plannedMs + LEAD_MS),
        signal,
        lost,
      )
    const job = { name, key: this.#key, schedule: this.#loads, run }
    await Promise.all([this.#learn(signal), runOccurrences(this.#services, job, signal)])
  }

  async #learn(signal: AbortSignal): Promise<void> {
    const { clock, cache } = this.#services
    const report = (error: unknown): void => {
      if (cache.status !== 'closed') this.#services.report(withAdvice(error), this.#name)
    }
    let saving: Promise<void> | undefined
    while (!signal.aborted) {
      const startMs = clock.wallMs()
      const hour = this.#hourAt(startMs)
      const read = this.#read
      this.#history(hour).then(({ keys }) => {
        read.known = new Set(keys)
      }, report)
      // The error of an abort is ignored, so that the reads of the unfinished hour are still saved below.
      await sleepUntil(this.#services, this.#hours.next(startMs) ?? startMs + HOUR_MS, signal).catch(() => {})
      this.#read = new ReadKeys(this.#limits.keysMax)
      await saving
      saving = this.#save(hour, read.keys()).catch(report)
    }
    await saving
  }

  /**
   * Adds an hour's keys to the stored history. An empty list is saved too, because an hour without reads is also an
   * observation.
   */
  async #save(hour: number, keys: readonly string[]): Promise<void> {
    const { state } = this.#services
    const key = this.#keyOf(hour)
    const add = async (): Promise<void> => {
      const history = withDay(await this.#history(hour), Math.floor(hour / 24), keys, this.#limits)
      await state.set(key, history, { ttl: (this.#limits.windowDays + 1) * DAY_MS })
    }
    await state.withLock(key, add, { waitTimeout: '30s' })
  }

  async *#dueKeys(fromMs: number): AsyncIterable<string> {
    const likely = new Set<string>()
    for (let ahead = 0; ahead < this.#horizonHours; ahead++) {
      const hour = this.#hourAt(fromMs + ahead * HOUR_MS)
      const history = await this.#history(hour)
      for (const key of likelyKeys(history, Math.floor(hour / 24), this.#limits.windowDays, this.#threshold))
        likely.add(key)
    }
    const { kind, batchSize } = this.#plan
    if (kind === 'read') return yield* likely
    for (const keys = [...likely]; keys.length > 0;) {
      const batch = keys.splice(0, batchSize)
      const leftMs = await Promise.all(batch.map((key) => this.#services.cache.ttl(key)))
      yield* batch.filter((_, i) => (leftMs[i] ?? 0) < LASTING_MS)
    }
  }

  async #history(hour: number): Promise<HourHistory> {
    return historyOf(await this.#services.state.get(this.#keyOf(hour), { read: 'primary' }))
  }

  #keyOf(hour: number): string {
    return `${this.#key}:hour:${hour % 24}`
  }

  /** Converts a wall-clock time to the number of hours since 1970 in the configured time zone. */
  #hourAt(wallMs: number): number {
    const parts = this.#localTime.formatToParts(wallMs)
    const field = (type: string): number => Number(parts.find((part) => part.type === type)?.value)
    return Date.UTC(field('year'), field('month') - 1, field('day'), field('hour')) / HOUR_MS
  }
}

/** Converts a duration option to whole days or hours, rounded up, and checks its range. */
function unitsOf(duration: Duration, name: string, unitMs: number, min: number, max: number): number {
  const units = parseSpanMs(duration, name) / unitMs
  if (units >= min && units <= max) return Math.ceil(units)
  const unit = unitMs === DAY_MS ? 'd' : 'h'
  throw invalidArgument(`${name} is ${JSON.stringify(duration)}; give '${min}${unit}' to '${max}${unit}'`)
}
