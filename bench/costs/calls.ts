/** The scenarios of the table of costs that repeat one kind of call. */

import type { Cache } from '../../src/index.ts'
import { anyKey, ENTRIES, inTurn, keysOf, times, VALUE, type Work, type World, write } from './scenario.ts'

const CALLS = 480
const BATCHES = 32
const KEYS_PER_CALL = 50
const MEDIUM_VALUE = new Uint8Array(100_000)
const LARGE_VALUE = new Uint8Array(1_100_000)
const PAGE = times(400, (row) => `<li>Product ${row}</li>`).join('')
const COMPRESSED = { client: { compression: {} } } as const

type Call = (cache: Cache, number: number, world: World) => Promise<unknown>

/** Returns work in which the clients share `count` calls. Each client makes one call at a time. */
function repeated(call: Call, more: Omit<Work, 'run'> = {}, count = CALLS): Work {
  return {
    ...more,
    run: (world) => {
      const clients = world.clients.slice(0, count)
      const each = count / clients.length
      return Promise.all(
        clients.map((cache, client) => inTurn(each, (at) => call(cache, client * each + at, world))),
      )
    },
  }
}

const anyKeys = (number: number): string[] =>
  times(KEYS_PER_CALL, (at) => anyKey(number * KEYS_PER_CALL + at))
const newKeys = (number: number): string[] => keysOf(`new:${number}`, KEYS_PER_CALL)
const onEachClient =
  (prepare: (cache: Cache) => Promise<unknown>): ((world: World) => Promise<unknown>) =>
  ({ clients }) =>
    Promise.all(clients.map(prepare))

/** Returns work in which the clients write to a region with a store, until the store has all rows. */
function storing(mode: 'through' | 'behind'): Work {
  return {
    region: { write: mode },
    entries: 0,
    async run(world) {
      const store = world.testing.memoryStore()
      const clients = world.clients.map((cache) => cache.region(cache.regionName, { store }))
      await repeated((cache, n) => cache.set(`row:${n}`, VALUE)).run({ ...world, clients })
      await clients[0]?.flush()
    },
  }
}

function writingAndReading(value: unknown, more: Omit<Work, 'run'>, count: number): Work {
  return repeated(
    (cache, n) => cache.set(`value:${n}`, value).then(() => cache.get(`value:${n}`)),
    more,
    count,
  )
}

export const CALL_SCENARIOS: Readonly<Record<string, Work>> = {
  get: repeated((cache, n) => cache.get(anyKey(n)), {}, 4 * CALLS),
  'get of older entries': repeated(
    (cache, n) => cache.get(anyKey(n)),
    { prepare: ({ wait }) => wait(2000) },
    4 * CALLS,
  ),
  'get that misses': repeated((cache, n) => cache.get(`absent:${n}`)),
  'linearizable get': repeated((cache, n) => cache.get(anyKey(n), { read: 'linearizable' })),
  'getEntry, has and ttl': repeated((cache, n) =>
    cache[n % 3 ? (n % 3 > 1 ? 'ttl' : 'has') : 'getEntry'](anyKey(n)),
  ),
  set: repeated((cache, n) => cache.set(anyKey(n, 2 * ENTRIES), VALUE)),
  'set with ttl and tags': repeated((cache, n) =>
    cache.set(`new:${n}`, VALUE, { ttl: '1h', tags: [`t${n % 50}`] }),
  ),
  'set if absent': repeated((cache, n) => cache.set(anyKey(n, 2 * ENTRIES), VALUE, { when: 'absent' })),
  'delete and getAndDelete': repeated((cache, n) => cache[n % 2 ? 'delete' : 'getAndDelete'](`key:${n}`)),
  'expire and getAndTouch': repeated((cache, n) =>
    n % 2 ? cache.expire(anyKey(n), '1h') : cache.getAndTouch(anyKey(n), { ttl: '1h' }),
  ),
  increment: repeated((cache, n) => cache.increment(`counter:${n % 20}`)),
  rateLimit: repeated((cache, n) => cache.rateLimit(`limit:${n % 20}`, { limit: 20, window: '1m' })),
  mget: repeated((cache, n) => cache.mget(anyKeys(n)), {}, 2 * BATCHES),
  mset: repeated((cache, n) => write(cache, newKeys(n)), {}, BATCHES),
  mdelete: repeated((cache, n) => cache.mdelete(anyKeys(n)), {}, BATCHES / 2),
  batch: repeated((cache, n) => cache.batch().set(`new:${n}`, VALUE).get(anyKey(n)).execute()),
  'atomic group': repeated((cache, n) =>
    cache.atomic().set(`{${n}}:state`, VALUE).increment(`{${n}}:count`).execute(),
  ),
  'getOrSet that hits': repeated((cache, n, { load }) => cache.getOrSet(anyKey(n), load)),
  // Each key is asked for by two calls, which many clients make at the same time.
  'getOrSet that misses': repeated((cache, n, { load }) =>
    cache.getOrSet(`new:${n % (CALLS / 2)}`, load, { tags: ['t'] }),
  ),
  getOrSetMany: repeated(
    (cache, n, { load }) =>
      cache.getOrSetMany(newKeys(n), (keys) => new Map(keys.map((key) => [key, load()]))),
    {},
    BATCHES / 2,
  ),
  invalidateTags: repeated(
    (cache, n) => cache.invalidateTags(`tag:${n}`),
    {
      prepare: ({ cache }) =>
        cache.mset(times(CALLS / 3, (n) => [`new:${n}`, VALUE, { tags: [`tag:${n}`] }] as const)),
    },
    CALLS / 3,
  ),
  'get from a near cache': repeated(
    (cache, n) => cache.get(anyKey(n, 50)),
    { client: { nearCache: true } },
    4 * CALLS,
  ),
  'set beside near caches': repeated(
    (cache, n) => cache.set(anyKey(n, 100), VALUE).then(() => cache.get(anyKey(n + 1, 100))),
    {
      client: { nearCache: true },
    },
  ),
  'set in a coherent region': repeated(
    (cache, n) => cache.set(anyKey(n, 100), VALUE).then(() => cache.get(anyKey(n + 1, 100))),
    {
      client: { nearCache: true },
      region: { coherent: true },
    },
  ),
  publish: repeated((cache) => cache.publish('news', VALUE), {
    prepare: onEachClient((cache) => cache.subscribe('news', () => {})),
  }),
  'set beside a watch': repeated((cache, n) => cache.set(anyKey(n), VALUE), {
    async prepare({ cache }) {
      const watch = await cache.watch({ pattern: 'key:*' })
      void (async () => {
        for await (const _ of watch);
      })().catch(() => {})
    },
  }),
  withLock: repeated((cache, n) => cache.withLock(`lock:${n % 8}`, () => {}), {}, CALLS / 3),
  'write-through': storing('through'),
  'write-behind': storing('behind'),
  'compressed values': writingAndReading(PAGE, COMPRESSED, CALLS / 3),
  'values of 100 kB': writingAndReading(MEDIUM_VALUE, {}, BATCHES),
  'values of 1.1 MB': writingAndReading(LARGE_VALUE, {}, 4),
  stats: repeated((cache) => cache.stats(), {}, BATCHES),
}
