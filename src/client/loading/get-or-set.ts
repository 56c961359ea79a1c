/**
 * `getOrSet` of one key. The key's primary gives one client of the whole cluster the lease to load a missing entry; the
 * others wait for its value, or get the stale one (docs/internals/replication.md, "Loading").
 *
 * - A load is *new enough* for the calls that began before its lease was requested. They take its outcome, whether or not it
 *   can be stored, so no caller waits for more than two loads of its process (R159).
 * - A later call must ask the primary, because the entry may have been deleted since that load began. It takes the outcome
 *   only if the load stored nothing, and the primary has confirmed that nothing changed meanwhile.
 * - Each caller gets a copy. An abort is never shared.
 * - A call takes at most `timeout` plus `hardTimeout`, also if it waited for others before it may load itself.
 * - While the cluster is away, each process loads once per key for all who ask at the same time, and stores nothing. In a
 *   write-behind region it fails instead.
 */

import { CacheError, type ErrorCode, quoteKey, toCacheError } from '../../kernel/errors.ts'
import { uniform } from '../../kernel/random.ts'
import { keeps } from '../../kernel/rule-switch.ts'
import { sleep, within } from '../../kernel/sleep.ts'
import { FetchMode } from '../../wire/operations.ts'
import { MISS, type NearCache } from '../near/near-cache.ts'
import { NearRead } from '../near/near-read.ts'
import { type Entry, makeEntry } from '../operations/entry.ts'
import { parseGraceMs } from '../options/client-options.ts'
import type { WriteWatch } from '../order/call-order.ts'
import { type BusyKey, BusyKeys } from './busy-keys.ts'
import { FetchCall, type Fetched } from './fetch-call.ts'
import { LeaseCall } from './lease-call.ts'
import { copierOf, failed, forOther, type LoadEnd } from './load-end.ts'
import { FailedLoad, isRefreshDue, type LoadSettings } from './load-options.ts'
import { type LoadCall, type LoadRequest, LoadRun } from './load-run.ts'
import { KeyMap, type LoadServices } from './load-services.ts'

/** Errors of the call itself: loading without the cluster would hide them. */
const CALLERS_FAULT: ReadonlySet<ErrorCode> = new Set([
  'INVALID_ARGUMENT',
  'KEY_TOO_LARGE',
  'UNKNOWN_REGION',
  'ABORTED',
  'CLOSED',
  'UNSUPPORTED',
  'UNAUTHENTICATED',
  'PERMISSION_DENIED',
] as const)
/** Pause before asking again when a node had no room to let the call wait. */
const PAUSE_MS = 25
/** Pause before asking again for the lease to refresh an entry. */
const REFRESH_PAUSE_MS = 100

/** A load of this process that others may wait for. */
interface Joinable {
  readonly end: Promise<LoadEnd>
  /** From then on nobody waits for it. */
  readonly untilMs: number
  endMs: number
}

/** A load of this process that has the lease. */
interface LeasedLoad extends Joinable {
  /** The number of the request that got the lease. */
  readonly request: number
}

/** A call that needs more than one answer. */
interface Miss {
  readonly call: LoadCall
  readonly startMs: number
  /** The number of its first request. */
  readonly firstRequest: number
  /** Entered for the call. */
  readonly busy: BusyKey<LeasedLoad>
}

export class GetOrSet {
  readonly #services: LoadServices
  /** The last load with a lease of each key, while a call may wait for it. */
  readonly #busy = new BusyKeys<LeasedLoad>()
  /** Loads without the cluster. */
  readonly #alone = new KeyMap<Joinable>()
  /** Until when the stale entry is used after a failed load. */
  readonly #backoffMs = new KeyMap<number>()
  /** Until when the lease to refresh an entry is not asked for again. */
  readonly #refreshMs = new KeyMap<number>()

  /** Requests so far. Their numbers tell which came first, also within one millisecond. */
  #requests = 0

  constructor(services: LoadServices) {
    this.#services = services
  }

