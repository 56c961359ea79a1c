/** Golden samples of the frames for watching entries, at protocol version 4. */

import type { CacheClient } from '../../../src/client/cache-client.ts'
import type { Change, Watch } from '../../../src/client/watches/watch.ts'
import { keyIn, recordConversation, type Step } from './conversation.ts'
import type { Sample } from './golden-file.ts'

export const watchSamples = (): Promise<Sample[]> => recordConversation(steps)

function steps(client: CacheClient): Step[] {
  const key = keyIn(0, 'key')
  let watch: Watch | undefined
  const next = (): Promise<IteratorResult<Change>> | undefined => watch?.[Symbol.asyncIterator]().next()
  return [
    [
      'watch',
      async () => {
        watch = await client.watch({ pattern: 'key-*' })
      },
    ],
    [
      'changes',
      async () => {
        await client.set(key, 'text')
        await next()
      },
    ],
    [
      'end of a watch',
      async () => {
        const { cursor } = watch as Watch
        await watch?.close()
        await client.delete(key)
        watch = await client.watch(key, { from: cursor })
        await next()
        await watch.close()
      },
    ],
  ]
}
