/**
 * Golden samples of operations that return a result, such as `getAndDelete` and `rateLimit`. The samples cover the
 * frames between client and node, and the records that are sent to replicas.
 */

import type { CacheClient } from '../../../src/client/cache-client.ts'
import type { Version } from '../../../src/kernel/ids.ts'
import { keyIn, LARGE, recordConversation, type Step } from './conversation.ts'
import type { Sample } from './golden-file.ts'

/** Returns the samples of the operations that protocol version 4 adds. */
export const primitivesSamples = async (): Promise<Sample[]> =>
  (await recordConversation(steps)).filter(({ name }) => /^(REQUEST|RESPONSE|log|SYNC_RANGE)/.test(name))

/** Returns the samples of atomic groups that contain a rate limit. */
export const limitedGroupSamples = async (): Promise<Sample[]> =>
  (await recordConversation(groupSteps)).filter(({ name }) =>
    /^(REQUEST|RESPONSE) atomic|^log batch/.test(name),
  )

function groupSteps(client: CacheClient): Step[] {
  const group = client
    .atomic()
    .set('{a}1', 'one')
    .rateLimit('{a}2', { limit: 1, window: '1m', blockFor: '5m' })
  return [
    ['atomic that passes', () => group.execute()],
    ['atomic that is refused', () => group.execute()],
  ]
}

function steps(client: CacheClient): Step[] {
  const key = keyIn(0, 'key')
  const count = keyIn(0, 'count')
  const limit = keyIn(0, 'limit')
  const touched = keyIn(1, 'touched')
  let valueVersion: Version | undefined
  const limits = { limit: 2, window: '1m' }
  return [
    ['set', () => client.set(key, 'hello', { ttl: 60_000 })],
    ['getAndTouch', () => client.getAndTouch(key, { ttl: 90_000 })],
    ['getAndDelete', () => client.getAndDelete(key)],
    ['getAndDelete of nothing', () => client.getAndDelete(key)],
    ['set large', () => client.set(key, LARGE)],
    ['getAndDelete large', () => client.getAndDelete(key)],
    ['set to be touched', () => client.set(touched, 1, { tags: ['news'] })],
    ['touch', () => client.expire(touched, 60_000)],
    [
      'getEntry of a touched entry',
      async () => {
        valueVersion = (await client.getEntry(touched))?.valueVersion
      },
    ],
    [
      'set if of a value',
      () =>
        client.set(touched, 2, {
          when: { valueVersion: valueVersion ?? { partitionEpoch: 0, sequence: 0 } },
        }),
    ],
    ['touch again', () => client.expire(touched, 60_000)],
    ['count', () => client.count(count, 3, { ttl: 60_000, initial: 1 })],
    ['count down', () => client.count(count, -9, { when: 'present', min: 0, restartTtl: true })],
    ['count nothing', () => client.count(keyIn(0, 'none'), 1, { when: 'present' })],
    ['rateLimit', () => client.rateLimit(limit, limits)],
    ['rateLimit exceeded', () => client.rateLimit(limit, { ...limits, cost: 2, blockFor: '5m' })],
    ['rateLimit sliding', () => client.rateLimit(limit, { ...limits, algorithm: 'sliding' })],
    ['rateLimit token-bucket', () => client.rateLimit(limit, { ...limits, algorithm: 'token-bucket' })],
    [
      'atomic',
      () =>
        client
          .atomic()
          .set('{a}1', 'one')
          .getAndTouch('{a}1', { ttl: 5000 })
          .getAndDelete('{a}1')
          .count('{a}2')
          .execute(),
    ],
  ]
}