  /** Hits are the hot path: they cost one call and one promise. */
  run(call: LoadCall): Promise<unknown> {
    const { settings } = call
    const startMs = this.#services.core.clock.nowMs()
    if (settings.acceptsStale && (this.#backoffMs.get(call.region, call.key) ?? 0) > startMs)
      return this.#inBackoff(call, startMs)
    const { fresh, refreshAhead, earlyExpiration } = settings.options
    const isRefreshed = refreshAhead !== undefined || earlyExpiration !== undefined
    const { near } = this.#services.core
    if (near !== undefined && fresh !== true) {
      const cache = near.of(call.region)
      const value = this.#near(cache, call, isRefreshed)
      if (value !== MISS) return this.#services.core.turns.answer(value, cache.hitMs)
    }
    const asked = this.#fetch(call, modeOf(call), settings.cacheMs)
    const firstRequest = this.#requests
    const busy = this.#busy.enter(call.key)
    return asked.then(
      (fetched) => {
        if (fetched.kind !== 'fresh' || isRefreshed)
          return this.#goOn({ call, startMs, firstRequest, busy }, fetched)
        this.#busy.leave(busy)
        return fetched.entry?.value
      },
      (error: unknown) => this.#goOn({ call, startMs, firstRequest, busy }, toCacheError(error)),
    )
  }

  /** The value from the near cache, if that may answer. */
  #near(near: NearCache, call: LoadCall, isRefreshed: boolean): unknown {
    const entry = near.entry(call.region, call.key)
    if (entry === undefined || entry.isAbsent || (isRefreshed && entry.head === undefined)) return MISS
    const value = near.valueOf(entry)
    if (isRefreshed && entry.head !== undefined)
      this.#refreshIfDue(call, makeEntry(entry.head, value, this.#services.core.wallMs()))
    return value
  }

  /** The last load failed: uses what there is, and leaves the lease to load to others. */
  async #inBackoff(call: LoadCall, startMs: number): Promise<unknown> {
    const { region, key, settings } = call
    const { core } = this.#services
    const asked = this.#ask(call, FetchMode.load, settings.cacheMs)
    const miss = { call, startMs, firstRequest: this.#requests, busy: this.#busy.enter(key) }
    const answer = await asked
    if (answer instanceof CacheError || answer.kind !== 'granted' || answer.entry === undefined)
      return this.#goOn(miss, answer)
    this.#busy.leave(miss.busy)
    const release = new LeaseCall(region, key, answer.token, 'end', core.clock.nowMs() + settings.cacheMs)
    core.router.submit(release, 0)
    // Without it the lease ends by itself.
    release.promise.catch(() => {})
    return this.#stale(call, answer.entry)
  }

  async #goOn(miss: Miss, first: Fetched | CacheError): Promise<unknown> {
    const { call, busy } = miss
    const { processHold, core } = this.#services
    processHold.hold()
    const waited = core.ownWaits.wait('load', call.region, call.key)
    const writes = core.router.order.watch(call.region, call.key)
    try {
      return await this.#find(miss, first, writes)
    } finally {
      writes.end()
      this.#busy.leave(busy)
      waited?.()
      processHold.release()
    }
  }

