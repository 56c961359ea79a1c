/**
 * Stops a node without causing errors for its clients, in these steps:
 *
 * 1. A node with snapshots saves one while it still serves, and hands over the partitions that its stop would lose.
 * 2. The replicas of its partitions are compared (last-comparison.ts).
 * 3. The node drains: it refuses new work with NOT_READY, and answers the pending operations.
 * 4. A node with snapshots saves the changes since step 1. If the remaining nodes can serve every partition, step 5
 *    comes first, so that no client waits for the disk.
 * 5. The node announces that it leaves, and other nodes take over.
 *
 * All clients wait during the drain, so a single write that lacks its quorum must not prolong the drain. After
 * `DRAIN_MS` such a write is aborted, and its client retries at the new primary with the same operation id. Requests
 * that wait for other clients, such as requests for a lock, are ended at once.
 */

import type { Clock } from '../kernel/clock.ts'
import type { CacheError } from '../kernel/errors.ts'
import type { Scheduler } from '../kernel/scheduler.ts'
import { sleep } from '../kernel/timing/sleep.ts'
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
export async function stopGracefully(
  node: Stoppable,
  clock: Clock,
  scheduler: Scheduler,
  limitMs: number = Number.POSITIVE_INFINITY,
): Promise<CacheError | undefined> {
  let snapshotError = node.snapshots && (await node.snapshots.save())
  const handoffError = node.snapshots && (await node.snapshots.handOver())
  const deadlineMs = clock.monotonicMs() + limitMs
  if (node.lastComparison !== undefined) await node.lastComparison.run(limitMs)
  const drainDeadlineMs = Math.min(deadlineMs, clock.monotonicMs() + DRAIN_MS)
  while (!node.drain() && clock.monotonicMs() < drainDeadlineMs) await sleep(scheduler, DRAIN_CHECK_MS)
  node.abortPending()
  let leavePromise: Promise<void> | undefined
  const startLeaving = (): Promise<void> => {
    leavePromise ??= node.leave()
    return leavePromise
  }
  if (node.snapshots !== undefined) snapshotError ??= await node.snapshots.saveRest(startLeaving)
  await startLeaving()
  return snapshotError ?? handoffError
}
