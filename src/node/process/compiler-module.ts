/**
 * Keeps V8's compiler from slowing the calls down while the cluster changes, rare work runs or a node stops.
 * A joining node keeps optimizing early, because V8 would otherwise delay the code of its first calls long after the join.
 *
 * When a node stops gracefully, the primaries of its partitions with three or more replicas pause optimization, because
 * compiling would take up to half of the CPU time of the takeover.
 */

import { delayOptimization, pauseOptimization } from '../../adapters/process/v8-tuning.ts'
import { progressOf, stepsLeft } from '../../control/rebalance/progress.ts'
import type { WorkKind } from '../../kernel/timing/work-times.ts'
import type { NodeContext } from '../node-context.ts'
import type { NodeModule } from '../node-module.ts'

/**
 * These kinds run hundreds of functions that nothing else needs, and only a few of those are worth optimizing. The
 * numbers say how often each may renew the delay, because an application may invalidate or clear all the time.
 */
const RENEWALS_MAX: Partial<Record<WorkKind, number>> = {
  backup: Infinity,
  snapshot: Infinity,
  invalidation: 30,
  clear: 30,
}
/** The delay of optimization lasts for a few seconds, and is renewed at this interval. */
const RENEWAL_MS = 1000

export function compilerModule({ ports: { work } }: NodeContext): NodeModule {
  let hasJoined = false
  let delayedMs = Number.NEGATIVE_INFINITY
  const renewalsLeft = { ...RENEWALS_MAX }
  work.onSlice = (kind, nowMs) => {
    const left = renewalsLeft[kind] ?? 0
    if (left === 0 || nowMs - delayedMs < RENEWAL_MS || !hasJoined || !work.isShared) return
    renewalsLeft[kind] = left - 1
    delayedMs = nowMs
    delayOptimization('standard')
  }
  return {
    onTopology(topology, self) {
      delayOptimization(hasJoined ? 'standard' : 'starting')
      hasJoined ||= self >= 0 && stepsLeft(progressOf(topology)) === 0
    },
    onNodeStopping: pauseOptimization,
    drain: () => delayOptimization('standard'),
  }
}
