/**
 * Runs one client operation: finds the partition, checks this node's role in it, and reads from memory or passes the
 * write to the primary. Most reads are answered at once, and writes when they are durable. An `Outcome` holds a result
 * that has to wait.
 *
 * A default or strongly consistent read waits for an assurance that this node is still primary: its lease, or a
 * confirmation round. In a coherent region, a read also waits until all clients have dropped the key's previous value.
 *
 * A read can name tags, and then ignores an entry that was written before one of them was invalidated. The Lamport
 * timestamp of a tag's invalidation is called its invalidation stamp.
 */

import { type Engine, type EntryIndex, NO_ENTRY } from '../engine/engine.ts'
import type { ByteWriter } from '../kernel/bytes.ts'
import type { Clock } from '../kernel/clock.ts'
import { CacheError } from '../kernel/errors.ts'
import { type BrokenRules, isRuleEnabled } from '../kernel/rule-switch.ts'
import { writeEntryHead } from '../replication/primary/entry-result.ts'
import type { LeadershipProof } from '../replication/primary/linearizable-reads.ts'
import type { WriteDisposition, WriteRequest } from '../replication/primary/primary.ts'
import { checkKey, checkWrite, type WriteLimits } from '../replication/primary/write-limits.ts'
import type { Replicator } from '../replication/replicator.ts'
import type { SessionOutcomes } from '../replication/state/clients/operation-table.ts'
import { Outcome } from '../replication/state/clients/outcome.ts'
import type { Replica } from '../replication/state/replicas/replica.ts'
import { INLINE_VALUE_BYTES_MAX } from '../wire/frames.ts'
import { specOf } from '../wire/operation-specs.ts'
import { Flag, Opcode, type Operation } from '../wire/operations.ts'
import { Status, writeResult } from '../wire/results.ts'
import { EntryLookup } from './entry-lookup.ts'
import type { PlanePorts, ReadCopies } from './feature-ports.ts'
import type { LargeResults, OperationContext } from './operation-context.ts'
import type { RegionCounters } from './region-counters.ts'
import { ReplicaAccess, unknownRegion } from './replica-access.ts'

export interface DispatcherPorts {
  readonly engine: Engine
  readonly replicator: Replicator
  readonly features: PlanePorts
  readonly clock: Clock
  readonly counters: RegionCounters
  readonly nodeId: string
  readonly limits: WriteLimits
  readonly brokenRules?: BrokenRules | undefined
  /** The answer to STATS, as JSON. */
  stats(regionId: number): string
}

export class Dispatcher {
  readonly replicas: ReplicaAccess
  readonly lookup: EntryLookup
  readonly #ports: DispatcherPorts
  readonly #scratch: ByteWriter
  /** This is false only in tests that break the rule. */
  readonly #confirmsInvalidationStamps: boolean

  constructor(ports: DispatcherPorts, scratch: ByteWriter) {
    this.#ports = ports
    this.replicas = new ReplicaAccess(ports.replicator, ports.nodeId)
    this.lookup = new EntryLookup(ports)
    this.#scratch = scratch
    this.#confirmsInvalidationStamps = isRuleEnabled(ports.brokenRules, 'marked-read-confirmed')
  }

