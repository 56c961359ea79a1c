/** Golden samples of the frames and log records that protocol version 10 and feature level 9 add. */

import { keyIn, recordConversation } from './conversation.ts'
import type { Sample } from './golden-file.ts'

export async function recordSamples(): Promise<Sample[]> {
  const [key, page] = [keyIn(0, 'key'), keyIn(0, 'page')]
  const samples = await recordConversation((client) => {
    // Simulates a client in another process. A region handle with a different serializer does not share loader calls
    // with `client`.
    const other = client.region('default', { serializer: 'json' })
    const outdated = async (): Promise<string> => {
      await client.invalidateTags('t')
      return 'loaded'
    }
    const slow = async (): Promise<string> => {
      for (let i = 0; i < 4; i++) await client.has(key)
      return 'slow'
    }
    return [
      [
        'records a read',
        () =>
          Promise.all([
            client.has(key),
            client.set(key, 'a'),
            client.get(key),
            client.set(key, 'b'),
            client.delete(key),
          ]),
      ],
      [
        'records a delete of nothing',
        () => Promise.all([1, 2, 3, 4, 5].flatMap(() => [client.delete(key), client.get(key)])),
      ],
      ['marks', () => client.invalidateTags('t')],
      [
        'is made before an invalidation',
        () =>
          Promise.all([
            client.has(key),
            client.set(key, 'longer than the other request'),
            client.invalidateTags('t'),
          ]),
      ],
      [
        'passes a value',
        () =>
          Promise.all([
            client.getOrSet(page, outdated, { tags: 't' }),
            client.getOrSet(page, () => slow().then(outdated), { tags: 't' }),
            ...[1, 2, 3, 4].map(() => other.getOrSet(page, () => slow().then(outdated), { tags: 't' })),
          ]),
      ],
    ]
  })
  return samples.filter(({ name }) => /^(RE\w+ (records|marks|is made|passes)|log batch)/.test(name))
}
