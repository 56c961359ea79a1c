/**
 * Starts and waits for operations that move partitions: rebalancing, failing over, and draining or decommissioning a
 * node.
 */

import { CacheError, invalidArgument } from '../kernel/errors.ts'
import type {
  FailoverNodeRequest,
  FailoverReply,
  NodeViewMessage,
  ProgressMessage,
  RebalanceReply,
} from '../wire/services/admin.ts'
import { checkOptions } from './arguments.ts'
import { type AdminLink, WAIT_OPTIONS, type WaitOptions } from './link.ts'
import { WaitMonitor } from './patience.ts'

export interface RebalanceOptions extends WaitOptions<ProgressMessage> {
  /** If true, the call only reports what would move. */
  readonly dryRun?: boolean | undefined
  /** Also moves data to nodes that were drained or whose join was cancelled. */
  readonly includeDrained?: boolean | undefined
}

export interface LeaveOptions extends WaitOptions<{ partitionsLeft: number; progress: ProgressMessage }> {
  /** Reverses the drain or decommission, so that the node gets its share of the data again. */
  readonly undo?: boolean | undefined
  /** Proceeds even if too few nodes remain for all replicas. */
  readonly force?: boolean | undefined
}

export interface FailoverResult extends FailoverReply {
  /** The change in each node's number of primary partitions, keyed by node id. A negative number is a loss. */
  readonly gained: Readonly<Record<string, number>>
}

const POLL_MS = 1000
const FAILOVER_POLL_MS = 500
/**
 * The client stops waiting for a drain or decommission once this many consecutive polls show it as undone. One poll is
 * not enough, because the answering node may not know yet that the operation has started.
 */
const UNDONE_COUNT = 3

export async function rebalance(link: AdminLink, options: RebalanceOptions): Promise<RebalanceReply> {
  checkOptions(options, ['dryRun', 'includeDrained', ...WAIT_OPTIONS], 'rebalance')
  const { dryRun = false, includeDrained = false, wait = false } = options
  const api = link.nodes.any()
  const patience = new WaitMonitor(link, options.signal)
  let reply = await api.rebalance({ action: dryRun ? 'DRY_RUN' : 'START', includeDrained })
  while (wait && !dryRun && reply.progress.state === 'running') {
    await patience.requireMovable()
    options.onProgress?.(reply.progress, patience.causes)
    await patience.pause(POLL_MS, stepsText(reply.progress))
    reply = await patience.ask(() => api.rebalance({ action: 'SHOW', includeDrained: false }))
  }
  return reply
}

/** @returns undefined once the node has left the cluster */
export async function leave(
  link: AdminLink,
  call: 'drainNode' | 'decommissionNode',
  nodeId: string,
  options: LeaveOptions,
): Promise<NodeViewMessage | undefined> {
  checkOptions(options, ['undo', 'force', ...WAIT_OPTIONS], call)
  const { undo = false, force = false, wait = false } = options
  const api = link.nodes.any()
  await api[call]({ nodeId, undo, force })
  const patience = new WaitMonitor(link, options.signal)
  for (let undoneCount = 0; ;) {
    const node = (await patience.ask(() => api.listNodes({}))).nodes.find(
      (one) => one.nodeId === String(nodeId),
    )
    if (node === undefined || !wait || undo) return node
    const partitionsLeft = node.primaries + node.backups + node.learners
    if (call === 'decommissionNode' && node.state === 'failed')
      throw new CacheError(
        'UNAVAILABLE',
        `${nodeId} has failed before it left the cluster: start it and decommission it again, or run \`ringcache node remove ${nodeId}\``,
      )
    if (call === 'drainNode' && partitionsLeft === 0 && node.state !== 'leaving') return node
    const isUndone = call === 'drainNode' ? !node.drained : node.state !== 'leaving'
    undoneCount = isUndone ? undoneCount + 1 : 0
    if (undoneCount === UNDONE_COUNT)
      throw new CacheError(
        'ABORTED',
        `${nodeId} is no longer ${call === 'drainNode' ? 'drained' : 'leaving'}: the change was undone or cancelled, or the node has failed and returned`,
      )
    const { progress } = await patience.ask(() => api.status({}))
    await patience.requireMovable(nodeId)
    options.onProgress?.({ partitionsLeft, progress }, patience.causes)
    await patience.pause(
      POLL_MS,
      `${nodeId} is ${node.state} with ${partitionsLeft} partitions; ${stepsText(progress)}`,
    )
  }
}

export async function failover(
  link: AdminLink,
  request: FailoverNodeRequest,
  options: WaitOptions<FailoverReply>,
): Promise<FailoverResult> {
  if (typeof request.from !== 'string' || typeof request.to !== 'string')
    throw invalidArgument("name each node by its id or address, such as failoverNode('node1', 'node2')")
  checkOptions(options, WAIT_OPTIONS, 'a failover')
  const patience = new WaitMonitor(link, options.signal)
  const before = await link.nodes.list()
  const api = link.nodes.any()
  let reply = await api.failoverNode(request)
  while (options.wait !== false && reply.handoversLeft > 0) {
    const { from, handoversLeft } = reply
    options.onProgress?.(reply, patience.causes)
    await patience.pause(FAILOVER_POLL_MS, `${handoversLeft} handovers of ${from} are left`)
    reply = await patience.ask(() => api.failoverNode({ action: 'SHOW', from, to: '' }))
  }
  const gains = (await api.listNodes({})).nodes.map(({ nodeId, primaries }) => {
    return [nodeId, primaries - (before.find((one) => one.nodeId === nodeId)?.primaries ?? 0)] as const
  })
  return { ...reply, gained: Object.fromEntries(gains.filter(([, count]) => count !== 0)) }
}

function stepsText({ copiesLeft, handoversLeft, removalsLeft }: ProgressMessage): string {
  return `${copiesLeft} copies, ${handoversLeft} handovers and ${removalsLeft} removals are left`
}
