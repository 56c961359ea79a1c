/**
 * The receiving side of a sync session, in which a primary copies a partition to a learner: a replica that is not in
 * sync yet (docs/internals/replication/learners.md). A session makes attempts until one succeeds. Each frame carries
 * a `SyncName`, which identifies its partition, session and attempt.
 *
 * The data that the learner had before is unverified. Hash buckets whose digest equals the primary's are verified at
 * once. For the other buckets the learner lists its entries by hash and version. The primary then sends ranges of
 * hashes, each of which replaces what the learner holds there (R42). A listed entry stays only if the range names it
 * with the same version (R43).
 *
 * The log arrives on the same stream from the beginning of the session. Its records hold results, not operations, so
 * all of them can be applied, even to entries that are still to be replaced or that are ahead of the log.
 *
 * Limits: `sessionsMax` concurrent sessions; one frame per range; HELD_VERSIONS_MAX listed entries per attempt.
 */

import { type Engine, type EntryIndex, HASH_END, TagInvalidations } from '../../engine/engine.ts'
import { ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import { CacheError } from '../../kernel/errors.ts'
import { isRuleEnabled } from '../../kernel/rule-switch.ts'
import { type Task, URGENT, VISITED_PER_STEP } from '../../kernel/timing/work-scheduler.ts'
import type { NodeIndex } from '../../topology/topology.ts'
import { FrameType, finishFrame } from '../../wire/frames.ts'
import {
  beginSyncFrame,
  decodeSyncBegin,
  decodeSyncEnd,
  encodeSyncState,
  HeldCode,
  type ListedEntry,
  readListed,
  readSyncName,
  type SyncName,
  SyncStatus,
  writeListed,
} from '../../wire/peers/replica-frames.ts'
import { concludeCopy } from '../followers/caught-up-learner.ts'
import type { LogReceiver } from '../followers/log-receiver.ts'
import { mergeWatermark } from '../followers/session-watermarks.ts'
import type { LargeValueReceiver } from '../large-values/large-value-receiver.ts'
import type { Applier } from '../log/applier.ts'
import type { EntryRoom } from '../memory/entry-room.ts'
import type { NodeState } from '../state/node-state.ts'
import { differingBuckets } from '../state/replicas/digests.ts'
import { discardOldOutcomes } from '../state/replicas/earlier-ids.ts'
import type { Replica } from '../state/replicas/replica.ts'
import type { SpareCopies } from '../state/replicas/spare-copies.ts'
import { HELD_VERSIONS_MAX } from './held-versions.ts'

export interface SyncTargetParts extends NodeState {
  readonly applier: Applier
  readonly spares: SpareCopies
  readonly room: EntryRoom
  readonly largeValues: LargeValueReceiver
  /** The most partitions that this node receives at the same time. */
  readonly sessionsMax: number
  readonly receivers: ReadonlyMap<NodeIndex, LogReceiver>
}

const ALL_BUCKETS = { low: 0xffff_ffff, high: 0xffff_ffff }

export class SyncTarget {
  readonly #parts: SyncTargetParts
  readonly #listing: Task
  // The next four fields are false only in tests that break a safety rule.
  readonly #forgetsEarlierLog: boolean
  readonly #replacesUnverified: boolean
  readonly #checksSession: boolean
  readonly #comparesVersions: boolean
  readonly #reader: ByteReader = new ByteReader(new Uint8Array(0))
  readonly #w: ByteWriter = new ByteWriter(4096)
  readonly #namedEntry: ListedEntry = { hash: 0, versionEpoch: 0, sequence: 0 }
  /** The unfinished runs of `#listEntries`, oldest first. The oldest advances by one step per event-loop turn. */
  readonly #pendingListings: Iterator<void>[] = []

  constructor(parts: SyncTargetParts) {
    this.#parts = parts
    const { brokenRules } = parts
    this.#listing = parts.work.task(
      'copy',
      () => this.#continueListing(),
      () => URGENT,
    )
    this.#forgetsEarlierLog = isRuleEnabled(brokenRules, 'learner-forgets')
    this.#replacesUnverified = isRuleEnabled(brokenRules, 'unverified-replaced')
    this.#checksSession = isRuleEnabled(brokenRules, 'learner-session')
    this.#comparesVersions = isRuleEnabled(brokenRules, 'listed-by-version')
  }

  /** Handles SYNC_BEGIN, which starts an attempt. @throws CacheError PROTOCOL_ERROR if the frame is malformed */
  begin(from: NodeIndex, body: Uint8Array): void {
    const r = this.#reader.reset(body, 1)
    const syncName = readSyncName(r)
    const begin = decodeSyncBegin(r)
    const replica = this.#replicaOf(from, syncName)
    const state = replica?.state
    if (replica === undefined || state?.kind !== 'learner') {
      this.#answer(from, syncName, SyncStatus.broken)
      return
    }
    const { learner } = state
    if (this.#checksSession && learner.session !== syncName.session) {
      this.#answer(from, syncName, SyncStatus.broken)
      return
    }
    if (learner.phase.kind !== 'syncing' && this.#syncingCount() >= this.#parts.sessionsMax) {
      this.#answer(from, syncName, SyncStatus.busy)
      return
    }
    if (replica.lastEpoch < begin.termEpoch && replica.lastSequence > begin.termSequence)
      this.#parts.faults.reportRollback(replica, replica.lastSequence - begin.termSequence)
    this.#parts.spares.markIncomplete(replica.partition)
    if (this.#forgetsEarlierLog) {
      replica.restart(begin.lastEpoch, begin.lastSequence)
      learner.hasOldOutcomes = true
    }
    const invalidations = r.remaining > 0 ? TagInvalidations.read(r) : undefined
    this.#parts.engine.tags.setInvalidations(replica.partition, invalidations)
    replica.clock.follow(begin.clockMs, this.#parts.clock.monotonicMs())
    this.#parts.replicas.learnersWithLateClocks.add(replica)
    const { low, high } = learner.distrustsDigests
      ? ALL_BUCKETS
      : differingBuckets(begin.digests, this.#parts.engine.digest(replica.partition))
    learner.begin(syncName.attempt, syncName.partitionEpoch, begin.lastSequence, low, high)
    if (
      this.#pendingListings.push(this.#listEntries(from, syncName, low, high)) === 1 &&
      this.#continueListing()
    )
      this.#listing.wake()
  }

  /**
   * Handles SYNC_IDS, which brings the stored results for retried writes.
   * @throws CacheError PROTOCOL_ERROR if the frame is malformed
   */
  onOutcomes(from: NodeIndex, body: Uint8Array): void {
    const r = this.#reader.reset(body, 1)
    const syncName = readSyncName(r)
    const replica = this.#replicaOf(from, syncName)
    if (replica === undefined || !this.#isCurrentAttempt(replica, syncName)) return
    discardOldOutcomes(replica, this.#parts.operations)
    while (r.remaining > 0) {
      const session = mergeWatermark(this.#parts, r)
      for (let count = r.varint(); count > 0; count--) {
        const counter = r.varint()
        const epoch = r.varint()
        const sequence = r.uint48()
        const number = r.float64()
        const payload = r.blob()
        if (counter < session.watermark) continue
        session.reserve(counter)
        session.record(
          counter,
          replica.partition,
          epoch,
          sequence,
          number,
          payload.length > 0 ? payload.slice() : undefined,
        )
      }
    }
  }

  /**
   * Handles SYNC_RANGE, which replaces a range of hashes.
   * @throws CacheError PROTOCOL_ERROR if the frame is malformed
   */
  onRange(from: NodeIndex, body: Uint8Array): void {
    const r = this.#reader.reset(body, 1)
    const syncName = readSyncName(r)
    const replica = this.#replicaOf(from, syncName)
    if (replica === undefined || !this.#isCurrentAttempt(replica, syncName)) {
      this.#answer(from, syncName, SyncStatus.broken)
      return
    }
    discardOldOutcomes(replica, this.#parts.operations)
    const number = r.varint()
    const fromHash = r.uint32()
    const toHash = r.uint32()
    const evictableBytes = this.#evictableBytes(replica)
    const isReplaced = this.#replace(replica, from, body, r, fromHash, toHash)
    // The ranges in flight from several primaries can fill the memory before a quota reaches them. The attempt ends only
    // after a range that added evictable entries, so each attempt makes progress, and ends only if eviction helps.
    const isTooFull = this.#evictableBytes(replica) > evictableBytes && this.#parts.room.isFarExceeded()
    if (replica.state.kind === 'learner') {
      // A failure ends the attempt, because a later range would make the failed range count as verified (R145).
      if (isReplaced && !isTooFull) replica.state.learner.markVerifiedUpTo(toHash)
      else replica.state.learner.interrupt()
    }
    const status = isTooFull ? SyncStatus.busy : SyncStatus.applied
    this.#answer(from, syncName, isReplaced ? status : SyncStatus.broken, number)
  }

  /** Handles SYNC_END, which follows the last range. @throws CacheError PROTOCOL_ERROR if the frame is malformed */
  end(from: NodeIndex, body: Uint8Array): void {
    const r = this.#reader.reset(body, 1)
    const syncName = readSyncName(r)
    const replica = this.#replicaOf(from, syncName)
    if (
      replica === undefined ||
      replica.state.kind !== 'learner' ||
      !this.#isCurrentAttempt(replica, syncName)
    ) {
      this.#answer(from, syncName, SyncStatus.broken)
      return
    }
    const { learner } = replica.state
    if (learner.isCaughtUp) {
      this.#answer(from, syncName, SyncStatus.caughtUp)
      return
    }
    discardOldOutcomes(replica, this.#parts.operations)
    learner.end(decodeSyncEnd(r))
    const report = concludeCopy(replica, this.#parts)
    if (report !== undefined) this.#send(from, report)
  }

  #replicaOf(from: NodeIndex, syncName: SyncName): Replica | undefined {
    const replica = this.#parts.replicas.get(syncName.partition)
    if (replica?.role !== 'learner') return undefined
    return replica.primary === from && replica.partitionEpoch === syncName.partitionEpoch
      ? replica
      : undefined
  }

  #isCurrentAttempt(replica: Replica, syncName: SyncName): boolean {
    const { state } = replica
    if (state.kind !== 'learner') return false
    return state.learner.isCurrentAttempt(syncName.session, syncName.attempt) || !this.#checksSession
  }

  /** The bytes of the regions without a budget, from which quotas evict first. */
  #evictableBytes({ partition }: Replica): number {
    const { engine } = this.#parts
    return engine.partitionBytes(partition) - engine.budgetedBytes(partition)
  }

  #syncingCount(): number {
    let count = 0
    for (const { state } of this.#parts.replicas)
      if (state.kind === 'learner' && state.learner.phase.kind === 'syncing') count++
    return count
  }

  /** Replaces the content of the range with that of the frame. @returns false if that is not possible */
  #replace(
    replica: Replica,
    from: NodeIndex,
    body: Uint8Array,
    r: ByteReader,
    fromHash: number,
    toHash: number,
  ): boolean {
    const { engine, applier, largeValues } = this.#parts
    const entries = this.#entriesIn(replica.partition, fromHash, toHash)
    const entriesToRemove = new Set(entries)
    const usedStageIds: number[] = []
    let byHash: ReadonlyMap<number, EntryIndex> | undefined
    try {
      while (r.remaining > 0) {
        const code = r.uint8()
        if (code === HeldCode.listed) {
          readListed(r, this.#namedEntry)
          byHash ??= this.#indexByHash(entries)
          const entry = byHash.get(this.#namedEntry.hash)
          // The entry must still have the version that the range names. Only a log record can have changed the entry
          // since it was listed, and the primary has applied the same record.
          if (entry === undefined || !entriesToRemove.has(entry) || !this.#hasNamedVersion(entry))
            return false
          entriesToRemove.delete(entry)
          continue
        }
        if (code === HeldCode.kept) {
          const regionId = r.varint()
          const bytes = r.varint()
          const start = r.skip(bytes)
          const hash = engine.hashKey(regionId, body, start, start + bytes)
          const entry = engine.find(replica.partition, regionId, hash, body, start, start + bytes)
          // This entry's large value comes with the log, and may not have arrived yet. The old entry stays only if it
          // is verified, because the whole range counts as verified afterwards (R45).
          if (entriesToRemove.has(entry) && this.#isVerified(replica, entry)) entriesToRemove.delete(entry)
          continue
        }
        const versionEpoch = r.varint()
        const sequence = r.uint48()
        const bytes = r.varint()
        const start = r.skip(bytes)
        const entry = applier.store(
          replica,
          body,
          start,
          start + bytes,
          versionEpoch,
          sequence,
          (stageId) => {
            const value = largeValues.peek(from, stageId)
            if (value !== undefined) usedStageIds.push(stageId)
            return value
          },
          !this.#replacesUnverified,
        )
        entriesToRemove.delete(entry)
      }
    } catch (error) {
      // Memory is full, or a value was lost with its stream: the session must start again.
      if (!(error instanceof CacheError) || error.code === 'PROTOCOL_ERROR') throw error
      return false
    }
    for (const entry of entriesToRemove) engine.remove(entry)
    for (const stageId of usedStageIds) largeValues.release(from, stageId)
    return true
  }

  #continueListing(): boolean {
    if (this.#pendingListings[0]?.next().done === true) this.#pendingListings.shift()
    return this.#pendingListings.length > 0
  }

  /** Sends the primary the list of this node's entries in the differing buckets, and then the status `begun`. */
  *#listEntries(from: NodeIndex, syncName: SyncName, low: number, high: number): Generator<void> {
    const { engine, receivers } = this.#parts
    const receiver = receivers.get(from)
    const hasAttemptEnded = (): boolean => {
      const replica = this.#replicaOf(from, syncName)
      return (
        receivers.get(from) !== receiver ||
        replica === undefined ||
        !this.#isCurrentAttempt(replica, syncName)
      )
    }
    if (hasAttemptEnded()) return
    const w = this.#w
    const page: EntryIndex[] = []
    let entriesLeft = HELD_VERSIONS_MAX
    let pauseAtEntriesLeft = entriesLeft - VISITED_PER_STEP
    beginSyncFrame(w, FrameType.syncHeld, syncName)
    const headerBytes = w.length
    for (let bucket = 0; bucket < 64; bucket++) {
      if ((((bucket < 32 ? low : high) >>> (bucket & 31)) & 1) === 0) continue
      const end = (bucket + 1) * 2 ** 26
      for (let hash = bucket * 2 ** 26; hash < end && entriesLeft > 0;) {
        page.length = 0
        hash = engine.collectFrom(syncName.partition, hash, page)
        page.sort((a, b) => engine.hash(a) - engine.hash(b))
        for (let i = 0; i < page.length && entriesLeft > 0; i++) {
          const e = page[i] as EntryIndex
          const entryHash = engine.hash(e)
          if (entryHash >= end) break
          if (!hasUniqueHash(engine, page, i)) continue
          writeListed(w, entryHash, engine.versionEpoch(e), engine.versionSequence(e))
          entriesLeft--
        }
        if (entriesLeft > pauseAtEntriesLeft) continue
        pauseAtEntriesLeft = entriesLeft - VISITED_PER_STEP
        this.#send(from, finishFrame(w))
        yield
        if (hasAttemptEnded()) return
        beginSyncFrame(w, FrameType.syncHeld, syncName)
      }
    }
    if (w.length > headerBytes) this.#send(from, finishFrame(w))
    this.#answer(from, syncName, SyncStatus.begun, low, high)
  }

  /** Indexes the entries by hash, leaving out those that share their hash with another entry. */
  #indexByHash(entries: readonly EntryIndex[]): Map<number, EntryIndex> {
    const { engine } = this.#parts
    const byHash = new Map<number, EntryIndex>()
    const sharedHashes = new Set<number>()
    for (const e of entries) {
      const hash = engine.hash(e)
      if (byHash.has(hash)) sharedHashes.add(hash)
      byHash.set(hash, e)
    }
    for (const hash of sharedHashes) byHash.delete(hash)
    return byHash
  }

  #isVerified({ state }: Replica, e: EntryIndex): boolean {
    const { engine } = this.#parts
    return (
      state.kind === 'learner' &&
      state.learner.isVerified(engine.hash(e), engine.versionEpoch(e), engine.versionSequence(e))
    )
  }

  #hasNamedVersion(e: EntryIndex): boolean {
    const { engine } = this.#parts
    const { versionEpoch, sequence } = this.#namedEntry
    return (
      !this.#comparesVersions ||
      (engine.versionEpoch(e) === versionEpoch && engine.versionSequence(e) === sequence)
    )
  }

  #entriesIn(partition: number, fromHash: number, toHash: number): EntryIndex[] {
    const { engine } = this.#parts
    const entries: EntryIndex[] = []
    for (let hash = fromHash; hash <= toHash && hash < HASH_END;)
      hash = engine.collectFrom(partition, hash, entries)
    return entries.filter((entry) => engine.hash(entry) >>> 0 <= toHash)
  }

  #send(node: NodeIndex, message: Uint8Array): void {
    this.#parts.receivers.get(node)?.send(message)
  }

  /** Sends SYNC_STATE. For `begun`, `low` and `high` mask the differing buckets. After a range, `low` is its number. */
  #answer(node: NodeIndex, syncName: SyncName, status: number, low = 0, high = 0): void {
    this.#send(node, encodeSyncState({ ...syncName, status, low, high }))
  }
}

/** Whether entry `i` of a page that is sorted by hash shares its hash with no other entry. */
export function hasUniqueHash(engine: Engine, page: readonly EntryIndex[], i: number): boolean {
  const hash = engine.hash(page[i] as EntryIndex)
  const before = page[i - 1]
  const after = page[i + 1]
  return (
    (before === undefined || engine.hash(before) !== hash) &&
    (after === undefined || engine.hash(after) !== hash)
  )
}
