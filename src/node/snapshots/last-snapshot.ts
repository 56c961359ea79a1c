/**
 * How long an orderly stop waits for its snapshot: as long as that progresses, up to `snapshots.stopTimeout`.
 *
 * A node whose partitions all have another copy is less patient, since the cluster loses nothing with its snapshot.
 * Stalls are counted in checks, so the time in which the process itself got no CPU is not held against the disk.
 */

import type { Clock } from '../../kernel/clock.ts'
import type { Scheduler } from '../../kernel/scheduler.ts'
import { within } from '../../kernel/sleep.ts'
import { isUp, type NodeIndex, type Topology } from '../../topology/topology.ts'

export interface LastSnapshotPorts {
  readonly clock: Clock
  readonly scheduler: Scheduler
  /** Changes whenever the snapshot has advanced. */
  progress(): number
  holdsOnlyCopy(): boolean
}

/** `delays`: clients wait, and other nodes have the data. */
export type Waited = 'ended' | 'stalled' | 'late' | 'delays'

export const STOP_TIMEOUT_MS = 60_000
const CHECK_MS = 250
const STALL_MS = 5_000
const ONLY_COPY_STALL_MS = 20_000
/** Less than the default timeout of a call. */
const CLIENTS_WAIT_MS = 1_500

/** @param untilMs monotonic time of the limit */
export async function whileItProgresses(
  work: Promise<unknown>,
  { untilMs, clientsWait }: { readonly untilMs: number; readonly clientsWait: boolean },
  { clock, scheduler, progress, holdsOnlyCopy }: LastSnapshotPorts,
): Promise<Waited> {
  const begunMs = clock.monotonicMs()
  const ended = work.then(() => true)
  let seen = progress()
  let stalledMs = 0
  while (!(await within(scheduler, CHECK_MS, ended, () => false))) {
    stalledMs = progress() === seen ? stalledMs + CHECK_MS : 0
    seen = progress()
    const nowMs = clock.monotonicMs()
    const isOnlyCopy = holdsOnlyCopy()
    if (nowMs >= untilMs) return 'late'
    if (stalledMs >= (isOnlyCopy ? ONLY_COPY_STALL_MS : STALL_MS)) return 'stalled'
    if (clientsWait && !isOnlyCopy && nowMs - begunMs >= CLIENTS_WAIT_MS) return 'delays'
  }
  return 'ended'
}

/** Whether the node holds a partition of which no other node that is up has a copy in sync. */
export function holdsOnlyCopy({ nodes, partitions }: Topology, self: NodeIndex): boolean {
  return partitions.some(
    ({ inSync }) =>
      inSync.includes(self) && !inSync.some((node) => node !== self && isUp(nodes[node]?.state)),
  )
}
