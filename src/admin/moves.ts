/** Work that moves partitions, and the waits for it: rebalances, failovers, and emptying a node. */

import { CacheError, invalidArgument } from '../kernel/errors.ts'
import { refuseUnknown } from '../kernel/option-checks.ts'
import { sleep } from '../kernel/sleep.ts'
import type {
  FailoverNodeRequest,
  FailoverReply,
  NodeViewMessage,
  ProgressMessage,
  RebalanceReply,
} from '../wire/admin.ts'
import { type AdminLink, WAIT_OPTIONS, type WaitOptions } from './link.ts'

export interface RebalanceOptions extends WaitOptions<ProgressMessage> {
  /** Only tells what would move. */
  readonly dryRun?: boolean | undefined
  /** Also moves data to nodes that were drained or whose join was cancelled. */
  readonly includeDrained?: boolean | undefined
}

export interface LeaveOptions extends WaitOptions<{ partitionsLeft: number; progress: ProgressMessage }> {
  /** Gives the node its share of the data again. */
  readonly undo?: boolean | undefined
  /** Proceeds even if too few nodes remain for all replicas. */
  readonly force?: boolean | undefined
}

export interface FailoverResult extends FailoverReply {
  /** By node: how many primaries it has gained or, if negative, lost. */
  readonly gained: Readonly<Record<string, number>>
}

const POLL_MS = 1000
const FAILOVER_POLL_MS = 500
const STALLED_MS = 60_000

export async function rebalance(link: AdminLink, options: RebalanceOptions): Promise<RebalanceReply> {
  refuseUnknown(options, ['dryRun', 'includeDrained', ...WAIT_OPTIONS], 'rebalance')
  const { dryRun = false, includeDrained = false, wait = false } = options
  const api = link.nodes.any()
  let reply = await api.rebalance({ action: dryRun ? 'DRY_RUN' : 'START', includeDrained })
  while (wait && !dryRun && reply.progress.state === 'running') {
    options.onProgress?.(reply.progress)
    await sleep(link.scheduler, POLL_MS, options.signal)
    reply = await api.rebalance({ action: 'SHOW', includeDrained: false })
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
  refuseUnknown(options, ['undo', 'force', ...WAIT_OPTIONS], call)
  const { undo = false, force = false, wait = false } = options
  const api = link.nodes.any()
  await api[call]({ nodeId, undo, force })
  for (;;) {
    const node = (await api.listNodes({})).nodes.find((one) => one.nodeId === nodeId)
    if (node === undefined || !wait || undo) return node
    const partitionsLeft = node.primaries + node.backups + node.learners
    if (partitionsLeft === 0 && node.state !== 'leaving') return node
    options.onProgress?.({ partitionsLeft, progress: (await api.status({})).progress })
    await sleep(link.scheduler, POLL_MS, options.signal)
  }
}

export async function failover(
  link: AdminLink,
  request: FailoverNodeRequest,
  options: WaitOptions<FailoverReply>,
): Promise<FailoverResult> {
  if (typeof request.from !== 'string' || typeof request.to !== 'string')
    throw invalidArgument("name each node by its id or address, such as failoverNode('node1', 'node2')")
  refuseUnknown(options, WAIT_OPTIONS, 'a failover')
  const { clock, scheduler } = link
  const before = await link.nodes.list()
  const api = link.nodes.any()
  let reply = await api.failoverNode(request)
  for (let movedMs = clock.monotonicMs(); options.wait !== false && reply.handoversLeft > 0; ) {
    const { from, handoversLeft } = reply
    if (clock.monotonicMs() - movedMs > STALLED_MS)
      throw new CacheError(
        'TIMEOUT',
        `${handoversLeft} handovers of ${from} are stuck; the cluster keeps trying: see \`ringcache cluster check\``,
      )
    options.onProgress?.(reply)
    await sleep(scheduler, FAILOVER_POLL_MS, options.signal)
    reply = await api.failoverNode({ action: 'SHOW', from, to: '' })
    if (reply.handoversLeft < handoversLeft) movedMs = clock.monotonicMs()
  }
  const gains = (await api.listNodes({})).nodes.map(({ nodeId, primaries }) => {
    return [nodeId, primaries - (before.find((one) => one.nodeId === nodeId)?.primaries ?? 0)] as const
  })
  return { ...reply, gained: Object.fromEntries(gains.filter(([, count]) => count !== 0)) }
}
