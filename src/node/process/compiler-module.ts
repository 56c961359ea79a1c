/**
 * Keeps V8's compiler from slowing the calls down while the cluster changes or a node stops.
 * A joining node keeps optimizing early, because V8 would otherwise delay the code of its first calls long after the join.
 */

import { delayOptimization, pauseOptimization } from '../../adapters/process/v8-tuning.ts'
import { progressOf, stepsLeft } from '../../control/rebalance/progress.ts'
import type { NodeModule } from '../node-module.ts'

export function compilerModule(): NodeModule {
  let hasJoined = false
  return {
    onTopology(topology, self) {
      delayOptimization(hasJoined ? 'standard' : 'starting')
      hasJoined ||= self >= 0 && stepsLeft(progressOf(topology)) === 0
    },
    onNodeStopping: pauseOptimization,
    drain: () => delayOptimization('standard'),
  }
}
