/**
 * Stops a node without errors for its clients: pending operations are answered, other nodes take over, then the node
 * closes.
 *
 * ```
 * serving ─► replicas compared ─► accepts no new work (NOT_READY) ─► pending writes and reads answered ─► goodbye ─► others serve ─► close
 * ```
 * A node with snapshots writes a snapshot while it still serves, and hands over the partitions that would be lost
 * without it. It writes the later changes once it accepts no new work, and says goodbye meanwhile if that takes long
 * and other nodes stay. All clients wait while the node drains, so a single write without its quorum must not delay it.
 * After `DRAIN_MS` such a write is aborted, and its client repeats it, with its operation id, at the new primary.
 * Requests that wait for other clients, such as requests for a lock, are ended at once.
 */

import type { Clock } from '../kernel/clock.ts'
import type { CacheError } from '../kernel/errors.ts'
import type { Scheduler } from '../kernel/scheduler.ts'
import { sleep } from '../kernel/sleep.ts'
import type { LastComparison } from './last-comparison.ts'
import type { NodeSnapshots } from './snapshots/node-snapshots.ts'

export interface Stoppable {
  /** @returns whether all pending operations are answered */
  drain(): boolean
  /** Ends the streams of the operations that are still pending, so that none is acknowledged later. */
  abortPending(): void
  readonly snapshots?: Pick<NodeSnapshots, 'save' | 'handOver' | 'saveRest'> | undefined
  readonly lastComparison?: Pick<LastComparison, 'run'>
  /** Resolves once other nodes have taken over. */
  leave(): Promise<void>
}

/** How long pending operations may take. It is much longer than a usual write, and shorter than a client's timeout. */
const DRAIN_MS = 1000
const DRAIN_CHECK_MS = 10

/**
 * Runs the steps of the stop, after which the node can be closed. Operations still pending after `limitMs` are aborted.
 * The comparison and the drain share that time; snapshots have their own limits.
 * @returns an error if the node's data was not saved or handed over
 */
export async function stopInOrder(
  node: Stoppable,
  clock: Clock,
  scheduler: Scheduler,
  limitMs: number = Number.POSITIVE_INFINITY,
): Promise<CacheError | undefined> {
  let unsaved = node.snapshots && (await node.snapshots.save())
  const lost = node.snapshots && (await node.snapshots.handOver())
  const deadlineMs = clock.monotonicMs() + limitMs
  if (node.lastComparison !== undefined) await node.lastComparison.run(limitMs)
  const untilMs = Math.min(deadlineMs, clock.monotonicMs() + DRAIN_MS)
  while (!node.drain() && clock.monotonicMs() < untilMs) await sleep(scheduler, DRAIN_CHECK_MS)
  node.abortPending()
  let left: Promise<void> | undefined
  const leave = (): void => {
    left ??= node.leave()
  }
  if (node.snapshots !== undefined) unsaved ??= await node.snapshots.saveRest(leave)
  leave()
  await left
  return unsaved ?? lost
}
