/**
 * Starts a rebalance when nodes hold more than their share, like an operator's `cluster rebalance`. The rebalance then
 * continues by itself (src/control/rebalance). Drained nodes stay drained; a paused or running rebalance is left alone.
 */

import type { ProposalEnd } from '../../consensus/pending-proposals.ts'
import { progressOf } from '../../control/rebalance/progress.ts'
import { fullRing, ringChange } from '../../control/rebalance/ring-change.ts'
import type { JobContext, JobKind, JobSpec } from '../../jobs/job-kind.ts'
import { CacheError } from '../../kernel/errors.ts'
import type { TopologyChange } from '../../topology/changes.ts'
import type { Topology } from '../../topology/topology.ts'
import { copiesToBuild, plannedPlacement } from '../admin/views.ts'

const JOB_KIND = 'rebalance'

export interface RebalanceJobPorts {
  topology(): Topology | undefined
  submit(change: TopologyChange): Promise<ProposalEnd>
}

export function rebalanceJob({ topology, submit }: RebalanceJobPorts): JobKind {
  return {
    kind: JOB_KIND,
    async run({ spec, isDryRun, check }: JobContext): Promise<string> {
      const threshold = thresholdOf(spec)
      const currentTopology = topology()
      if (currentTopology === undefined) throw new CacheError('NOT_READY', 'the node is still starting')
      const excess = excessOf(currentTopology)
      const summary = `the fullest node holds ${Math.round(100 * excess)} % more than its share`
      const { state, copiesLeft, handoversLeft } = progressOf(currentTopology)
      if (state === 'paused') return `${summary}; the rebalance is paused: nothing was started`
      if (copiesLeft + handoversLeft > 0) return `${summary}; a rebalance is under way`
      if (excess <= threshold) return `${summary}: nothing to do`
      const targetRing = fullRing(currentTopology, 'keep')
      const change = ringChange(currentTopology, targetRing)
      if (change === undefined) return `${summary}, which matches the ring: nothing to do`
      const copies = copiesToBuild(currentTopology, plannedPlacement(currentTopology, targetRing))
      if (isDryRun) return `${summary}; would copy ${copies} partitions`
      check()
      const outcome = await submit(change)
      if (outcome.kind === 'committed')
        return `${summary}; a rebalance was started: ${copies} partitions to copy`
      throw new CacheError(
        outcome.kind === 'expired' ? 'OUTCOME_UNKNOWN' : 'UNAVAILABLE',
        `a rebalance could not be started: ${outcome.kind === 'refused' ? outcome.reason : 'no majority of the voters answered'}`,
      )
    },
  }
}

/** By how much the fullest active node exceeds its weighted share of all copies: 0.2 is a fifth more. */
function excessOf({ nodes, partitions, ring }: Topology): number {
  const drainedIds = new Set(ring.nodes.filter(({ weight }) => weight === 0).map(({ nodeId }) => nodeId))
  const copies = nodes.map(() => 0)
  for (const { inSync } of partitions) for (const node of inSync) copies[node] = (copies[node] ?? 0) + 1
  let totalCopies = 0
  let totalWeight = 0
  let maxCopiesPerWeight = 0
  nodes.forEach(({ nodeId, state, weight }, nodeIndex) => {
    if (state !== 'active' || drainedIds.has(nodeId)) return
    totalCopies += copies[nodeIndex] ?? 0
    totalWeight += weight
    maxCopiesPerWeight = Math.max(maxCopiesPerWeight, (copies[nodeIndex] ?? 0) / weight)
  })
  return totalCopies === 0 ? 0 : maxCopiesPerWeight / (totalCopies / totalWeight) - 1
}

function thresholdOf({ threshold }: JobSpec): number {
  if (typeof threshold === 'number' && threshold > 0) return threshold
  throw new CacheError('CONFIGURATION', 'rebalance needs a threshold above 0, such as 0.2')
}
