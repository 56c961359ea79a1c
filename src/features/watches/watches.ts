/**
 * Serves WATCH requests by long polling. A client sends its position in the log of each partition, and gets the later
 * changes of the watched keys, in one section per partition. The changes are read from the backlog, which holds the
 * node's newest log records. So nothing is queued for a client, however slow it is.
 *
 * Without news, or while the client has not taken earlier answers (unread-answers.ts), the answer waits, at most for the
 * time that the client gave. One timer polls for all waiting requests, so watches add no work to writes.
 */

import type { Engine } from '../../engine/engine.ts'
import { admits } from '../../engine/entry-tags.ts'
import { ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import type { Clock } from '../../kernel/clock.ts'
import { CacheError } from '../../kernel/errors.ts'
import { Glob } from '../../kernel/glob/glob.ts'
import type { ConnectionBudget, ConnectionShare } from '../../kernel/memory/connection-budget.ts'
import { SeededRandom } from '../../kernel/random.ts'
import { onDemand, type Scheduler, type SleepingTimer } from '../../kernel/scheduler.ts'
import { Effect, EffectKind, isRewrite, readEffect } from '../../replication/log/effects.ts'
import type { Replicator } from '../../replication/replicator.ts'
import { Outcome } from '../../replication/state/clients/outcome.ts'
import { NO_RECORD } from '../../replication/state/replicas/backlog.ts'
import type { Replica } from '../../replication/state/replicas/replica.ts'
import { May } from '../../security/access.ts'
import type { CallerAccess } from '../../server/caller-access.ts'
import type { OperationContext } from '../../server/operation-context.ts'
import { isAbsence } from '../../wire/absences.ts'
import { NameKind, type Operation } from '../../wire/operations.ts'
import { Status } from '../../wire/results.ts'
import { CHANGE_OVERHEAD_BYTES, ChangeKind, SectionState } from '../../wire/watching.ts'
import type { UnacknowledgedChanges } from '../near-caches/unacknowledged-changes.ts'
import { type Cursor, Cursors, NO_SEQUENCE } from './cursors.ts'
import { LogReader } from './log-reader.ts'
import { readingOrder } from './reading-order.ts'
import { UnreadAnswers } from './unread-answers.ts'

const POLL_MS = 5
/** Longest time that an answer waits for news. */
const WAIT_MS_MAX = 1000
/** The most requests that may wait at this node. */
const WAITING_MAX = 10_000
/**
 * An answer ends after the record with which it exceeds the target. If one record takes it beyond VALUES_BYTES_MAX, the
 * further values are left out.
 */
const ANSWER_BYTES_TARGET = 128 * 1024
const VALUES_BYTES_MAX = 256 * 1024
/** If a client's `bytesMax` is at least this, its answers hold about as many small changes as those without a limit. */
const AMPLE_BYTES_MIN = 2 * 1024 * 1024
/**
 * The most log records that all watches together read in one polling period, so that other requests are not held up.
 */
const RECORDS_MAX = 5000

export interface WatchesPorts {
  readonly unacknowledged: UnacknowledgedChanges
  readonly connections: Pick<ConnectionBudget, 'portionBytes'>
  readonly engine: Engine
  readonly replicator: Replicator
  readonly clock: Clock
  readonly scheduler: Scheduler
  /** The replica that the operation names. @throws CacheError when this node does not serve it */
  primaryOf(op: Operation): Replica
}

/** What the client that watches may see at the moment. */
export type WatchAccess = Pick<CallerAccess, 'keys' | 'roles'>

interface Request {
  readonly regionId: number
  /** The compiled pattern, or undefined if the name is a single key. */
  readonly pattern: Glob | undefined
  readonly name: Uint8Array
  readonly access: WatchAccess | undefined
  /** The client's log position in each partition. */
  readonly cursors: Cursors
  /** The client's limit for the memory that the decoded answer takes. */
  readonly bytesMax: number
  readonly answer: Outcome
  readonly unread: UnreadAnswers
}

/** A change inside a record. */
interface RecordChange {
  readonly kind: number
  readonly keyStart: number
  readonly keyEnd: number
  /** The codec of the value, or −1 for a large value, which the record does not contain. */
  readonly codec: number
  readonly valueStart: number
  readonly valueEnd: number
}

export class Watches {
  readonly #ports: WatchesPorts
  readonly #reader: LogReader
  readonly #pollTimer: SleepingTimer
  #waitingRequests: Request[] = []
  readonly #unreadAnswers = new WeakMap<ConnectionShare, UnreadAnswers>()
  readonly #effect = new Effect()
  readonly #recordBuffer = new ByteWriter(4096)
  readonly #sections = new ByteWriter(4096)
  readonly #answerBuffer = new ByteWriter(4096)
  #answerBytesTarget = 0
  #sectionCount = 0
  #changeCount = 0
  readonly #random = new SeededRandom(0)
  #recordsLeft = 0
  #refilledMs = Number.NEGATIVE_INFINITY
  /** The end of the backlog, and the topology, at the last poll. */
  #polledBacklogEnd = 0
  #polledTopology: unknown
  /** Partitions with records that could not be passed on yet. */
  #unfinishedPartitions = new Set<number>()

  constructor(ports: WatchesPorts) {
    this.#ports = ports
    this.#reader = new LogReader(ports.replicator.log)
    this.#pollTimer = onDemand(ports.scheduler, POLL_MS, () => this.#poll())
  }

  /**
   * WATCH: answers with the changes after the given positions, at once or when there are some.
   * @throws CacheError when this node does not serve the partition that the operation names
   */
  watch({ op, body, requestId, sink, canWait, access }: OperationContext, share: ConnectionShare): void {
    const { replicator, clock } = this.#ports
    this.#ports.primaryOf(op)
    if (this.#waitingRequests.length >= WAITING_MAX) {
      throw new CacheError('OVERLOADED', `${WAITING_MAX} clients watch entries of this node: try again later`)
    }
    const waitMs = canWait ? Math.min(op.leaseMs, WAIT_MS_MAX) : 0
    const answer = new Outcome(sink, requestId, op.opcode, clock.monotonicMs() + waitMs)
    answer.applied = false
    const name = body.slice(op.keyStart, op.keyEnd)
    share.noteWatch()
    const unread = this.#unreadAnswers.get(share) ?? new UnreadAnswers(share)
    this.#unreadAnswers.set(share, unread)
    unread.noteRequest()
    const request: Request = {
      regionId: op.regionId,
      pattern: op.mode === NameKind.pattern ? new Glob(name) : undefined,
      name,
      access,
      cursors: new Cursors(op, body),
      bytesMax: op.bytesMax,
      answer,
      unread,
    }
    if (this.#waitingRequests.length === 0) this.#polledBacklogEnd = replicator.backlog.end
    this.#refillBudget()
    this.#sizeAnswers(1)
    if (this.#read(request, undefined) || waitMs === 0) {
      this.#sendAnswer(request)
      return
    }
    answer.wait()
    this.#waitingRequests.push(request)
    this.#pollTimer.wake()
  }

  /** Makes the next poll answer all waiting requests. */
  endWaits(): void {
    for (const { answer } of this.#waitingRequests) answer.deadlineMs = Number.NEGATIVE_INFINITY
  }

  close(): void {
    this.#pollTimer.cancel()
  }

  /** Renews the budget of records once per polling period, however many requests arrive. */
  #refillBudget(): void {
    const nowMs = this.#ports.clock.monotonicMs()
    if (nowMs - this.#refilledMs < POLL_MS) return
    this.#refilledMs = nowMs
    this.#recordsLeft = RECORDS_MAX
  }

  #sizeAnswers(count: number): void {
    this.#answerBytesTarget = Math.min(ANSWER_BYTES_TARGET, this.#ports.connections.portionBytes(count))
  }

  /** Answers the waiting requests that have news or are due. @returns whether any request still waits */
  #poll(): boolean {
    const nowMs = this.#ports.clock.monotonicMs()
    this.#refillBudget()
    const changed = this.#takeChangedPartitions()
    const waiting = this.#waitingRequests
    this.#waitingRequests = []
    this.#sizeAnswers(waiting.length)
    for (const { unread } of waiting) unread.forgetSent()
    const skippedRequests: Request[] = []
    for (const request of waiting) {
      const { settled, deadlineMs } = request.answer
      if (settled) continue
      const hasBudget = this.#recordsLeft > 0
      if (this.#read(request, changed) || deadlineMs <= nowMs) {
        request.unread.bytes += this.#sections.length
        this.#sendAnswer(request)
      } else if (hasBudget) this.#waitingRequests.push(request)
      else skippedRequests.push(request)
    }
    // Requests for which no budget was left come first in the next poll.
    if (skippedRequests.length > 0) this.#waitingRequests = [...skippedRequests, ...this.#waitingRequests]
    return this.#waitingRequests.length > 0
  }

  /** The partitions with new records since the last poll, or undefined if any partition may have changed. */
  #takeChangedPartitions(): ReadonlySet<number> | undefined {
    const { backlog, topology } = this.#ports.replicator
    const changed = this.#unfinishedPartitions
    this.#unfinishedPartitions = new Set()
    const canListChanges = this.#polledTopology === topology && this.#polledBacklogEnd >= backlog.first
    if (canListChanges)
      for (let record = this.#polledBacklogEnd; record < backlog.end; record++)
        changed.add(backlog.partition(record))
    this.#polledBacklogEnd = backlog.end
    this.#polledTopology = topology
    return canListChanges ? changed : undefined
  }

  #sendAnswer({ cursors, answer }: Request): void {
    for (let index = 0; index < cursors.size; index++)
      if (cursors.isAheadAt(index)) this.#writeEmptySection(cursors.get(index), SectionState.known)
    const w = this.#answerBuffer
    w.clear()
    w.varint(this.#sectionCount)
    w.raw(this.#sections.bytes, 0, this.#sections.length)
    answer.status = Status.ok
    // The answer is copied into its frame at once.
    answer.payload = w.bytes.subarray(0, w.length)
    answer.complete()
  }

  /**
   * Reads the changes after the request's positions into `#sections`.
   * @param changed the partitions to read, or undefined for all
   * @returns whether there is something to send
   */
  #read(request: Request, changed: ReadonlySet<number> | undefined): boolean {
    const { cursors } = request
    this.#ports.replicator.log.lending.lastWatchedMs = this.#ports.clock.monotonicMs()
    this.#sections.clear()
    this.#sectionCount = 0
    this.#changeCount = 0
    if (changed === undefined || changed.size > cursors.size) {
      const order = this.#orderOfSmallAnswer(request)
      for (let step = 0; step < cursors.size; step++) {
        const index = order?.[step] ?? step
        if (changed?.has(cursors.partitionAt(index)) !== false) this.#advance(request, index)
      }
    } else {
      for (const partition of changed) {
        const index = cursors.indexOf(partition)
        if (index !== undefined) this.#advance(request, index)
      }
    }
    return this.#sectionCount > 0
  }

  /** @returns the indexes of the cursors, or undefined if the answer may have the full size */
  #orderOfSmallAnswer({ cursors, bytesMax }: Request): number[] | undefined {
    if (this.#answerBytesTarget === ANSWER_BYTES_TARGET && bytesMax >= AMPLE_BYTES_MIN) return undefined
    return readingOrder(cursors.size, this.#random, (index) => {
      const { partition, sequence } = cursors.get(index)
      const replica = this.#ports.replicator.replica(partition)
      return replica !== undefined && this.#reader.isOverrun(replica, sequence)
    })
  }

  #advance(request: Request, index: number): void {
    const cursor = request.cursors.get(index)
    this.#readPartition(request, cursor)
    request.cursors.put(index, cursor)
  }

  #readPartition(request: Request, cursor: Cursor): void {
    const { replicator, clock } = this.#ports
    const replica = replicator.replica(cursor.partition)
    if (replica?.role !== 'primary') {
      this.#writeEmptySection(cursor, SectionState.elsewhere)
      return
    }
    if (cursor.sequence === NO_SEQUENCE) {
      // This comes before the check of the budget, so that a watch begins in all partitions at once.
      replica.lastWatchedMs = clock.monotonicMs()
      Object.assign(cursor, this.#reader.endPlace(replica))
      this.#writeEmptySection(cursor, SectionState.known)
      return
    }
    if (request.unread.isFull || this.#isAnswerFull(request) || this.#recordsLeft <= 0) {
      this.#unfinishedPartitions.add(cursor.partition)
      return
    }
    replica.lastWatchedMs = clock.monotonicMs()
    if (cursor.sequence === replica.lastSequence && cursor.epoch === replica.lastEpoch) return
    // A partition that started over after a loss has no log of the lost changes, so an older position has a gap.
    const recoveredAt = replicator.topology?.partitions[cursor.partition]?.recoveredAt ?? 0
    const first = cursor.epoch < recoveredAt ? undefined : this.#reader.recordAfter(replica, cursor)
    if (first === undefined) {
      Object.assign(cursor, this.#reader.endPlace(replica))
      this.#writeEmptySection(cursor, SectionState.gap)
      return
    }
    this.#writeCommittedChanges(request, cursor, replica, first)
    if (cursor.sequence < replica.lastSequence) this.#unfinishedPartitions.add(cursor.partition)
  }

  /** Passes on the changes from the record `first` on, as far as they are committed. */
  #writeCommittedChanges(request: Request, cursor: Cursor, replica: Replica, first: number): void {
    const { backlog } = this.#ports.replicator
    let record = first
    let isOpen = false
    const open = (): void => {
      if (isOpen) return
      isOpen = true
      this.#beginSection(cursor, SectionState.known)
    }
    while (record !== NO_RECORD && backlog.sequence(record) <= replica.commitSequence) {
      if (this.#isAnswerFull(request) || this.#recordsLeft-- <= 0) break
      const changes = this.#watchedChangesOf(record, request)
      if (!this.#areAcknowledged(request, cursor.partition, changes)) break
      const previousPosition = { epoch: cursor.epoch, sequence: cursor.sequence }
      cursor.epoch = backlog.epoch(record)
      cursor.sequence = backlog.sequence(record)
      cursor.record = record
      cursor.isAhead = true
      // Only a record's last change carries the new position, so a client that resumes midway gets the whole record
      // again.
      for (const [i, change] of changes.entries()) {
        open()
        this.#writeChange(request, change, i === changes.length - 1 ? cursor : previousPosition)
      }
      this.#changeCount += changes.length
      record = backlog.next(record)
    }
    if (isOpen) this.#endSection(cursor)
  }

  #isAnswerFull({ bytesMax }: Request): boolean {
    const { length } = this.#sections
    return length > this.#answerBytesTarget || length + this.#changeCount * CHANGE_OVERHEAD_BYTES > bytesMax
  }

  /** Whether the changes may be shown. In a coherent region, all near caches must have acknowledged them first. */
  #areAcknowledged({ regionId }: Request, partition: number, changes: readonly RecordChange[]): boolean {
    const { replicator } = this.#ports
    if (replicator.region(regionId)?.coherent !== true) return true
    const { engine } = this.#ports
    const { bytes } = this.#recordBuffer
    return changes.every(({ kind, keyStart, keyEnd }) => {
      const hash = kind === ChangeKind.cleared ? undefined : engine.hashKey(regionId, bytes, keyStart, keyEnd)
      return this.#ports.unacknowledged.isAcknowledged(partition, hash)
    })
  }

  #writeChange(
    request: Request,
    change: RecordChange,
    at: { readonly epoch: number; readonly sequence: number },
  ): void {
    const w = this.#sections
    const { bytes } = this.#recordBuffer
    const isLarge = change.kind === ChangeKind.set && (change.codec < 0 || w.length > VALUES_BYTES_MAX)
    // A client that watches a single key sees a clear as the deletion of that key.
    const isClearOfWatchedKey = change.kind === ChangeKind.cleared && request.pattern === undefined
    w.uint8(isLarge ? ChangeKind.setLarge : isClearOfWatchedKey ? ChangeKind.deleted : change.kind)
    w.varint(at.epoch)
    w.varint(at.sequence + 1)
    if (isClearOfWatchedKey) w.blob(request.name)
    else {
      w.varint(change.keyEnd - change.keyStart)
      w.raw(bytes, change.keyStart, change.keyEnd)
    }
    if (change.kind !== ChangeKind.set || isLarge) return
    w.uint8(change.codec)
    w.varint(change.valueEnd - change.valueStart)
    w.raw(bytes, change.valueStart, change.valueEnd)
  }

  /** The changes of a record that the client watches. */
  #watchedChangesOf(record: number, request: Request): RecordChange[] {
    const effect = this.#effect
    const w = this.#recordBuffer
    w.clear()
    this.#ports.replicator.backlog.copyEffect(record, w)
    const r = new ByteReader(w.bytes, 0, w.length)
    const changes: RecordChange[] = []
    readEffect(r, effect)
    const isBatch = effect.kind === EffectKind.batch
    for (let left = isBatch ? effect.count : 1; left > 0; left--) {
      if (isBatch) readEffect(r, effect)
      const storesAbsence = effect.kind === EffectKind.set && isAbsence(effect.codec)
      const kind = storesAbsence ? ChangeKind.deleted : CHANGE_KIND_BY_EFFECT[effect.kind]
      if (kind === undefined || effect.regionId !== request.regionId || isRewrite(effect)) continue
      const { keyStart, keyEnd, valueStart, valueEnd, staged } = effect
      if (!matchesWatch(request, w.bytes, keyStart, keyEnd, kind)) continue
      if (!this.#mayRead(request, record, kind)) continue
      changes.push({ kind, keyStart, keyEnd, codec: staged ? -1 : effect.codec, valueStart, valueEnd })
    }
    return changes
  }

  /** Whether the client may read the entry that the present effect concerns. */
  #mayRead({ access }: Request, record: number, kind: number): boolean {
    if (access === undefined) return true
    const { bytes } = this.#recordBuffer
    const { regionId, keyStart, keyEnd, tagCount, tagsStart, tagsEnd } = this.#effect
    const { roles } = access
    if (roles !== undefined && kind === ChangeKind.set) {
      if (tagCount > 0 && !admits(bytes, tagsStart, tagsEnd, roles)) return false
    } else if (roles !== undefined && kind !== ChangeKind.cleared) {
      const tags = this.#tagsOfRemoved(record)
      if (tags !== undefined && !admits(tags, 0, tags.length, roles)) return false
    }
    const grants = access.keys(regionId)
    if (grants === undefined) return true
    return kind === ChangeKind.cleared
      ? grants.allowSome(May.read, bytes, keyStart, keyEnd)
      : grants.allow(May.read, bytes, keyStart, keyEnd)
  }

  #tagsOfRemoved(record: number): Uint8Array | undefined {
    const { engine, replicator } = this.#ports
    const { backlog } = replicator
    const { reservedRemovals } = replicator.parts.applier
    if (reservedRemovals.isEmpty) return undefined
    const { regionId, keyStart, keyEnd } = this.#effect
    const hash = engine.hashKey(regionId, this.#recordBuffer.bytes, keyStart, keyEnd)
    return reservedRemovals.tagsOf(backlog.partition(record), backlog.sequence(record), hash)
  }

  #writeEmptySection(cursor: Cursor, state: number): void {
    this.#beginSection(cursor, state)
    this.#endSection(cursor)
  }

  #beginSection(cursor: Cursor, state: number): void {
    this.#sectionCount++
    this.#sections.varint(cursor.partition)
    this.#sections.uint8(state)
  }

  #endSection(cursor: Cursor): void {
    cursor.isAhead = false
    const { epoch, sequence, record } = cursor
    const w = this.#sections
    w.uint8(ChangeKind.end)
    w.varint(epoch)
    w.varint(sequence + 1)
    w.varint(record + 1)
  }
}

