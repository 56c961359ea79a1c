/** The ways to put an item at the front of a list of 20, which takes 2 kB. */

import { Redis } from 'ioredis6'
import { connectOf } from '../../test/harness/dist.ts'
import { THIS_BUILD } from '../../test/harness/processes.ts'

export interface Addresses {
  readonly ringcache: readonly string[]
  readonly redisPort: number
}

export type Add = (item: string) => Promise<unknown>

const KEY = 'recent'
const ITEMS_MAX = 20
/** The loops give up after the time that `update` has by default. */
const TIMEOUT_MS = 2000

const withItem = (items: readonly string[], item: string): string[] => [item, ...items].slice(0, ITEMS_MAX)

async function repeat(attempt: () => Promise<boolean>): Promise<void> {
  for (const endMs = performance.now() + TIMEOUT_MS; !(await attempt());)
    if (performance.now() > endMs) throw new Error('the loop has given up')
}

const connect = async (nodes: readonly string[]) =>
  (await connectOf(THIS_BUILD))<string[]>({ nodes, compression: false })

/** Each subject returns a function that opens one caller. */
export const SUBJECTS = {
  async update({ ringcache }: Addresses): Promise<() => Add> {
    const cache = await connect(ringcache)
    return () => (item) => cache.update(KEY, (items = []) => withItem(items, item))
  },
  async 'loop of conditional writes'({ ringcache }: Addresses): Promise<() => Add> {
    const cache = await connect(ringcache)
    return () => (item) =>
      repeat(async () => {
        const entry = await cache.getEntry(KEY)
        const when = entry === undefined ? 'absent' : { version: entry.version }
        return (await cache.set(KEY, withItem(entry?.value ?? [], item), { when })).ok
      })
  },
  async 'Redis with WATCH'({ redisPort }: Addresses): Promise<() => Add> {
    return () => {
      // WATCH belongs to a connection, so each caller needs its own.
      const redis = new Redis(redisPort, '127.0.0.1')
      return (item) =>
        repeat(async () => {
          const [, text] = await Promise.all([redis.watch(KEY), redis.get(KEY)])
          const items = withItem(JSON.parse(text ?? '[]'), item)
          return (await redis.multi().set(KEY, JSON.stringify(items)).exec()) !== null
        })
    }
  },
  async 'Redis with LPUSH and LTRIM'({ redisPort }: Addresses): Promise<() => Add> {
    const redis = new Redis(redisPort, '127.0.0.1', { enableAutoPipelining: true })
    return () => (item) => Promise.all([redis.lpush('list', item), redis.ltrim('list', 0, ITEMS_MAX - 1)])
  },
} as const

export type Subject = keyof typeof SUBJECTS
