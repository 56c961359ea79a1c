/** Golden samples of re-encrypting entries, which protocol version 6 adds. */

import type { CacheClient } from '../../../src/client/cache-client.ts'
import { keysText } from '../../support/clients/encryption-keys.ts'
import { keyIn, LARGE, recordConversation, type Step } from './conversation.ts'
import type { Sample } from './golden-file.ts'

export const rewriteSamples = async (): Promise<Sample[]> =>
  (await recordConversation(steps, { encryption: { keys: keysText('one'), enabled: false } })).filter(
    ({ name }) => /^(REQUEST|RESPONSE) reencrypt|^log/.test(name),
  )

function steps(client: CacheClient): Step[] {
  const reencrypt = (): Promise<unknown> =>
    client.reencrypt({ encryptPlain: true, rate: Number.POSITIVE_INFINITY })
  return [
    ['set', () => client.set(keyIn(0, 'key'), 'hello', { ttl: 60_000, grace: 1000, tags: ['news'] })],
    ['reencrypt', reencrypt],
    ['set large', () => client.set(keyIn(0, 'a key that makes this the longest request'), LARGE)],
    ['delete', () => client.delete(keyIn(0, 'key'))],
    ['reencrypt large', reencrypt],
  ]
}
