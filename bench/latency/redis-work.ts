/**
 * Causes the work in Redis that comes closest to that of ringcache. Redis removes expired entries lazily, frees a
 * flushed database on another thread, and forks a process for a backup. A write waits for one replica, if it has any.
 */

import { setTimeout as sleep } from 'node:timers/promises'
import { Redis } from 'ioredis6'
import type { Setup } from './deployment.ts'
import { HOUR_MS, inBatches, randomValue, repeated, until, untilExpiry, type Works } from './work.ts'

export function redisWork({ portBase, copies, entries }: Setup): Works {
  const connect = (db = 0): Redis => new Redis(portBase, '127.0.0.1', { db })
  const [redis, extra] = [connect(), connect(1)]
  const subscribers: Redis[] = []
  const replicated = (database: Redis, commands: unknown[][]): Promise<unknown> =>
    database.pipeline(copies > 1 ? [...commands, ['wait', 1, 0]] : commands).exec()
  const write = (database: Redis, count: number, expiresAtMs = Date.now() + HOUR_MS): Promise<void> =>
    inBatches(count, (keys) =>
      replicated(
        database,
        keys.map((key) => ['set', key, randomValue(), 'PXAT', Math.ceil(expiresAtMs)]),
      ),
    )
  const writeExtra = (expiresAtMs?: number): Promise<void> => write(extra, entries / 5, expiresAtMs)
  const setAndGet = (bytes: number) => () =>
    replicated(extra, [['set', 'large', randomValue(bytes)]]).then(() => extra.getBuffer('large'))
  const save = {
    run: () =>
      redis
        .bgsave()
        .then(() =>
          until(async () => (await redis.info('persistence')).includes('rdb_bgsave_in_progress:0')),
        ),
  }
  return {
    fill: { run: () => write(redis, entries) },
    metrics: repeated(5, 1000, () => redis.info('all')),
    connections: repeated(200, 10, async () => {
      const client = connect()
      await client.ping()
      client.disconnect()
    }),
    scan: repeated(5, 0, () => redis.scanStream({ match: 'none:*', count: 1000 }).toArray()),
    mget: { run: () => inBatches(entries / 2, (keys) => redis.mgetBuffer(keys)) },
    large: repeated(50, 100, setAndGet(1e6)),
    huge: repeated(10, 300, setAndGet(1e7)),
    messages: {
      async prepare() {
        while (subscribers.length < 50) subscribers.push(connect())
        await Promise.all(subscribers.map((subscriber) => subscriber.subscribe('news')))
      },
      run: () =>
        repeated(300, 10, () => redis.publish('news', randomValue()))
          .run()
          .then(async (result) => {
            await Promise.all(subscribers.splice(0).map((subscriber) => subscriber.quit()))
            return result
          }),
    },
    mset: { run: () => writeExtra() },
    pattern: {
      prepare: () => writeExtra(),
      run: () =>
        extra
          .scanStream({ match: '*:*', count: 1000 })
          .forEach(async (keys) => void (keys.length > 0 && (await extra.unlink(keys)))),
    },
    clear: { prepare: () => writeExtra(), run: () => extra.flushdb('ASYNC') },
    expiry: {
      prepare: () => untilExpiry(entries / 5, writeExtra),
      run: () => until(async () => (await extra.dbsize()) <= 64),
    },
    backup: save,
    repair: { run: () => sleep(0) },
    snapshot: save,
  }
}
