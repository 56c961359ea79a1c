/** A write that was admitted and is being decided. */

import type { Engine } from '../../engine/engine.ts'
import type { RegionRecord } from '../../topology/topology.ts'
import type { Operation } from '../../wire/operations.ts'
import type { StagedValue } from '../large-values/large-value-sender.ts'
import type { OperationId } from '../log/effects.ts'
import type { Outcome } from '../state/clients/outcome.ts'
import type { NodeState } from '../state/node-state.ts'
import type { Replica } from '../state/replicas/replica.ts'

export interface Write {
  readonly op: Operation
  readonly body: Uint8Array
  readonly staged: StagedValue | undefined
  readonly replica: Replica
  readonly region: RegionRecord
  readonly id: OperationId | undefined
  readonly outcome: Outcome
  /** The time of the partition. */
  readonly nowMs: number
}

/** Memory for the segments and columns that a batch may begin. With it, a primary stays within its limit. */
const BATCH_SLACK_BYTES = 4 * 1024 * 1024

/**
 * Whether a primary may log a batch with so many bytes of effects. Garbage counts as free: it fills most of what a full cache
 * leaves above its watermark, and no eviction makes up for it (R105).
 */
export function hasRoomForBatch({ engine, memory }: NodeState, bytes: number): boolean {
  return memory.limitBytes - memory.totalBytes + engine.reusableBytes >= bytes + BATCH_SLACK_BYTES
}

/** The time to live of the entry that a write stores. In a region with `write` it is finite (R144). */
export function ttlOf({ op, region }: Write): number {
  return op.ttlMs < 0 || (op.ttlMs === 0 && region.write !== undefined) ? region.ttlMs : op.ttlMs
}

/** The stamp of the entry that a write stores. It is below the mark of an invalidation that its client made later (R158). */
export function stampOf(engine: Engine, op: Operation, body: Uint8Array): number {
  const { invalidationStamps } = engine
  const { beforeTag: tag } = op
  const mark =
    tag === undefined
      ? op.beforeStamp
      : invalidationStamps.last(engine.hashTag(op.regionId, tag, 0, tag.length), body, op.keyStart, op.keyEnd)
  return mark > 0 ? Math.min(invalidationStamps.highest, mark - 1) : invalidationStamps.highest
}

export function expiryOf(ttlMs: number, graceMs: number, nowMs: number): number {
  return ttlMs > 0 ? nowMs + Math.ceil(ttlMs) + graceMs : 0
}

/** When an entry stops being fresh. 0: never. */
export function freshUntilMs(expiresAtMs: number, graceMs: number): number {
  return expiresAtMs > 0 ? expiresAtMs - graceMs : 0
}
