/** The public face of warming. It owns the runs and jobs of one cache, and ends them when it or the client is closed. */

import { systemClock } from '../adapters/system/clock.ts'
import { systemRandom } from '../adapters/system/random.ts'
import { backgroundScheduler, systemScheduler } from '../adapters/system/scheduler.ts'
import type { Cache } from '../client/cache.ts'
import type { ChannelPattern } from '../client/messages/messaging-calls.ts'
import { parseSchedule, SCHEDULE_ALLOWED } from '../jobs/schedule.ts'
import type { Clock } from '../kernel/clock.ts'
import { CacheError, invalidArgument, quoteKey } from '../kernel/errors.ts'
import { checkType, refuseUnknown } from '../kernel/option-checks.ts'
import { SeededRandom } from '../kernel/random.ts'
import type { Scheduler } from '../kernel/scheduler.ts'
import { Copies } from '../sites/copies.ts'
import { direct } from '../sites/direct.ts'
import { type AcrossRegionsOptions, acrossSites, type Copier } from './across-sites.ts'
import { runOccurrences } from './occurrences.ts'
import { checkItems, planOf, type WarmOptions, type WarmProgress, type WarmSource } from './options.ts'
import { Prediction, type PredictiveOptions, type Predictor } from './prediction.ts'
import { recording } from './read-keys.ts'
import { follow, type Services, type WarmingJob } from './services.ts'
import { Trigger, type TriggeredJob, type TriggerOptions } from './trigger.ts'
import { WarmRun, warmInBackground } from './warm-run.ts'

export interface WarmerOptions {
  /** Gets the failures of jobs, with the job's name, channel or event. Default: each becomes a warning of the process. */
  readonly onError?: (error: unknown, job: string) => void
  /** A region without a store, for the locks and records of schedules and predictions. Default `default`. */
  readonly stateRegion?: string
  /** For tests on virtual time: the client's machine, `cluster.clientHost('app')`. Default: this machine. */
  readonly host?: Clock & Scheduler
}

export interface ScheduleOptions<T, V = unknown> extends WarmOptions<T, V> {
  /** A cron expression of five fields, or six with seconds first, or a name such as `@hourly`. */
  readonly cron: string
  /** The time zone of `cron`, such as `'Europe/Berlin'`. Default UTC. */
  readonly timeZone?: string
  /** A function that returns the rows or keys of a run, or an array of them. */
  readonly source: WarmSource<T>
}

/** An EventEmitter, or anything like it. */
export interface Emitter<N, E> {
  on(event: N, listener: (event: E) => void): unknown
  off(event: N, listener: (event: E) => void): unknown
}

const NAME_LENGTH_MAX = 200

/** Fills a cache ahead of its readers. Wrong options throw a CacheError INVALID_ARGUMENT, also those of jobs. */
export class Warmer<V = unknown> implements AsyncDisposable {
  readonly #cache: Cache<V>
  readonly #services: Services
  /** Runs and jobs, each with its end. */
  readonly #tasks = new Map<AbortController, Promise<unknown>>()
  /** The keys of the schedules and predictions. */
  readonly #keys = new Set<string>()
  /** The client has listeners only while there are tasks, so an idle warmer needs no `close`. */
  #listeners: (() => void)[] = []
  #isClosed = false

