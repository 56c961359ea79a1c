/**
 * The caches that are compared. Each cache is set up as its documentation recommends for several processes, with
 * default options and a time to live of ten minutes. ringcache is loaded from dist, which is what users install.
 */

import KeyvRedis from '@keyv/redis'
import { BentoCache, bentostore } from 'bentocache'
import { memoryDriver } from 'bentocache/drivers/memory'
import { redisBusDriver, redisDriver } from 'bentocache/drivers/redis'
import { Cacheable } from 'cacheable'
import { Redis } from 'ioredis'
import { connectOf } from '../../test/harness/dist.ts'
import { THIS_BUILD } from '../peers/build.ts'
import type { ServerKind } from '../peers/peer.ts'
import type { UserRecord } from '../peers/records.ts'
import type { SubjectName } from './messages.ts'

export type Load = () => Promise<UserRecord>

/** The `getOrSet` function of a cache under test. */
export type GetOrSet = (key: string, load: Load) => Promise<UserRecord | undefined>

export interface Subject {
  readonly about: string
  readonly servers: ServerKind
  /** Packages whose versions are reported. */
  readonly packages: readonly string[]
  connect(addresses: readonly string[]): Promise<GetOrSet>
}

const TTL = '10m'
const GRACE = '1h'
/** The capacity of in-process memory tiers, which is large enough that they evict nothing. */
const MEMORY_ITEMS = 1_000_000

export const SUBJECTS: Readonly<Record<SubjectName, Subject>> = {
  ringcache: {
    about: 'ringcache, 3 nodes, 3 copies, no near cache',
    servers: 'ringcache',
    packages: [],
    async connect(addresses) {
      const connect = await connectOf(THIS_BUILD)
      const cache = await connect({ nodes: addresses, connectTimeout: 20_000 })
      return (key, load) => cache.getOrSet(key, load, { ttl: TTL, grace: GRACE })
    },
  },
  bentocache: {
    about: 'BentoCache: memory of each process, one Redis, and its bus on Redis',
    servers: 'redis-single',
    packages: ['bentocache', 'ioredis'],
    async connect(addresses) {
      const connection = redisOptions(addresses)
      const store = bentostore()
        .useL1Layer(memoryDriver({ maxItems: MEMORY_ITEMS }))
        .useL2Layer(redisDriver({ connection: new Redis(connection) }))
        .useBus(redisBusDriver({ connection }))
      const cache = new BentoCache({ default: 'users', stores: { users: store } })
      return (key, load) => cache.getOrSet({ key, factory: load, ttl: TTL, grace: GRACE })
    },
  },
  cacheable: {
    about: 'cacheable: memory of each process, and one Redis',
    servers: 'redis-single',
    packages: ['cacheable', '@keyv/redis'],
    async connect(addresses) {
      const cache = new Cacheable({ secondary: new KeyvRedis(`redis://${addresses[0]}`), ttl: TTL })
      return (key, load) => cache.getOrSet(key, load)
    },
  },
}

function redisOptions([address = '']: readonly string[]): { host: string; port: number } {
  const [host = '', port] = address.split(':')
  return { host, port: Number(port) }
}
