/** Golden samples of a write that names when its value was read, which protocol version 14 adds. */

import { RegionCalls } from '../../../src/client/calls/region-calls.ts'
import { ReadPoint } from '../../../src/client/loading/read-point.ts'
import { READ_POINT } from '../../../src/client/operations/set.ts'
import { keyIn, recordConversation } from './conversation.ts'
import type { Sample } from './golden-file.ts'

export async function readPointSamples(): Promise<Sample[]> {
  const samples = await recordConversation(
    (client) => {
      const readPoint = new ReadPoint(new RegionCalls(client.core, client.handle))
      const options = { when: 'absent', [READ_POINT]: readPoint } as const
      return [
        ['stamps', () => readPoint.fetchStamps({})],
        ['set with a read point', () => client.set(keyIn(0, 'key'), 1, options)],
      ]
    },
    {},
    {},
    { featureLevel: 12, version: 14 },
  )
  return samples.filter(({ name }) => /^(REQUEST|RESPONSE) (stamps|set)/.test(name))
}
