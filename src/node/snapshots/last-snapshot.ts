/**
 * Decides how long an orderly stop waits for its snapshot: while the snapshot progresses, up to
 * `snapshots.stopTimeout`.
 *
 * If other nodes can serve all of this node's partitions, this node gives up sooner on a disk that hangs. It also
 * lets the others take over, so that clients need not wait for its last changes. It still saves those, because the other
 * nodes may be stopped next.
 *
 * A stall is measured by counting checks, so time in which the process got no CPU is not blamed on the disk.
 */

import type { Clock } from '../../kernel/clock.ts'
import type { Scheduler } from '../../kernel/scheduler.ts'
import { within } from '../../kernel/timing/sleep.ts'

export interface LastSnapshotPorts {
  readonly clock: Clock
  readonly scheduler: Scheduler
  /** Changes whenever the snapshot has advanced. */
  progress(): number
  /** Whether the remaining nodes can serve all of this node's partitions. */
  canOthersServe(): boolean
  /**
   * Lets other nodes take over this node's partitions, and may be called repeatedly. `leave` is undefined while this
   * node still serves clients.
   */
  readonly leave: (() => void) | undefined
}

export const STOP_TIMEOUT_MS = 60_000
const CHECK_INTERVAL_MS = 250
const STALL_LIMIT_MS = 5_000
const ONLY_COPY_STALL_LIMIT_MS = 20_000

/** Waits until `work` ends, stalls, or passes the monotonic deadline `untilMs`. */
export async function waitWhileProgressing(
  work: Promise<unknown>,
  untilMs: number,
  { clock, scheduler, progress, canOthersServe, leave }: LastSnapshotPorts,
): Promise<'ended' | 'stalled' | 'late'> {
  const completion = work.then(() => true)
  let lastProgress = progress()
  let stalledMs = 0
  while (!(await within(scheduler, CHECK_INTERVAL_MS, completion, () => false))) {
    stalledMs = progress() === lastProgress ? stalledMs + CHECK_INTERVAL_MS : 0
    lastProgress = progress()
    if (clock.monotonicMs() >= untilMs) return 'late'
    if (stalledMs >= (canOthersServe() ? STALL_LIMIT_MS : ONLY_COPY_STALL_LIMIT_MS)) return 'stalled'
    if (canOthersServe()) leave?.()
  }
  return 'ended'
}
