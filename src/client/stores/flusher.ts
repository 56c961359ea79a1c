/**
 * The cluster holds each write that the database may not have yet as a pending record. A pass writes a region's pending
 * records to the database (flush-pass.ts). This class decides when this process runs a pass.
 *
 * - Each process tries once per interval. The first takes a lock for that interval, so the others skip theirs.
 * - A pass holds a second lock. If the store ignores outdated writes by itself, this lock only avoids duplicate work.
 *   Otherwise it keeps the writes of a key in order.
 * - A pass starts early when pending records approach a node's limit, and after a failure, with backoff.
 * - Even if nothing else keeps the event loop running, the process stays alive until its writes are flushed, and
 *   `close` flushes them.
 */

import { CacheError, toCacheError } from '../../kernel/errors.ts'
import type { Timer } from '../../kernel/scheduler.ts'
import { type Backoff, backoffMs } from '../../kernel/timing/backoff.ts'
import type { WriteMode } from '../../topology/region-settings.ts'
import { LOCK_TTL_MS_MAX } from '../../wire/locks.ts'
import { holdLock, tryLockUntilExpiry } from '../locks/locking-calls.ts'
import { type FlushParts, FlushPass, type PassKind } from './flush-pass.ts'
import type { WriteQueue } from './write-queue.ts'

const INTERVAL_LOCK = 'ringcache:flush-interval'
const PASS_LOCK = 'ringcache:flush'
/** The interval lock lasts this fraction of the interval, so that it is free again at its holder's next attempt. */
const INTERVAL_LOCK_FRACTION = 0.9
/** The ttl of the pass lock. If its holder dies or hangs, another process can flush after this time. */
const PASS_LOCK_TTL_MS = 10_000
/** How long `flush` waits for the pass lock. After a loss of data, nodes grant no locks for LOCK_TTL_MS_MAX. */
const FLUSH_WAIT_MS = LOCK_TTL_MS_MAX + PASS_LOCK_TTL_MS
/** The least pause between two early passes. */
const EARLY_PASS_DELAY_MS = 50
const RETRY_BACKOFF: Backoff = { firstMs: 250, maxMs: 5000 }

export class Flusher {
  readonly #parts: FlushParts
  #timer: Timer | undefined
  /** Settles when all passes that were asked for have ended. They run one after the other. */
  #passQueue: Promise<unknown> = Promise.resolve()
  /** The pass of `flush` that has not begun yet. Later calls share it. */
  #nextFlush: Promise<void> | undefined
  /** In the state `early`, the next pass starts soon and ignores the interval lock. */
  #state: 'waiting' | 'early' | 'running' | 'closed' = 'waiting'
  /**
   * Whether an early pass was requested and has not run. The request may never be repeated: it comes with the
   * acknowledgement of a write, and a node at its limit of pending records acknowledges no more writes.
   */
  #isEarlyPassRequested = false
  #consecutiveFailures = 0
  #hasReportedDenial = false
  /** Whether a failed record may still be accepted, as far as this process has seen. */
  #hasRetryableRecords = false
  /** When this process last tried failed records again. */
  #lastRetryAtMs = Number.NEGATIVE_INFINITY
  /**
   * `#writeCounter` rises with each write-behind of this process. `#flushedUpTo` is its value at the start of the last
   * successful pass, so the two are equal when nothing is left to flush.
   */
  #writeCounter = 0
  #flushedUpTo = 0

  constructor(parts: FlushParts) {
    this.#parts = parts
    this.#schedulePass(parts.link.settings.flushIntervalMs, 'waiting')
  }

