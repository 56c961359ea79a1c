/**
 * A learner's state in its sync session (docs/internals/replication.md, "Learners").
 *
 * - `waiting`: it has unverified data or none, and no log position.
 * - `syncing`: it follows the log from the beginning of the session. Unverified data is still to be confirmed or
 *   replaced.
 * - `interrupted`: its attempt has failed. It follows the log, and takes no frame of that attempt any more (R145).
 * - `whole`: its content equalled the primary's at the end of the session, and it has applied all log records since.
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
  | { readonly kind: 'whole'; readonly attempt: number }

export class LearnerState {
  /** Epoch of the commit that added the learner. It names the session (R39). */
  readonly session: number
  phase: LearnerPhase = { kind: 'waiting' }
  /** An attempt ended with another count of entries although all digests were equal, so these prove nothing here. */
  distrustsDigests = false
  /** Whether it still has operation ids from before this attempt. */
  hasEarlierIds = false
  /** Buckets that differed when the attempt began, as a bit mask in two words. Unverified from `#walkedTo` on. */
  #low = 0
  #high = 0
  /** All hashes below it are verified. */
  #walkedTo = 0
  /** Entries with a later version came with the log. */
  #beginEpoch = 0
  #beginSequence = 0
  /** Test switch: all data counts as verified. */
  readonly #vouchesForAll: boolean

  constructor(session: number, vouchesForAll = false) {
    this.session = session
    this.#vouchesForAll = vouchesForAll
  }

  get isCaughtUp(): boolean {
    return this.phase.kind === 'whole'
  }

  /** Whether it holds exactly the entries of its log position. Unless it is whole, it may lack operation ids. */
  get hasAllEntries(): boolean {
    return this.isCaughtUp || (this.phase.kind !== 'waiting' && this.#low === 0 && this.#high === 0)
  }

  /**
   * Begins an attempt under this epoch, with the primary's log at `lastSequence`.
   * @param low the buckets that differ, up to 31; `high`: those from 32 on. The others are verified.
   */
  begin(attempt: number, partitionEpoch: number, lastSequence: number, low: number, high: number): void {
    this.phase = { kind: 'syncing', attempt, end: undefined }
    this.#beginEpoch = partitionEpoch
    this.#beginSequence = lastSequence
    this.#low = low
    this.#high = high
    this.#walkedTo = 0
  }

  /** The range up to `toHash` was replaced. Ranges ascend and skip only what is verified. */
  covered(toHash: number): void {
    if (toHash >= this.#walkedTo) this.#walkedTo = toHash + 1
  }

  /** Whether an entry with this hash and version is that of the primary, as far as the log was applied. */
  vouchesFor(hash: number, versionEpoch: number, versionSequence: number): boolean {
    if (this.isCaughtUp || this.#vouchesForAll) return true
    if (this.phase.kind === 'waiting') return false
    if (versionEpoch >= this.#beginEpoch && versionSequence > this.#beginSequence) return true
    const bucket = hash >>> 26
    const word = bucket < 32 ? this.#low : this.#high
    return ((word >>> (bucket & 31)) & 1) === 0 || hash < this.#walkedTo
  }

  /** Ends the attempt, unless it has succeeded. */
  interrupt(): void {
    if (this.phase.kind === 'syncing') this.phase = { kind: 'interrupted' }
  }

  /** The attempt has left something else than the primary holds: none of the earlier data counts as verified. */
  refute(): void {
    this.interrupt()
    this.#low = -1
    this.#high = -1
    this.#walkedTo = 0
  }

  /** All ranges were sent. The log must still be applied up to the end. */
  end(end: SyncEnd): void {
    if (this.phase.kind === 'syncing') this.phase = { ...this.phase, end }
  }

  /** Whether a frame of this attempt belongs to the present one. */
  follows(session: number, attempt: number): boolean {
    return session === this.session && 'attempt' in this.phase && this.phase.attempt === attempt
  }
}
