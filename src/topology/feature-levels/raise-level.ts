/**
 * Raises the feature level (features.ts). The change lists the processes that have announced the new level, and applies
 * only if the topology contains no other process. It is therefore refused if a process has since joined or restarted,
 * or has failed and might return with an older release.
 */

import type { TopologyChange } from '../changes.ts'
import { type ChangeOutcome, refuse } from '../outcome.ts'
import { isUp, type Topology } from '../topology.ts'
import { levelOf } from './features.ts'

export function raiseLevel(
  topology: Topology,
  { from, to, members }: Extract<TopologyChange, { kind: 'LevelRaised' }>,
): ChangeOutcome {
  const level = levelOf(topology)
  if (level !== from || to <= from) return refuse(`the feature level is ${level}`)
  if (topology.ring.paused) return refuse('the feature level does not rise while the rebalance is paused')
  const present = topology.nodes.filter(({ state }) => state !== 'gone')
  const silent = present.find(
    ({ nodeId, incarnation, state }) =>
      !isUp(state) || !members.some((one) => one.nodeId === nodeId && one.incarnation === incarnation),
  )
  if (silent !== undefined) return refuse(`${silent.nodeId} does not announce feature level ${to}`)
  const voter = topology.voters.find(
    ({ nodeId, diskId }) => !present.some((node) => node.nodeId === nodeId && node.diskId === diskId),
  )
  if (voter !== undefined) return refuse(`the voter ${voter.nodeId} is down`)
  return { ...topology, featureLevel: to }
}