  constructor(cache: Cache<V>, options: WarmerOptions = {}) {
    if (typeof cache?.getOrSetMany !== 'function')
      throw invalidArgument('a warmer needs a cache: new Warmer(await connect(…))')
    refuseUnknown(options, ['onError', 'stateRegion', 'host'], 'Warmer')
    const { onError = warn, stateRegion = 'default', host } = options
    checkType(onError, 'onError', 'function')
    this.#cache = cache
    this.#services = {
      cache,
      state: cache.region<unknown>(stateRegion),
      clock: host ?? systemClock,
      scheduler: host ?? systemScheduler,
      background: host ?? backgroundScheduler,
      // A run on virtual time has to repeat.
      random: new SeededRandom(host === undefined ? systemRandom.uint32() : 1),
      notStored: new Set(),
      report: (error, job) => {
        // The handler may throw, or be an async function that rejects.
        new Promise((resolve) => resolve(onError(error, job))).catch((thrown: unknown) => warn(thrown, job))
      },
    }
  }

  /**
   * Stores the rows of a source, or loads its keys, and never replaces a newer write. Rejects with the error of the source or
   * loader, with ABORTED, or with the cache's error if it refuses the entries or stays unavailable.
   */
  async warm<T>(source: WarmSource<T>, options: WarmOptions<T, V> = {}): Promise<WarmProgress> {
    const plan = planOf(options, 'warm')
    const stop = new AbortController()
    return this.#start(stop, options.signal, () => new WarmRun(this.#services, plan).run(source, stop.signal))
  }

  /**
   * Sends entries of this site to other sites of the region, with their expiry and tags. They replace no newer value and undo
   * no delete. `stored` counts those that have arrived, `failed` those that a site has dropped, and `skipped` the keys without an
   * entry here. A synchronizer must run in this site. Rejects with TIMEOUT if a link stays cut for minutes.
   * @param to the names of the sites; or, for all sites, the synchronizer of this warmer's cache
   */
  async warmAcrossRegions(
    to: readonly string[] | Copier,
    options: AcrossRegionsOptions,
  ): Promise<WarmProgress> {
    const sites = Array.isArray(to) ? to : undefined
    const own = sites && options?.synchronizer === undefined ? new Copies(this.#cache, direct()) : undefined
    const { plan, source } = acrossSites(
      this.#cache,
      own ?? options?.synchronizer ?? (to as Copier),
      sites,
      options,
    )
    const stop = new AbortController()
    try {
      return await this.#start(stop, options.signal, () =>
        new WarmRun(this.#services, plan).run(source, stop.signal),
      )
    } finally {
      await own?.close()
    }
  }

  /** Warms at the times of `cron`. Of all processes with a schedule of this name for this region, one runs each occurrence. */
  schedule<T>(name: string, options: ScheduleOptions<T, V>): WarmingJob {
    const key = keyOf(this.#cache, 'schedule', name)
    const plan = planOf(options, 'schedule', ['cron', 'timeZone', 'source'])
    const { cron, timeZone, source } = options
    if (typeof cron !== 'string') throw invalidArgument(`schedule needs the option cron: ${SCHEDULE_ALLOWED}`)
    const schedule = parseSchedule(cron, timeZone)
    if (typeof source !== 'function' && ('next' in checkItems(source) || Symbol.asyncIterator in source))
      throw invalidArgument('this source can be read only once: give a function that returns a new one')
    const stop = new AbortController()
    const run = (_: number, lost: AbortSignal): Promise<void> =>
      warmInBackground(this.#services, name, plan, source, stop.signal, lost)
    return this.#startNamed(key, name, stop, options.signal, () =>
      runOccurrences(this.#services, { name, key, schedule, run }, stop.signal),
    )
  }

  /**
   * Warms for each message of a channel, and resolves once it is subscribed. Every process gets the message, but with `load`
   * only one of them loads a key.
   */
  async onMessage<E, T = string>(
    channel: string | ChannelPattern,
    options: TriggerOptions<E, T, V>,
  ): Promise<TriggeredJob> {
    const stop = new AbortController()
    const name = typeof channel === 'string' ? channel : channel?.pattern
    const trigger = new Trigger(this.#services, 'onMessage', name, options, stop.signal)
    const job = this.#startTrigger(trigger, stop, options.signal)
    try {
      await this.#cache.subscribe<E>(channel, trigger.push, { signal: stop.signal })
    } catch (error) {
      await job.stop()
      throw error
    }
    return job
  }

  /** Warms for each event of an emitter in this process. */
  onEvent<E, T = string, N extends string | symbol = string>(
    emitter: Emitter<N, NoInfer<E>>,
    event: N,
    options: TriggerOptions<E, T, V>,
  ): TriggeredJob {
    if (typeof emitter?.on !== 'function' || typeof emitter.off !== 'function')
      throw invalidArgument('onEvent needs an emitter with the methods on and off')
    const stop = new AbortController()
    const trigger = new Trigger(this.#services, 'onEvent', String(event), options, stop.signal)
    const job = this.#startTrigger(trigger, stop, options.signal)
    if (stop.signal.aborted) return job
    emitter.on(event, trigger.push)
    stop.signal.addEventListener('abort', () => emitter.off(event, trigger.push))
    return job
  }

  /** Learns which keys are read at which hour and weekday, and loads them before. Read through the `cache` of the result. */
  predictive(options: PredictiveOptions<V> = {}): Predictor<V> {
    const name = options?.name ?? 'default'
    const key = keyOf(this.#cache, 'predictive', name)
    const prediction = new Prediction(this.#services, name, key, options)
    const stop = new AbortController()
    const job = this.#startNamed(key, name, stop, options.signal, () => prediction.run(stop.signal))
    return { ...job, record: prediction.record, cache: recording(this.#cache, prediction.record) }
  }

  /** Stops all runs and jobs, and saves the reads that predictions have recorded. The cache stays open. */
  async close(): Promise<void> {
    this.#isClosed = true
    for (const stop of this.#tasks.keys()) stop.abort(closedError())
    await Promise.allSettled(this.#tasks.values())
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  /** @param work ends soon after `stop` is aborted */
  #start<R>(stop: AbortController, signal: AbortSignal | undefined, work: () => Promise<R>): Promise<R> {
    if (this.#isClosed || this.#cache.status === 'closed') throw closedError()
    if (this.#tasks.size === 0) this.#listen()
    const unfollow = follow(stop, [signal])
    // The task is known before any code of the application runs, which may start or close others.
    const end = Promise.resolve()
      .then(work)
      .finally(() => {
        unfollow()
        this.#tasks.delete(stop)
        if (this.#tasks.size === 0) for (const remove of this.#listeners) remove()
      })
    this.#tasks.set(stop, end)
    return end
  }

  #startNamed(
    key: string,
    name: string,
    stop: AbortController,
    signal: AbortSignal | undefined,
    work: () => Promise<void>,
  ): WarmingJob {
    if (this.#keys.has(key))
      throw invalidArgument(`this warmer has a job named ${quoteKey(name)} already: give another name`)
    const end = this.#start(stop, signal, work)
      .catch((error: unknown) => this.#services.report(error, name))
      .finally(() => this.#keys.delete(key))
    this.#keys.add(key)
    return { stop: () => stopped(stop, end) }
  }

  #startTrigger<E, T>(
    trigger: Trigger<E, T>,
    stop: AbortController,
    signal: AbortSignal | undefined,
  ): TriggeredJob {
    const end = this.#start(stop, signal, () => trigger.ended())
    return {
      stop: () => stopped(stop, end),
      get dropped() {
        return trigger.dropped
      },
    }
  }

  #listen(): void {
    this.#listeners = [
      this.#cache.on('closed', () => void this.close()),
      this.#cache.on('notStored', (what) => {
        for (const listener of this.#services.notStored) listener(what)
      }),
    ]
  }
}

function keyOf({ regionName }: Cache, kind: string, name: string): string {
  if (typeof name !== 'string' || name === '' || name.length > NAME_LENGTH_MAX)
    throw invalidArgument(`the name of a job is a string of 1 to ${NAME_LENGTH_MAX} characters`)
  return `ringcache:warming:${regionName}:${kind}:${JSON.stringify(name)}`
}

function stopped(stop: AbortController, end: Promise<void>): Promise<void> {
  stop.abort()
  return end
}

function closedError(): CacheError {
  return new CacheError('CLOSED', 'the warmer or its cache was closed')
}

function warn(error: unknown, job: string): void {
  const reason = error instanceof Error ? error.message : String(error)
  process.emitWarning(`warming for ${quoteKey(job)} failed: ${reason}`, 'CacheWarning')
}
