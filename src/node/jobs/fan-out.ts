/**
 * Distributes a maintenance job over the nodes, so that each node works on its own data. The node that runs the job
 * (the owner) calls the nodes one after the other. A called node works for a short time, returns its position and is
 * called again.
 *
 * Only the owner holds state between two calls. A crash therefore leaves nothing to clean up, and a new owner can
 * safely start from the beginning.
 *
 * If a node fails, the other nodes still complete their work, and the final error names the failed node.
 */

import type { NodeCalls, Topic } from '../../control/node-calls.ts'
import type { JobContext } from '../../jobs/job-kind.ts'
import { CacheError, toCacheError } from '../../kernel/errors.ts'
import type { Scheduler } from '../../kernel/scheduler.ts'
import { sleep } from '../../kernel/timing/sleep.ts'
import { isUp, type Topology } from '../../topology/topology.ts'

/** A node replies whether its share of the work is complete. `state` is passed back to it with the next call. */
type WorkTopic<Request, State> = Topic<
  Request & { state?: State | undefined },
  { isDone: boolean; state: State }
>

export interface FanOutPorts {
  readonly calls: NodeCalls
  readonly scheduler: Scheduler
  topology(): Topology | undefined
}

/** How long a node works before it replies. */
export const WORK_SLICE_MS: number = 200
const CALL_TIMEOUT_MS = 10_000
/** The attempts per call. Together they last long enough for a node that hangs to be declared dead. */
const TRIES_MAX = 20
const RETRY_PAUSE_MS = 500
const ROUNDS_MAX = 3
/** The pause after a node was lost, during which new primaries wait for the dead primary's lease to expire. */
const TAKEOVER_WAIT_MS = 1500

/**
 * Has each running node do its share of the work. If a node goes down before it is done, all remaining nodes are called
 * again, because they have taken over its partitions.
 * @returns the result of each node
 * @throws CacheError of the first node that failed, after all others have finished; ABORTED
 */
export async function runOnEachNode<Request, State>(
  ports: FanOutPorts,
  context: JobContext,
  topic: WorkTopic<Request, State>,
  request: Request,
): Promise<ReadonlyMap<string, State>> {
  for (let round = 1; ; round++) {
    const states = new Map<string, State>()
    const failures: string[] = []
    let hasLostNode = false
    let cause: CacheError | undefined
    const nodes = nodesUp(ports)
    for (const [done, nodeId] of nodes.entries()) {
      context.report({ done, total: nodes.length, text: nodeId })
      try {
        states.set(nodeId, await callUntilDone(ports, context, nodeId, topic, request))
      } catch (error) {
        const failure = toCacheError(error)
        if (context.signal.aborted) throw failure
        if (!nodesUp(ports).includes(nodeId)) {
          hasLostNode = true
          continue
        }
        cause ??= failure
        failures.push(`${nodeId}: ${failure.message}`)
      }
    }
    if (hasLostNode && round < ROUNDS_MAX) {
      await sleep(ports.scheduler, TAKEOVER_WAIT_MS)
      continue
    }
    if (cause === undefined) return states
    throw new CacheError(cause.code, `done on the other nodes, but not on ${failures.join('; ')}`, { cause })
  }
}

/**
 * Calls a node until its share is complete. Retries for a while if it does not answer, but not once it is declared
 * dead.
 */
async function callUntilDone<Request, State>(
  ports: FanOutPorts,
  { signal, check }: JobContext,
  nodeId: string,
  topic: WorkTopic<Request, State>,
  request: Request,
): Promise<State> {
  let state: State | undefined
  for (let tries = 0; ;) {
    check()
    try {
      const callOptions = { timeoutMs: CALL_TIMEOUT_MS, signal }
      const reply = await ports.calls.call(nodeId, topic, { ...request, state }, callOptions)
      if (reply.isDone) return reply.state
      state = reply.state
      tries = 0
    } catch (error) {
      const failure = toCacheError(error)
      if (signal.aborted || !failure.retryable || ++tries >= TRIES_MAX || !nodesUp(ports).includes(nodeId))
        throw failure
      await sleep(ports.scheduler, RETRY_PAUSE_MS)
    }
  }
}

function nodesUp({ topology }: FanOutPorts): string[] {
  return (topology()?.nodes ?? []).filter(({ state }) => isUp(state)).map(({ nodeId }) => nodeId)
}
