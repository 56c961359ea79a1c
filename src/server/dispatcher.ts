/**
 * Runs one client operation: finds the partition, checks this node's role in it, and reads from memory or passes the
 * write to the primary. Most reads are answered at once, and writes when they are durable. An `Outcome` holds a result
 * that has to wait.
 *
 * A strongly consistent read waits for an assurance that this node is still primary: its lease, or a confirmation round
 * with a quorum. In a coherent region, a read also waits until all near caches have dropped the key's previous value.
 *
 * A read can name tags, and then ignores an entry that was written before one of them was invalidated. The Lamport
 * timestamp of a tag's invalidation is called its invalidation stamp.
 */

import { type Engine, type EntryIndex, NO_ENTRY } from '../engine/engine.ts'
import type { ByteWriter } from '../kernel/bytes.ts'
import type { Clock } from '../kernel/clock.ts'
import { CacheError } from '../kernel/errors.ts'
import { type BrokenRules, isRuleEnabled } from '../kernel/rule-switch.ts'
import { writeCurrentEntry, writeEntryHead } from '../replication/primary/entry-result.ts'
import { InvalidationBarrier } from '../replication/primary/invalidation-barrier.ts'
import type { LeadershipProof } from '../replication/primary/linearizable-reads.ts'
import type { WriteDisposition, WriteRequest } from '../replication/primary/primary.ts'
import { checkKey, checkWrite, type WriteLimits } from '../replication/primary/write-limits.ts'
import type { Replicator } from '../replication/replicator.ts'
import type { SessionOutcomes } from '../replication/state/clients/operation-table.ts'
import { Outcome } from '../replication/state/clients/outcome.ts'
import { isReservedForOthers, reservedEntryError } from '../replication/state/regions/reserved-entries.ts'
import type { Replica } from '../replication/state/replicas/replica.ts'
import { isSupported } from '../topology/feature-levels/features.ts'
import { INLINE_VALUE_BYTES_MAX } from '../wire/frames.ts'
import { specOf } from '../wire/operation-specs.ts'
import {
  AgainKind,
  FetchMode,
  Flag,
  LOAD_ALONE_VERSION,
  NameKind,
  Opcode,
  type Operation,
  RECORD_VERSION,
  ReadCode,
  STORES_VERSION,
  tagViews,
} from '../wire/operations.ts'
import { Status, writeResult } from '../wire/results.ts'
import { EntryLookup } from './entry-lookup.ts'
import type { NearFeed } from './near-feed.ts'
import type { LargeResults, OperationContext } from './operation-context.ts'
import type { RegionCounters } from './region-counters.ts'
import { ReplicaAccess, unknownRegion } from './replica-access.ts'

/**
 * A FETCH with a shorter timeout does not wait for another client's load. A wait can end up to 50 ms late, which the
 * client would mistake for a dead node.
 */
const FETCH_WAIT_MS_MIN = 100

export interface DispatcherPorts {
  readonly engine: Engine
  readonly replicator: Replicator
  readonly clock: Clock
  readonly counters: RegionCounters
  readonly nodeId: string
  readonly limits: WriteLimits
  readonly brokenRules?: BrokenRules | undefined
  /** The answer to STATS, as JSON. */
  stats(regionId: number): string
}

export class Dispatcher {
  readonly #ports: DispatcherPorts
  readonly #replicas: ReplicaAccess
  readonly #lookup: EntryLookup
  readonly #scratch: ByteWriter
  /** This is false only in tests that break the rule. */
  readonly #confirmsInvalidationStamps: boolean
  /** The entry whose value still has to be appended to the payload of the current FETCH. */
  #fetchedEntry: EntryIndex = NO_ENTRY

  constructor(ports: DispatcherPorts, scratch: ByteWriter) {
    this.#ports = ports
    this.#replicas = new ReplicaAccess(ports.replicator, ports.nodeId)
    this.#lookup = new EntryLookup(ports)
    this.#scratch = scratch
    this.#confirmsInvalidationStamps = isRuleEnabled(ports.brokenRules, 'marked-read-confirmed')
  }

