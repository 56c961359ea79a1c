/**
 * How long an orderly stop waits for its snapshot: as long as that progresses, up to `snapshots.stopTimeout`.
 *
 * A node whose partitions all have a copy on a node that stays is less patient, since the cluster loses nothing with its
 * snapshot. It asks the others, because the record shows neither that they are stopping too, nor that most of them died.
 * Stalls are counted in checks, so the time in which the process itself got no CPU is not held against the disk.
 */

import type { NodeCalls } from '../../control/node-calls.ts'
import type { Clock } from '../../kernel/clock.ts'
import { toCacheError } from '../../kernel/errors.ts'
import type { Scheduler } from '../../kernel/scheduler.ts'
import { within } from '../../kernel/sleep.ts'
import { isUp, type NodeIndex, type Topology } from '../../topology/topology.ts'

export interface LastSnapshotPorts {
  readonly clock: Clock
  readonly scheduler: Scheduler
  /** Changes whenever the snapshot has advanced. */
  progress(): number
  /** Never rejects. */
  holdsOnlyCopy(): Promise<boolean>
}

/** `delays`: clients wait, and other nodes have the data. */
export type Waited = 'ended' | 'stalled' | 'late' | 'delays'

export const STOP_TIMEOUT_MS = 60_000
/** The call between nodes that is answered with `{ isStopping }`. */
export const IS_STOPPING = 'snapshots.stopping'
const ASK = { timeoutMs: 1000 }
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
  let isOnlyCopy = true
  while (!(await within(scheduler, CHECK_MS, ended, () => false))) {
    stalledMs = progress() === seen ? stalledMs + CHECK_MS : 0
    seen = progress()
    const nowMs = clock.monotonicMs()
    // Not awaited: a silent node must not delay the checks.
    void holdsOnlyCopy().then((answer) => {
      isOnlyCopy = answer
    })
    if (nowMs >= untilMs) return 'late'
    if (stalledMs >= (isOnlyCopy ? ONLY_COPY_STALL_MS : STALL_MS)) return 'stalled'
    if (clientsWait && !isOnlyCopy && nowMs - begunMs >= CLIENTS_WAIT_MS) return 'delays'
  }
  return 'ended'
}

/** Whether the node holds a partition of which no node that answers and is not stopping has a copy in sync. */
export async function holdsOnlyCopy(
  { nodes, partitions }: Topology,
  self: NodeIndex,
  calls: Pick<NodeCalls, 'call'>,
): Promise<boolean> {
  const stays = (nodeId: string): Promise<boolean> =>
    calls.call(nodeId, IS_STOPPING, {}, ASK).then(
      (reply) => 'isStopping' in reply && reply.isStopping === false,
      // It runs an earlier release, or takes no snapshots.
      (error: unknown) => toCacheError(error).code === 'UNSUPPORTED',
    )
  const staying = await Promise.all(
    nodes.map(({ nodeId, state }, index) => index !== self && isUp(state) && stays(nodeId)),
  )
  return partitions.some(({ inSync }) => inSync.includes(self) && !inSync.some((node) => staying[node]))
}
