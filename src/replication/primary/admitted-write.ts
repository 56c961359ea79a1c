/** Describes a write that has passed the primary's checks, and computes the fields of the entry that it stores. */

import { type Engine, Freshness } from '../../engine/engine.ts'
import type { RegionRecord } from '../../topology/topology.ts'
import { type Operation, tagViews } from '../../wire/operations.ts'
import type { StagedValue } from '../large-values/large-value-sender.ts'
import type { OperationId } from '../log/effects.ts'
import type { Outcome } from '../state/clients/outcome.ts'
import type { NodeState } from '../state/node-state.ts'
import type { Replica } from '../state/replicas/replica.ts'

export interface Write {
  readonly op: Operation
  readonly body: Uint8Array
  /** The value, if it is large and was therefore uploaded separately from `body`. */
  readonly staged: StagedValue | undefined
  readonly replica: Replica
  readonly region: RegionRecord
  readonly id: OperationId | undefined
  /** The pending response to the client. */
  readonly outcome: Outcome
  /** The present time by the clock of the partition. */
  readonly nowMs: number
}

/** The memory that must be free beyond the size of a batch, because the engine allocates memory in large blocks. */
const BATCH_SLACK_BYTES = 4 * 1024 * 1024

/**
 * Whether the primary has the memory to log a batch of this size. The uncompacted memory of removed entries counts as
 * free (R105): in a full cache it takes most of the headroom below the limit, and evictions would not reduce it.
 */
export function hasRoomForBatch({ engine, memory }: NodeState, bytes: number): boolean {
  return memory.fullBytes - memory.totalBytes + engine.reusableBytes >= bytes + BATCH_SLACK_BYTES
}

/** The time to live of the entry that a write stores. In a region with a database, entries always expire (R144). */
export function ttlOf({ op, region }: Pick<Write, 'op' | 'region'>): number {
  return op.ttlMs < 0 || (op.ttlMs === 0 && region.write !== undefined) ? region.ttlMs : op.ttlMs
}

/**
 * Returns the write stamp of the new entry, a Lamport timestamp that orders it among tag invalidations. If the client
 * issued an invalidation after this write, the write stamp is kept below the stamp of that invalidation (R158). A
 * value that was read earlier keeps the stamp of that moment (R186).
 */
export function writeStampOf(engine: Engine, op: Operation, body: Uint8Array): number {
  const { invalidationStamps } = engine
  const { beforeTag: tag } = op
  const laterInvalidationStamp =
    tag === undefined
      ? op.beforeStamp
      : invalidationStamps.last(engine.hashTag(op.regionId, tag, 0, tag.length), body, op.keyStart, op.keyEnd)
  const stamp =
    op.readStamp < 0 ? invalidationStamps.highest : Math.min(invalidationStamps.highest, op.readStamp)
  return laterInvalidationStamp > 0 ? Math.min(stamp, laterInvalidationStamp - 1) : stamp
}

/** Whether one of the value's tags may have been invalidated since the value was read (R186). */
export function isReadBeforeInvalidation({ engine, clock }: NodeState, { op, body }: Write): boolean {
  const { invalidationStamps: stamps } = engine
  const { readStamp, regionId, keyStart, keyEnd } = op
  if (readStamp < 0 || op.tagCount === 0) return false
  // A higher stamp shows that this node has lost stamps, so that its later ones cannot be compared.
  if (readStamp > stamps.highest) return true
  const nowMs = clock.monotonicMs()
  return tagViews(op, body).some((tag) => {
    const hash = engine.hashTag(regionId, tag, 0, tag.length)
    return stamps.freshness(hash, readStamp, body, keyStart, keyEnd, nowMs) !== Freshness.fresh
  })
}

/** When an entry is removed, or 0 for never. After its time to live, it stays readable as stale for `graceMs`. */
export function expiryOf(ttlMs: number, graceMs: number, nowMs: number): number {
  return ttlMs > 0 ? nowMs + Math.ceil(ttlMs) + graceMs : 0
}

/** When an entry stops being fresh, or 0 if it never does. */
export function freshUntilMs(expiresAtMs: number, graceMs: number): number {
  return expiresAtMs > 0 ? expiresAtMs - graceMs : 0
}
