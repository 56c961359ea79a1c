/**
 * `getOrSet` of one key. The key's primary gives one client of the whole cluster the lease to load a missing entry; the
 * others wait for its value, or get the stale one (docs/internals/features/loading.md).
 *
 * - A load is *new enough* for the calls that began before its lease was requested. They take its outcome, whether or
 *   not it can be stored, so no caller waits for more than two loads of its process (R159).
 * - A later call must ask the primary, because the entry may have been deleted since that load began. It takes the
 *   outcome only if the load stored nothing, and the primary has confirmed that nothing changed meanwhile. That
 *   confirmation must have been requested after the call began.
 * - Each caller gets its own copy of the value. One caller's abort never fails another caller.
 * - A call takes at most `timeout` plus `hardTimeout`, also if it waited for others before it may load itself.
 * - While the cluster is unreachable, each process loads once per key for all concurrent callers, and stores nothing.
 *   In a write-behind region it fails instead.
 */

import type { Clock } from '../../kernel/clock.ts'
import { CacheError, type ErrorCode, quoteKey, toCacheError } from '../../kernel/errors.ts'
import { uniform } from '../../kernel/random.ts'
import { isRuleEnabled } from '../../kernel/rule-switch.ts'
import { sleep, within } from '../../kernel/timing/sleep.ts'
import { FetchMode } from '../../wire/operations.ts'
import { submitCall } from '../calls/call.ts'
import type { ClientCore } from '../client-core.ts'
import { MISS, type NearCache } from '../near-caches/near-cache.ts'
import { NearRead } from '../near-caches/near-read.ts'
import { type Entry, makeEntry } from '../operations/entry.ts'
import { parseGraceMs } from '../options/client-options.ts'
import type { WriteWatch } from '../order/call-order.ts'
import { isRateLimitState } from '../rate-limits/rate-limit-state.ts'
import { type BusyKey, BusyKeys } from './busy-keys.ts'
import { FetchCall, type FetchResult } from './fetch-call.ts'
import { leaseCall } from './lease-call.ts'
import { copierOf, failureOutcome, type LoadOutcome, outcomeForWaiter } from './load-end.ts'
import {
  FailedLoad,
  type GetOrSetOptions,
  isFailedLoadClass,
  isRefreshDue,
  type LoadSettings,
  valueOfFallback,
} from './load-options.ts'
import { type LoadCall, type LoadRequest, LoadRun } from './load-run.ts'
import { KeyMap, loadDurations } from './load-tables.ts'
import { coversTags, tryEncodeTags } from './load-tags.ts'
import { whenStoredElsewhere } from './stored-elsewhere.ts'

/** These errors are not caused by an outage. They are thrown, because loading without the cluster would hide them. */
export const CALLER_ERROR_CODES: ReadonlySet<ErrorCode> = new Set([
  'INVALID_ARGUMENT',
  'KEY_TOO_LARGE',
  'UNKNOWN_REGION',
  'WRONG_TYPE',
  'ABORTED',
  'CLOSED',
  'UNSUPPORTED',
  'UNAUTHENTICATED',
  'PERMISSION_DENIED',
] as const)
/** The pause before the next FETCH if the node answered at once, because it could not queue another waiting call. */
const RETRY_PAUSE_MS = 25
/** Pause before asking again for the lease to refresh an entry. */
const REFRESH_PAUSE_MS = 100

/** Makes the calls that wait for a load ask the node again. */
const ASK_AGAIN: LoadOutcome = { ...failureOutcome(undefined), isAborted: true }

/** A load of this process that others may wait for. */
interface JoinableLoad {
  readonly end: Promise<LoadOutcome>
  /** The time after which other calls stop waiting for this load. */
  readonly untilMs: number
}

/** A load that runs without the cluster. */
interface OfflineLoad extends JoinableLoad {
  /** The load's place in the call order. It may have read its row before a removal with a higher number. */
  readonly callNumber: number
}

