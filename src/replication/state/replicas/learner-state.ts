/**
 * A learner's state in its sync session (docs/internals/replication.md, "Learners").
 *
 * - `waiting`: it has unverified data or none, and no log position.
 * - `syncing`: it follows the log from the beginning of the session. Unverified data is still to be confirmed or
 *   replaced.
 * - `whole`: it holds all data of the primary as of the end of the session, and all log records since.
 *
 * Invariant: the value of each entry is the one that a primary stored under its version, verified or not. So a change
 * that keeps the value but assigns a new version (of the expiry) must not be applied to an unverified entry (R45).
 */

export type LearnerPhase =
  | { readonly kind: 'waiting' }
  | {
      readonly kind: 'syncing'
      readonly attempt: number
      /** End of the log when the last range was sent, once known. To be applied before the learner is whole. */
      readonly endSequence: number | undefined
    }
  | { readonly kind: 'whole'; readonly attempt: number }

export class LearnerState {
  /** Epoch of the commit that added the learner. It names the session (R39). */
  readonly session: number
  phase: LearnerPhase = { kind: 'waiting' }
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

  get isWhole(): boolean {
    return this.phase.kind === 'whole'
  }

  /**
   * Begins an attempt under this epoch, with the primary's log at `lastSequence`.
   * @param low the buckets that differ, up to 31; `high`: those from 32 on. The others are verified.
   */
  begin(attempt: number, partitionEpoch: number, lastSequence: number, low: number, high: number): void {
    this.phase = { kind: 'syncing', attempt, endSequence: undefined }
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
    if (this.isWhole || this.#vouchesForAll) return true
    if (this.phase.kind === 'waiting') return false
    if (versionEpoch >= this.#beginEpoch && versionSequence > this.#beginSequence) return true
    const bucket = hash >>> 26
    const word = bucket < 32 ? this.#low : this.#high
    return ((word >>> (bucket & 31)) & 1) === 0 || hash < this.#walkedTo
  }

  /** All ranges were sent. The log must still be applied up to `endSequence`. */
  end(attempt: number, endSequence: number): void {
    if (this.phase.kind !== 'syncing' || this.phase.attempt !== attempt) return
    this.phase = { kind: 'syncing', attempt, endSequence }
  }

  /** The log was applied up to `lastSequence`. @returns whether the learner became whole */
  reached(lastSequence: number): boolean {
    const { phase } = this
    if (phase.kind !== 'syncing' || phase.endSequence === undefined || lastSequence < phase.endSequence)
      return false
    this.phase = { kind: 'whole', attempt: phase.attempt }
    return true
  }

  /** Whether a frame of this attempt belongs to the present one. */
  follows(session: number, attempt: number): boolean {
    return session === this.session && this.phase.kind !== 'waiting' && this.phase.attempt === attempt
  }
}
