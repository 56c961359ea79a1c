/** The calls that `bench network` and `bench like-for-like` make, on ringcache and on Redis. */

import { setImmediate as nextTurn } from 'node:timers/promises'
import { Redis } from 'ioredis6'
import { slotOf } from '../../src/kernel/key-table.ts'
import { connectOf } from '../../test/harness/dist.ts'
import { type RedisCommand, ReplicatedWrites } from '../peers/clients/replicated-writes.ts'

type Writes = Pick<ReplicatedWrites, 'write'>
type Found = Uint8Array | null | undefined

export interface Client {
  get(key: string): Promise<Found>
  mget(keys: string[]): Promise<Found[]>
  set(key: string, value: Buffer): Promise<unknown>
  mset(entries: [string, Buffer][]): Promise<unknown>
  getOrSet(key: string, value: Buffer, tags: string[]): Promise<unknown>
  /**
   * Stores an entry with a tag. The Redis client omits this method, because it only imitates tag invalidations and
   * needs no tagged entries for that.
   */
  setTagged?(key: string, tag: string): Promise<unknown>
  invalidateTag(tag: string): Promise<unknown>
  entryCount(): Promise<number>
}

/** The time to live of values stored by `getOrSet`, which keeps a long run from filling the memory. */
const LIFETIME_MS = 60_000

/**
 * Connects a ringcache client from `build`.
 * @param ca the CA certificate to trust, or undefined to connect without TLS
 */
export async function ringcacheClient(
  addresses: readonly string[],
  build: string,
  ca?: string,
): Promise<Client> {
  const connect = await connectOf(build)
  const cache = await connect<Uint8Array>({
    nodes: addresses,
    timeout: '20s',
    ...(ca && { tls: { ca } }),
  })
  return {
    get: (key) => cache.get(key),
    mget: (keys) => cache.mget(keys),
    set: (key, value) => cache.set(key, value),
    mset: (entries) => cache.mset(entries),
    getOrSet: (key, value, tags) => cache.getOrSet(key, () => value, { ttl: LIFETIME_MS, tags }),
    setTagged: (key, tag) => cache.set(key, Buffer.from(key), { tags: [tag] }),
    invalidateTag: (tag) => cache.invalidateTags(tag),
    entryCount: async () => (await cache.stats()).entries,
  }
}

export interface RedisClientSettings {
  readonly ca: string | undefined
  /** Whether Redis has replicas. If so, the client sends `WAIT 1` after writing, to wait for one replica. */
  readonly hasReplicas: boolean
  /**
   * Whether ioredis uses automatic pipelining, which is faster with many calls in flight and slower with a single call.
   */
  readonly isPipelined: boolean
}

/**
 * Creates an ioredis client that imitates each ringcache call as cheaply as possible. `getOrSet` is plain cache-aside
 * without a lease. `invalidateTag` only stores a timestamp for the tag, and reads never check that timestamp.
 */
export function redisClient(address: string, { ca, hasReplicas, isPipelined }: RedisClientSettings): Client {
  const options = ca === undefined ? {} : { tls: { ca } }
  const reads = new Redis(`redis://${address}`, { ...options, enableAutoPipelining: isPipelined })
  const replicated = new ReplicatedWrites(address, options)
  const writes = !hasReplicas ? plainWrites(reads) : isPipelined ? batchedWrites(replicated) : replicated
  return {
    get: (key) => reads.getBuffer(key),
    mget: (keys) => reads.mgetBuffer(keys),
    set: (key, value) => writes.write(['set', key, value]),
    mset: (entries) => writes.write(['mset', ...entries.flat()]),
    getOrSet: async (key, value) =>
      (await reads.getBuffer(key)) ?? writes.write(['set', key, value, 'px', LIFETIME_MS]),
    invalidateTag: (tag) => writes.write(['set', tag, Date.now()]),
    entryCount: () => reads.dbsize(),
  }
}

/**
 * Returns a client that shards the keys over several Redis primaries, which is faster than the cluster mode of ioredis.
 */
export function shardedClient(shards: readonly Client[]): Client {
  const of = (key: string): Client => shards[slotOf(key) % shards.length] as Client
  if (shards.length === 1) return of('')
  return {
    get: (key) => of(key).get(key),
    mget: (keys) => Promise.all(keys.map((key) => of(key).get(key))),
    set: (key, value) => of(key).set(key, value),
    mset: (entries) =>
      Promise.all(shards.map((shard) => shard.mset(entries.filter(([key]) => of(key) === shard)))),
    getOrSet: (key, value, tags) => of(key).getOrSet(key, value, tags),
    invalidateTag: (tag) => of(tag).invalidateTag(tag),
    entryCount: async () =>
      (await Promise.all(shards.map((shard) => shard.entryCount()))).reduce((a, b) => a + b),
  }
}

/** Batches the writes of one event-loop turn into one pipeline with one `WAIT`, as an application could do by hand. */
function batchedWrites(writes: Writes): Writes {
  const waiting: RedisCommand[] = []
  let sent: Promise<unknown>
  return {
    write: (...commands) => {
      if (waiting.length === 0) sent = nextTurn().then(() => writes.write(...waiting.splice(0)))
      waiting.push(...commands)
      return sent
    },
  }
}

function plainWrites(redis: Redis): Writes {
  return {
    write: async (...commands) => {
      await Promise.all(commands.map(([name, ...args]) => redis.call(String(name), ...args)))
    },
  }
}
