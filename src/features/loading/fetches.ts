/** Handles FETCH, which reads an entry or decides who loads it, and LEASE, which keeps or ends that right. */

import { type Engine, type EntryIndex, NO_ENTRY } from '../../engine/engine.ts'
import { ByteWriter } from '../../kernel/bytes.ts'
import type { Clock } from '../../kernel/clock.ts'
import { writeCurrentEntry, writeEntryHead } from '../../replication/primary/entry-result.ts'
import { checkKey, type WriteLimits } from '../../replication/primary/write-limits.ts'
import type { Replicator } from '../../replication/replicator.ts'
import { Outcome } from '../../replication/state/clients/outcome.ts'
import type { ClientCopies } from '../../replication/state/feature-ports.ts'
import { isReservedForOthers, reservedEntryError } from '../../replication/state/regions/reserved-entries.ts'
import type { Replica } from '../../replication/state/replicas/replica.ts'
import type { Dispatcher } from '../../server/dispatcher.ts'
import type { ReadCopies } from '../../server/feature-ports.ts'
import type { OperationContext } from '../../server/operation-context.ts'
import type { RegionCounters } from '../../server/region-counters.ts'
import { INLINE_VALUE_BYTES_MAX } from '../../wire/frames.ts'
import { AgainKind, FetchMode, Flag, type Operation, tagViews } from '../../wire/operations.ts'
import { Status, writeResult } from '../../wire/results.ts'
import type { HitCurves } from '../inspection/hit-curves.ts'
import type { Links } from '../sites/links.ts'
import type { FillLeases } from './fill-leases.ts'

/**
 * A FETCH with a shorter timeout does not wait for another client's load. A wait can end up to 50 ms late, which the
 * client would mistake for a dead node.
 */
const FETCH_WAIT_MS_MIN = 100

export interface FetchesPorts {
  readonly engine: Engine
  readonly replicator: Replicator
  readonly dispatcher: Dispatcher
  readonly clock: Clock
  readonly counters: RegionCounters
  readonly limits: WriteLimits
  readonly fillLeases: FillLeases
  readonly clientCopies: ClientCopies
  readonly curves: HitCurves
  readonly links: Links
}

export class Fetches {
  readonly #ports: FetchesPorts
  readonly #replicas: Dispatcher['replicas']
  readonly #lookup: Dispatcher['lookup']
  readonly #scratch = new ByteWriter(4096)
  /** The entry whose value still has to be appended to the payload of the current FETCH. */
  #fetchedEntry: EntryIndex = NO_ENTRY

  constructor(ports: FetchesPorts) {
    this.#ports = ports
    this.#replicas = ports.dispatcher.replicas
    this.#lookup = ports.dispatcher.lookup
  }

  /**
   * FETCH: returns the entry, or grants this client the lease to load it, or waits for the client that has it.
   * @throws CacheError when it is refused
   */
  fetch(context: OperationContext, copies: ReadCopies | undefined): void {
    const { op, body, requestId, results: w, sink, timeoutMs } = context
    const { engine, clock, limits, replicator } = this.#ports
    checkKey(op, limits.keyBytesMax)
    const replica = this.#replicas.primaryOf(this.#replicas.partitionOf(op, body), op)
    const hash = engine.hashKey(op.regionId, body, op.keyStart, op.keyEnd)
    const nowMs = replica.clock.nowMs(clock.monotonicMs())
    const freshEntry = this.#lookup.findVisible(replica, op, body, hash, nowMs, false)
    if (engine.hasReserved) this.#requireNotReserved(replica, op, body, hash, nowMs)
    const result = this.#scratch
    result.clear()
    this.#fetchedEntry = NO_ENTRY
    const status = this.#runFetch(replica, hash, freshEntry, nowMs, context, result)
    const entry = this.#fetchedEntry
    const large = entry === NO_ENTRY ? undefined : engine.largeValue(entry)
    const isCoherent = this.#replicas.isCoherent(op)
    const resultSink = isCoherent ? this.#ports.clientCopies.delayRead(sink, replica.partition, hash) : sink
    const newOutcome = (): Outcome =>
      new Outcome(resultSink, requestId, op.opcode, clock.monotonicMs() + timeoutMs)
    if (status === Status.passed) return
    if (status === Status.again) {
      this.#awaitLoad(replica, hash, context, newOutcome())
      return
    }
    // An isolated primary may have been replaced, so a FETCH always needs at least the primary's lease.
    const assurance = this.#ports.dispatcher.mustConfirmStamp(op)
      ? 'round'
      : this.#ports.dispatcher.requiredAssurance(op)
    const isCoherenceMet =
      !isCoherent || this.#ports.dispatcher.canAnswerCoherently(replica, hash, freshEntry)
    const canAnswerNow =
      isCoherenceMet &&
      (assurance === undefined
        ? replicator.reads.hasLease(replica)
        : replicator.reads.isCurrent(replica, assurance))
    if (canAnswerNow) {
      if (status === Status.ok) copies?.register(replica, context, hash, freshEntry, nowMs)
      writeResult(w, requestId, status)
      w.raw(result.bytes, 0, result.length)
      if (large !== undefined) context.largeResults.send(requestId, large)
      else if (entry !== NO_ENTRY) engine.copyValue(entry, w)
      return
    }
    const outcome = newOutcome()
    outcome.markReadOnlyAt(replica.lastSequence)
    outcome.status = status
    if (large !== undefined) outcome.large = large.retain()
    else if (entry !== NO_ENTRY) engine.copyValue(entry, result)
    outcome.payload = result.toBytes()
    replicator.reads.admit(replica, outcome, assurance ?? 'lease')
  }

