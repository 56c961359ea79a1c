/**
 * Decides when a client leaves its cluster for one that was created in its place.
 *
 * A node refuses a HELLO that names another cluster. The next HELLO on that link names none, so that the node shows its
 * topology; no operation is sent on such a stream unless it leads to the client's cluster after all.
 *
 * The new cluster is adopted if it has the same name, answers at an address that the client was given, and every node
 * of the old one has failed to answer *since the new one was seen*. So a single node that was set up wrongly never
 * draws clients away from their cluster, even if it is the first to answer after an outage of the network.
 */

import { CacheError } from '../../kernel/errors.ts'
import type { Scheduler } from '../../kernel/scheduler.ts'
import type { Topology } from '../../topology/topology.ts'
import type { LinkTable } from './link-table.ts'
import type { NodeLink } from './node-link.ts'
import type { TurnClock } from './turn-clock.ts'

export interface ClusterSwitchOptions {
  readonly clock: TurnClock
  readonly scheduler: Scheduler
  readonly adoptsNewCluster: boolean
}

/**
 * How long failed connections count as evidence that the old cluster is gone. After that, its nodes are tried again.
 */
const EVIDENCE_MS = 10_000

export class ClusterSwitch {
  readonly #options: ClusterSwitchOptions
  readonly #links: LinkTable
  /** Links that last led to another cluster. */
  readonly #foreign = new WeakSet<NodeLink>()
  /** When the nodes of the old cluster were asked because a new one was seen. */
  #askedMs = Number.NEGATIVE_INFINITY

  constructor(options: ClusterSwitchOptions, links: LinkTable) {
    this.#options = options
    this.#links = links
  }

  isForeign(link: NodeLink): boolean {
    return this.#foreign.has(link)
  }

  /**
   * Handles a node's refusal of the cluster id in HELLO.
   * @returns the error for the stream, which is retryable if the client may adopt a new cluster
   */
  refused(link: NodeLink, error: CacheError): CacheError {
    if (!this.#options.adoptsNewCluster) return error
    if (!this.#foreign.has(link)) this.#options.scheduler.endOfTurn(() => link.operations.tryNow())
    this.#foreign.add(link)
    return notAdoptedUntil('it has seen the name of that cluster')
  }

  /** The node belongs to the client's cluster. */
  confirmed(link: NodeLink): void {
    this.#foreign.delete(link)
    this.#askedMs = Number.NEGATIVE_INFINITY
  }

  /**
   * Handles a node that has no topology yet.
   * @throws CacheError if HELLO named no cluster, because the node might then turn out to belong to any cluster
   */
  starting(link: NodeLink): void {
    if (this.#foreign.delete(link)) throw new CacheError('UNAVAILABLE', 'is still starting')
  }

  /**
   * Handles a node that belongs to another cluster than `own`.
   * @throws CacheError unless the client should adopt it now
   */
  admit(link: NodeLink, other: Topology, own: Topology): void {
    const { adoptsNewCluster, clock, scheduler } = this.#options
    if (!adoptsNewCluster || other.clusterName !== own.clusterName) {
      const advice = adoptsNewCluster
        ? 'correct the address'
        : 'if it was created anew, close this client and connect again'
      throw new CacheError(
        'WRONG_CLUSTER',
        `belongs to the cluster ${other.clusterName} (${other.clusterId}), this client to ${own.clusterName} (${own.clusterId}): ${advice}`,
      )
    }
    this.#foreign.add(link)
    const { all, given, ofNodes } = this.#links
    if (!given.includes(link.address))
      throw notAdoptedUntil('it answers at an address that the client was given')
    const others = all.filter((one) => one !== link)
    if (others.some((one) => one.operations.isReady && ofNodes.includes(one))) {
      this.#askedMs = Number.NEGATIVE_INFINITY
    } else if (clock.nowMs() - this.#askedMs > EVIDENCE_MS) {
      this.#askedMs = clock.nowMs()
      for (const one of others) one.retryNow()
      scheduler.endOfTurn(() => link.retryNow())
    } else if (others.every((one) => one.isDown || one.operations.isReady)) return
    throw notAdoptedUntil('no node of its present cluster answers')
  }
}

function notAdoptedUntil(condition: string): CacheError {
  return new CacheError(
    'UNAVAILABLE',
    `belongs to another cluster, which this client may adopt once ${condition}`,
  )
}
