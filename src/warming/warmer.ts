/**
 * The public API of cache warming. A `Warmer` owns the runs and jobs of one cache, and stops them when the warmer or
 * the client is closed.
 */

import { systemClock } from '../adapters/system/clock.ts'
import { systemRandom } from '../adapters/system/random.ts'
import { backgroundScheduler, systemScheduler } from '../adapters/system/scheduler.ts'
import type { Cache } from '../client/cache.ts'
import type { ChannelPattern } from '../client/messages/messaging-calls.ts'
import { parseSchedule, SCHEDULE_ALLOWED } from '../jobs/schedule.ts'
import type { Clock } from '../kernel/clock.ts'
import { CacheError, invalidArgument, quoteKey } from '../kernel/errors.ts'
import { checkAwaited, checkType, refuseUnknown } from '../kernel/option-checks.ts'
import { SeededRandom } from '../kernel/random.ts'
import type { Scheduler } from '../kernel/scheduler.ts'
import { Copies } from '../sites/copies.ts'
import { direct } from '../sites/direct.ts'
import { type AcrossRegionsOptions, acrossSites, type Copier, siteNamesOf } from './across-sites.ts'
import { runOccurrences } from './occurrences.ts'
import { checkItems, planOf, type WarmOptions, type WarmProgress, type WarmSource } from './options.ts'
import { Prediction, type PredictiveOptions, type Predictor } from './prediction.ts'
import { recording } from './read-keys.ts'
import { follow, type Services, type WarmingJob } from './services.ts'
import { Trigger, type TriggeredJob, type TriggerOptions } from './trigger.ts'
import { WarmRun, warmInBackground } from './warm-run.ts'

export interface WarmerOptions {
  /**
   * Receives the errors of background jobs, with the job's name, channel or event. By default, each error is emitted as
   * a process warning.
   */
  readonly onError?: (error: unknown, job: string) => void
  /**
   * The region in which scheduled and predictive jobs keep their locks and their state. It must not be backed by a
   * database (`store`). Defaults to the region `default`.
   */
  readonly stateRegion?: string
  /**
   * The clock and scheduler to use. Tests on virtual time pass the client's machine, `cluster.clientHost('app')`. The
   * default is real time.
   */
  readonly host?: Clock & Scheduler
}

export interface ScheduleOptions<T, V = unknown> extends WarmOptions<T, V> {
  /** A cron expression of five fields, or six with seconds first, or a name such as `@hourly`. */
  readonly cron: string
  /** The time zone of `cron`, such as `'Europe/Berlin'`. Default UTC. */
  readonly timeZone?: string
  /** An array of rows or keys, or a function that returns the rows or keys for each run. */
  readonly source: WarmSource<T>
}

/** An EventEmitter, or anything like it. */
export interface Emitter<N, E> {
  on(event: N, listener: (event: E) => void): unknown
  off(event: N, listener: (event: E) => void): unknown
}

const NAME_LENGTH_MAX = 200

/**
 * Fills a cache before its entries are read. Invalid options of the warmer or of a job throw a CacheError
 * INVALID_ARGUMENT.
 */
export class Warmer<V = unknown> implements AsyncDisposable {
  readonly #cache: Cache<V>
  readonly #services: Services
  /** The active runs and jobs. Each task's abort controller maps to the promise of its completion. */
  readonly #tasks = new Map<AbortController, Promise<unknown>>()
  /**
   * The cache keys under which the active scheduled and predictive jobs keep their state. The set is used to reject
   * duplicate job names.
   */
  readonly #keys = new Set<string>()
  /**
   * The functions that remove this warmer's listeners from the client. The listeners exist only while tasks run, so an
   * idle warmer needs no `close`.
   */
  #listeners: (() => void)[] = []
  #isClosed = false

