/**
 * The state of a learner, a replica that is being copied from its primary (docs/internals/replication/learners.md).
 * The copying is a *session* of one or more *attempts*, each of which sends ranges of key hashes. The learner's old
 * data is *unverified* until it has been compared with the primary's. A learner is in one of these phases:
 *
 * - `waiting`: it has unverified data or none, and no log position.
 * - `syncing`: it follows the log from the beginning of the session. Unverified data is still to be confirmed or
 *   replaced.
 * - `interrupted`: its attempt has failed. It follows the log, and takes no frame of that attempt any more (R145).
 * - `caught-up`: its content equalled the primary's at the end of the session, and it has applied all log records
 *   since.
 *
 * Invariant: the value of each entry is the one that a primary stored under its version, verified or not. So a change
 * that keeps the value but assigns a new version (of the expiry) must not be applied to an unverified entry (R45).
 */

import type { SyncEnd } from '../../../wire/peers/replica-frames.ts'

export type LearnerPhase =
  | { readonly kind: 'waiting' }
  | {
      readonly kind: 'syncing'
      readonly attempt: number
      /** The log position and content that the learner must reach. Undefined until all ranges have arrived. */
      readonly end: SyncEnd | undefined
    }
  | { readonly kind: 'interrupted' }
  | { readonly kind: 'caught-up'; readonly attempt: number }

export class LearnerState {
  /** The id of the session: the epoch of the topology that added the learner (R39). */
  readonly session: number
  phase: LearnerPhase = { kind: 'waiting' }
  /**
   * Set if an attempt ended with equal digests but a different number of entries. Later attempts then treat every
   * bucket as different.
   */
  distrustsDigests = false
  /**
   * Whether the learner still stores write outcomes (kept by operation id to answer retries) from before the current
   * attempt to copy the partition. `discardOldOutcomes` in earlier-ids.ts removes these outcomes.
   */
  hasOldOutcomes = false
  /** The hash buckets whose digests differed when the attempt began, as a bit mask in two words. */
  #differingLow = 0
  #differingHigh = 0
  /** All hashes below this value are verified, also in the buckets that differed. */
  #verifiedBelowHash = 0
  /**
   * The log position at which the attempt began. Entries with a later version came with the log, so they are verified.
   */
  #beginEpoch = 0
  #beginSequence = 0
  /** True only in tests that break R45: all data then counts as verified. */
  readonly #trustsUnverifiedData: boolean

  constructor(session: number, trustsUnverifiedData = false) {
    this.session = session
    this.#trustsUnverifiedData = trustsUnverifiedData
  }

  get isCaughtUp(): boolean {
    return this.phase.kind === 'caught-up'
  }

  /**
   * Whether the learner holds exactly the entries of its log position. This can be true before it is caught up, while
   * it still lacks the stored results for retried writes.
   */
  get hasAllEntries(): boolean {
    return (
      this.isCaughtUp ||
      (this.phase.kind !== 'waiting' && this.#differingLow === 0 && this.#differingHigh === 0)
    )
  }

  /**
   * Begins an attempt under this epoch, with the primary's log at `lastSequence`.
   * @param low bit mask of the differing buckets 0 to 31. Buckets that do not differ are verified.
   * @param high bit mask of the differing buckets 32 to 63
   */
  begin(attempt: number, partitionEpoch: number, lastSequence: number, low: number, high: number): void {
    this.phase = { kind: 'syncing', attempt, end: undefined }
    this.#beginEpoch = partitionEpoch
    this.#beginSequence = lastSequence
    this.#differingLow = low
    this.#differingHigh = high
    this.#verifiedBelowHash = 0
  }

  /** Marks all hashes up to `toHash` as verified. That is safe because ranges ascend and skip only verified buckets. */
  markVerifiedUpTo(toHash: number): void {
    if (toHash >= this.#verifiedBelowHash) this.#verifiedBelowHash = toHash + 1
  }

  /**
   * Whether an entry with this hash and version is known to equal the primary's entry at the learner's log position.
   */
  isVerified(hash: number, versionEpoch: number, versionSequence: number): boolean {
    if (this.isCaughtUp || this.#trustsUnverifiedData) return true
    if (this.phase.kind === 'waiting') return false
    if (versionEpoch >= this.#beginEpoch && versionSequence > this.#beginSequence) return true
    const bucket = hash >>> 26
    const word = bucket < 32 ? this.#differingLow : this.#differingHigh
    return ((word >>> (bucket & 31)) & 1) === 0 || hash < this.#verifiedBelowHash
  }

  /** Ends the attempt, unless it has succeeded. */
  interrupt(): void {
    if (this.phase.kind === 'syncing') this.phase = { kind: 'interrupted' }
  }

  /** Ends an attempt whose result differs from the primary's data. All earlier data counts as unverified again. */
  resetVerification(): void {
    this.interrupt()
    this.#differingLow = -1
    this.#differingHigh = -1
    this.#verifiedBelowHash = 0
  }

  /** Records that all ranges have arrived. The learner must still apply the log up to the position in `end`. */
  end(end: SyncEnd): void {
    if (this.phase.kind === 'syncing') this.phase = { ...this.phase, end }
  }

  /** Whether a frame with these session and attempt numbers belongs to the current attempt. */
  isCurrentAttempt(session: number, attempt: number): boolean {
    return session === this.session && 'attempt' in this.phase && this.phase.attempt === attempt
  }
}
