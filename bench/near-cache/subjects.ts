/**
 * The caches that the `near-cache` benchmark compares. Each cache holds all keys in the memory of this process, and
 * some caches are also backed by servers.
 */

import { BentoCache, bentostore } from 'bentocache'
import { memoryDriver } from 'bentocache/drivers/memory'
import { Cacheable } from 'cacheable'
import { LRUCache } from 'lru-cache'
import { connectOf } from '../../test/harness/dist.ts'
import { THIS_BUILD } from '../peers/build.ts'
import { loadLibrary } from '../peers/library.ts'
import type { ServerKind } from '../peers/peer.ts'
import type { DataSet, UserRecord } from '../peers/records.ts'

export interface Reader {
  /** Reads a value synchronously. Caches without synchronous reads omit this function. */
  readonly peek?: (key: string) => unknown
  readonly get: (key: string) => Promise<unknown>
  close(): Promise<void>
}

export interface Subject {
  readonly about: string
  /** The kind of servers that the cache needs, or undefined for a purely in-process cache. */
  readonly servers?: ServerKind
  /** Creates the cache and fills it, so that all entries of `data` are in the memory of this process. */
  connect(addresses: readonly string[], data: DataSet): Promise<Reader>
}

interface RedisClient {
  on(event: 'error', listener: () => void): unknown
  connect(): Promise<unknown>
  get(key: string): Promise<string | null>
  set(key: string, value: string): Promise<unknown>
  destroy(): void
}
interface RedisLibrary {
  createClient(options: object): RedisClient
}

const near = (values: 'copy' | 'frozen' | 'shared', region?: string): Subject => ({
  about: `ringcache, near cache with values: '${values}'`,
  servers: 'ringcache',
  async connect(addresses, { keys, records }) {
    const connect = await connectOf(THIS_BUILD)
    const cache = await connect<UserRecord>({
      nodes: addresses,
      connectTimeout: 20_000,
      nearCache: { values, maxEntries: keys.length },
      ...(region === undefined ? {} : { region }),
    })
    await cache.mset(keys.map((key, i) => [key, records[i] as UserRecord] as const))
    await cache.mget(keys)
    return { peek: (key) => cache.peek(key), get: (key) => cache.get(key), close: () => cache.close() }
  },
})

export const SUBJECTS: Readonly<Record<string, Subject>> = {
  'ringcache-copy': near('copy'),
  'ringcache-frozen': near('frozen'),
  'ringcache-shared': near('shared'),
  'lru-cache': {
    about: 'lru-cache alone: no other process can change what it holds',
    async connect(_addresses, { keys, records }) {
      const cache = new LRUCache<string, UserRecord>({ max: keys.length })
      for (const [i, key] of keys.entries()) cache.set(key, records[i] as UserRecord)
      return { peek: (key) => cache.get(key), get: async (key) => cache.get(key), close: async () => {} }
    },
  },
  cacheable: {
    about: 'cacheable, its memory store',
    async connect(_addresses, { keys, records }) {
      const cache = new Cacheable()
      for (const [i, key] of keys.entries()) await cache.set(key, records[i], '1h')
      return { get: (key) => cache.get(key), close: () => cache.disconnect() }
    },
  },
  bentocache: {
    about: 'BentoCache, its memory layer',
    async connect(_addresses, { keys, records }) {
      const store = bentostore().useL1Layer(memoryDriver({ maxItems: keys.length + 1 }))
      const bento = new BentoCache({ default: 'one', stores: { one: store } })
      for (const [i, key] of keys.entries()) await bento.set({ key, value: records[i], ttl: '1h' })
      return { get: (key) => bento.get({ key }), close: () => bento.disconnectAll() }
    },
  },
  'node-redis': {
    about: 'node-redis with client-side caching, texts of JSON',
    servers: 'redis-single',
    async connect(addresses, { keys, records }) {
      const { createClient } = loadLibrary<RedisLibrary>('redis')
      const client = createClient({
        url: `redis://${addresses[0]}`,
        RESP: 3,
        clientSideCache: { ttl: 0, maxEntries: keys.length + 1, evictPolicy: 'LRU' },
      })
      client.on('error', () => {}) // errors surface as rejected calls
      await client.connect()
      for (const [i, key] of keys.entries()) await client.set(key, JSON.stringify(records[i]))
      for (const key of keys) await client.get(key)
      return {
        get: async (key) => JSON.parse((await client.get(key)) ?? 'null') as unknown,
        close: async () => client.destroy(),
      }
    },
  },
}