  /**
   * GET, GET_ENTRY, HAS, TTL: answers from memory.
   * @param copies is given if the client wants to keep the answer
   * @throws CacheError when the read is refused
   */
  read(context: OperationContext, copies: ReadCopies | undefined): void {
    const { op, body, requestId } = context
    const { engine, limits } = this.#ports
    checkKey(op, limits.keyBytesMax)
    const replica = this.replicas.replicaForRead(op, body)
    const isCoherent = this.replicas.isCoherent(op)
    if (!isCoherent && this.#lacksAssurance(op, replica, context.nowMs)) {
      this.#readAndDeferAnswer(replica, context)
      return
    }
    const nowMs = replica.clock.nowMs(context.nowMs)
    const hash = engine.hashKey(op.regionId, body, op.keyStart, op.keyEnd)
    const entry = this.lookup.findVisible(replica, op, body, hash, nowMs)
    const mustWaitForCoherence =
      isCoherent &&
      (!this.canAnswerCoherently(replica, hash, entry) || this.#lacksAssurance(op, replica, context.nowMs))
    if (mustWaitForCoherence || this.mustConfirmStamp(op)) {
      this.#readAndDeferAnswer(replica, context)
      return
    }
    if (copies !== undefined && !(op.flags & Flag.allowStale))
      copies.register(replica, context, hash, entry, nowMs)
    this.#writeReadResult(op, entry, nowMs, requestId, context.results, context.largeResults)
    // Unlike `bind`, an arrow function would make every read allocate the variables that it captures.
    if (context.isLast) context.afterResponse = this.#recordUse.bind(this, replica, op.regionId, hash, entry)
    else this.#recordUse(replica, op.regionId, hash, entry)
  }

  /** Reports a read to the features and to the eviction policy. */
  #recordUse(replica: Replica, regionId: number, hash: number, entry: EntryIndex): void {
    this.#ports.features.entries.entryRead(replica, regionId, hash, entry)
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
    const replica = this.replicas.replicaForRead(op, body)
    const hash = engine.hashKey(op.regionId, body, op.keyStart, op.keyEnd)
    const outcome = this.#newReadOutcome(replica, hash, context)
    let isRecorded = session !== undefined && recorded.replayAnswer(replica, session, op.counter, outcome)
    // The recorded answer may depend on an invalidation stamp, so assume that it does if the read names tags.
    if (isRecorded) op.hasInvalidationStamp = op.tagCount > 0
    else {
      const entry = this.#readInto(outcome, replica, hash, context)
      if (entry === NO_ENTRY && this.replicas.isCoherent(op))
        this.#ports.features.clientCopies.foundAbsent(replica.partition, hash)
      isRecorded = session !== undefined && recorded.record(replica, session, op.counter, outcome)
    }
    this.#sendWhenCurrent(replica, context, outcome)
    return isRecorded
  }

