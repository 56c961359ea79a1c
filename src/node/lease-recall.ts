/**
 * After a takeover, calls in coherent regions wait a second for the leases that the former primary gave to near caches
 * (R79). A stopping node spares them that wait. It has its clients drop its partitions, and tells the other nodes for
 * which partitions all clients have confirmed that.
 *
 * The recall only saves time. If a client does not confirm, or a node misses the call, the new primary waits as
 * it does after a crash.
 */

import type { FullDataPlane } from '../features/features.ts'
import * as is from '../kernel/shapes.ts'
import { sleep } from '../kernel/timing/sleep.ts'
import { isUp } from '../topology/topology.ts'
import type { NodeContext } from './node-context.ts'
import type { NodeModule } from './node-module.ts'

/** The topic of the call between nodes. Its field `partitions` lists pairs of a partition and its epoch. */
const TOPIC = { name: 'leases.recalled', request: { partitions: is.pairs }, reply: {} }
/** How long the stopping node waits for its clients, and then for the other nodes. Its partitions pause meanwhile. */
const WAIT_MS = 150
const POLL_MS = 2

export function leaseRecallModule(node: NodeContext): NodeModule {
  return {
    start: () =>
      node.control.calls.serve(TOPIC, async ({ partitions }) => {
        for (const [partition, epoch] of partitions)
          node.dataPlane?.features.clientCopies.onLeasesRecalled(partition, epoch)
        return {}
      }),
  }
}

/** The node must have stopped answering its clients for good, so that it gives no new leases. Never rejects. */
export async function recallLeases(
  { control, ports }: NodeContext,
  { replicator, features }: FullDataPlane,
): Promise<void> {
  const { tracker, unacknowledged } = features.near
  const isRecalled = ({ partition }: { readonly partition: number }): boolean =>
    unacknowledged.isAcknowledged(partition, undefined)
  for (const partition of tracker.partitions) tracker.untrackPartition(partition)
  const untilMs = ports.clock.monotonicMs() + WAIT_MS
  while (!replicator.primaries.every(isRecalled) && ports.clock.monotonicMs() < untilMs)
    await sleep(ports.scheduler, POLL_MS)
  const partitions = replicator.primaries
    // A replica that is still taking over does not know yet which leases earlier primaries gave.
    .filter((replica) => replica.role === 'primary' && isRecalled(replica))
    .map(({ partition, partitionEpoch }) => [partition, partitionEpoch] as const)
  await Promise.allSettled(
    (control.topology?.nodes ?? [])
      .filter(({ state }, index) => isUp(state) && index !== control.self)
      .map(({ nodeId }) => control.calls.call(nodeId, TOPIC, { partitions }, { timeoutMs: WAIT_MS })),
  )
}