  /** Called when a write-behind is sent, and again when it is acknowledged. Keeps the process alive until the flush. */
  readonly onWrite = (isUrgent: boolean): void => {
    if (this.#writeCounter++ === this.#flushedUpTo) this.#parts.calls.core.ports.processHold?.hold()
    if (isUrgent) this.requestEarlyPass()
  }

  /** Starts the next pass soon, unless the last one has failed. */
  requestEarlyPass(): void {
    this.#isEarlyPassRequested = true
    if (this.#state === 'waiting') this.#schedulePass(EARLY_PASS_DELAY_MS, 'early')
  }

  /** Reports a possible loss of writes: the old cluster's records are gone, and may not have been flushed. */
  clusterReplaced(): void {
    if (this.#writeCounter === this.#flushedUpTo) return
    const text = 'the cluster was created anew: writes that had not reached the store by then are lost'
    this.#parts.report([], new CacheError('DATA_LOSS', text))
  }

  /** Stores all earlier writes. @throws CacheError of the cluster or the store, or one that names refused rows */
  flush(): Promise<void> {
    this.#nextFlush ??= this.#enqueue(async () => {
      this.#nextFlush = undefined
      const { calls, link } = this.#parts
      calls.core.pending.hold()
      try {
        await calls.locate('flush', undefined)
        const lockMode = link.comparesStamps ? 'none' : 'wait'
        let pass = await this.#runPass('complete', lockMode)
        if (pass?.isWorthRepeating === true && pass.error === undefined)
          pass = await this.#runPass('complete', lockMode)
        const error = pass?.error ?? pass?.postponementError ?? pass?.refusal
        if (error !== undefined) throw error
      } finally {
        calls.core.pending.release()
      }
    })
    return this.#nextFlush
  }

  /** Stops the scheduled passes and flushes the writes of this process. @throws CacheError as `flush` does */
  async close(queue: WriteQueue): Promise<void> {
    this.#state = 'closed'
    this.#timer?.cancel()
    try {
      // Wait for queued writes, so that no write is acknowledged after the last pass.
      if (this.#mode() === 'behind') await queue.whenDrained()
      if (this.#hasRetryableRecords && this.#writeCounter === this.#flushedUpTo) await this.flush()
      while (this.#writeCounter > this.#flushedUpTo) await this.flush()
    } finally {
      this.#hasRetryableRecords = false
      this.#markFlushed(this.#writeCounter)
    }
  }

  #schedulePass(delayMs: number, state: 'waiting' | 'early'): void {
    if (this.#state === 'closed') return
    this.#state = state
    this.#timer?.cancel()
    this.#timer = this.#parts.calls.core.scheduler.after(delayMs, () => void this.#runScheduledPass())
  }

  async #runScheduledPass(): Promise<void> {
    const { calls, link, report } = this.#parts
    const { flushIntervalMs } = link.settings
    const { clock, random } = calls.core.ports
    const isEarly = this.#state === 'early'
    const begunMs = clock.monotonicMs()
    this.#state = 'running'
    const error = await this.#enqueue(async () => {
      const wasEarlyPassRequested = this.#isEarlyPassRequested
      this.#isEarlyPassRequested = false
      if (this.#mode() === undefined) return undefined
      const ttl = Math.ceil(Math.min(flushIntervalMs * INTERVAL_LOCK_FRACTION, LOCK_TTL_MS_MAX))
      if (!isEarly && !(await tryLockUntilExpiry(calls, INTERVAL_LOCK, ttl))) return undefined
      // Only table stores refuse rows temporarily, so other stores have nothing to retry.
      const isRetrying =
        link.table !== undefined && begunMs >= this.#lastRetryAtMs + flushIntervalMs * INTERVAL_LOCK_FRACTION
      if (isRetrying) this.#lastRetryAtMs = begunMs
      const failure = (await this.#runPass(isRetrying ? 'retrying' : 'pending', 'try'))?.error
      if (failure?.code !== 'LOCK_TIMEOUT') return failure
      // Another process holds the lock, but its pass may have begun before the urgent records were written.
      this.#isEarlyPassRequested ||= wasEarlyPassRequested
      return undefined
    }).catch(toCacheError)
    // Only a denial is reported here. The application learns of a cluster outage from its own calls.
    if (error?.code === 'PERMISSION_DENIED' && !this.#hasReportedDenial) {
      this.#hasReportedDenial = true
      report([], error)
    }
    this.#consecutiveFailures = error === undefined ? 0 : this.#consecutiveFailures + 1
    if (error !== undefined)
      this.#schedulePass(backoffMs(RETRY_BACKOFF, this.#consecutiveFailures - 1, random), 'early')
    else if (this.#isEarlyPassRequested) this.#schedulePass(EARLY_PASS_DELAY_MS, 'early')
    else
      this.#schedulePass(
        Math.max(EARLY_PASS_DELAY_MS, begunMs + flushIntervalMs - clock.monotonicMs()),
        'waiting',
      )
  }

  /**
   * @returns the pass, whose error is LOCK_TIMEOUT if another process has the lock; undefined for a region without
   *   `write`
   */
  async #runPass(kind: PassKind, lockMode: 'none' | 'try' | 'wait'): Promise<FlushPass | undefined> {
    const { calls } = this.#parts
    const writeCounter = this.#writeCounter
    const mode = calls.region.record(calls.core.router.topology).write
    const pass = mode && new FlushPass(this.#parts, mode, kind)
    if (pass !== undefined) {
      const partitions = await pass.findPartitions()
      if (partitions.length > 0 && lockMode === 'none') await pass.run(partitions)
      else if (partitions.length > 0) {
        const options = { ttl: PASS_LOCK_TTL_MS, waitTimeout: lockMode === 'wait' ? FLUSH_WAIT_MS : 0 }
        try {
          await holdLock(calls, PASS_LOCK, ({ signal }) => pass.run(partitions, signal), options)
        } catch (error) {
          pass.error = toCacheError(error)
        }
      }
    }
    this.#hasRetryableRecords =
      pass?.hasRetryableRecords === true || (kind === 'pending' && this.#hasRetryableRecords)
    if ((pass?.error ?? pass?.postponementError) === undefined) this.#markFlushed(writeCounter)
    return pass
  }

  #markFlushed(writeCounter: number): void {
    if (writeCounter <= this.#flushedUpTo) return
    this.#flushedUpTo = writeCounter
    if (writeCounter === this.#writeCounter) this.#parts.calls.core.ports.processHold?.release()
  }

  /** Returns the region's write mode, or undefined if it has none or the region is not known yet. */
  #mode(): WriteMode | undefined {
    const { core, region } = this.#parts.calls
    if (!core.router.hasTopology) return undefined
    return core.router.topology.regions.find(({ name }) => name === region.name)?.write
  }

  #enqueue<T>(run: () => Promise<T>): Promise<T> {
    const result = this.#passQueue.then(run)
    // The queue drops the result to free its memory, and the error so that later passes still run.
    this.#passQueue = result.then(
      () => {},
      () => {},
    )
    return result
  }
}