  /**
   * GET, GET_ENTRY, HAS, TTL: answers from memory.
   * @param nearFeed tracks the key, if the client wants the answer for its near cache
   * @throws CacheError when the read is refused
   */
  read(context: OperationContext, nearFeed: NearFeed | undefined): void {
    const { op, body, requestId } = context
    const { engine, clock, limits } = this.#ports
    checkKey(op, limits.keyBytesMax)
    const replica = this.#replicas.replicaForRead(op, body)
    const isCoherent = this.#replicas.isCoherent(op)
    if (!isCoherent && this.#lacksAssurance(op, replica)) {
      this.#readAndDeferAnswer(replica, context)
      return
    }
    const nowMs = replica.clock.nowMs(clock.monotonicMs())
    const hash = engine.hashKey(op.regionId, body, op.keyStart, op.keyEnd)
    const entry = this.#lookup.findVisible(replica, op, body, hash, nowMs)
    const mustWaitForCoherence =
      isCoherent && (!this.#canAnswerCoherently(replica, hash, entry) || this.#lacksAssurance(op, replica))
    if (mustWaitForCoherence || this.#mustConfirmStamp(op)) {
      this.#readAndDeferAnswer(replica, context)
      return
    }
    if (nearFeed !== undefined && !(op.flags & Flag.allowStale))
      this.#track(nearFeed, replica, op, hash, requestId, entry, nowMs)
    this.#writeReadResult(op, entry, nowMs, requestId, context.results, context.largeResults)
    // Unlike `bind`, an arrow function would make every read allocate the variables that it captures.
    if (context.isLast) context.afterResponse = this.#recordUse.bind(this, replica, op.regionId, hash, entry)
    else this.#recordUse(replica, op.regionId, hash, entry)
  }

  /** Reports a read to the estimate of hit ratios and to the eviction policy. */
  #recordUse(replica: Replica, regionId: number, hash: number, entry: EntryIndex): void {
    this.#ports.replicator.curves.read(replica, regionId, hash, entry)
    if (entry !== NO_ENTRY) this.#ports.engine.touch(entry)
  }

