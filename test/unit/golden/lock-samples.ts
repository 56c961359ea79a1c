/** Golden samples of the frames for locks, at protocol version 4 and feature level 5. */

import type { CacheClient } from '../../../src/client/cache-client.ts'
import type { Lock } from '../../../src/client/locks/lock.ts'
import { keyIn, recordConversation, type Step } from './conversation.ts'
import type { Sample } from './golden-file.ts'

export const lockSamples = (): Promise<Sample[]> => recordConversation(steps)

function steps(client: CacheClient): Step[] {
  const key = keyIn(0, 'lock')
  let held: Lock | undefined
  return [
    [
      'lock',
      async () => {
        held = await client.lock(key, { ttl: 5000 })
      },
    ],
    ['lock that another client has', () => client.tryLock(key)],
    ['extension of a lock', async () => held?.extend()],
    ['list of locks', () => client.locks.list()],
    ['release of a lock', async () => held?.release()],
    ['release of a lock that is over', () => client.locks.break({ key, token: { epoch: 1, sequence: 1 } })],
  ]
}