/** A load of this process that has the lease. */
interface LeasedLoad extends JoinableLoad {
  /** The sequence number of the FETCH that was granted the lease. */
  readonly request: number
  /** The tags of the load's call. The primary's confirmation says nothing about others. */
  readonly tags: GetOrSetOptions['tags']
  /** Whether the load has answered its own caller. */
  hasAnswered: boolean
  /** Whether the load has no lease after all, and another process has stored the value meanwhile. */
  isOvertaken: boolean
}

/** The state of a call that was not a plain hit. */
interface Miss {
  readonly call: LoadCall
  readonly startMs: number
  /** The sequence number of the call's first request (see `#requestCount`). */
  readonly firstRequestNumber: number
  /** The key's record in `#busyKeys`, which the call has to leave when it ends. */
  readonly busy: BusyKey<LeasedLoad>
}

export class GetOrSet {
  readonly #core: ClientCore
  readonly #clock: Clock
  /** Holds each key's latest leased load for as long as a call may wait for that load. */
  readonly #busyKeys = new BusyKeys<LeasedLoad>()
  /** The loads that run without a lease, because the cluster is unreachable. */
  readonly #offlineLoads = new KeyMap<OfflineLoad>()
  /** Until when the stale entry is used after a failed load. */
  readonly #backoffUntilMs = new KeyMap<number>()
  /** Until when the lease to refresh an entry is not asked for again. */
  readonly #nextRefreshMs = new KeyMap<number>()

  /** Numbers the FETCH requests. Unlike the clock, the numbers also order requests within one millisecond. */
  #requestCount = 0
  /** The names of the write-behind regions, and the list of regions from which they were taken. */
  #writeBehind: { readonly regions: unknown; readonly names: ReadonlySet<string> } | undefined
  readonly #lastRequestNumber = (): number => this.#requestCount

  constructor(core: ClientCore) {
    this.#core = core
    this.#clock = core.ports.clock
  }

