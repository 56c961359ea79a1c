/**
 * Computes when a node writes its next snapshot. The nodes take turns, so that no two read and write all their data at
 * the same time.
 *
 * Each interval of the wall clock is divided into one part per node, and a node starts with its own part. This needs no
 * agreement: the topology defines the order, and clocks that differ by less than a part keep the turns apart.
 */

/** Shorter than the shortest interval. Prevents a timer that fires early from using one turn twice. */
const SOON_MS = 500

export interface SnapshotSlot {
  readonly intervalMs: number
  /** Since the Unix epoch. */
  readonly wallMs: number
  /** Position among `places`, from 0. Below 0: the node has none yet. */
  readonly place: number
  readonly places: number
}

/** @returns milliseconds to the node's turn: from 500 ms to one interval plus 500 ms */
export function untilSlotMs({ intervalMs, wallMs, place, places }: SnapshotSlot): number {
  const turnMs = (intervalMs * Math.max(0, place)) / Math.max(1, places)
  const earliestMs = wallMs + SOON_MS
  const sinceTurnMs = (((earliestMs - turnMs) % intervalMs) + intervalMs) % intervalMs
  return SOON_MS + (sinceTurnMs === 0 ? 0 : intervalMs - sinceTurnMs)
}
