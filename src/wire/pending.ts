/**
 * Definitions that clients and nodes share for pending records. A pending record is a write that the region's database
 * may not have yet (docs/internals/replication/stores.md). In results, a record is encoded like an entry, and a
 * deletion has the codec `none`.
 */

/**
 * The state of a pending record, stored as its first tag. A failed record has a second tag, made of REASON_PREFIX and
 * the reason why the database refused the write.
 */
export type RecordState = 'pending' | 'failed'
/**
 * The record states in the order of their bits in the `mode` of PENDING and FIND_PENDING, which selects the states to
 * list.
 */
export const RECORD_STATES: readonly RecordState[] = ['pending', 'failed']
export const REASON_PREFIX = 'reason: '
/**
 * The prefix of the last tag of a pending record created by AMEND. The rest of the tag is a note that shows clients
 * which fields the record changes.
 */
export const NOTE_PREFIX = 'note: '

/**
 * The actions that SETTLE can apply to a pending record. The operation's condition gives the expected version of the
 * record.
 */
export const SettleMode = {
  /** Removes the pending record, because the database has stored the write. */
  stored: 0,
  /**
   * Removes the pending record like `stored`, and also caches the value with the operation's time to live, tags and
   * grace period.
   */
  cached: 1,
  /** Takes over the pending record by changing its version, so that its original writer can no longer drop it. */
  adopt: 2,
  /** Marks the record as failed. The operation's tag is the reason. */
  fail: 3,
  /** Marks the record as pending. */
  retry: 4,
  /** Removes the record and the entry. */
  drop: 5,
} as const
export type SettleMode = (typeof SettleMode)[keyof typeof SettleMode]
