/**
 * Lists the calls from which random workloads are built: every client method that sends a request, each with several
 * choices of options.
 */

import type { StoredCache } from '../../../src/client/cache.ts'
import type { GetOrSetOptions } from '../../../src/client/loading/load-options.ts'
import type { BatchResult } from '../../../src/client/operations/batch.ts'
import type { ReadOptions, SetOptions } from '../../../src/client/options/client-options.ts'
import { BUSY_PREFIX, BUSY_TAG, type CallContext, type ClientCall } from './workload.ts'

/** The members of `Cache` that no workload uses, each with the reason. */
export const NOT_DRAWN = {
  peek: 'It reads only the near cache.',
  generateKey: 'It computes a string.',
  registerKeyPattern: 'It stores a function in the client.',
  registerInvalidationStrategy: 'It stores a function in the client.',
  region: 'It creates an object in the client.',
  regionName: 'It is a property.',
  status: 'It is a property.',
  on: 'It stores a listener in the client.',
  close: 'It ends the traffic of its client, as `Symbol.asyncDispose` does. Every run calls it at the end.',
} as const

export type DrawnMethod = Exclude<keyof StoredCache, keyof typeof NOT_DRAWN | typeof Symbol.asyncDispose>

type Traits = Omit<ClientCall, 'name' | 'run'>

const READ: Traits = { keyType: 'any', steps: 'read', effect: 'none' }
const STORE: Traits = { keyType: 'value', steps: 'key', effect: 'store' }
const DELETE: Traits = { keyType: 'any', steps: 'key', effect: 'delete' }
const CHANGE: Traits = { keyType: 'any', steps: 'key', effect: 'change', store: 'refused' }
const COUNT: Traits = { ...CHANGE, keyType: 'counter' }
const LOAD: Traits = { keyType: 'value', steps: 'load', effect: 'none' }
const REQUEST: Traits = { keyType: 'any', steps: 'request', effect: 'none' }
const SESSION: Traits = { keyType: 'any', steps: 'session', effect: 'none' }
const TAGS: Traits = { keyType: 'any', steps: 'tags', effect: 'invalidate' }
const SEARCH: Traits = { keyType: 'any', steps: 'search', effect: 'none', concernsLongCall: true }
const REMOVAL: Traits = { ...SEARCH, effect: 'invalidate' }
const SWEEP: Traits = { ...REMOVAL, keyType: 'value', steps: 'sweep', store: 'refused' }

/** A time to live that is longer than any run. */
const TTL = '1h'
const TAGGED = { tags: BUSY_TAG, ttl: TTL, grace: TTL } as const
const BUSY_PATTERN = `${BUSY_PREFIX}*`

const READ_OPTIONS: Readonly<Record<string, ReadOptions | undefined>> = {
  '': undefined,
  primary: { read: 'primary' },
  majority: { read: 'majority' },
  linearizable: { read: 'linearizable' },
  replica: { read: 'replica' },
  nearest: { read: 'nearest' },
  tags: { tags: BUSY_TAG },
  allowStale: { allowStale: true },
}

const SET_OPTIONS: Readonly<Record<string, Omit<SetOptions, 'when'> | undefined>> = {
  '': undefined,
  tags: TAGGED,
  'durability one': { durability: 'one' },
  'durability all': { durability: 'all' },
}

const LOAD_OPTIONS: Readonly<Record<string, GetOrSetOptions<unknown>>> = {
  '': { ttl: TTL },
  tags: { ttl: TTL, tags: BUSY_TAG },
  'tags, grace': TAGGED,
  returnEarly: { ttl: TTL, tags: BUSY_TAG, returnEarly: true },
}

function call(name: string, traits: Traits, run: ClientCall['run']): ClientCall {
  return { ...traits, name, run }
}

/** Creates one variant of the call for each choice of options. */
function each<Options>(
  method: string,
  traits: Traits,
  choices: Readonly<Record<string, Options>>,
  run: (context: CallContext, options: Options) => Promise<unknown>,
): ClientCall[] {
  return Object.entries(choices).map(([name, options]) =>
    call(name === '' ? method : `${method}(${name})`, traits, (context) => run(context, options)),
  )
}

/** Throws the first error in the results of `batch`, which reports the failures of single keys instead of rejecting. */
export function throwFailures(results: readonly BatchResult<unknown>[]): void {
  for (const result of results) if (!result.ok) throw result.error
}