  /**
   * Handles a FETCH of a key that another client is loading. The caller is told to ask again when that load ends, or at
   * once if the request cannot wait at this node.
   */
  #awaitLoad(replica: Replica, hash: number, context: OperationContext, outcome: Outcome): void {
    const { op, requestId, results, timeoutMs, canWait } = context
    const { partition } = replica
    const { fillLeases, replicator } = this.#ports
    const isRefresh = op.mode === FetchMode.refresh
    const ticket = isRefresh ? 0 : fillLeases.ticketFor(partition, hash, op.ticket, outcome.deadlineMs)
    const loadsAlone =
      fillLeases.passed.hasFailedSince(partition, hash, ticket) && replicator.reads.hasLease(replica)
    const waits = canWait && timeoutMs >= FETCH_WAIT_MS_MIN && !isRefresh && !loadsAlone
    const payload = this.#scratch
    payload.clear()
    payload.varint(ticket)
    payload.uint8(loadsAlone ? AgainKind.alone : waits ? AgainKind.waited : AgainKind.atOnce)
    if (waits) {
      outcome.payload = payload.toBytes()
      fillLeases.await(partition, hash, outcome, ticket)
    } else {
      writeResult(results, requestId, Status.again)
      results.raw(payload.bytes, 0, payload.length)
    }
  }

  /**
   * Answers with a value that another client has loaded and passed on to waiting clients, if it is new enough (R159).
   */
  #answerWithLoadedValue({ partition }: Replica, hash: number, context: OperationContext): boolean {
    const { op, body, requestId, results: w, largeResults } = context
    const loadedValue = this.#ports.fillLeases.passed.find(partition, hash, op, body)
    if (loadedValue === undefined) return false
    const { codec, value, bytes } = loadedValue
    if (!(value instanceof Uint8Array) && largeResults.statusFor(bytes) !== Status.ok) return false
    writeResult(w, requestId, Status.passed)
    w.uint8(codec)
    w.varint(bytes)
    if (value instanceof Uint8Array) w.raw(value)
    else largeResults.send(requestId, value)
    return true
  }

  /** @throws CacheError PERMISSION_DENIED if the caller could not store what it loads */
  #requireNotReserved(replica: Replica, op: Operation, body: Uint8Array, hash: number, nowMs: number): void {
    const { engine } = this.#ports
    const entry = engine.find(replica.partition, op.regionId, hash, body, op.keyStart, op.keyEnd)
    if (isReservedForOthers(engine, entry, op.roles, nowMs))
      throw reservedEntryError('this key holds an entry that is')
  }

  /**
   * Writes the payload of a FETCH to `w`.
   * @returns its status: `again` if another client loads the entry, and `passed` if the whole result is written already
   */
  #runFetch(
    replica: Replica,
    hash: number,
    freshEntry: EntryIndex,
    nowMs: number,
    context: OperationContext,
    w: ByteWriter,
  ): number {
    const { op } = context
    const { engine, counters, curves } = this.#ports
    if (freshEntry === NO_ENTRY || op.mode === FetchMode.load)
      curves.read(replica, op.regionId, hash, freshEntry)
    if (freshEntry !== NO_ENTRY) {
      engine.touch(freshEntry)
      if (op.mode === FetchMode.load) {
        const status = this.#writeFetched(freshEntry, context, w)
        if (status !== Status.large) counters.recordHit(op.regionId)
        return status
      }
    }
    const status = this.#tryFillLease(replica, hash, freshEntry, nowMs, context, w)
    // After `again` the client repeats the FETCH, so the miss is counted only for the final answer.
    if (freshEntry === NO_ENTRY && status !== Status.again) counters.recordMiss(op.regionId)
    return status
  }

  /**
   * Continues `#runFetch` for an entry that is missing or due for a refresh: tries to grant the fill lease, which is
   * the right of one client to load the key.
   */
  #tryFillLease(
    replica: Replica,
    hash: number,
    freshEntry: EntryIndex,
    nowMs: number,
    context: OperationContext,
    w: ByteWriter,
  ): number {
    const { op, body, stream: holder } = context
    const { fillLeases, links } = this.#ports
    // A write-behind of this key has not reached the database, so a load could return an outdated row (R135).
    if (this.#lookup.pendingRecord(replica, op, body) !== NO_ENTRY) {
      return freshEntry === NO_ENTRY ? Status.absent : this.#writeFetched(freshEntry, context, w)
    }
    if (this.#answerWithLoadedValue(replica, hash, context)) return Status.passed
    const token = fillLeases.grant(
      replica.partition,
      replica.partitionEpoch,
      hash,
      op.regionId,
      holder,
      op.leaseMs,
      body.subarray(op.keyStart, op.keyEnd),
      links.get(op.regionId)?.tagsSeen,
    )
    const freshOrStaleEntry =
      freshEntry !== NO_ENTRY ? freshEntry : this.#lookup.findVisible(replica, op, body, hash, nowMs, true)
    const currentEntry = freshOrStaleEntry === NO_ENTRY ? undefined : freshOrStaleEntry
    if (token !== undefined) {
      w.varint(token)
      this.#writeCurrent(currentEntry, context, w)
      return Status.granted
    }
    if (currentEntry === undefined || !(op.flags & Flag.allowStale) || op.mode !== FetchMode.load)
      return Status.again
    this.#writeCurrent(currentEntry, context, w)
    return Status.stale
  }

  #writeFetched(entry: EntryIndex, context: OperationContext, w: ByteWriter): number {
    const { engine } = this.#ports
    const includesValue = this.#fitsInResult(entry, context)
    if (includesValue) {
      writeEntryHead(engine, entry, w, context.op.isStaleByTag)
      this.#fetchedEntry = entry
    }
    w.varint(engine.valueBytes(entry))
    return includesValue ? Status.ok : Status.large
  }

  /**
   * Writes the current entry, if any. Unlike `writeCurrentEntry`, it includes a value above the inline limit if that fits.
   */
  #writeCurrent(entry: EntryIndex | undefined, context: OperationContext, w: ByteWriter): void {
    if (entry !== undefined && this.#fitsInResult(entry, context)) {
      w.uint8(1)
      this.#writeFetched(entry, context, w)
    } else writeCurrentEntry(this.#ports.engine, entry, w)
  }

  #fitsInResult(entry: EntryIndex, { largeResults }: OperationContext): boolean {
    const bytes = this.#ports.engine.valueBytes(entry)
    return bytes <= INLINE_VALUE_BYTES_MAX || largeResults.statusFor(bytes) === Status.ok
  }

  /** LEASE: renews or releases the lease to load an entry. The result is `absent` if the client has lost the lease. */
  lease({ op, body, requestId, results }: OperationContext): void {
    const { engine, fillLeases } = this.#ports
    const { partition } = this.#replicas.primaryOf(this.#replicas.partitionOf(op, body), op)
    const hash = engine.hashKey(op.regionId, body, op.keyStart, op.keyEnd)
    if (op.leaseMs === 0 && op.flags & Flag.foundNothing) fillLeases.onLoadEnded(partition, hash, op, body)
    if (op.leaseMs === 0 && op.flags & Flag.loadFailed) fillLeases.onLoadFailed(partition, hash, op.token)
    const heldLease =
      op.leaseMs > 0
        ? fillLeases.renew(partition, hash, op.token)
        : fillLeases.release(partition, hash, op.token, tagViews(op, body))
    writeResult(results, requestId, heldLease ? Status.ok : Status.absent)
  }
}