  /**
   * Runs a read with the prefix RECORD. Its answer is logged, so that a retry gets the answer of the first attempt
   * (R157).
   * @param session the session in the read's operation id, or undefined if the session table is full
   * @returns whether the answer is in the log, so that a write may follow
   */
  readAndRecord(context: OperationContext, session: SessionOutcomes | undefined): boolean {
    const { op, body } = context
    const { engine, limits, replicator } = this.#ports
    const { recorded } = replicator.primary
    checkKey(op, limits.keyBytesMax)
    const replica = this.#replicas.replicaForRead(op, body)
    const hash = engine.hashKey(op.regionId, body, op.keyStart, op.keyEnd)
    const outcome = this.#newReadOutcome(replica, hash, context)
    let isRecorded = session !== undefined && recorded.replayAnswer(replica, session, op.counter, outcome)
    // The recorded answer may depend on an invalidation stamp, so assume that it does if the read names tags.
    if (isRecorded) op.hasInvalidationStamp = op.tagCount > 0
    else {
      const entry = this.#readInto(outcome, replica, hash, context)
      if (entry === NO_ENTRY && this.#replicas.isCoherent(op))
        replicator.tracker.onEntryEnded(replica.partition, hash)
      isRecorded = session !== undefined && recorded.record(replica, session, op.counter, outcome)
    }
    this.#sendWhenCurrent(replica, op, outcome)
    return isRecorded
  }

  /**
   * Runs a read for a client in this process.
   * @returns false, and writes nothing, if the read is refused or has to wait. The client then sends it on its stream.
   */
  readAtOnce(op: Operation, body: Uint8Array, monotonicMs: number, w: ByteWriter): boolean {
    const { engine, limits } = this.#ports
    if (op.keyEnd - op.keyStart > limits.keyBytesMax) return false
    const replica = this.#replicas.tryReplicaForRead(op, body)
    if (replica === undefined || this.#lacksAssurance(op, replica)) return false
    const nowMs = replica.clock.nowMs(monotonicMs)
    const hash = engine.hashKey(op.regionId, body, op.keyStart, op.keyEnd)
    const entry = this.#lookup.findVisible(replica, op, body, hash, nowMs)
    if (
      (this.#replicas.isCoherent(op) && !this.#canAnswerCoherently(replica, hash, entry)) ||
      this.#mustConfirmStamp(op)
    )
      return false
    // A large value can only be sent on a stream.
    if (entry !== NO_ENTRY && engine.valueBytes(entry) > INLINE_VALUE_BYTES_MAX) return false
    this.#recordUse(replica, op.regionId, hash, entry)
    this.#writeReadResult(op, entry, nowMs, 0, w, undefined)
    return true
  }

  #writeReadResult(
    op: Operation,
    entry: EntryIndex,
    nowMs: number,
    requestId: number,
    w: ByteWriter,
    large: LargeResults | undefined,
  ): void {
    if (entry === NO_ENTRY) {
      this.#ports.counters.recordMiss(op.regionId)
      writeResult(w, requestId, Status.absent)
    } else this.#writeHit(op, entry, nowMs, requestId, w, large)
  }

  /**
   * FETCH: returns the entry, or grants this client the lease to load it, or waits for the client that has it.
   * @throws CacheError when it is refused
   */
  fetch(context: OperationContext, nearFeed: NearFeed | undefined): void {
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
    const needsBarrier = isCoherent && replicator.unacknowledged.waitsForAcknowledgements
    const resultSink = needsBarrier
      ? new InvalidationBarrier(sink, replicator.unacknowledged, replica.partition, hash)
      : sink
    const newOutcome = (): Outcome =>
      new Outcome(resultSink, requestId, op.opcode, clock.monotonicMs() + timeoutMs)
    if (status === Status.passed) return
    if (status === Status.again) {
      this.#awaitLoad(replica, hash, context, newOutcome())
      return
    }
    // An isolated primary may have been replaced, so a FETCH always needs at least the primary's lease.
    const assurance = this.#mustConfirmStamp(op) ? 'round' : this.#requiredAssurance(op)
    const isCoherenceMet = !isCoherent || this.#canAnswerCoherently(replica, hash, freshEntry)
    const canAnswerNow =
      isCoherenceMet &&
      (assurance === undefined
        ? replicator.reads.hasLease(replica)
        : replicator.reads.isCurrent(replica, assurance))
    if (canAnswerNow) {
      if (nearFeed !== undefined && status === Status.ok)
        this.#track(nearFeed, replica, op, hash, requestId, freshEntry, nowMs)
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
    const { fillLeases, reads } = this.#ports.replicator
    const isRefresh = op.mode === FetchMode.refresh
    const supportsTickets = op.clientVersion >= RECORD_VERSION
    const ticket =
      supportsTickets && !isRefresh ? fillLeases.ticketFor(partition, hash, op.ticket, outcome.deadlineMs) : 0
    const loadsAlone =
      op.clientVersion >= LOAD_ALONE_VERSION &&
      fillLeases.passed.hasFailedSince(partition, hash, ticket) &&
      reads.hasLease(replica)
    const waits = canWait && timeoutMs >= FETCH_WAIT_MS_MIN && !isRefresh && !loadsAlone
    const payload = this.#scratch
    payload.clear()
    if (supportsTickets) {
      payload.varint(ticket)
      payload.uint8(loadsAlone ? AgainKind.alone : waits ? AgainKind.waited : AgainKind.atOnce)
    }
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
    const loadedValue = this.#ports.replicator.fillLeases.passed.find(partition, hash, op, body)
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
    const { engine, counters, replicator } = this.#ports
    if (freshEntry === NO_ENTRY || op.mode === FetchMode.load)
      replicator.curves.read(replica, op.regionId, hash, freshEntry)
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
    const { replicator } = this.#ports
    // A write-behind of this key has not reached the database, so a load could return an outdated row (R135).
    if (this.#lookup.pendingRecord(replica, op, body) !== NO_ENTRY) {
      if (freshEntry !== NO_ENTRY) return this.#writeFetched(freshEntry, context, w)
      if (op.clientVersion >= STORES_VERSION) return Status.absent
      throw new CacheError('UNSUPPORTED', 'the key was deleted by a write-behind: upgrade this client')
    }
    if (this.#answerWithLoadedValue(replica, hash, context)) return Status.passed
    const token = replicator.fillLeases.grant(
      replica.partition,
      replica.partitionEpoch,
      hash,
      op.regionId,
      holder,
      op.leaseMs,
      body.subarray(op.keyStart, op.keyEnd),
      replicator.sites.get(op.regionId)?.tagsSeen,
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
      writeEntryHead(engine, entry, w, context.op.clientVersion)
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
    } else writeCurrentEntry(this.#ports.engine, entry, w, context.op.clientVersion)
  }

  #fitsInResult(entry: EntryIndex, { largeResults }: OperationContext): boolean {
    const bytes = this.#ports.engine.valueBytes(entry)
    return bytes <= INLINE_VALUE_BYTES_MAX || largeResults.statusFor(bytes) === Status.ok
  }

  /** LEASE: renews or releases the lease to load an entry. The result is `absent` if the client has lost the lease. */
  lease({ op, body, requestId, results }: OperationContext): void {
    const { engine, replicator } = this.#ports
    const { partition } = this.#replicas.primaryOf(this.#replicas.partitionOf(op, body), op)
    const hash = engine.hashKey(op.regionId, body, op.keyStart, op.keyEnd)
    const { fillLeases } = replicator
    if (op.leaseMs === 0 && op.flags & Flag.foundNothing) fillLeases.onLoadEnded(partition, hash, op, body)
    if (op.leaseMs === 0 && op.flags & Flag.loadFailed) fillLeases.onLoadFailed(partition, hash, op.token)
    const heldLease =
      op.leaseMs > 0
        ? fillLeases.renew(partition, hash, op.token)
        : fillLeases.release(partition, hash, op.token, tagViews(op, body))
    writeResult(results, requestId, heldLease ? Status.ok : Status.absent)
  }

  /**
   * Tracks the key for the client's near cache. This happens in the event-loop turn of the read, so that no change is
   * missed (R70). Only the primary tracks keys, because only it learns of each change. Reads that name tags are not
   * tracked, because their result also depends on those tags.
   */
  #track(
    nearFeed: NearFeed,
    replica: Replica,
    op: Operation,
    hash: number,
    requestId: number,
    entry: EntryIndex,
    nowMs: number,
  ): void {
    const { engine, replicator } = this.#ports
    if (replica.role !== 'primary' || op.tagCount > 0) return
    const region = replicator.region(op.regionId)
    const isCoherent = region?.coherent === true
    // In a region with majority or linearizable reads, `get` promises more than a near cache can guarantee.
    if (
      op.opcode === Opcode.fetch &&
      !isCoherent &&
      (region?.read === 'majority' || region?.read === 'linearizable')
    )
      return
    // The partition is being handed over, and the next primary must not have to wait for new near cache leases.
    if (isCoherent && replica.frozen) return
    if (this.#replicas.readKind(op) !== 'primary') return
    let freshMs = 0
    if (entry !== NO_ENTRY) {
      // Large values are not tracked. Neither are pending records of write-behinds, which lie in another region: they
      // have no expiry, and clients are not notified when they are removed.
      if (engine.valueBytes(entry) > INLINE_VALUE_BYTES_MAX || engine.regionId(entry) !== op.regionId) return
      const expiresAtMs = engine.expiresAtMs(entry)
      // A `freshMs` of 0 means no expiry, so an entry with less than a millisecond left is not tracked.
      if (expiresAtMs !== 0) freshMs = Math.floor(expiresAtMs - engine.graceMs(entry) - nowMs)
      if (expiresAtMs !== 0 && freshMs < 1) return
    }
    nearFeed.track(replica, hash, requestId, entry, freshMs, isCoherent ? op.regionId : undefined)
  }

  /**
   * Whether a strongly consistent answer depends on an invalidation stamp. A confirmation round must then bring the
   * stamp to a quorum first, so that a failover cannot undo the answer (R127). Call this after `findVisible`.
   */
  #mustConfirmStamp(op: Operation): boolean {
    return (
      op.hasInvalidationStamp &&
      this.#confirmsInvalidationStamps &&
      (this.#requiredAssurance(op) !== undefined || this.#replicas.isCoherent(op))
    )
  }

  /** Writes the result of a read that has found its entry, and counts the hit. */
  #writeHit(
    op: Operation,
    entry: EntryIndex,
    nowMs: number,
    requestId: number,
    w: ByteWriter,
    large: LargeResults | undefined,
  ): void {
    const { engine, counters } = this.#ports
    switch (op.opcode) {
      case Opcode.has:
        writeResult(w, requestId, Status.ok)
        break
      case Opcode.ttl: {
        const expiresAtMs = engine.expiresAtMs(entry)
        const leftMs = expiresAtMs - engine.graceMs(entry) - nowMs
        writeResult(w, requestId, Status.ok)
        w.float64(expiresAtMs === 0 ? -1 : Math.max(0, leftMs))
        break
      }
      default:
        // If the value is too large, the client asks again on its bulk stream, and that read counts as the hit.
        if (this.#writeValue(op, entry, requestId, w, large) === Status.large) return
    }
    counters.recordHit(op.regionId)
  }

  /**
   * Whether an answer about a key of a coherent region may be sent at once: this node has its lease, a quorum holds the
   * state, and every tracking client has acknowledged the last change (R77).
   */
  #canAnswerCoherently(replica: Replica, hash: number, entry: EntryIndex): boolean {
    const { engine, replicator } = this.#ports
    const { partition, commitSequence } = replica
    // The entry may have expired or been invalidated since a near cache got it, which also counts as a change.
    if (entry === NO_ENTRY) replicator.tracker.onEntryEnded(partition, hash)
    const sequence = entry === NO_ENTRY ? replica.lastSequence : engine.versionSequence(entry)
    return (
      sequence <= commitSequence &&
      (!replicator.unacknowledged.waitsForAcknowledgements ||
        replicator.unacknowledged.isAcknowledged(partition, hash)) &&
      replicator.reads.hasLease(replica)
    )
  }

  /** Whether the answer needs a proof of being current that is not available yet. */
  #lacksAssurance(op: Operation, replica: Replica): boolean {
    if (op.readKind < ReadCode.majority && op.readKind !== ReadCode.region) return false
    const assurance = this.#requiredAssurance(op)
    return assurance !== undefined && !this.#ports.replicator.reads.isCurrent(replica, assurance)
  }

  /** The required proof that the answer is current, if any. */
  #requiredAssurance(op: Operation): LeadershipProof | undefined {
    const kind = this.#replicas.readKind(op)
    return kind === 'linearizable' ? 'round' : kind === 'majority' ? 'lease' : undefined
  }

  /** Reads the value now, and sends it once it is proven current. */
  #readAndDeferAnswer(replica: Replica, context: OperationContext): void {
    const { op, body } = context
    const hash = this.#ports.engine.hashKey(op.regionId, body, op.keyStart, op.keyEnd)
    const outcome = this.#newReadOutcome(replica, hash, context)
    this.#readInto(outcome, replica, hash, context)
    this.#sendWhenCurrent(replica, op, outcome)
  }

