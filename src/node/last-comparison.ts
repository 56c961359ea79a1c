/**
 * When the replicas of a partition differ, they vote, and the majority's entries win. Once one of three nodes has
 * stopped, the other two would be tied, and a damaged replica might overwrite the intact one. A node therefore has its
 * partitions compared before it stops (R153).
 *
 * The stopping node calls the primary of each of its partitions, which may be the node itself. A primary answers once
 * the replicas agree, or the outvoted replicas have left their in-sync sets. A primary that does not answer does
 * not prevent the stop. A lagging follower cannot vote, so the comparison is repeated until the follower has caught up
 * or the call times out.
 */

import * as is from '../kernel/shapes.ts'
import { sleep } from '../kernel/timing/sleep.ts'
import type { Replica } from '../replication/state/replicas/replica.ts'
import { isUp, type Topology } from '../topology/topology.ts'
import type { NodeContext } from './node-context.ts'
import type { NodeModule } from './node-module.ts'

/** The topic of the call between nodes. */
const COMPARE_TOPIC = { name: 'replicas.compare', request: { nodeId: is.text }, reply: {} }
/** With fewer replicas, no majority can outvote a damaged replica, so the comparison would not help. */
const REPLICAS_MIN = 3
/** How long a primary waits for the votes. */
const VOTES_WAIT_MS = 500
/** How long the stopping node waits for a primary, which includes the repair of any difference. */
const REPAIR_WAIT_MS = 2000
const POLL_MS = 2
/** The pause before a comparison is repeated because a member could not vote. */
const REPEAT_MS = 20

export class LastComparison implements NodeModule {
  readonly #node: NodeContext
  readonly #onRequest: () => void

  /** @param onRequest is called when a stopping node asks this one to compare */
  constructor(node: NodeContext, onRequest: () => void) {
    this.#onRequest = onRequest
    this.#node = node
  }

  start(): void {
    this.#node.control.calls.serve(COMPARE_TOPIC, async ({ nodeId }, signal) => {
      this.#onRequest()
      await this.#compare(nodeId, signal)
      return {}
    })
  }

  /** Asks the primaries to compare, and waits at most `limitMs` for them. Never rejects. */
  async run(limitMs: number): Promise<void> {
    const { control, dataPlane, options } = this.#node
    const { topology, self } = control
    if (topology === undefined || dataPlane === undefined || !control.hasMajority) return
    const heldPartitions = topology.partitions.filter(
      ({ inSync }) => inSync.length >= REPLICAS_MIN && inSync.includes(self),
    )
    const primaries = new Set(heldPartitions.flatMap(({ primary }) => topology.nodes[primary] ?? []))
    const callOptions = { timeoutMs: Math.min(limitMs, REPAIR_WAIT_MS) }
    await Promise.allSettled(
      [...primaries]
        .filter((node) => this.#isAlive(node))
        .map(({ nodeId }) =>
          control.calls.call(nodeId, COMPARE_TOPIC, { nodeId: options.nodeId }, callOptions),
        ),
    )
  }

  /** Compares the partitions that have this node as primary and the stopping node `nodeId` as a replica. */
  async #compare(nodeId: string, signal: AbortSignal): Promise<void> {
    const { dataPlane, ports } = this.#node
    if (dataPlane === undefined) return
    const { replicator } = dataPlane
    const { counters, catchUp } = replicator
    const { antiEntropy } = catchUp
    const recordOf = ({ partition }: Replica) => replicator.topology?.partitions[partition]
    const replicas = replicator.primaries.filter((replica) =>
      recordOf(replica)?.inSync.some((node) => replicator.topology?.nodes[node]?.nodeId === nodeId),
    )
    const { repairs: repairsBefore } = counters
    let comparedMs = ports.clock.monotonicMs()
    const lacksVotes = (replica: Replica): boolean =>
      replica.role === 'primary' &&
      replica.members.length + 1 >= REPLICAS_MIN &&
      antiEntropy.uncomparedMembers(replica).some((node) => this.#isAlive(replicator.topology?.nodes[node]))
    const isUndecided = (replica: Replica): boolean =>
      replica.isDisputed ||
      lacksVotes(replica) ||
      replica.members.some(({ state }) => state === 'needs-sync') ||
      (antiEntropy.isInDoubt(replica) && ports.clock.monotonicMs() < comparedMs + VOTES_WAIT_MS) ||
      // Wait until the change of the in-sync set is final. Before that, an outvoted replica could return to the set.
      (counters.repairs > repairsBefore && recordOf(replica)?.unsettled.length !== 0)
    antiEntropy.compare(replicas)
    while (replicas.some(isUndecided)) {
      await sleep(ports.scheduler, POLL_MS, signal)
      const replicasToRetry =
        ports.clock.monotonicMs() < comparedMs + REPEAT_MS ? [] : replicas.filter(lacksVotes)
      if (replicasToRetry.length === 0) continue
      comparedMs = ports.clock.monotonicMs()
      antiEntropy.compare(replicasToRetry)
    }
  }

  #isAlive(node: Topology['nodes'][number] | undefined): boolean {
    return (
      node !== undefined && isUp(node.state) && this.#node.dataPlane?.replicator.isHung(node.nodeId) === false
    )
  }
}