async function loadOne({ key, load }: CallContext): Promise<unknown> {
  return (await load([key]))[0]
}

/** The variants of each client method. The first variant of a method uses no special options. */
export const CLIENT_CALLS: Readonly<Record<DrawnMethod, readonly ClientCall[]>> = {
  get: each('get', READ, READ_OPTIONS, (c, options) => c.cache.get(c.key, options)),
  getEntry: each('getEntry', READ, READ_OPTIONS, (c, options) => c.cache.getEntry(c.key, options)),
  has: each('has', READ, READ_OPTIONS, (c, options) => c.cache.has(c.key, options)),
  ttl: each('ttl', { ...READ, steps: 'key' }, READ_OPTIONS, (c, options) => c.cache.ttl(c.key, options)),
  mget: each('mget', READ, READ_OPTIONS, (c, options) => c.cache.mget(c.keys, options)),

  getOrSet: [
    ...each('getOrSet', LOAD, LOAD_OPTIONS, (c, options) =>
      c.cache.getOrSet(c.key, () => loadOne(c), options),
    ),
    call('getOrSet(fresh)', { ...LOAD, effect: 'change' }, (c) =>
      c.cache.getOrSet(c.key, () => loadOne(c), { ttl: TTL, fresh: true }),
    ),
    call('getOrSet(finds nothing)', LOAD, (c) => c.cache.getOrSet(c.key, c.work)),
  ],
  getOrSetMany: each('getOrSetMany', LOAD, LOAD_OPTIONS, (c, options) =>
    c.cache.getOrSetMany(c.keys, c.load, options),
  ),
  wrap: each('wrap', LOAD, LOAD_OPTIONS, (c, options) =>
    c.cache.wrap(() => loadOne(c), { ...options, key: c.key })(),
  ),

  set: [
    ...each('set', STORE, SET_OPTIONS, (c, options) => c.cache.set(c.key, c.value, options)),
    ...each(
      'set',
      { ...STORE, store: 'refused' },
      { 'when absent': 'absent', 'when present': 'present' } as const,
      (c, when) => c.cache.set(c.key, c.value, { when }),
    ),
  ],
  mset: each('mset', STORE, SET_OPTIONS, (c, options) =>
    c.cache.mset(
      c.keys.map((key) => [key, c.value] as const),
      options,
    ),
  ),
  delete: [
    call('delete', DELETE, (c) => c.cache.delete(c.key)),
    call('delete(durability all)', DELETE, (c) => c.cache.delete(c.key, { durability: 'all' })),
    call('delete(stale)', { ...DELETE, store: 'refused' }, (c) => c.cache.delete(c.key, { mode: 'stale' })),
  ],
  mdelete: [call('mdelete', DELETE, (c) => c.cache.mdelete(c.keys))],
  evict: [call('evict', { ...CHANGE, store: 'needed' }, (c) => c.cache.evict(c.key))],
  expire: each('expire', CHANGE, { '': TTL, 'at once': 1 } as const, (c, ttl) => c.cache.expire(c.key, ttl)),
  touch: [call('touch', CHANGE, (c) => c.cache.touch(c.key))],
  getAndDelete: [call('getAndDelete', CHANGE, (c) => c.cache.getAndDelete(c.key))],
  update: each('update', { ...STORE, store: 'refused' }, SET_OPTIONS, (c, options) =>
    c.cache.update(c.key, () => c.value, options),
  ),
  getAndTouch: [call('getAndTouch', CHANGE, (c) => c.cache.getAndTouch(c.key, { ttl: TTL }))],

  increment: [
    call('increment', COUNT, (c) => c.cache.increment(c.key)),
    call('increment(durability one)', COUNT, (c) => c.cache.increment(c.key, 1, { durability: 'one' })),
  ],
  decrement: [call('decrement', COUNT, (c) => c.cache.decrement(c.key))],
  count: [
    call('count', COUNT, (c) => c.cache.count(c.key, 1, { ttl: TTL, restartTtl: true })),
    call('count(when present)', COUNT, (c) => c.cache.count(c.key, -1, { when: 'present', min: 0 })),
  ],
  rateLimit: each(
    'rateLimit',
    { ...CHANGE, keyType: 'limit' },
    { '': 'fixed', sliding: 'sliding', 'token bucket': 'token-bucket' } as const,
    (c, algorithm) => c.cache.rateLimit(c.key, { limit: 100, window: '1s', algorithm }),
  ),

  batch: [
    call('batch(get, set)', { ...STORE, steps: 'read' }, (c) =>
      c.cache.batch().get(c.key).set(c.key, c.value).execute().then(throwFailures),
    ),
    call('batch(has, touch, get)', { ...CHANGE, steps: 'read' }, (c) =>
      c.cache.batch().has(c.key).touch(c.key).get(c.key).execute().then(throwFailures),
    ),
    call('batch(increment, get)', { ...COUNT, steps: 'read' }, (c) =>
      c.cache.batch().increment(c.key).get(c.key).execute().then(throwFailures),
    ),
  ],
  // These calls do not use the workload's value, because the values of an atomic group must be small.
  atomic: [
    call('atomic(check, set)', { ...CHANGE, keyType: 'value' }, (c) =>
      c.cache.atomic().check(c.key, 'present').set(c.key, 1).set(`${c.key}:part`, 1).execute(),
    ),
    call('atomic(increment)', COUNT, (c) =>
      c.cache.atomic().increment(c.key).increment(`${c.key}:total`).execute(),
    ),
    call('atomic(delete)', CHANGE, (c) => c.cache.atomic().delete(c.key).delete(`${c.key}:part`).execute()),
  ],

  invalidateTags: [
    call('invalidateTags', TAGS, (c) => c.cache.invalidateTags(BUSY_TAG)),
    call('invalidateTags(stale)', TAGS, (c) => c.cache.invalidateTags(BUSY_TAG, { mode: 'stale' })),
    call('invalidateTags(unused tag)', REQUEST, (c) => c.cache.invalidateTags('unused')),
  ],
  invalidate: [
    call('invalidate(pattern)', REMOVAL, (c) => c.cache.invalidate('pattern', BUSY_PATTERN)),
    call('invalidate(cascade)', REMOVAL, (c) => c.cache.invalidate('cascade', c.key)),
    call('invalidate(tag)', TAGS, (c) => c.cache.invalidate('tag', BUSY_TAG)),
    call('invalidate(unused pattern)', REQUEST, (c) => c.cache.invalidate('pattern', 'unused:*')),
  ],
  clear: [call('clear', REMOVAL, (c) => c.cache.clear())],
  scan: [
    call('scan', SEARCH, async (c) => {
      const found: string[] = []
      for await (const key of c.cache.scan(BUSY_PATTERN)) found.push(key)
      return found
    }),
  ],
  keys: [call('keys', SEARCH, (c) => c.cache.keys(BUSY_PATTERN))],
  stats: [call('stats', REQUEST, (c) => c.cache.stats())],
  reencrypt: [
    call('reencrypt', SWEEP, (c) => c.cache.reencrypt({ pattern: BUSY_PATTERN, encryptPlain: true })),
  ],
  removeOldVersions: [
    call('removeOldVersions', SWEEP, (c) => c.nextVersion.removeOldVersions({ pattern: BUSY_PATTERN })),
  ],
  flush: [call('flush', { ...SEARCH, steps: 'flush', store: 'needed' }, (c) => c.cache.flush())],

  publish: [call('publish', { ...REQUEST, isSentOnce: true }, (c) => c.cache.publish(c.key, 'changed'))],
  subscribe: [
    call('subscribe', SESSION, async (c) => (await c.cache.subscribe(c.key, () => {})).close()),
    call('subscribe(pattern)', SESSION, async (c) =>
      (await c.cache.subscribe({ pattern: BUSY_PATTERN }, () => {})).close(),
    ),
  ],
  watch: [
    call('watch', SESSION, async (c) => (await c.cache.watch(c.key)).close()),
    call('watch(pattern)', SESSION, async (c) => (await c.cache.watch({ pattern: BUSY_PATTERN })).close()),
  ],

  lock: [call('lock', { ...SESSION, locks: true }, async (c) => (await c.cache.lock(c.key)).release())],
  tryLock: [call('tryLock', SESSION, async (c) => (await c.cache.tryLock(c.key))?.release())],
  withLock: [call('withLock', { ...SESSION, locks: true }, (c) => c.cache.withLock(c.key, c.work))],
} satisfies Record<DrawnMethod, unknown>