  /** Hits are the hot path: they cost one call and one promise. */
  run(call: LoadCall): Promise<unknown> {
    const { settings } = call
    const startMs = this.#core.clock.nowMs()
    if (settings.acceptsStale && (this.#backoffUntilMs.get(call.region, call.key) ?? 0) > startMs)
      return this.#runDuringBackoff(call, startMs)
    const { fresh, refreshAhead, earlyExpiration } = settings.options
    const hasRefreshOption = refreshAhead !== undefined || earlyExpiration !== undefined
    const { near } = this.#core
    if (near !== undefined && fresh !== true) {
      const cache = near.of(call.region)
      const value = this.#readNearCache(cache, call, hasRefreshOption)
      if (value !== MISS) return this.#core.turns.answer(value, cache.lastHitMs)
    }
    const pendingFetch = this.#fetch(call, modeOf(call), this.#clusterWaitMs(call))
    const firstRequestNumber = this.#requestCount
    const busy = this.#busyKeys.enter(call.key)
    return pendingFetch.then(
      (fetched) => {
        if (fetched.kind !== 'fresh' || hasRefreshOption)
          return this.#finishMiss({ call, startMs, firstRequestNumber, busy }, fetched)
        this.#busyKeys.leave(busy)
        return fetched.entry?.value
      },
      (error: unknown) => this.#finishMiss({ call, startMs, firstRequestNumber, busy }, toCacheError(error)),
    )
  }

  /** Returns the value from the near cache, or MISS if the node has to be asked. */
  #readNearCache(near: NearCache, call: LoadCall, hasRefreshOption: boolean): unknown {
    const entry = near.entry(call.region, call.key)
    if (entry === undefined || entry.isAbsent || (hasRefreshOption && entry.head === undefined)) return MISS
    // A near cache learns only of the invalidations of an entry's own tags.
    if (!coversTags(entry.tags, call.settings.options.tags)) return MISS
    const value = near.valueOf(entry)
    if (isRateLimitState(value)) return MISS
    if (hasRefreshOption && entry.head !== undefined)
      this.#refreshIfDue(call, makeEntry(entry.head, value, this.#core.wallMs()))
    return value
  }

  /**
   * Handles a call soon after a failed load. If there is a stale entry, returns it and releases the lease without
   * loading.
   */
  async #runDuringBackoff(call: LoadCall, startMs: number): Promise<unknown> {
    const { key, settings } = call
    const pendingFetch = this.#fetchOrError(call, FetchMode.load, settings.cacheTimeoutMs)
    const miss = { call, startMs, firstRequestNumber: this.#requestCount, busy: this.#busyKeys.enter(key) }
    const answer = await pendingFetch
    if (answer instanceof CacheError || answer.kind !== 'granted' || answer.entry === undefined)
      return this.#finishMiss(miss, answer)
    this.#busyKeys.leave(miss.busy)
    const release = leaseCall(call, answer.token, 'end', this.#core.clock.nowMs() + settings.cacheTimeoutMs)
    // If the release fails, the lease expires by itself.
    submitCall(this.#core, release).catch(() => {})
    return this.#serveStale(call, answer.entry)
  }

  async #finishMiss(miss: Miss, firstAnswer: FetchResult | CacheError): Promise<unknown> {
    const { call, busy } = miss
    // Keep the process alive during the call, even while it has no request in flight.
    this.#core.pending.hold()
    const endWait = this.#core.ownWaits.wait('load', call.region, call.key)
    const isGranted = !(firstAnswer instanceof CacheError) && firstAnswer.kind === 'granted'
    const writeWatch = isGranted ? undefined : this.#core.router.order.watch(call.region, call.key)
    try {
      return await this.#fetchOrLoad(miss, firstAnswer, writeWatch)
    } finally {
      writeWatch?.end()
      this.#busyKeys.leave(busy)
      endWait?.()
      this.#core.pending.release()
    }
  }

  async #fetchOrLoad(
    miss: Miss,
    firstAnswer: FetchResult | CacheError,
    writeWatch: WriteWatch | undefined,
  ): Promise<unknown> {
    const { call, startMs } = miss
    const { key, settings } = call
    const callDeadlineMs = startMs + settings.timeoutMs + settings.hardTimeoutMs
    const waitDeadlineMs = startMs + settings.timeoutMs + settings.leaseMs
    let mode = modeOf(call)
    let answer = firstAnswer
    let isSuperseded = false
    let request = miss.firstRequestNumber
    let ticket = 0
    for (let sentMs = startMs; ;) {
      if (answer instanceof CacheError) {
        if (CALLER_ERROR_CODES.has(answer.code)) throw answer
        if (answer.code !== 'SERIALIZATION' || mode === FetchMode.reload)
          return this.#loadOffline(call, callDeadlineMs, waitDeadlineMs, answer)
        // The stored value has another serializer, schema or version, so it is loaded again and replaced.
        mode = FetchMode.reload
      } else if (answer.kind === 'granted') {
        // The watch is no longer needed, because from now on the node ends the lease when the key is written.
        writeWatch?.end()
        return this.#loadWithLease(
          miss,
          answer,
          request,
          callDeadlineMs,
          isSuperseded || answer.isSuperseded === true,
        )
      } else if (answer.kind === 'passed') {
        return answer.value
      } else if (answer.entry !== undefined) {
        if (answer.kind === 'fresh') {
          this.#refreshIfDue(call, answer.entry)
          return answer.entry.value
        }
        // A loader that asks for its own key must not get the stale value, because it would store that as a fresh one.
        this.#refuseDeadlock(call)
        return this.#serveStale(call, answer.entry)
      } else if (answer.kind === 'fresh') {
        return undefined
      } else {
        this.#refuseDeadlock(call)
        // Stop forcing a reload, because another caller may have replaced the value that could not be decoded.
        mode = modeOf(call)
        ticket = answer.ticket ?? 0
        const localLoad = this.#busyKeys.loadsOf(key)?.get(call.region, key)
        const end = await this.#joinLocalLoad(miss, waitDeadlineMs, callDeadlineMs)
        if (end !== undefined) return this.#resultForCaller(call, end, undefined)
        if (answer.mayLoadAlone === true && localLoad?.isOvertaken !== true) {
          // Another call of this process may just have begun a load, which this one can join.
          if (this.#busyKeys.loadsOf(key)?.get(call.region, key) !== localLoad) continue
          // The answer has no token, so nothing is stored.
          return this.#loadWithLease(miss, answer, request, callDeadlineMs, false)
        }
        const nowMs = this.#clock.monotonicMs()
        // The node may hold the next request for half of its timeout, which would exceed the call's limit.
        if (waitDeadlineMs - nowMs < this.#clusterWaitMs(call) / 2)
          return this.#resultForCaller(call, timeoutOutcome(key), undefined)
        if (answer.hasWaited !== true && nowMs - sentMs < RETRY_PAUSE_MS && nowMs - startMs > RETRY_PAUSE_MS)
          await sleep(this.#core.scheduler, RETRY_PAUSE_MS * (1 + uniform(this.#core.random)))
      }
      sentMs = this.#clock.monotonicMs()
      isSuperseded ||=
        writeWatch?.wasWritten() === true || (!(answer instanceof CacheError) && answer.isSuperseded === true)
      const pendingFetch = this.#fetchOrError(
        call,
        mode,
        Math.min(this.#clusterWaitMs(call), waitDeadlineMs - sentMs),
        ticket,
      )
      request = this.#requestCount
      answer = await pendingFetch
    }
  }

  /**
   * Waits for this process's loads of the key. Returns an outcome that the call may use, or undefined if it must ask
   * again.
   */
  async #joinLocalLoad(
    miss: Miss,
    waitDeadlineMs: number,
    callDeadlineMs: number,
  ): Promise<LoadOutcome | undefined> {
    const { call, firstRequestNumber } = miss
    const { region, key } = call
    for (let previousLoad: LeasedLoad | undefined; ;) {
      const load = this.#busyKeys.loadsOf(key)?.get(region, key)
      if (load === undefined || load === previousLoad) return undefined
      const end = await this.#awaitOutcome(load.end, Math.min(waitDeadlineMs, load.untilMs))
      if (end === undefined) return undefined
      const isNewEnough = load.request > firstRequestNumber
      const mayTakeOlder =
        modeOf(call) === FetchMode.load && coversTags(load.tags, call.settings.options.tags)
      if (end.confirmedUpToRequest >= firstRequestNumber && (isNewEnough || mayTakeOlder))
        return outcomeForWaiter(end) ?? (await this.#loadUnshared(call, callDeadlineMs))
      const own = isNewEnough ? outcomeForWaiter(end) : undefined
      if (own !== undefined) return own
      previousLoad = load
    }
  }

  /** @throws CacheError INVALID_ARGUMENT on a deadlock, in which the key's running loader itself waits for this call */
  #refuseDeadlock({ region, key }: LoadCall): void {
    if (!this.#core.ownWaits.wouldDeadlock('load', region, key)) return
    throw new CacheError(
      'INVALID_ARGUMENT',
      `getOrSet of ${quoteKey(key)} would wait for itself: its loader asks for this key, directly or through other loaders. Give each layer keys of its own`,
      { key },
    )
  }

  /** Loads for this caller only, and stores nothing. */
  async #loadUnshared(call: LoadCall, callDeadlineMs: number): Promise<LoadOutcome> {
    const { end } = new LoadRun(this.#core, { ...call, previous: undefined, token: 0 })
    return (await this.#awaitOutcome(end, callDeadlineMs)) ?? timeoutOutcome(call.key)
  }

  #fetchOrError(
    call: LoadCall,
    mode: number,
    timeoutMs: number,
    ticket = 0,
  ): Promise<FetchResult | CacheError> {
    return this.#fetch(call, mode, timeoutMs, ticket).catch(toCacheError)
  }

  #fetch(
    { region, key, settings, missed }: LoadCall,
    mode: number,
    timeoutMs: number,
    ticket = 0,
  ): Promise<FetchResult> {
    const { leaseMs, acceptsStale } = settings
    const request = {
      key,
      mode: mode as typeof FetchMode.load,
      acceptsStale,
      loadMs: leaseMs,
      ticket,
      tags: missed?.tags ?? tryEncodeTags(settings.options.tags),
      deadlineMs: this.#core.clock.nowMs() + timeoutMs,
      timeoutMs,
    }
    // A refresh only asks for the lease, so it leaves the value in the near cache as it is.
    const fillsNearCache = this.#core.near !== undefined && mode !== FetchMode.refresh
    const near = fillsNearCache ? new NearRead(this.#core.near.of(region), region, key) : undefined
    const call = new FetchCall(this.#core, region, request, near)
    this.#core.meter.traceRequest(call)
    this.#core.router.submit(call, 0)
    this.#requestCount++
    return call.promise
  }

  async #loadWithLease(
    { call, busy }: Miss,
    { token, entry }: FetchResult,
    request: number,
    callDeadlineMs: number,
    isSuperseded: boolean,
  ): Promise<unknown> {
    const { settings } = call
    // The stale value is copied, because the loader gets the entry too, and may change it.
    const stale =
      settings.acceptsStale && entry !== undefined
        ? { value: (copierOf(this.#core.values, call.region, entry.value) ?? (() => entry.value))() }
        : undefined
    const run = this.#startLeasedLoad(call, request, {
      token,
      hasOtherCallers: busy.referenceCount > 1,
      previous: entry,
      returnsEarly: settings.options.returnEarly === true,
      isSuperseded,
    })
    const softMs = stale === undefined ? Number.POSITIVE_INFINITY : settings.softTimeoutMs
    const softDeadlineMs = this.#clock.monotonicMs() + softMs
    const end = await this.#awaitOutcome(run.answer, Math.min(callDeadlineMs, softDeadlineMs))
    if (end !== undefined) return this.#resultForCaller(call, end, stale)
    // The time is up, but the load goes on in the background. If only storing is left, the caller still gets the value.
    const loaded = run.takeOutcome()
    if (loaded !== undefined) return loaded.value
    void run.end.then((lateOutcome) => this.#reportBackgroundFailure(call, lateOutcome))
    return stale === undefined
      ? this.#resultForCaller(call, timeoutOutcome(call.key), undefined)
      : this.#serveStale(call, stale)
  }

  /** Resolves to the load's outcome, or to undefined if the deadline passes first. */
  #awaitOutcome(end: Promise<LoadOutcome>, callDeadlineMs: number): Promise<LoadOutcome | undefined> {
    if (callDeadlineMs === Number.POSITIVE_INFINITY) return end
    return within(
      this.#core.applicationWaits,
      Math.max(0, callDeadlineMs - this.#clock.monotonicMs()),
      end,
      (): LoadOutcome | undefined => undefined,
    )
  }

  #startLeasedLoad(call: LoadCall, request: number, lease: Omit<LoadRequest, keyof LoadCall>): LoadRun {
    const { region, key } = call
    const run = new LoadRun(this.#core, { ...call, ...lease, lastRequestNumber: this.#lastRequestNumber })
    const load = {
      ...this.#toJoinableLoad(call, run),
      request,
      tags: call.settings.options.tags,
      hasAnswered: false,
      isOvertaken: false,
    }
    const busy = this.#busyKeys.enter(key)
    busy.loads ??= new KeyMap()
    busy.loads.set(region, key, load)
    if (lease.token === 0 && modeOf(call) === FetchMode.load)
      load.end = Promise.race([
        run.end,
        whenStoredElsewhere(this.#core, call, run.end).then(() => {
          load.isOvertaken = true
          busy.loads?.delete(region, key, load)
          return ASK_AGAIN
        }),
      ])
    void run.answer.then(() => {
      load.hasAnswered = true
    })
    void run.end.then(() => this.#busyKeys.leave(busy))
    return run
  }

  #toJoinableLoad({ settings }: LoadCall, { end }: LoadRun): JoinableLoad {
    // The margin gives a load that reaches its `hardTimeout` the time to release its lease.
    const untilMs = this.#clock.monotonicMs() + settings.leaseMs + settings.cacheTimeoutMs / 2
    return { end, untilMs }
  }

  /**
   * Returns the loaded value. After a failure, returns the stale value or the fallback, or else throws the loader's
   * error.
   */
  #resultForCaller(
    call: LoadCall,
    end: LoadOutcome,
    stale: { readonly value: unknown } | undefined,
  ): unknown {
    if (!end.isFailed) return end.value
    const { fallback } = call.settings.options
    if (isFailedLoadClass(fallback)) return new FailedLoad(end.error)
    if (stale !== undefined) {
      this.#reportBackgroundFailure(call, end)
      return this.#serveStale(call, stale)
    }
    if (fallback === undefined) throw end.error
    return valueOfFallback(fallback)
  }

  /** Returns the stale value, and counts it in the metrics. */
  #serveStale({ region }: LoadCall, { value }: { readonly value: unknown }): unknown {
    this.#core.meter.of(region.name).staleAnswers++
    return value
  }

  /** If a load failed without its caller seeing the error, reports it and starts the backoff. */
  #reportBackgroundFailure({ region, key, settings }: LoadCall, end: LoadOutcome): void {
    if (!shouldReportFailure(end, settings)) return
    if (settings.acceptsStale)
      this.#backoffUntilMs.set(region, key, this.#clock.monotonicMs() + settings.backoffMs)
    this.#reportLoaderError(key, end.error)
  }

  /** Reports an error that no caller receives, as a `loaderError` event. */
  #reportLoaderError(key: string, error: unknown): void {
    const { status } = this.#core
    // Closing the client aborts its loaders, which is not their fault.
    if (status.state !== 'closed') status.reportLoaderError({ key, error })
  }

