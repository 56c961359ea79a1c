/**
 * Asks the other nodes whether this node must keep its whole backlog (replication/log/backlog-lending.ts). After a
 * failover it has to supply their followers and watches, of which it knows nothing itself.
 *
 * A node asks only while it is over half full and receives writes. A missing answer counts as a need, so nothing is lent
 * beside a node that hangs.
 */

import { CacheError } from '../../kernel/errors.ts'
import { everyAligned, type Timer } from '../../kernel/scheduler.ts'
import * as is from '../../kernel/shapes.ts'
import type { BacklogLending } from '../../replication/log/backlog-lending.ts'
import { isUp } from '../../topology/topology.ts'
import type { NodeContext } from '../node-context.ts'
import type { NodeModule } from '../node-module.ts'

const NEEDS = {
  hasLaggingFollower: is.flag,
  /** The time since a client last watched this node, or null if none has. */
  watchedAgoMs: is.nullable(is.number),
}
const TOPIC = { name: 'backlog-needs', request: {}, reply: NEEDS }
const INTERVAL_MS = 500
const TIMEOUT_MS = 2000

export function backlogNeedsModule(node: NodeContext): NodeModule {
  let timer: Timer | undefined
  let askedAtRecord = 0
  const askIfDue = (): void => {
    const log = node.dataPlane?.replicator.log
    if (log === undefined || log.backlog.end === askedAtRecord) return
    if (!log.lending.isMemoryShort && 2 * node.memory.busyBytes < node.memory.highBytes) return
    askedAtRecord = log.backlog.end
    void askPeers(node, log.lending)
  }
  return {
    start: () => {
      node.control.calls.serve(TOPIC, async () => needsOf(node))
      if (node.options.lendsBacklog) timer = everyAligned(node.ports.scheduler, INTERVAL_MS, askIfDue)
    },
    close: () => timer?.cancel(),
  }
}

function needsOf({ dataPlane, ports }: NodeContext): is.Shaped<typeof NEEDS> {
  if (dataPlane === undefined) throw new CacheError('NOT_READY', 'the node is still starting')
  const { replicator } = dataPlane
  // Only its own watches count. A time that nodes passed back and forth would grow younger with each delay.
  let watchedMs = Number.NEGATIVE_INFINITY
  for (const { lastWatchedMs } of replicator.replicas()) watchedMs = Math.max(watchedMs, lastWatchedMs)
  return {
    hasLaggingFollower: replicator.log.lending.hasLaggingFollower(),
    watchedAgoMs: Number.isFinite(watchedMs) ? ports.clock.monotonicMs() - watchedMs : null,
  }
}

async function askPeers({ control, ports }: NodeContext, lending: BacklogLending): Promise<void> {
  const allowsLending = async (nodeId: string): Promise<boolean> => {
    const needs = await control.calls.call(nodeId, TOPIC, {}, { timeoutMs: TIMEOUT_MS })
    if (typeof needs.watchedAgoMs === 'number')
      lending.lastWatchedMs = Math.max(lending.lastWatchedMs, ports.clock.monotonicMs() - needs.watchedAgoMs)
    return !needs.hasLaggingFollower
  }
  const peers =
    control.topology?.nodes.filter(({ state }, index) => index !== control.self && isUp(state)) ?? []
  const answers = await Promise.all(peers.map(({ nodeId }) => allowsLending(nodeId).catch(() => false)))
  lending.isAllowedByPeers = answers.every(Boolean)
}
