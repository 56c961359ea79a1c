/**
 * Selects the snapshots that may be deleted. A snapshot stays if a retention rule keeps it, or if a kept snapshot
 * builds on it. The newest snapshot always stays.
 */

import type { SnapshotManifest } from './manifest.ts'

export interface Retention {
  /** Number of newest snapshots to keep. */
  readonly keep?: number
  /** Keeps all snapshots that are younger than this. */
  readonly keepForMs?: number
}

/**
 * Returns the ids of the snapshots that may be deleted. The newest comes first, so that deleting in this order never
 * leaves a snapshot without its base.
 * @param manifests the existing snapshots, oldest first
 */
export function deletableSnapshots(
  manifests: readonly Pick<SnapshotManifest, 'id' | 'base' | 'finishedMs'>[],
  { keep, keepForMs }: Retention,
  nowMs: number,
): string[] {
  if (keep === undefined && keepForMs === undefined) return []
  const kept = new Set<string>()
  const newestFirst = manifests.toReversed()
  for (const [age, { id, base, finishedMs }] of newestFirst.entries()) {
    const wanted =
      age === 0 ||
      (keep !== undefined && age < keep) ||
      (keepForMs !== undefined && nowMs - finishedMs < keepForMs)
    if (!wanted && !kept.has(id)) continue
    kept.add(id)
    // Also keep the snapshot's base. The loop visits that older snapshot later and then keeps its base in turn, so the
    // whole chain is kept.
    if (base !== null) kept.add(base)
  }
  return newestFirst.map(({ id }) => id).filter((id) => !kept.has(id))
}
