/** The calls that `bench network` and `bench fleet` make, on ringcache and on a Redis with replicas. */

import { Redis } from 'ioredis'
import { fromDist } from '../../scripts/harness/dist.ts'
import type { connect } from '../../src/client/connect.ts'
import { ReplicatedWrites } from '../peers/clients/replicated-writes.ts'

type Found = Uint8Array | null | undefined

export interface Client {
  get(key: string): Promise<Found>
  mget(keys: string[]): Promise<Found[]>
  set(key: string, value: Buffer): Promise<unknown>
  mset(entries: [string, Buffer][]): Promise<unknown>
  getOrSet(key: string, value: Buffer, tags: string[]): Promise<unknown>
  rateLimit(key: string): Promise<unknown>
  invalidateTag(tag: string): Promise<unknown>
}

/** Of loaded values, so that a long run does not fill the memory, and the window of the rate limit. */
const LIFETIME_MS = 60_000
const NEVER_REACHED_LIMIT = 1_000_000

/** @param ca the certificate to trust; undefined: no TLS */
export async function ringcacheClient(
  addresses: readonly string[],
  build: string,
  ca?: string,
): Promise<Client> {
  const library = await fromDist<{ connect: typeof connect }>(build, 'index.js')
  const cache = await library.connect<Uint8Array>({
    nodes: addresses,
    timeout: '20s',
    ...(ca && { tls: { ca } }),
  })
  return {
    get: (key) => cache.get(key),
    mget: (keys) => cache.mget(keys),
    set: (key, value) => cache.set(key, value),
    async mset(entries) {
      for (const result of (await cache.mset(entries)).values()) if (result instanceof Error) throw result
    },
    getOrSet: (key, value, tags) => cache.getOrSet(key, () => value, { ttl: LIFETIME_MS, tags }),
    rateLimit: (key) => cache.rateLimit(key, { limit: NEVER_REACHED_LIMIT, window: LIFETIME_MS }),
    invalidateTag: (tag) => cache.invalidateTags(tag),
  }
}

/**
 * ioredis with its defaults, and the least that an application could do: `getOrSet` is cache-aside without a lease, and an
 * invalidation stores the time of the tag, which no read looks at.
 */
export function redisClient(address: string, ca?: string): Client {
  const options = ca === undefined ? {} : { tls: { ca } }
  const reads = new Redis(`redis://${address}`, options)
  const writes = new ReplicatedWrites(address, options)
  return {
    get: (key) => reads.getBuffer(key),
    mget: (keys) => reads.mgetBuffer(keys),
    set: (key, value) => writes.write(['set', key, value]),
    mset: (entries) => writes.write(['mset', ...entries.flat()]),
    getOrSet: async (key, value) =>
      (await reads.getBuffer(key)) ?? writes.write(['set', key, value, 'px', LIFETIME_MS]),
    rateLimit: (key) => writes.write(['incr', key], ['pexpire', key, LIFETIME_MS, 'nx']),
    invalidateTag: (tag) => writes.write(['set', tag, Date.now()]),
  }
}
