/** Keeps V8's compiler from slowing the calls down while the cluster changes or the node stops. */

import { pauseEarlyOptimization } from '../../adapters/system/v8-tuning.ts'
import type { NodeModule } from '../node-module.ts'

export function compilerModule(): NodeModule {
  return {
    onTopology({ epoch }) {
      // The first topology of a cluster moves nothing.
      if (epoch > 1) pauseEarlyOptimization()
    },
    drain: pauseEarlyOptimization,
  }
}