  constructor(cache: Cache<V>, options: WarmerOptions = {}) {
    if (typeof cache?.getOrSetMany !== 'function')
      throw invalidArgument('a warmer needs a cache: new Warmer(await connect(…))')
    refuseUnknown(options, ['onError', 'stateRegion', 'host'], 'Warmer')
    const { onError = warn, stateRegion = 'default', host } = options ?? {}
    checkType(onError, 'onError', 'function')
    if (host) checkType(host.after, 'host.after', 'function')
    this.#cache = cache
    this.#services = {
      cache,
      state: cache.region<unknown>(stateRegion),
      clock: host ?? systemClock,
      scheduler: host ?? systemScheduler,
      background: host ?? backgroundScheduler,
      // The seed is fixed on virtual time, so that test runs are reproducible.
      random: new SeededRandom(host === undefined ? systemRandom.uint32() : 1),
      notStored: new Set(),
      report: (error, job) => {
        Promise.try(onError, error, job).catch((thrown: unknown) => warn(thrown, job))
      },
    }
  }

  /**
   * Fills the cache with the rows of a source, or with values loaded for the source's keys. Warming never replaces a
   * newer write.
   *
   * Rejects with the original error if the source or loader fails, and with ABORTED if the run is stopped. Rejects with
   * the cache's error if the cache refuses the entries or stays unavailable.
   */
  async warm<T>(source: WarmSource<T>, options: WarmOptions<T, V> = {}): Promise<WarmProgress> {
    const plan = planOf(options, 'warm')
    const stop = new AbortController()
    return this.#start(stop, options.signal, () => new WarmRun(this.#services, plan).run(source, stop.signal))
  }

  /**
   * Sends entries of this site to other sites of the region, with their expiry and tags. A sent entry never replaces a
   * newer value or undoes a delete. A synchronizer must be running in this site. Rejects with TIMEOUT if a link stays
   * down for minutes.
   *
   * In the result, `stored` counts the entries that have arrived, `failed` the entries that a site has dropped, and
   * `skipped` the keys without an entry in this site.
   * @param to the names of the target sites. To send to all sites, pass the synchronizer of this warmer's cache
   * instead.
   */
  async warmAcrossRegions(
    to: readonly string[] | Copier,
    options: AcrossRegionsOptions,
  ): Promise<WarmProgress> {
    checkAwaited({ to })
    const sites = siteNamesOf(to)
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

  /**
   * Warms the cache at the times given by `cron`. If several processes schedule the same name for this region, only one
   * process runs each occurrence.
   */
  schedule<T>(name: string, options: ScheduleOptions<T, V>): WarmingJob {
    const key = keyOf(this.#cache, 'schedule', name)
    const plan = planOf(options, 'schedule', ['cron', 'timeZone', 'source'])
    const { cron, timeZone, source } = options
    if (typeof cron !== 'string') throw invalidArgument(`schedule needs the option cron: ${SCHEDULE_ALLOWED}`)
    if (timeZone !== undefined) checkType(timeZone, 'timeZone', 'string')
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
   * Warms the cache for each message on a channel, and resolves once the subscription is active. Every process receives
   * the message, but with `load`, only one process loads each key.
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

  /** Warms the cache each time that `emitter` emits `event` in this process. */
  onEvent<E, T = string, N extends string | symbol = string>(
    emitter: Emitter<N, NoInfer<E>>,
    event: N,
    options: TriggerOptions<E, T, V>,
  ): TriggeredJob {
    if (typeof emitter?.on !== 'function' || typeof emitter.off !== 'function')
      throw invalidArgument('onEvent needs an emitter with the methods on and off')
    checkAwaited({ event })
    const stop = new AbortController()
    const trigger = new Trigger(this.#services, 'onEvent', String(event), options, stop.signal)
    const job = this.#startTrigger(trigger, stop, options.signal)
    if (stop.signal.aborted) return job
    emitter.on(event, trigger.push)
    stop.signal.addEventListener('abort', () => emitter.off(event, trigger.push))
    return job
  }

  /**
   * Learns which keys are read at which hour and weekday, and loads them in advance. Read through the returned
   * predictor's `cache`, so that the reads are recorded.
   */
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

  /** Runs `work` as a task that `close` can stop. @param work must end soon after `stop` is aborted */
  #start<R>(stop: AbortController, signal: AbortSignal | undefined, work: () => Promise<R>): Promise<R> {
    if (this.#isClosed || this.#cache.status === 'closed') throw closedError()
    if (this.#tasks.size === 0) this.#listen()
    const unfollow = follow(stop, [signal])
    // `work` is deferred, so that the task is registered before any application code runs. That code may start or stop
    // other tasks.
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
