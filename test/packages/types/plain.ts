import { type Cache, CacheError, connect } from 'ringcache'
import { kafka } from 'ringcache/kafka'
import { CacheNode } from 'ringcache/node'
import type { Bus } from 'ringcache/sites'
import { createTestCluster } from 'ringcache/testing'

interface User {
  readonly name: string
}

export async function nameOf(cache: Cache<User>, key: string): Promise<string | undefined> {
  const user = await cache.get(key)
  // @ts-expect-error `User` has no `nickname`, so this error proves that the type is not `any`
  user?.nickname
  return user?.name
}

export async function start(): Promise<void> {
  await using cache = await connect<User>({ embedded: true })
  await cache.set('user:1', { name: 'Ada' }, { ttl: '10m' })
  // @ts-expect-error the value must be a `User`, not a number
  await cache.set('user:2', 2)
  const users: Cache<User> = cache.region<User>('users')
  await nameOf(users, 'user:1')
}

export const codeOf = (error: unknown): string | undefined =>
  error instanceof CacheError ? error.code : undefined
// This checks that ringcache's type declarations do not refer to the Kafka client, which is not installed here.
export const bus: Bus = kafka({ brokers: ['kafka:9092'], topic: 'ringcache' })
export const nodeOf: typeof CacheNode.start = CacheNode.start
export const clusterOf: typeof createTestCluster = createTestCluster
