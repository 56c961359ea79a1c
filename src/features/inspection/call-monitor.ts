/**
 * What a node learns from the calls of all its clients: sampled latencies, refusals, hot keys and slow calls. Each
 * stream reports through its `CallTimer`. Modules read the results here, or listen with `observe`.
 */

import type { Engine } from '../../engine/engine.ts'
import type { Clock } from '../../kernel/clock.ts'
import type { CacheError, ErrorCode } from '../../kernel/errors.ts'
import type { Log } from '../../kernel/log.ts'
import { RefusalLog } from '../../kernel/refusal-log.ts'
import type { Scheduler } from '../../kernel/scheduler.ts'
import { Sampler } from '../../kernel/timing/sampler.ts'
import { OWN_PROCESS } from '../../security/identity.ts'
import type { Operation } from '../../wire/operations.ts'
import { HotKeys, type RequestKind } from './hot-keys.ts'
import { SlowLog } from './slow-log.ts'
import { StallDetector } from './stalls.ts'

/** The kind `other` covers scans, searches, locks, messages and the like. */
export type CallKind = 'read' | 'write' | 'other'

/**
 * A sampled call that was answered. Calls that wait on purpose, for a lock, a change or another client's load, are left
 * out.
 */
export interface TimedCall {
  /** The region that the client named, which may not exist. It is meaningless for some calls of the kind `other`. */
  readonly regionId: number
  readonly opcode: number
  readonly kind: CallKind
  /** The time from the call's arrival to its answer. */
  readonly durationMs: number
  /** How many calls this sample stands for. Under light load that is 1. */
  readonly weight: number
  readonly error: ErrorCode | undefined
}

export class CallMonitor {
  /** The number of operations that were answered with each error. These counts are exact, not sampled. */
  readonly refusalsByCode: Map<ErrorCode, number> = new Map()
  /** The number of failed reads and writes of each region id. Attempts that the client repeats do not count. */
  readonly failuresByRegion: Map<number, number> = new Map()
  readonly clock: Clock
  readonly refusals: RefusalLog
  readonly sampler: Sampler
  readonly stallDetector: StallDetector
  readonly hotKeys: HotKeys
  readonly slowLog: SlowLog = new SlowLog()
  readonly #observers: ((call: TimedCall) => void)[] = []

  constructor(
    { clock, scheduler, log }: { readonly clock: Clock; readonly scheduler: Scheduler; readonly log: Log },
    seed: number,
  ) {
    this.clock = clock
    this.refusals = new RefusalLog(log, clock)
    this.sampler = new Sampler(seed)
    this.stallDetector = new StallDetector(clock, scheduler)
    this.hotKeys = new HotKeys(clock.monotonicMs())
  }

  /** Calls `observer` with each sample, some hundred times a second. It must not throw. */
  observe(observer: (call: TimedCall) => void): void {
    this.#observers.push(observer)
  }

  recordLatency(call: TimedCall, nowMs: number): void {
    this.sampler.adjust(nowMs)
    for (const observer of this.#observers) observer(call)
  }

  /** Samples a read of a client in the node's own process, which has no stream. */
  recordDirectRead(engine: Engine, op: Operation, body: Uint8Array, startMs: number): void {
    const weight = this.sampler.next()
    if (weight === 0) return
    const { regionId, opcode } = op
    const nowMs = this.clock.monotonicMs()
    this.recordLatency(
      { regionId, opcode, kind: 'read', durationMs: nowMs - startMs, weight, error: undefined },
      nowMs,
    )
    this.recordKeyRequests(engine, op, body, 'reads', weight, OWN_PROCESS.name)
  }

  recordRefusal(error: CacheError, address: string): void {
    const { code } = error
    this.refusals.report('an operation', error, address)
    this.refusalsByCode.set(code, (this.refusalsByCode.get(code) ?? 0) + 1)
  }

  recordFailure(regionId: number): void {
    this.failuresByRegion.set(regionId, (this.failuresByRegion.get(regionId) ?? 0) + 1)
  }

  /** Counts `weight` requests for the key. */
  recordKeyRequests(
    engine: Engine,
    { regionId, keyStart, keyEnd }: Pick<Operation, 'regionId' | 'keyStart' | 'keyEnd'>,
    body: Uint8Array,
    kind: RequestKind,
    weight: number,
    client: string,
  ): void {
    const hash = engine.hashKey(regionId, body, keyStart, keyEnd)
    this.hotKeys.advance(this.clock.monotonicMs())
    this.hotKeys.count(hash, regionId, body.subarray(keyStart, keyEnd), kind, weight, client)
  }

  /** To be called about twice a second. */
  tick(): void {
    const nowMs = this.clock.monotonicMs()
    this.sampler.adjust(nowMs)
    this.hotKeys.advance(nowMs)
    this.refusals.flush()
  }

  close(): void {
    this.stallDetector.close()
    this.refusals.flush(0)
  }
}
