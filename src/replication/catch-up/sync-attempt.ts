/**
 * One attempt of a primary to copy a partition to a learner (a replica that is not in sync yet). An attempt is bound to
 * one stream and one epoch. After any failure it is discarded, and the next attempt asks the learner what is left to do
 * (R145). The phase `ids` sends the stored results for retried writes, and `walking` sends the entries.
 *
 * ```
 * beginning ─► ids ─► walking ─► ending
 * ```
 *
 * It sends in order with the log: the digests of all buckets, the outcomes of operation ids, then the entries of the
 * buckets that differ. These are sent as ranges of hashes, each cut at one moment. Since the log is sent from the
 * beginning of the attempt, ranges need not track later changes. Entries that the learner listed with the same version
 * are only named (R43).
 *
 * Large values are staged: they are sent first, on the bulk stream, and their range follows once the learner holds
 * them. A large value that was stored in between reaches the learner with the log, so the range only tells the learner
 * to keep that entry.
 *
 * Resuming an attempt would have to rewind the ranges, the staged values and the operation ids together, on both nodes.
 * A new attempt costs only one round trip, because finished buckets have equal digests and the learner lists the
 * entries of the other buckets.
 */

import type { ByteWriter } from '../../kernel/bytes.ts'
import { isRuleEnabled } from '../../kernel/rule-switch.ts'
import type { Uses } from '../../kernel/uses.ts'
import { FrameType, REQUEST_FRAME_BYTES_TARGET } from '../../wire/frames.ts'
import {
  beginSyncFrame,
  encodeSyncBegin,
  type SyncName,
  writeSyncEnd,
} from '../../wire/peers/replica-frames.ts'
import type { LogSender } from '../followers/log-sender.ts'
import { writeWatermark } from '../followers/session-watermarks.ts'
import { writeUsesFrame } from '../followers/use-reports.ts'
import type { LargeValueSender } from '../large-values/large-value-sender.ts'
import type { SessionOutcomes, StoredOutcome } from '../state/clients/operation-table.ts'
import type { NodeState } from '../state/node-state.ts'
import type { Replica } from '../state/replicas/replica.ts'
import { HeldVersions } from './held-versions.ts'
import type { RangeCutter, RangeSize } from './range-cutter.ts'
import { RangeStages } from './range-stages.ts'

/** Shared by all attempts of a node. */
export interface SyncAttemptParts extends NodeState {
  readonly largeValues: LargeValueSender
  readonly cutter: RangeCutter
  readonly w: ByteWriter
  /** Counts the bytes of frames and of large values. */
  countSentBytes(bytes: number): void
  /** Schedules the next step. It is called when a large value has arrived or failed. */
  wake(): void
}

/** The limits for the next step, given what all attempts have in flight. If `rangeBytes` is 0, no range may be sent. */
export interface StepLimits extends RangeSize {
  readonly mayStage: boolean
}

type Phase =
  | { readonly kind: 'beginning' | 'walking' | 'ending' }
  | { readonly kind: 'ids'; readonly sessions: Iterator<SessionOutcomes> }

const HASH_SPACE_SIZE = 2 ** 32
const HASHES_PER_BUCKET = HASH_SPACE_SIZE / 64
/** The limit of unacknowledged range bytes per attempt. */
const WINDOW_BYTES = 1024 * 1024
/**
 * The learner visits all its own entries in a range, even if the primary sends none. So a range ends after about this
 * many of the learner's entries.
 */
const LEARNER_ENTRIES_PER_RANGE = 2048
/** Each entry that the learner has to visit counts as this many bytes in flight. */
const LEARNER_ENTRY_COST_BYTES = 64
/**
 * Each sent entry counts as at least this many bytes in flight, which reflects the time to apply it. Otherwise ranges
 * of small entries would delay the log records that are queued behind them.
 */
const ENTRY_BYTES_MIN = 1024

export class SyncAttempt {
  /** Identifies the attempt in each of its frames. */
  readonly name: SyncName
  /** Entries of the differing buckets that the learner listed. */
  readonly held: HeldVersions = new HeldVersions()
  readonly stages: RangeStages
  inFlightBytes = 0
  readonly #replica: Replica
  readonly #peer: LogSender
  readonly #parts: SyncAttemptParts
  #phase: Phase = { kind: 'beginning' }
  /** Buckets that differ, as a bit mask in two words. */
  #differingLow = 0
  #differingHigh = 0
  /** The next hash to send; 2^32 after the last. */
  #nextHash = 0
  #rangeNumber = 0
  /** Bytes of the ranges that were sent and not yet applied, by number. */
  readonly #inFlight = new Map<number, number>()
  /** Set while the next range waits for room to stage its large values. */
  #waitsToStage = false
  #lastProgressMs: number
  #unsentBytes = 0
  #uses: Iterator<Uses, undefined> | undefined

