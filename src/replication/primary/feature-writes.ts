/** What the primary leaves to the features of a node when it decides writes (features/features.ts). */

import type { EntryIndex } from '../../engine/engine.ts'
import type { ByteWriter } from '../../kernel/bytes.ts'
import type { Operation } from '../../wire/operations.ts'
import type { SetFields } from '../log/effects.ts'
import type { StatePorts } from '../state/feature-ports.ts'
import type { Write } from './admitted-write.ts'

export interface PrimaryPorts extends StatePorts {
  readonly writes: FeatureWrites
}

/** The decision on an operation that may veto the rest of its atomic group. */
export interface GuardDecision {
  readonly isAllowed: boolean
  /** The entry that the operation stores in either case, if any. */
  readonly stored: { readonly fields: SetFields; readonly value: Uint8Array } | undefined
}

export interface FeatureWrites {
  /** Whether the write of an `update` may be tried now. If not, its condition counts as failed. */
  admitsUpdate(write: Write): boolean
  /**
   * Decides and logs a write of one key that is no plain write.
   * @param storedEntry the key's entry in any state, or NO_ENTRY. `freshEntry` is the same entry if it is fresh
   * @throws CacheError if the write is refused
   */
  decideKeyWrite(
    write: Write,
    hash: number,
    storedEntry: EntryIndex,
    freshEntry: EntryIndex | undefined,
  ): void
  /** Decides and logs a write of a whole partition that is no clear. */
  decidePartitionWrite(write: Write): void
  /** Decides an operation that may veto its atomic group, and appends its answer and its effect to the writers. */
  decideGuard(
    partition: number,
    op: Operation,
    body: Uint8Array,
    nowMs: number,
    results: ByteWriter,
    effects: ByteWriter,
  ): GuardDecision
  /**
   * Removes up to `limit` hidden entries now, because the region or else the node needs their room.
   * @returns the work done, which is 0 if there is nothing to remove
   */
  removeHidden(limit: number, regionId: number | undefined): number
}
