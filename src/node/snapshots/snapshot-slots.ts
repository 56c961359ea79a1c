/**
 * Computes when a node writes its next snapshot. Each node has its own time slot, so that no two nodes read and write
 * all their data at the same time.
 *
 * Each interval of the wall clock is divided into one slot per node. This needs no agreement: the topology defines the
 * order, and the snapshots start at different times as long as the clocks differ by less than a slot.
 */

/**
 * A slot that begins within this time is skipped, so that a timer that fires early does not use one slot twice. It is
 * shorter than the shortest snapshot interval.
 */
const LEAD_TIME_MIN_MS = 500

export interface SnapshotSlot {
  readonly intervalMs: number
  /** The current time since the Unix epoch. */
  readonly wallMs: number
  /** The index of this node among all nodes. It is negative if the node is not in the topology yet. */
  readonly nodeIndex: number
  readonly nodeCount: number
}

/** @returns milliseconds to the node's next slot: from 500 ms to one interval plus 500 ms */
export function untilSlotMs({ intervalMs, wallMs, nodeIndex, nodeCount }: SnapshotSlot): number {
  const slotOffsetMs = (intervalMs * Math.max(0, nodeIndex)) / Math.max(1, nodeCount)
  const earliestMs = wallMs + LEAD_TIME_MIN_MS
  const sinceSlotMs = (((earliestMs - slotOffsetMs) % intervalMs) + intervalMs) % intervalMs
  return LEAD_TIME_MIN_MS + (sinceSlotMs === 0 ? 0 : intervalMs - sinceSlotMs)
}
