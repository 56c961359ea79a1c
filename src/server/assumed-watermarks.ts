/**
 * Decides whether this node may assume the watermark of a session that the nodes have forgotten.
 *
 * Nodes drop an idle session, and a retry at another node carries no watermark. If the retry's counter lies beyond the
 * window of 131,072 counters, the node assumes a watermark 65,536 below that counter, which is also the default of
 * `maxPending` (`watermarkAround` in operation-table.ts). The node sends that watermark to its followers as usual.
 *
 * A follower of a release before 1.2.0 would allocate 5 MiB for each such session. Those releases do not know the call
 * below, so their refusal identifies them. The other nodes are asked only when a watermark is needed.
 *
 * A node that does not answer in time is ignored. So an older node that is stalled, or that returns before the session
 * expires, can still allocate that memory.
 */

import type { NodeCalls } from '../control/node-calls.ts'
import type { Clock } from '../kernel/clock.ts'
import { toCacheError } from '../kernel/errors.ts'
import { isUp, type Topology } from '../topology/topology.ts'

const TOPIC = { name: 'assumed-watermarks', request: {}, reply: {} }
/** A node that does not answer in this time has probably failed, and must not hold up the writes. */
const TIMEOUT_MS = 500
/** How long the result of asking the nodes stays valid. */
const ALLOWED_MS = 10_000
const REFUSED_MS = 1000

export class AssumedWatermarks {
  readonly #clock: Clock
  readonly #calls: NodeCalls | undefined
  #areAllowed = false
  #validUntilMs = Number.NEGATIVE_INFINITY

  constructor(clock: Clock, calls: NodeCalls | undefined) {
    this.#clock = clock
    this.#calls = calls
    calls?.serve(TOPIC, async () => ({}))
  }

  /** Returns false until the nodes have answered. The write is then refused as OVERLOADED, and its client retries. */
  areAllowed(topology: Topology): boolean {
    if (this.#clock.monotonicMs() >= this.#validUntilMs) void this.#askNodes(topology)
    return this.#areAllowed
  }

  async #askNodes({ nodes }: Topology): Promise<void> {
    this.#areAllowed = false
    this.#validUntilMs = Number.POSITIVE_INFINITY
    const answers = await Promise.allSettled(
      nodes
        .filter(({ state }) => isUp(state))
        .map(({ nodeId }) => this.#calls?.call(nodeId, TOPIC, {}, { timeoutMs: TIMEOUT_MS })),
    )
    this.#areAllowed = !answers.some(
      (answer) => answer.status === 'rejected' && toCacheError(answer.reason).code === 'UNSUPPORTED',
    )
    this.#validUntilMs = this.#clock.monotonicMs() + (this.#areAllowed ? ALLOWED_MS : REFUSED_MS)
  }
}
