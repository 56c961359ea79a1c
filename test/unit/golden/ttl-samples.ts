/** Golden samples of the recorded time to live, which feature level 12 and protocol version 14 add. */

import { OWN_TTL } from '../../../src/client/operations/set.ts'
import { keyIn, recordConversation } from './conversation.ts'
import type { Sample } from './golden-file.ts'

export async function ttlSamples(): Promise<Sample[]> {
  const key = keyIn(0, 'key')
  const samples = await recordConversation(
    (client) => [
      ['set with an own ttl', () => client.set(key, 1, { ttl: 60_000, ...{ [OWN_TTL]: 1_800_000 } })],
      ['touch', () => client.touch(key)],
    ],
    {},
    {},
    { featureLevel: 12, version: 14 },
  )
  return samples.filter(({ name }) => /^(REQUEST set|log ttl)/.test(name))
}
