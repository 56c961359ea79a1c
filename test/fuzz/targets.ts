/** Lists all parsers that the fuzzer tests. */

import type { Target } from './target.ts'
import { clientFrames } from './targets/client-frames.ts'
import { directTargets } from './targets/direct.ts'
import { peerFrames } from './targets/peer-frames.ts'
import { redisRequests } from './targets/redis-requests.ts'
import { requests } from './targets/requests.ts'
import { siteTargets } from './targets/sites.ts'
import { storageTargets } from './targets/storage.ts'
import { textTargets } from './targets/texts.ts'
import { topologyTargets } from './targets/topology.ts'
import { valueTargets } from './targets/values.ts'

export const TARGETS: readonly Target[] = [
  requests,
  ...clientFrames,
  ...peerFrames,
  ...directTargets,
  ...topologyTargets,
  ...storageTargets,
  ...siteTargets,
  ...valueTargets,
  ...textTargets,
  redisRequests,
]