  /** Sends SYNC_BEGIN. The learner then receives every record that is logged from now on. */
  constructor(name: SyncName, replica: Replica, peer: LogSender, parts: SyncAttemptParts) {
    this.name = name
    this.#replica = replica
    this.#peer = peer
    this.#parts = parts
    this.stages = new RangeStages(parts.largeValues, peer.node)
    const { engine, clock, brokenRules } = parts
    this.#lastProgressMs = clock.monotonicMs()
    const { partition, lastEpoch, lastSequence, termEpoch, termSequence } = replica
    const clockMs = Math.floor(replica.clock.nowMs(this.#lastProgressMs))
    const begin = {
      lastEpoch,
      lastSequence,
      termEpoch,
      termSequence,
      clockMs,
      digests: engine.digest(partition),
    }
    const invalidations = isRuleEnabled(brokenRules, 'copy-has-invalidations')
      ? engine.tags.invalidations(partition)
      : undefined
    peer.send(encodeSyncBegin(name, begin, invalidations && ((w) => invalidations.write(w))))
  }

  get phase(): Phase['kind'] {
    return this.#phase.kind
  }

  /** Starts to send, after the learner has reported the differing buckets as a bit mask in two words. */
  onLearnerBegun(low: number, high: number): void {
    this.#differingLow = low
    this.#differingHigh = high
    this.#nextHash = this.#firstHashFrom(0, 'differing')
    this.#phase = { kind: 'ids', sessions: this.#parts.operations.all() }
    this.#lastProgressMs = this.#parts.clock.monotonicMs()
  }

  onRangeApplied(number: number): void {
    this.inFlightBytes -= this.#inFlight.get(number) ?? 0
    this.#inFlight.delete(number)
    this.stages.onRangeApplied(number)
    this.#lastProgressMs = this.#parts.clock.monotonicMs()
  }

  /**
   * How long the attempt has waited for the learner without progress. Sending any part of a large value is progress,
   * and waiting for this node's own limits does not count. Call it regularly.
   */
  stuckMs(nowMs: number, isReachable: boolean): number {
    const { unsentBytes, waitingBytes } = this.stages
    const awaitsAnswer =
      this.phase === 'beginning' || this.phase === 'ending' || this.inFlightBytes + waitingBytes > 0
    if (isReachable && (!awaitsAnswer || unsentBytes !== this.#unsentBytes)) this.#lastProgressMs = nowMs
    this.#unsentBytes = unsentBytes
    return nowMs - this.#lastProgressMs
  }

  /** Sends the next part of the copy. @returns roughly the bytes sent, or 0 if there is nothing to do now */
  step(limits: StepLimits): number {
    const phase = this.#phase
    if (phase.kind === 'ids') return this.#sendOutcomes(phase.sessions)
    if (phase.kind !== 'walking') return 0
    if (this.#nextHash >= HASH_SPACE_SIZE) return this.#sendUses() || this.#sendEnd()
    return limits.rangeBytes === 0 || this.inFlightBytes >= WINDOW_BYTES ? 0 : this.#sendRange(limits)
  }

  close(): void {
    this.stages.endAll()
  }

  #sendOutcomes(sessions: Iterator<SessionOutcomes>): number {
    const { w, brokenRules } = this.#parts
    beginSyncFrame(w, FrameType.syncIds, this.name)
    const headerBytes = w.length
    let bytes = 0
    while (bytes === 0) {
      const next = sessions.next()
      if (next.done === true || !isRuleEnabled(brokenRules, 'ids-in-sync')) {
        this.#phase = { kind: 'walking' }
        break
      }
      for (const part of partsOf(next.value.outcomesOf(this.name.partition))) {
        writeWatermark(this.#parts, w, next.value)
        writeOutcomes(w, part)
        if (w.length < REQUEST_FRAME_BYTES_TARGET) continue
        bytes += this.#send()
        beginSyncFrame(w, FrameType.syncIds, this.name)
      }
    }
    return bytes + (w.length === headerBytes ? 1 : this.#send())
  }

  #sendRange(limits: StepLimits): number {
    const { mayStage } = limits
    const { cutter, w, countSentBytes, wake } = this.#parts
    const { stages, held, name } = this
    const { range } = stages
    if (stages.waitingBytes > 0 || (this.#waitsToStage && !mayStage)) return 0
    const fromHash = this.#nextHash
    const learnerLimitHash = fromHash + Math.ceil(LEARNER_ENTRIES_PER_RANGE * held.hashesPerEntry)
    const lastHash = range?.toHash ?? Math.min(learnerLimitHash, this.#firstHashFrom(fromHash, 'equal')) - 1
    const { toHash, large } = cutter.cut(
      name.partition,
      held,
      fromHash,
      lastHash,
      range !== undefined,
      limits,
    )
    const mustStage = large.some((value) => stages.needsStaging(value))
    this.#waitsToStage = mustStage && !mayStage
    if (this.#waitsToStage) return 0
    if (mustStage) {
      stages.begin(toHash, large, cutter.namedValues(), wake)
      countSentBytes(stages.waitingBytes)
      return 1
    }
    const number = ++this.#rangeNumber
    beginSyncFrame(w, FrameType.syncRange, name)
    w.varint(number)
    w.uint32(fromHash)
    w.uint32(toHash)
    cutter.write(w, (value) => range?.stages.get(value))
    stages.onRangeSent(number)
    const bytes = this.#send()
    const learnerCostBytes = Math.floor((toHash - fromHash) / held.hashesPerEntry) * LEARNER_ENTRY_COST_BYTES
    const costBytes = Math.max(bytes, learnerCostBytes, cutter.count * ENTRY_BYTES_MIN)
    this.#inFlight.set(number, costBytes)
    this.inFlightBytes += costBytes
    this.#nextHash = this.#firstHashFrom(toHash + 1, 'differing')
    return bytes
  }

  /** Sends the next times of last use, also those of equal buckets. @returns 0 after the last */
  #sendUses(): number {
    const { engine, w } = this.#parts
    const { partition } = this.#replica
    this.#uses ??= engine.uses.list(partition)
    const uses = this.#uses.next().value
    if (uses === undefined) return 0
    if (uses.hashes.length === 0) return 1
    writeUsesFrame(w, [[partition, uses]])
    return this.#send()
  }

  #sendEnd(): number {
    const { engine, w } = this.#parts
    const { partition, lastSequence } = this.#replica
    const content = { entries: engine.entries(partition), digests: engine.digest(partition) }
    writeSyncEnd(w, this.name, lastSequence, content)
    this.#phase = { kind: 'ending' }
    return this.#send()
  }

  #send(): number {
    const { w, countSentBytes } = this.#parts
    const { length } = w
    this.#peer.sendWritten(w)
    countSentBytes(length)
    return length
  }

  /** The first hash from `hash` on whose bucket is of the `wanted` kind, or 2^32 if there is none. */
  #firstHashFrom(hash: number, wanted: 'differing' | 'equal'): number {
    let at = hash
    while (at < HASH_SPACE_SIZE) {
      const bucket = Math.floor(at / HASHES_PER_BUCKET)
      const differs = (((bucket < 32 ? this.#differingLow : this.#differingHigh) >>> (bucket & 31)) & 1) === 1
      if (differs === (wanted === 'differing')) break
      at = (bucket + 1) * HASHES_PER_BUCKET
    }
    return at
  }
}

const OUTCOMES_PER_PART = 500
const NO_PAYLOAD = new Uint8Array(0)

/** Splits outcomes into parts that each fit a frame. A single outcome can be large, such as a value of 64 KiB. */
function* partsOf(outcomes: readonly StoredOutcome[]): Generator<readonly StoredOutcome[]> {
  let from = 0
  let bytes = 0
  for (const [at, { payload }] of outcomes.entries()) {
    bytes += payload?.length ?? 0
    if (at + 1 < outcomes.length && at + 1 - from < OUTCOMES_PER_PART && bytes < REQUEST_FRAME_BYTES_TARGET)
      continue
    yield outcomes.slice(from, at + 1)
    from = at + 1
    bytes = 0
  }
}

function writeOutcomes(w: ByteWriter, outcomes: readonly StoredOutcome[]): void {
  w.varint(outcomes.length)
  for (const outcome of outcomes) {
    w.varint(outcome.counter)
    w.varint(outcome.epoch)
    w.uint48(outcome.sequence)
    w.float64(outcome.number)
    w.blob(outcome.payload ?? NO_PAYLOAD)
  }
}
