/**
 * Definitions that clients and nodes share for pending records. A pending record is a write that the region's database
 * may not have yet (docs/internals/features/stores.md). In results, a record is encoded like an entry, and a
 * deletion has the codec `none`.
 */

/**
 * The state of a write that the database has not stored yet. The state is kept as the first tag of the write's record.
 * A failed write has a second tag, made of REASON_PREFIX and the reason why the database refused it.
 */
export type RecordState = 'pending' | 'failed'
/**
 * The states of unfinished database writes. PENDING and FIND_PENDING list the state at index `i` if bit `i` of their
 * `mode` is set.
 */
export const RECORD_STATES: readonly RecordState[] = ['pending', 'failed']
export const REASON_PREFIX = 'reason: '
/**
 * The prefix of the tag that tells clients which fields a partial row update (AMEND) changes. It is the last tag of the
 * pending database write.
 */
export const NOTE_PREFIX = 'note: '

/**
 * The actions that the operation SETTLE can apply to the record of a pending database write. The operation's condition
 * gives the expected version of that record.
 */
export const SettleMode = {
  /** Removes the pending record, because the database has stored the write. */
  stored: 0,
  /**
   * Removes the pending record like `stored`, and also caches the value with the operation's time to live, tags and
   * grace period.
   */
  cached: 1,
  /**
   * Lets another client take over the pending write. The record gets a new version, so that the original writer can no
   * longer drop it.
   */
  adopt: 2,
  /** Marks the database write as failed. The reason for the failure is passed as the operation's tag. */
  fail: 3,
  /** Marks a failed database write as pending again, so that it is retried. */
  retry: 4,
  /** Gives up the database write, and removes both its record and the cached entry. */
  drop: 5,
} as const
export type SettleMode = (typeof SettleMode)[keyof typeof SettleMode]