/** The change that a client sees for each kind of effect (logged write). A new expiry alone is not reported. */
const CHANGE_KIND_BY_EFFECT: Readonly<Record<number, number | undefined>> = {
  [EffectKind.set]: ChangeKind.set,
  [EffectKind.deleted]: ChangeKind.deleted,
  [EffectKind.evicted]: ChangeKind.evicted,
  [EffectKind.expired]: ChangeKind.expired,
  [EffectKind.clear]: ChangeKind.cleared,
  [EffectKind.clearBegun]: ChangeKind.cleared,
}

function matchesWatch(
  { pattern, name }: Request,
  bytes: Uint8Array,
  start: number,
  end: number,
  kind: number,
): boolean {
  if (kind === ChangeKind.cleared) {
    // Only the literal start of a pattern is compared, because a needless report is better than a missed change.
    if (pattern !== undefined) {
      const wildcard = name.findIndex((byte) => '*?[\\'.includes(String.fromCharCode(byte)))
      return startsWith(name, bytes, start, Math.min(end, start + (wildcard < 0 ? name.length : wildcard)))
    }
    return end - start <= name.length && startsWith(name, bytes, start, end)
  }
  if (pattern !== undefined) return pattern.matches(bytes, start, end)
  return end - start === name.length && startsWith(name, bytes, start, end)
}

function startsWith(name: Uint8Array, bytes: Uint8Array, start: number, end: number): boolean {
  for (let i = start; i < end; i++) if (bytes[i] !== name[i - start]) return false
  return true
}
