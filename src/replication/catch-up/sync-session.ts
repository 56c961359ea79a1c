/**
 * State of one learner's sync session at the primary. sync-source.ts does the work.
 *
 * ```
 * queued ─► beginning ─► ids ─► walking ─► ending ─► whole ─► promoting
 *   ▲______________________________________________________│
 * ```
 *
 * A new attempt begins if the learner reports a broken session or can no longer follow the log, but never from
 * `promoting`. While the outcome of that proposal is unknown, the learner may become a member at any moment, so it must
 * stay whole (R44). A new epoch of the partition voids the proposal.
 */

import type { NodeIndex } from '../../topology/topology.ts'
import type { SyncName } from '../../wire/replica-frames.ts'
import type { SessionOutcomes } from '../state/clients/operation-table.ts'
import type { FollowerProgress, Replica } from '../state/replicas/replica.ts'
import { HeldVersions } from './held-versions.ts'
import type { RangeStages } from './range-stages.ts'

export type SyncPhase =
  | { readonly kind: 'queued'; readonly notBeforeMs: number }
  | { readonly kind: 'beginning'; readonly sinceMs: number }
  | { readonly kind: 'ids'; readonly sessions: Iterator<SessionOutcomes> }
  | { readonly kind: 'walking' }
  | { readonly kind: 'ending' }
  | { readonly kind: 'whole' }
  | { readonly kind: 'promoting'; readonly sinceMs: number; readonly partitionEpoch: number }

const HASHES = 2 ** 32
const BUCKETS = 64
const BUCKET_HASHES: number = HASHES / BUCKETS

export class SyncSession {
  readonly replica: Replica
  readonly learner: FollowerProgress
  readonly session: number
  attempt = 0
  phase: SyncPhase
  /** End of the primary's log when the attempt began. */
  startSequence = 0
  /** Monotonic time of the learner's last progress. */
  progressMs = 0
  /** Buckets that differ, as a bit mask in two words. */
  low = 0
  high = 0
  /** Entries of these buckets that the learner listed. */
  readonly held: HeldVersions = new HeldVersions()
  /** The next hash to send; 2^32 after the last. */
  nextHash = 0
  rangeNumber = 0
  /** Ranges that were sent and not yet applied. */
  readonly inFlight: { readonly number: number; readonly fromHash: number; readonly bytes: number }[] = []
  inFlightBytes = 0
  /** Large values of its ranges. */
  readonly stages: RangeStages
  failures = 0

  constructor(replica: Replica, learner: FollowerProgress, stages: RangeStages, nowMs: number) {
    this.replica = replica
    this.learner = learner
    this.session = learner.session
    this.stages = stages
    this.phase = { kind: 'queued', notBeforeMs: nowMs }
  }

  get node(): NodeIndex {
    return this.learner.node
  }

  get name(): SyncName {
    const { partition, partitionEpoch } = this.replica
    return { partition, partitionEpoch, session: this.session, attempt: this.attempt }
  }

  /** Whether it counts towards the limit of concurrent sessions. */
  get isActive(): boolean {
    const { kind } = this.phase
    return kind === 'beginning' || kind === 'ids' || kind === 'walking' || kind === 'ending'
  }

  begin(attempt: number, nowMs: number): void {
    this.attempt = attempt
    this.phase = { kind: 'beginning', sinceMs: nowMs }
    this.startSequence = this.replica.lastSequence
    this.progressMs = nowMs
    this.nextHash = 0
    this.inFlight.length = 0
    this.inFlightBytes = 0
    this.held.clear()
  }

  /** The learner reported which buckets differ. */
  begun(low: number, high: number, sessions: Iterator<SessionOutcomes>): void {
    this.low = low
    this.high = high
    this.nextHash = this.#wantedFrom(0)
    this.phase = { kind: 'ids', sessions }
  }

  get walked(): boolean {
    return this.nextHash >= HASHES
  }

  /** The range from `fromHash` to `nextHash` (exclusive) was sent. */
  sent(fromHash: number, nextHash: number, bytes: number): void {
    this.inFlight.push({ number: this.rangeNumber, fromHash, bytes })
    this.inFlightBytes += bytes
    this.nextHash = this.#wantedFrom(nextHash)
  }

  /** Ranges up to this number were applied. @returns the numbers of those that were not known to be applied */
  applied(number: number): number[] {
    const done: number[] = []
    while (this.inFlight.length > 0 && (this.inFlight[0] as { number: number }).number <= number) {
      const range = this.inFlight.shift() as { number: number; bytes: number }
      this.inFlightBytes -= range.bytes
      done.push(range.number)
    }
    return done
  }

  /** Unapplied ranges were lost: continues after the last applied one. */
  goBack(): void {
    const first = this.inFlight[0]
    if (first !== undefined) this.nextHash = first.fromHash
    this.inFlight.length = 0
    this.inFlightBytes = 0
  }

  /** Last hash of the consecutive differing buckets that begin with that of `hash`. */
  runEnd(hash: number): number {
    let bucket = Math.floor(hash / BUCKET_HASHES) + 1
    while (bucket < BUCKETS && this.#differs(bucket)) bucket++
    return bucket * BUCKET_HASHES - 1
  }

  #differs(bucket: number): boolean {
    return (((bucket < 32 ? this.low : this.high) >>> (bucket & 31)) & 1) === 1
  }

  #wantedFrom(hash: number): number {
    let at = hash
    while (at < HASHES) {
      const bucket = Math.floor(at / BUCKET_HASHES)
      if (this.#differs(bucket)) return at
      at = (bucket + 1) * BUCKET_HASHES
    }
    return HASHES
  }
}
