/**
 * Finds out whether another node would take a relayed connection now, by a call on the control stream.
 *
 * Clients ask before they turn to a relay, so that a slow node gets no further connections. The answer is shared by all
 * clients that ask at about the same time. However many of them ask, the other node gets one small call at a time, and
 * at most one per VALID_MS.
 */

import { toCacheError } from '../../kernel/errors.ts'
import { isUp, type NodeRecord } from '../../topology/topology.ts'
import type { Sighting, Target } from '../../wire/tunnel.ts'
import type { NodeContext } from '../node-context.ts'

const TOPIC = 'reach'
const TIMEOUT_MS = 500
const VALID_MS = 50

export class ReachChecks {
  readonly #node: NodeContext
  /** The running and the recent checks, by the id of their node. */
  readonly #checks = new Map<string, Promise<Sighting>>()

  /** @param isBusy returns whether new connections to this node have to wait. Omit it if it accepts no tunnels. */
  constructor(node: NodeContext, isBusy: (() => boolean) | undefined) {
    this.#node = node
    if (isBusy !== undefined) node.control.calls.serve(TOPIC, async () => ({ isBusy: isBusy() }))
  }

  /** Returns the record of the target, if it is a running member of this node's cluster. */
  memberOf({ clusterId, nodeId }: Target): NodeRecord | undefined {
    const { topology } = this.#node.control
    if (topology?.clusterId !== clusterId) return undefined
    return topology.nodes.find((node) => node.nodeId === nodeId && isUp(node.state))
  }

  /** The promise never rejects. */
  check({ nodeId }: NodeRecord): Promise<Sighting> {
    const check = this.#checks.get(nodeId) ?? this.#call(nodeId)
    this.#checks.set(nodeId, check)
    return check
  }

  async #call(nodeId: string): Promise<Sighting> {
    const { clock, scheduler } = this.#node.ports
    const startMs = clock.monotonicMs()
    const reach = await this.#node.control.calls.call(nodeId, TOPIC, {}, { timeoutMs: TIMEOUT_MS }).then(
      (reply) => ('isBusy' in reply && reply.isBusy === false ? 'reached' : 'silent'),
      (error: unknown) => (toCacheError(error).code === 'UNSUPPORTED' ? 'unsupported' : 'silent'),
    )
    scheduler.after(VALID_MS, () => this.#checks.delete(nodeId))
    return { reach, roundTripMs: clock.monotonicMs() - startMs }
  }
}