  /**
   * Runs a read for a client in this process.
   * @returns false, and writes nothing, if the read is refused or has to wait. The client then sends it on its stream.
   */
  readAtOnce(op: Operation, body: Uint8Array, monotonicMs: number, w: ByteWriter): boolean {
    const { engine, limits } = this.#ports
    if (op.keyEnd - op.keyStart > limits.keyBytesMax) return false
    const replica = this.replicas.tryReplicaForRead(op, body)
    if (replica === undefined || this.#lacksAssurance(op, replica, monotonicMs)) return false
    const nowMs = replica.clock.nowMs(monotonicMs)
    const hash = engine.hashKey(op.regionId, body, op.keyStart, op.keyEnd)
    const entry = this.lookup.findVisible(replica, op, body, hash, nowMs)
    if (
      (this.replicas.isCoherent(op) && !this.canAnswerCoherently(replica, hash, entry)) ||
      this.mustConfirmStamp(op)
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
   * Whether a strongly consistent answer depends on an invalidation stamp. A confirmation round must then bring the
   * stamp to a quorum first, so that a failover cannot undo the answer (R127). Call this after `findVisible`.
   */
  mustConfirmStamp(op: Operation): boolean {
    return (
      op.hasInvalidationStamp &&
      this.#confirmsInvalidationStamps &&
      (this.requiredAssurance(op) !== undefined || this.replicas.isCoherent(op))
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
      case Opcode.get:
      case Opcode.getEntry:
        // If the value is too large, the client asks again on its bulk stream, and that read counts as the hit.
        if (this.#writeValue(op, entry, requestId, w, large) === Status.large) return
        break
      default:
        throw new CacheError('UNSUPPORTED', `operation 0x${op.opcode.toString(16)} is not a read`)
    }
    counters.recordHit(op.regionId)
  }

  /**
   * Whether an answer about a key of a coherent region may be sent at once: this node has its lease, a quorum holds the
   * state, and no client holds a copy of an earlier one (R77).
   */
  canAnswerCoherently(replica: Replica, hash: number, entry: EntryIndex): boolean {
    const { engine, replicator, features } = this.#ports
    const { partition, commitSequence } = replica
    if (entry === NO_ENTRY) features.clientCopies.foundAbsent(partition, hash)
    const sequence = entry === NO_ENTRY ? replica.lastSequence : engine.versionSequence(entry)
    return (
      sequence <= commitSequence &&
      features.clientCopies.mayReveal(partition, hash) &&
      replicator.reads.hasLease(replica)
    )
  }

  /** Whether the answer needs a proof of being current that is not available yet. */
  #lacksAssurance(op: Operation, replica: Replica, nowMs: number): boolean {
    const { reads, defaultReads } = this.#ports.replicator
    if (this.replicas.isDefaultRead(op)) return !defaultReads.mayAnswer(replica, nowMs)
    const assurance = this.requiredAssurance(op)
    return assurance !== undefined && !reads.isCurrent(replica, assurance)
  }

  /** The proof that a majority or linearizable read requires. It is undefined for other kinds of read. */
  requiredAssurance(op: Operation): LeadershipProof | undefined {
    const kind = this.replicas.readKind(op)
    return kind === 'linearizable' ? 'round' : kind === 'majority' ? 'lease' : undefined
  }

  /** Reads the value now, and sends it once it is proven current. */
  #readAndDeferAnswer(replica: Replica, context: OperationContext): void {
    const { op, body } = context
    const hash = this.#ports.engine.hashKey(op.regionId, body, op.keyStart, op.keyEnd)
    const outcome = this.#newReadOutcome(replica, hash, context)
    this.#readInto(outcome, replica, hash, context)
    this.#sendWhenCurrent(replica, context, outcome)
  }

  /** The outcome of a read whose answer may have to wait. @throws CacheError unless this node is the primary */
  #newReadOutcome(
    replica: Replica,
    hash: number,
    { op, requestId, sink, timeoutMs }: OperationContext,
  ): Outcome {
    // With `allowStale`, other replicas get here too. A replica that is taking over must not go on, because it would
    // later confirm a value that it read before its log was complete.
    this.replicas.requirePrimary(replica)
    const { clock, features } = this.#ports
    const resultSink = this.replicas.isCoherent(op)
      ? features.clientCopies.delayRead(sink, replica.partition, hash)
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
    const entry = this.lookup.findVisible(replica, op, body, hash, nowMs)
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

  #sendWhenCurrent(replica: Replica, { op, nowMs }: OperationContext, outcome: Outcome): void {
    const { reads, defaultReads } = this.#ports.replicator
    const readAssurance = this.mustConfirmStamp(op) ? 'round' : this.requiredAssurance(op)
    const assurance = readAssurance ?? (this.replicas.isCoherent(op) ? 'lease' : undefined)
    if (assurance !== undefined) reads.admit(replica, outcome, assurance)
    else if (this.replicas.isDefaultRead(op)) defaultReads.admit(replica, outcome, nowMs)
    else outcome.complete()
  }

  /** The replica that a write goes to. @throws CacheError when this node is not its primary */
  primaryForWrite(op: Operation, body: Uint8Array): Replica {
    const { limits } = this.#ports
    if (op.opcode === Opcode.clear || op.opcode === Opcode.invalidate) {
      this.replicas.checkPartition(op)
      return this.replicas.primaryOf(op.partition, op)
    }
    checkWrite(op, limits)
    return this.replicas.primaryOf(this.replicas.partitionOf(op, body), op)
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
    if (op.opcode === Opcode.getEntry) writeEntryHead(engine, entry, w, op.isStaleByTag)
    else w.uint8(engine.codec(entry))
    w.varint(bytes)
    if (value === undefined) engine.copyValue(entry, w)
    else large?.send(requestId, value)
    return status
  }
}
