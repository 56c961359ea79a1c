/**
 * The state of a learner, a replica that is being copied from its primary (docs/internals/replication.md, "Learners").
 * Data that it had before is *unverified* until it has been compared with the primary's.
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

import type { SyncEnd } from '../../../wire/replica-frames.ts'

export type LearnerPhase =
  | { readonly kind: 'waiting' }
  | {
      readonly kind: 'syncing'
      readonly attempt: number
      /** Known once all ranges have arrived. */
      readonly end: SyncEnd | undefined
    }
  | { readonly kind: 'interrupted' }
  | { readonly kind: 'caught-up'; readonly attempt: number }

export class LearnerState {
  /** Epoch of the commit that added the learner. It names the session (R39). */
  readonly session: number
  phase: LearnerPhase = { kind: 'waiting' }
  /**
   * Set if an attempt ended with equal digests but a different number of entries. Later attempts then treat every
   * bucket as different.
   */
  distrustsDigests = false
  /** Whether the learner still stores outcomes of operation ids from before this attempt (earlier-ids.ts). */
  hasEarlierIds = false
  /** The hash buckets whose digests differed when the attempt began, as a bit mask in two words. */
  #low = 0
  #high = 0
  /** All hashes below this value are verified, also in the buckets that differed. */
  #verifiedBelowHash = 0
  /**
   * The log position at which the attempt began. Entries with a later version came with the log, so they are verified.
   */
  #beginEpoch = 0
  #beginSequence = 0
  /** True only in tests that break R45: all data then counts as verified. */
  readonly #vouchesForAll: boolean

  constructor(session: number, vouchesForAll = false) {
    this.session = session
    this.#vouchesForAll = vouchesForAll
  }

  get isCaughtUp(): boolean {
    return this.phase.kind === 'caught-up'
  }

  /**
   * Whether the learner holds exactly the entries of its log position. Until it is caught up, it may lack operation
   * ids.
   */
  get hasAllEntries(): boolean {
    return this.isCaughtUp || (this.phase.kind !== 'waiting' && this.#low === 0 && this.#high === 0)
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
    this.#low = low
    this.#high = high
    this.#verifiedBelowHash = 0
  }

  /** The range up to `toHash` was replaced. Ranges ascend and skip only what is verified. */
  covered(toHash: number): void {
    if (toHash >= this.#verifiedBelowHash) this.#verifiedBelowHash = toHash + 1
  }

  /** Whether an entry with this hash and version is that of the primary, as far as the log was applied. */
  vouchesFor(hash: number, versionEpoch: number, versionSequence: number): boolean {
    if (this.isCaughtUp || this.#vouchesForAll) return true
    if (this.phase.kind === 'waiting') return false
    if (versionEpoch >= this.#beginEpoch && versionSequence > this.#beginSequence) return true
    const bucket = hash >>> 26
    const word = bucket < 32 ? this.#low : this.#high
    return ((word >>> (bucket & 31)) & 1) === 0 || hash < this.#verifiedBelowHash
  }

  /** Ends the attempt, unless it has succeeded. */
  interrupt(): void {
    if (this.phase.kind === 'syncing') this.phase = { kind: 'interrupted' }
  }

  /** Ends an attempt whose result differs from the primary's data. All earlier data counts as unverified again. */
  refute(): void {
    this.interrupt()
    this.#low = -1
    this.#high = -1
    this.#verifiedBelowHash = 0
  }

  /** All ranges were sent. The log must still be applied up to the end. */
  end(end: SyncEnd): void {
    if (this.phase.kind === 'syncing') this.phase = { ...this.phase, end }
  }

  /** Whether a frame with these session and attempt numbers belongs to the current attempt. */
  follows(session: number, attempt: number): boolean {
    return session === this.session && 'attempt' in this.phase && this.phase.attempt === attempt
  }
}