  async #find(miss: Miss, first: Fetched | CacheError, writes: WriteWatch): Promise<unknown> {
    const { call, startMs } = miss
    const { key, settings } = call
    const { clock, scheduler, random } = this.#services
    const limitMs = startMs + settings.timeoutMs + settings.hardMs
    const waitLimitMs = startMs + settings.timeoutMs + settings.leaseMs
    let mode = modeOf(call)
    let answer = first
    let isSuperseded = false
    let request = miss.firstRequest
    let ticket = 0
    for (let askedMs = startMs; ; ) {
      if (answer instanceof CacheError) {
        if (CALLERS_FAULT.has(answer.code)) throw answer
        if (answer.code !== 'SERIALIZATION' || mode === FetchMode.reload)
          return this.#loadAlone(call, limitMs, waitLimitMs, answer)
        // The value is of another serializer, schema or version: a new one replaces it.
        mode = FetchMode.reload
      } else if (answer.kind === 'granted') {
        // From here on, a write ends the lease by itself.
        writes.end()
        return this.#loadWithLease(
          miss,
          answer,
          request,
          limitMs,
          isSuperseded || answer.isSuperseded === true,
        )
      } else if (answer.kind === 'passed') {
        return answer.value
      } else if (answer.entry !== undefined) {
        if (answer.kind === 'fresh') {
          this.#refreshIfDue(call, answer.entry)
          return answer.entry.value
        }
        // Its own load would store the stale value as a new one.
        this.#refuseOwn(call)
        return this.#stale(call, answer.entry)
      } else if (answer.kind === 'fresh') {
        return undefined
      } else {
        this.#refuseOwn(call)
        // Another caller may have replaced a value that could not be read.
        mode = modeOf(call)
        ticket = answer.ticket ?? 0
        const end = await this.#join(miss, waitLimitMs, limitMs)
        if (end !== undefined) return this.#answer(call, end, undefined)
        const nowMs = clock.monotonicMs()
        // Another wait would take too long.
        if (waitLimitMs - nowMs < settings.cacheMs / 2) return this.#answer(call, tooLate(key), undefined)
        if (answer.hasWaited !== true && nowMs - askedMs < PAUSE_MS && nowMs - startMs > PAUSE_MS)
          await sleep(scheduler, PAUSE_MS * (1 + uniform(random)))
      }
      askedMs = clock.monotonicMs()
      isSuperseded ||=
        writes.wasWritten() || (!(answer instanceof CacheError) && answer.isSuperseded === true)
      const asked = this.#ask(call, mode, Math.min(settings.cacheMs, waitLimitMs - askedMs), ticket)
      request = this.#requests
      answer = await asked
    }
  }

  /** Waits for the loads of this process. @returns the outcome of one that serves the call, if there is one */
  async #join(miss: Miss, waitLimitMs: number, limitMs: number): Promise<LoadEnd | undefined> {
    const { call, startMs, firstRequest } = miss
    const { region, key } = call
    for (let awaited: LeasedLoad | undefined; ; ) {
      const load = this.#busy.runsOf(key)?.get(region, key)
      if (load === undefined || load === awaited || load.endMs < startMs) return undefined
      const end = await this.#endBefore(load.end, Math.min(waitLimitMs, load.untilMs))
      if (end === undefined) return undefined
      if (end.isShared) return forOther(end) ?? (await this.#loadOwn(call, limitMs))
      const own = load.request > firstRequest ? forOther(end) : undefined
      if (own !== undefined) return own
      awaited = load
    }
  }

  /** @throws CacheError INVALID_ARGUMENT if the load that the call would wait for waits for the call */
  #refuseOwn({ region, key }: LoadCall): void {
    if (!this.#services.core.ownWaits.isOwn('load', region, key)) return
    throw new CacheError(
      'INVALID_ARGUMENT',
      `getOrSet of ${quoteKey(key)} would wait for itself: its loader asks for this key, directly or through other loaders. Give each layer keys of its own`,
      { key },
    )
  }

  /** Loads for this caller only, and stores nothing. */
  async #loadOwn(call: LoadCall, limitMs: number): Promise<LoadEnd> {
    const { end } = new LoadRun(this.#services, { ...call, previous: undefined, token: 0 })
    return (await this.#endBefore(end, limitMs)) ?? tooLate(call.key)
  }

  #ask(call: LoadCall, mode: number, timeoutMs: number, ticket = 0): Promise<Fetched | CacheError> {
    return this.#fetch(call, mode, timeoutMs, ticket).catch(toCacheError)
  }

  #fetch(
    { region, key, settings, missed }: LoadCall,
    mode: number,
    timeoutMs: number,
    ticket = 0,
  ): Promise<Fetched> {
    const { core } = this.#services
    const { leaseMs, acceptsStale } = settings
    const request = {
      key,
      mode: mode as typeof FetchMode.load,
      acceptsStale,
      loadMs: leaseMs,
      ticket,
      tags: missed?.tags,
      deadlineMs: core.clock.nowMs() + timeoutMs,
      timeoutMs,
    }
    // A refresh brings no answer: the present one stays in the near cache.
    const isKept = core.near !== undefined && mode !== FetchMode.refresh
    const near = isKept ? new NearRead(core.near.of(region), region, key) : undefined
    const call = new FetchCall(core, region, request, near)
    core.meter.sends(call)
    core.router.submit(call, 0)
    this.#requests++
    return call.promise
  }

  async #loadWithLease(
    { call, busy }: Miss,
    { token, entry }: Fetched,
    request: number,
    limitMs: number,
    isSuperseded: boolean,
  ): Promise<unknown> {
    const { settings } = call
    // The loader gets the entry, too.
    const stale =
      settings.acceptsStale && entry !== undefined
        ? { value: (copierOf(this.#services.core.values, call.region, entry.value) ?? (() => entry.value))() }
        : undefined
    const run = this.#start(call, request, {
      token,
      hasOtherCallers: busy.users > 1,
      previous: entry,
      returnsEarly: settings.options.returnEarly === true,
      isSuperseded,
    })
    const softMs = stale === undefined ? Number.POSITIVE_INFINITY : settings.softMs
    const softLimitMs = this.#services.clock.monotonicMs() + softMs
    const end = await this.#endBefore(run.answer, Math.min(limitMs, softLimitMs))
    if (end !== undefined) return this.#answer(call, end, stale)
    // The loader goes on after that, and stores its value.
    const loaded = run.take()
    if (loaded !== undefined) return loaded.value
    void run.end.then((late) => this.#failedBehind(call, late))
    return stale === undefined ? this.#answer(call, tooLate(call.key), undefined) : this.#stale(call, stale)
  }

  /** What the load comes to, or undefined at the limit. */
  #endBefore(end: Promise<LoadEnd>, limitMs: number): Promise<LoadEnd | undefined> {
    if (limitMs === Number.POSITIVE_INFINITY) return end
    const { clock, scheduler } = this.#services
    return within(
      scheduler,
      Math.max(0, limitMs - clock.monotonicMs()),
      end,
      (): LoadEnd | undefined => undefined,
    )
  }

  #start(call: LoadCall, request: number, lease: Omit<LoadRequest, keyof LoadCall>): LoadRun {
    const { region, key } = call
    const run = new LoadRun(this.#services, { ...call, ...lease })
    const load = { ...this.#joinable(call, run), request }
    const busy = this.#busy.enter(key)
    busy.runs ??= new KeyMap()
    busy.runs.set(region, key, load)
    // A call that begins after an early return does not share the outcome: the node may have confirmed it before.
    void run.answer.then(() => {
      load.endMs = this.#services.clock.monotonicMs()
    })
    void run.end.then(() => this.#busy.leave(busy))
    return run
  }

  #joinable({ settings }: LoadCall, { end }: LoadRun): Joinable {
    // A load that ends with its `hardTimeout` still has to give up its lease.
    const untilMs = this.#services.clock.monotonicMs() + settings.leaseMs + settings.cacheMs / 2
    return { end, untilMs, endMs: Number.POSITIVE_INFINITY }
  }

  /** The value for the caller. After a failure: the stale one, the fallback, or the loader's own error. */
  #answer(call: LoadCall, end: LoadEnd, stale: { readonly value: unknown } | undefined): unknown {
    if (!end.isFailed) return end.value
    const { fallback } = call.settings.options
    if (fallback === FailedLoad) return new FailedLoad(end.error)
    if (stale !== undefined) {
      this.#failedBehind(call, end)
      return this.#stale(call, stale)
    }
    if (fallback === undefined) throw end.error
    return typeof fallback === 'function' ? (fallback as () => unknown)() : fallback
  }

  /** The caller gets a stale value. */
  #stale({ region }: LoadCall, { value }: { readonly value: unknown }): unknown {
    this.#services.core.meter.of(region.name).staleAnswers++
    return value
  }

  /** A load failed whose caller got another value. */
  #failedBehind({ region, key, settings }: LoadCall, end: LoadEnd): void {
    if (!isReported(end, settings)) return
    const { clock, report } = this.#services
    if (settings.acceptsStale) this.#backoffMs.set(region, key, clock.monotonicMs() + settings.backoffMs)
    report(key, end.error)
  }

  /** The cluster can't be reached. Only a near cache may have a stale value. */
  async #loadAlone(
    call: LoadCall,
    limitMs: number,
    waitLimitMs: number,
    cause: CacheError,
  ): Promise<unknown> {
    const { region, key, settings } = call
    const { clock } = this.#services
    const softLimitMs = clock.monotonicMs() + settings.softMs
    const stale = this.#staleNearby(call)
    // The row may be older than a write that the cluster holds (R135).
    if (this.#isBehind(call)) return this.#answer(call, failed(cause), stale)
    if (stale !== undefined && (this.#backoffMs.get(region, key) ?? 0) > clock.monotonicMs())
      return this.#stale(call, stale)
    for (;;) {
      const running = this.#alone.get(region, key)
      const isJoined = running !== undefined && clock.monotonicMs() < running.untilMs
      if (isJoined) this.#refuseOwn(call)
      const { end, untilMs } = isJoined ? running : this.#startAlone(call, cause)
      if (stale !== undefined && !(await this.#endBefore(end, Math.min(limitMs, softLimitMs)))) {
        const still = this.#staleNearby(call)
        if (still !== undefined) {
          void end.then((late) => this.#failedBehind(call, late))
          return this.#stale(call, still)
        }
      }
      let outcome = await this.#endBefore(end, isJoined ? Math.min(waitLimitMs, untilMs) : limitMs)
      if (isJoined && (outcome === undefined || outcome.isAborted)) {
        if (clock.monotonicMs() < waitLimitMs) continue
        outcome = undefined
      }
      if (isJoined && outcome !== undefined)
        outcome = forOther(outcome) ?? (await this.#loadOwn(call, limitMs))
      return this.#answer(call, outcome ?? tooLate(key), this.#staleNearby(call))
    }
  }

  #isBehind({ region, isBehind = false }: LoadCall): boolean {
    const { router, brokenRules } = this.#services.core
    if (!keeps(brokenRules, 'behind-needs-cluster')) return false
    if (!router.hasTopology) return isBehind
    return router.topology.regions.some(({ name, write }) => name === region.name && write === 'behind')
  }

  #startAlone(call: LoadCall, error: CacheError): Joinable {
    const { region, key } = call
    const own = this.#joinable(call, new LoadRun(this.#services, { ...call, previous: undefined, token: 0 }))
    this.#alone.set(region, key, own)
    void own.end.then(({ value }) => {
      this.#alone.delete(region, key, own)
      if (value !== undefined)
        this.#services.notStored({ region: region.name, key, reason: 'unavailable', error })
    })
    return own
  }

  #staleNearby({ region, key, settings }: LoadCall): { readonly value: unknown } | undefined {
    const { grace } = settings.options
    if (!settings.acceptsStale || grace === undefined) return undefined
    return this.#services.core.near?.of(region).stale(region, key, parseGraceMs(grace))
  }

  /** Loads a fresh entry again, in the background. */
  #refreshIfDue(call: LoadCall, entry: Entry<unknown>): void {
    const { random, durations, report } = this.#services
    const { region, key, settings } = call
    const { refreshAhead, earlyExpiration } = settings.options
    if (refreshAhead === undefined && earlyExpiration === undefined) return
    if (!isRefreshDue(entry, settings.options, durations.of(region, key), uniform(random))) return
    const nowMs = this.#services.clock.monotonicMs()
    const running = this.#busy.runsOf(key)?.get(region, key)
    if (running?.endMs === Number.POSITIVE_INFINITY && nowMs < running.untilMs) return
    // Hits of a near cache are many, and their node need not hear of each.
    if ((this.#refreshMs.get(region, key) ?? 0) > nowMs) return
    this.#refreshMs.set(region, key, nowMs + REFRESH_PAUSE_MS)
    const asked = this.#fetch(call, FetchMode.refresh, settings.cacheMs)
    const request = this.#requests
    void asked
      .then(async ({ kind, token, entry: previous }) => {
        if (kind !== 'granted') return
        const end = await this.#start(call, request, { token, previous, hasOtherCallers: true }).end
        if (!isReported(end, settings)) return
        this.#refreshMs.set(region, key, this.#services.clock.monotonicMs() + settings.backoffMs)
        report(key, end.error)
      })
      // The entry is fresh: the next call tries again.
      .catch(() => {})
  }
}

/** After a miss, an entry that has been stored since is as good as a new load. */
function modeOf({ settings, missed }: LoadCall): number {
  return settings.options.fresh === true && missed === undefined ? FetchMode.reload : FetchMode.load
}

/** Whether a load in the background counts as failed. An `AbortError` alone may come from a time limit of the loader. */
function isReported({ isFailed, isAborted }: LoadEnd, { options }: LoadSettings): boolean {
  return isFailed && !(isAborted && options.signal?.aborted === true)
}

/** The end of a call that waited for other loads, so that its own would take too long. */
function tooLate(key: string): LoadEnd {
  const text = `loading ${quoteKey(key)} takes longer than timeout and hardTimeout together, because other loads of it took long or failed`
  return failed(new CacheError('TIMEOUT', text, { key }))
}