  /**
   * Loads without a lease, because the cluster cannot be reached. A stale value can then come only from the near cache.
   */
  async #loadOffline(
    call: LoadCall,
    callDeadlineMs: number,
    waitDeadlineMs: number,
    cause: CacheError,
  ): Promise<unknown> {
    const { region, key, settings } = call
    const softDeadlineMs = this.#clock.monotonicMs() + settings.softTimeoutMs
    const stale = this.#staleFromNearCache(call)
    // In a write-behind region the call must not load: the database row may be older than a write in the cluster
    // (R135).
    if (this.#isWriteBehind(call)) return this.#resultForCaller(call, failureOutcome(cause), stale)
    if (stale !== undefined && (this.#backoffUntilMs.get(region, key) ?? 0) > this.#clock.monotonicMs())
      return this.#serveStale(call, stale)
    for (;;) {
      const running = this.#offlineLoads.get(region, key)
      const isJoined =
        running !== undefined &&
        this.#clock.monotonicMs() < running.untilMs &&
        this.#core.router.removalGate?.hasRemovalAfter(region, key, running.callNumber) !== true
      if (isJoined) this.#refuseDeadlock(call)
      const { end, untilMs } = isJoined ? running : this.#startOffline(call, cause)
      if (stale !== undefined && !(await this.#awaitOutcome(end, Math.min(callDeadlineMs, softDeadlineMs)))) {
        const currentStale = this.#staleFromNearCache(call)
        if (currentStale !== undefined) {
          void end.then((lateOutcome) => this.#reportBackgroundFailure(call, lateOutcome))
          return this.#serveStale(call, currentStale)
        }
      }
      let outcome = await this.#awaitOutcome(
        end,
        isJoined ? Math.min(waitDeadlineMs, untilMs) : callDeadlineMs,
      )
      if (isJoined && (outcome === undefined || outcome.isAborted)) {
        if (this.#clock.monotonicMs() < waitDeadlineMs) continue
        outcome = undefined
      }
      if (isJoined && outcome !== undefined)
        outcome = outcomeForWaiter(outcome) ?? (await this.#loadUnshared(call, callDeadlineMs))
      return this.#resultForCaller(call, outcome ?? timeoutOutcome(key), this.#staleFromNearCache(call))
    }
  }

  #isWriteBehind({ region, isBehind = false }: LoadCall): boolean {
    const { router, brokenRules } = this.#core
    if (!isRuleEnabled(brokenRules, 'behind-needs-cluster')) return false
    if (!router.hasTopology) return isBehind
    const { regions } = router.topology
    if (this.#writeBehind?.regions !== regions)
      this.#writeBehind = {
        regions,
        names: new Set(regions.flatMap(({ name, write }) => (write === 'behind' ? name : []))),
      }
    return this.#writeBehind.names.size > 0 && this.#writeBehind.names.has(region.name)
  }

  /** A call that can neither load without the cluster nor return a stale value gains nothing by giving up early. */
  #clusterWaitMs(call: LoadCall): number {
    const { cacheTimeoutMs, timeoutMs, acceptsStale, options } = call.settings
    const hasFallback = acceptsStale || !this.#isWriteBehind(call)
    return hasFallback || options.cacheTimeout !== undefined ? cacheTimeoutMs : timeoutMs
  }

  #startOffline(call: LoadCall, error: CacheError): JoinableLoad {
    const { region, key } = call
    const callNumber = this.#core.order.callNumber()
    const run = new LoadRun(this.#core, { ...call, previous: undefined, token: 0 })
    const own = { ...this.#toJoinableLoad(call, run), callNumber }
    this.#offlineLoads.set(region, key, own)
    void own.end.then(({ value }) => {
      this.#offlineLoads.delete(region, key, own)
      if (value !== undefined)
        this.#core.status.notStored({ region: region.name, key, reason: 'unavailable', error })
    })
    return own
  }

  #staleFromNearCache({ region, key, settings }: LoadCall): { readonly value: unknown } | undefined {
    const { grace, tags } = settings.options
    if (!settings.acceptsStale || grace === undefined) return undefined
    const stale = this.#core.near?.of(region).readStale(region, key, parseGraceMs(grace))
    return coversTags(stale?.tags, tags) ? stale : undefined
  }

  /** Reloads a fresh entry in the background, if `refreshAhead` or `earlyExpiration` says that it is due. */
  #refreshIfDue(call: LoadCall, entry: Entry<unknown>): void {
    const { region, key, settings } = call
    const { refreshAhead, earlyExpiration } = settings.options
    if (refreshAhead === undefined && earlyExpiration === undefined) return
    const loadMs = this.#core.features.get(loadDurations).of(region, key)
    if (!isRefreshDue(entry, settings.options, loadMs, uniform(this.#core.random))) return
    const nowMs = this.#clock.monotonicMs()
    const running = this.#busyKeys.loadsOf(key)?.get(region, key)
    if (running?.hasAnswered === false && nowMs < running.untilMs) return
    // Refresh requests are throttled, because otherwise every hit in the near cache would send one.
    if ((this.#nextRefreshMs.get(region, key) ?? 0) > nowMs) return
    this.#nextRefreshMs.set(region, key, nowMs + REFRESH_PAUSE_MS)
    const pendingFetch = this.#fetch(call, FetchMode.refresh, settings.cacheTimeoutMs)
    const request = this.#requestCount
    void pendingFetch
      .then(async ({ kind, token, entry: previous }) => {
        if (kind !== 'granted') return
        const end = await this.#startLeasedLoad(call, request, { token, previous, hasOtherCallers: true }).end
        if (!shouldReportFailure(end, settings)) return
        this.#nextRefreshMs.set(region, key, this.#clock.monotonicMs() + settings.backoffMs)
        this.#reportLoaderError(key, end.error)
      })
      // A failure is harmless, because the entry is still fresh and a later call tries again.
      .catch(() => {})
  }
}

/**
 * Returns the FetchMode. The option `fresh` forces a reload, except right after a read that missed: any entry found
 * then was stored during this call.
 */
function modeOf({ settings, missed }: LoadCall): number {
  return settings.options.fresh === true && missed === undefined ? FetchMode.reload : FetchMode.load
}

/**
 * Whether a background load's failure is reported. An abort is exempt only if the caller's signal has fired, because an
 * `AbortError` may also come from the loader's own time limit.
 */
function shouldReportFailure({ isFailed, isAborted }: LoadOutcome, { options }: LoadSettings): boolean {
  return isFailed && !(isAborted && options.signal?.aborted === true)
}

/** The outcome of a call that ran out of time because it waited for other loads. */
function timeoutOutcome(key: string): LoadOutcome {
  const text = `loading ${quoteKey(key)} takes longer than timeout and hardTimeout together, because other loads of it took long or failed`
  return failureOutcome(new CacheError('TIMEOUT', text, { key }))
}