  /** The outcome of a read whose answer may have to wait. @throws CacheError unless this node is the primary */
  #newReadOutcome(
    replica: Replica,
    hash: number,
    { op, requestId, sink, timeoutMs }: OperationContext,
  ): Outcome {
    // With `allowStale`, other replicas get here too. A replica that is taking over must not go on, because it would
    // later confirm a value that it read before its log was complete.
    this.#replicas.requirePrimary(replica)
    const { clock, replicator } = this.#ports
    const needsBarrier = this.#replicas.isCoherent(op) && replicator.unacknowledged.waitsForAcknowledgements
    const resultSink = needsBarrier
      ? new InvalidationBarrier(sink, replicator.unacknowledged, replica.partition, hash)
      : sink
    const outcome = new Outcome(resultSink, requestId, op.opcode, clock.monotonicMs() + timeoutMs)
    outcome.markReadOnlyAt(replica.lastSequence)
    return outcome
  }

  /** Puts the answer of a read into its outcome. @returns the entry that it found */
  #readInto(outcome: Outcome, replica: Replica, hash: number, context: OperationContext): EntryIndex {
    const { op, body, requestId, largeResults } = context
    const { clock, counters } = this.#ports
    const nowMs = replica.clock.nowMs(clock.monotonicMs())
    const entry = this.#lookup.findVisible(replica, op, body, hash, nowMs)
    this.#recordUse(replica, op.regionId, hash, entry)
    if (entry === NO_ENTRY) {
      counters.recordMiss(op.regionId)
      outcome.status = Status.absent
      return entry
    }
    const w = this.#scratch
    w.clear()
    this.#writeHit(op, entry, nowMs, requestId, w, {
      statusFor: (bytes) => largeResults.statusFor(bytes),
      send: (_, value) => {
        outcome.large = value.retain()
      },
    })
    // A result begins with 4 bytes of request id and 1 byte of status.
    outcome.status = w.bytes[4] as number
    outcome.payload = w.bytes.slice(5, w.length)
    return entry
  }

  #sendWhenCurrent(replica: Replica, op: Operation, outcome: Outcome): void {
    const readAssurance = this.#mustConfirmStamp(op) ? 'round' : this.#requiredAssurance(op)
    const assurance = readAssurance ?? (this.#replicas.isCoherent(op) ? 'lease' : undefined)
    if (assurance === undefined) outcome.complete()
    else this.#ports.replicator.reads.admit(replica, outcome, assurance)
  }

  /** The replica that a write goes to. @throws CacheError when this node is not its primary */
  primaryForWrite(op: Operation, body: Uint8Array): Replica {
    const { replicator, limits } = this.#ports
    if (op.opcode === Opcode.clear || op.opcode === Opcode.invalidate) {
      this.#replicas.checkPartition(op)
      const { topology } = replicator
      if (
        op.opcode === Opcode.invalidate &&
        topology !== undefined &&
        !isSupported(topology, 'tagInvalidations')
      ) {
        throw new CacheError(
          'UNSUPPORTED',
          'tags can be invalidated once every node runs a release that supports it: finish the upgrade',
        )
      }
      return this.#replicas.primaryOf(op.partition, op)
    }
    checkWrite(op, limits)
    return this.#replicas.primaryOf(this.#replicas.partitionOf(op, body), op)
  }

  /**
   * The replica that a channel belongs to, or that SUBSCRIBE names.
   * @throws CacheError when this node is not its primary
   */
  channelPrimary(op: Operation, body: Uint8Array): Replica {
    checkKey(op, this.#ports.limits.keyBytesMax)
    const isPattern = op.opcode === Opcode.subscribe && op.mode === NameKind.pattern
    if (isPattern) this.#replicas.checkPartition(op)
    return this.#replicas.primaryOf(isPattern ? op.partition : this.#replicas.partitionOf(op, body), op)
  }

  /**
   * Returns the replica of the partition whose number the operation gives.
   * @throws CacheError when this node is not its primary
   */
  namedPrimary(op: Operation): Replica {
    return this.#replicas.namedPrimary(op)
  }

  /**
   * Passes a write to the primary, and counts it once, however often it is retried.
   * @throws CacheError when the write is refused
   */
  write(replica: Replica, request: WriteRequest): WriteDisposition {
    const { counters, replicator } = this.#ports
    const { regionId, opcode } = request.op
    const { answeredFromTable } = replicator.primary
    const { lastSequence } = replica
    const effect = replicator.primary.write(replica, request)
    if (effect === 'notExecuted' || replicator.primary.answeredFromTable > answeredFromTable) return effect
    // Some writes ask for a grant to update the backing database. If nothing was logged, the grant was not given. The
    // client usually asks again, so this attempt is not counted.
    if (replica.lastSequence > lastSequence || specOf(opcode).result !== 'grant')
      counters.recordWrite(regionId, opcode)
    return effect
  }

  stats({ op, requestId, results: w }: OperationContext): void {
    if (this.#ports.replicator.region(op.regionId) === undefined) throw unknownRegion(op.regionId)
    writeResult(w, requestId, Status.ok)
    w.text(this.#ports.stats(op.regionId))
  }

  /** Writes the result of a GET or GET_ENTRY that found its entry. @returns the status of the result */
  #writeValue(
    op: Operation,
    entry: EntryIndex,
    requestId: number,
    w: ByteWriter,
    large: LargeResults | undefined,
  ): number {
    const { engine } = this.#ports
    const bytes = engine.valueBytes(entry)
    const value = bytes > INLINE_VALUE_BYTES_MAX ? engine.largeValue(entry) : undefined
    const status = value === undefined ? Status.ok : (large?.statusFor(bytes) ?? Status.large)
    writeResult(w, requestId, status)
    if (status === Status.large) {
      w.varint(bytes)
      return status
    }
    if (op.opcode === Opcode.getEntry) writeEntryHead(engine, entry, w, op.clientVersion, op.isStaleByTag)
    else w.uint8(engine.codec(entry))
    w.varint(bytes)
    if (value === undefined) engine.copyValue(entry, w)
    else large?.send(requestId, value)
    return status
  }
}
