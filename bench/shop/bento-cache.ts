/**
 * Implements the shop's cache without ringcache, for comparison. Pages are cached by BentoCache, which uses an
 * in-memory layer, Redis and a Redis message bus. Sessions use connect-redis on node-redis. The rate limit and the lock use Redis
 * scripts.
 */

import { setTimeout as sleep } from 'node:timers/promises'
import { BentoCache, bentostore } from 'bentocache'
import { memoryDriver } from 'bentocache/drivers/memory'
import { redisBusDriver, redisDriver } from 'bentocache/drivers/redis'
import { RedisStore } from 'connect-redis'
import { Redis } from 'ioredis'
import { REQUESTS_PER_MINUTE, type ShopCache } from '../../examples/shop/cache.ts'
import { openNodeRedis, WaitingRedis } from './waiting-redis.ts'

/**
 * The capacity of BentoCache's in-memory layer, chosen to match a ringcache near cache with 10,000 pages and 64 MB.
 * Each page takes two items, because its tag has a separate entry.
 */
const MEMORY_ITEMS = 20_000
const LOCK_POLL_MS = 2

const COUNT = `local count = redis.call('incr', KEYS[1])
if count == 1 then redis.call('pexpire', KEYS[1], 60000) end
return { count, redis.call('pttl', KEYS[1]) }`
const LOCK = `if redis.call('exists', KEYS[1]) == 1 then return 0 end
local token = redis.call('incr', KEYS[2])
redis.call('set', KEYS[1], token, 'px', 10000)
return token`
const UNLOCK = "if redis.call('get', KEYS[1]) == ARGV[1] then redis.call('del', KEYS[1]) end"

/**
 * Connects the shop's BentoCache-based cache to two Redis servers.
 * @param ports the port of the Redis that caches and evicts pages, and the port of the Redis that keeps all other data
 * @param isReplicated whether each write waits for a replica
 */
export function openBentoCache(
  [pagesPort = 0, statePort = 0]: readonly number[],
  isReplicated: boolean,
): ShopCache {
  const connection = { host: '127.0.0.1', port: pagesPort }
  const open = (port: number): Redis =>
    isReplicated ? new WaitingRedis(`${connection.host}:${port}`) : new Redis({ ...connection, port })
  const state = open(statePort)
  const sessions = openNodeRedis(`${connection.host}:${statePort}`, isReplicated)
  const pages = bentostore()
    // Do not set `serialize: false`, which makes BentoCache 1.6.1 fail on entries that came from Redis.
    .useL1Layer(memoryDriver({ maxItems: MEMORY_ITEMS, maxSize: '64mb' }))
    .useL2Layer(redisDriver({ connection: open(pagesPort) }))
    .useBus(redisBusDriver({ connection }))
  // `timeout` is set because, with the default of 0, BentoCache serves an invalidated page while it renders the new
  // page.
  const bento = new BentoCache({
    default: 'pages',
    stores: { pages },
    ttl: '1d',
    grace: '1h',
    timeout: '500ms',
  })
  return {
    sessions: new RedisStore({ client: sessions }),
    page: (key, tags, render) =>
      bento.getOrSet({ key, tags: [...tags], factory: async ({ skip }) => (await render()) ?? skip() }),
    invalidate: (tag) => bento.deleteByTag({ tags: [tag] }),
    async admit(client) {
      const [count, retryAfterMs] = (await state.eval(COUNT, 1, `limit:${client}`)) as [number, number]
      return { allowed: count <= REQUESTS_PER_MINUTE, retryAfterMs }
    },
    async withLock(name, work) {
      const tryLock = (): Promise<number> => state.eval(LOCK, 2, name, 'tokens') as Promise<number>
      let token = await tryLock()
      while (token === 0) token = await sleep(LOCK_POLL_MS).then(tryLock)
      try {
        return await work(BigInt(token))
      } finally {
        await state.eval(UNLOCK, 1, name, token)
      }
    },
    async close() {
      await Promise.all([bento.disconnectAll(), state.quit(), sessions.close()])
    },
  }
}
