/** What protocol version 9 adds. */

import { converse, keyIn } from './conversation.ts'
import type { Sample } from './golden-file.ts'

export async function orderSamples(): Promise<Sample[]> {
  const key = keyIn(0, 'key')
  const samples = await converse(
    (client) => [
      [
        'follows a delete of nothing',
        () => Promise.all([client.delete(key), client.set(key, 'a'), client.get(key)]),
      ],
      [
        'follows a write that was aborted',
        () => {
          const caller = new AbortController()
          const calls = [client.set(key, 'b', { signal: caller.signal }), client.set(key, 'c')]
          caller.abort()
          return Promise.allSettled(calls)
        },
      ],
    ],
    7,
    {},
    {},
    9,
  )
  return samples.filter(({ name }) => /^(REQUEST|RESPONSE) follows/.test(name))
}
