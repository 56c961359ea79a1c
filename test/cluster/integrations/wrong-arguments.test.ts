/**
 * Passes generated wrong arguments to the integrations. A call must be refused with INVALID_ARGUMENT and change nothing,
 * warn that it ignores the argument, or have the same result and stored entries as the call that was meant.
 */

import { inspect, promisify } from 'node:util'
import { afterAll, expect, it, vi } from 'vitest'
import { connect } from '../../../src/client/connect.ts'
import { CacheError } from '../../../src/kernel/errors.ts'
import { IgnoredArguments } from '../../../src/kernel/option-checks.ts'
import {
  isRecord,
  methodsOf,
  wrongArguments,
  wrongOptions,
} from '../../support/generators/wrong-arguments.ts'
import { PATIENT } from '../../support/runner/patience.ts'

const MODULES =
  'keyv next bentocache express-session express-rate-limit unstorage postgres cassandra avro otel kafka'
const api = Object.assign(
  {},
  ...(await Promise.all(MODULES.split(' ').map((name) => import(`../../../src/integrations/${name}.ts`)))),
)
const ignore = (): void => {}
const cache = await connect({ ...PATIENT, embedded: { memory: '16mb' } })
const warn = vi.spyOn(IgnoredArguments.prototype, 'warn')
afterAll(async () => {
  warn.mockRestore()
  vi.unstubAllEnvs()
  await cache.close()
})

/** A PostgreSQL pool whose outbox is always empty. */
const pool = {
  connect: async () => ({
    query: async () => ({ rows: [['["1","all",null]']] }),
    release: ignore,
    on: ignore,
    off: ignore,
  }),
}
const SESSION = { cookie: {}, user: 1 }
const TRIGGER = { table: 't', region: 'r', tags: ['t'], keys: ['k'], columns: ['c'] }
const CASSANDRA = { contactPoints: ['one'], localDataCenter: 'dc', keyspace: 'k', table: 't' }
const KAFKA = { brokers: ['one:1'], topic: 't' }
const SASL = { mechanism: 'PLAIN', username: 'u', password: 'p' }
/** A value to store. The tests of the client cover wrong values, so this argument is never replaced. */
const VALUE = 'value'

interface Row {
  readonly args: readonly unknown[]
  /** The correct arguments of each method. The first method also shows the effect of the factory's arguments. */
  readonly methods?: Record<string, readonly unknown[]>
  /** The methods that take no arguments, or only arguments that a framework or the client has built. */
  readonly others?: string
}

// biome-ignore format: a table
const ROWS: Record<string, Row> = {
  KeyvRingcache: {
    args: [cache],
    methods: { get: ['p:k'], has: ['p:k'], delete: ['p:k'], set: ['p:k', VALUE, 3_600_000], iterator: ['p'],
      getMany: [['p:k']], hasMany: [['p:k']], deleteMany: [['p:k']], setMany: [[{ key: 'p:k', value: 1 }]] },
    others: 'clear disconnect',
  },
  ringcacheDriver: {
    args: [{ cache, prefix: 'p' }],
    methods: { get: ['k'], pull: ['k'], delete: ['k'], set: ['k', VALUE, 3_600_000], deleteMany: [['k']], namespace: ['n'] },
    others: 'clear disconnect',
  },
  ringcacheBus: {
    args: [{ cache, retryQueue: { enabled: true } }],
    others: 'setId onReconnect publish subscribe unsubscribe disconnect',
  },
  RingcacheStore: {
    args: [{ cache, prefix: 'p:', ttl: '1h', whenDisconnected: 'fail' }],
    methods: { set: ['k', SESSION], get: ['k'], touch: ['k', SESSION], destroy: ['k'], all: [], length: [], clear: [] },
    others: 'compareAndSet createSession close',
  },
  RingcacheRateLimitStore: {
    args: [{ cache, prefix: 'p:' }],
    methods: { get: ['k'], resetKey: ['k'] },
    others: 'init increment decrement resetAll shutdown',
  },
  unstorageDriver: {
    args: [{ cache, base: 'p', ttl: 3600 }],
    methods: { setItem: ['k', VALUE], setItemRaw: ['k', VALUE, { ttl: 3600 }], hasItem: ['k'], getItem: ['k'],
      getItemRaw: ['k'], removeItem: ['k'], getMeta: ['k'], getKeys: ['n'], clear: ['n'] },
    others: 'dispose',
  },
  createCacheHandler: { args: [cache], others: 'get set refreshTags getExpiration updateTags' },
  postgresStore: {
    args: [{ pool, table: 't', key: ['id'], keyPattern: 't:{id}', columns: ['c'] }],
    others: 'faultOfKey load write generation close',
  },
  postgresInvalidator: {
    args: [cache, { pool, schema: 's', triggers: [TRIGGER], onError: ignore }],
    methods: { flush: [{ timeout: '1m' }] },
    others: 'start stats check close',
  },
  invalidatorSql: { args: [{ schema: 's', triggers: [TRIGGER] }] },
  cassandraStore: {
    args: [{ ...CASSANDRA, credentials: { username: 'u', password: 'p' }, consistency: 'ALL' }],
    others: 'load write generation close',
  },
  avro: { args: ['long', { alsoReads: ['int'] }], others: 'encode decode decodeAsWritten' },
  startTracing: {
    args: [{ endpoint: 'http://one', serviceName: 's', samplingRate: 1, recordKeys: true, contextPropagation: true }],
    others: 'stop',
  },
  kafka: { args: [{ ...KAFKA, tls: true, sasl: SASL }], others: 'open' },
}

async function create(name: string, args = ROWS[name]?.args ?? []) {
  warn.mockImplementation(ignore)
  vi.stubEnv('OTEL_TRACES_EXPORTER', 'none')
  const made = await (/^[A-Z]/.test(name) ? new api[name](...args) : api[name](...args))
  return made.factory?.(made.options) ?? made
}

/** Creates the integration, calls the method if one is given, and returns the result in a comparable form. */
async function use(
  name: string,
  given?: readonly unknown[],
  method?: string,
  args: readonly unknown[] = [],
): Promise<unknown> {
  const made = await create(name, given)
  try {
    if (method === undefined) return undefined
    if (name === 'RingcacheStore') return await promisify(made[method]).apply(made, args)
    const result = await made[method](...args)
    return await (result?.next?.() ?? result?.get?.('k') ?? result)
  } finally {
    await (made.close ?? made.stop)?.call(made)
  }
}

async function outcomeOf(call: () => Promise<unknown>): Promise<string> {
  await cache.clear()
  await cache.mset({ 'p:k': '{"cookie":{}}', 'p:n:k': '{"cookie":{},"n":1}' }, { ttl: 'never' })
  const result = await call().catch((error) => (error instanceof CacheError ? error.code : String(error)))
  const entries = await Promise.all(['p:k', 'p:n:k'].map((key) => cache.getEntry(key)))
  const stored = entries.map(
    (entry) => entry && [entry.value, Math.round(Number(entry.ttlRemaining) / 3_600_000)],
  )
  return inspect([result, stored], { depth: 4, breakLength: Infinity, compact: true })
}

async function faultsOf(
  what: string,
  args: readonly unknown[],
  call: (args: readonly unknown[]) => Promise<unknown>,
): Promise<string[]> {
  await call(args)
  const refused = await outcomeOf(async () => 'INVALID_ARGUMENT')
  const last = args.at(-1)
  const faults: string[] = []
  const options = isRecord(last) && last !== SESSION ? last : {}
  for (const { title, wrong, position, meanings, args: given } of [
    ...wrongArguments(args),
    ...wrongOptions(args, options),
  ]) {
    if (args[position] === VALUE) continue
    warn.mockClear()
    const outcome = await outcomeOf(() => call(given))
    if (outcome === refused) continue
    const hasFailed = /^\[ ["'`](\w*Error|[A-Z_]+')/.test(outcome)
    if (!hasFailed && warn.mock.calls.length > 0) continue
    const isAwaited = ![wrong].flat().some((one) => one instanceof Promise)
    let isMeant = false
    for (const meant of [...meanings, literal(given, args)])
      isMeant ||= Array.isArray(meant) && outcome === (await outcomeOf(() => call(meant)))
    if (hasFailed || !isAwaited || !isMeant) faults.push(`${what}: ${title}: ${outcome}`)
  }
  return faults
}

/**
 * Returns the valid arguments that `given` means if it is taken literally. In place of a string, a number or a similar
 * value stands for its text. In place of options, a Date or a Set has no properties and so selects the defaults.
 */
function literal(given: unknown, right: unknown): unknown {
  if (given === right) return right
  if (typeof right === 'number' && typeof given === 'bigint') return Number(given)
  if (Array.isArray(right) && Array.isArray(given))
    return given.map((one, i) => literal(one, right[i] ?? right[0]))
  if (isRecord(right) && isRecord(given))
    return Object.fromEntries(Object.keys(right).map((name) => [name, literal(given[name], right[name])]))
  if (isRecord(right) && (given instanceof Date || given instanceof Set)) return {}
  return typeof right === 'string' && (Object(given) !== given || given instanceof Date)
    ? String(given)
    : right
}

it('every function that an integration exports has a row of correct arguments', () => {
  // `default` is `unstorageDriver`, and only `ringcacheDriver` can construct a `RingcacheDriver`.
  expect(Object.keys(api).sort()).toEqual([...Object.keys(ROWS), 'default', 'RingcacheDriver'].sort())
})

it.each(Object.entries(ROWS))(
  '%s and its methods refuse wrong arguments or do what was meant',
  async (name, { args, methods = {}, others }) => {
    const made = await create(name)
    await (made.close ?? made.stop)?.call(made)
    const own = Object.keys(made).filter((key) => typeof made[key] === 'function')
    const all = isRecord(made) || typeof made === 'function' ? own : methodsOf(made)
    expect(all.sort()).toEqual([...Object.keys(methods), ...(others?.split(' ') ?? [])].sort())
    const [first] = Object.entries(methods)
    const faults = await faultsOf(name, args, (given) => use(name, given, first?.[0], first?.[1]))
    for (const [method, right] of Object.entries(methods))
      faults.push(...(await faultsOf(method, right, (given) => use(name, args, method, given))))
    expect(faults.join('\n')).toBe('')
  },
)

const promise = Promise.resolve('k')
// biome-ignore format: a table
it.each<[string, string | undefined, unknown[], string]>([
  ['KeyvRingcache', 'delete', [promise], 'the key is a promise that was not awaited; give a string'],
  ['KeyvRingcache', 'getMany', ['k'], 'keys must be an array'],
  ['KeyvRingcache', 'setMany', [[['k', 1]]], 'setMany takes [{ key, value, ttl }, …]'],
  ['ringcacheDriver', 'set', ['k', VALUE, true], 'ttl is true; give a number'],
  ['ringcacheDriver', undefined, [{ cache, prefix: 7 }], 'prefix must be a string'],
  ['RingcacheStore', undefined, [{ cache, prefix: promise }], 'prefix is a promise that was not awaited'],
  ['RingcacheStore', 'set', ['k', promise], 'a session must be an object with a cookie'],
  ['RingcacheStore', 'compareAndSet', ['k', 'k', promise], 'a session must be an object with a cookie'],
  ['RingcacheStore', 'destroy', [['a', 'b']], 'destroy takes one session id'],
  ['RingcacheStore', 'destroy', ['k', {}], 'callback must be a function'],
  ['RingcacheStore', 'get', ['k', undefined], 'callback must be a function'],
  ['RingcacheRateLimitStore', 'resetKey', [{ ip: '::1' }], 'the key is of type object; give a string'],
  ['unstorageDriver', 'clear', [null], 'base must be a string'],
  ['postgresStore', undefined, [{ pool, table: 't', key: 'id', columns: [null] }], 'each of columns must be a name'],
  ['cassandraStore', undefined, [{ ...CASSANDRA, contactPoints: [undefined] }], 'each of contactPoints must be a name'],
  ['cassandraStore', undefined, [{ ...CASSANDRA, localDataCenter: promise }], 'localDataCenter must be a name'],
  ['startTracing', undefined, [{ endpoint: Symbol('url') }], 'endpoint must be a URL'],
  ['kafka', undefined, [{ ...KAFKA, sasl: { ...SASL, password: promise } }], 'sasl.password is a promise'],
])('%s names the wrong argument in case %#', async (name, method, args, message) => {
  await expect(use(name, method ? undefined : args, method, args)).rejects.toMatchObject({
    code: 'INVALID_ARGUMENT',
    message: expect.stringContaining(message),
  })
})

it('avro refuses a promise instead of storing an empty map', async () => {
  const maps = await cache.region('default', { serializer: api.avro({ type: 'map', values: 'int' }) })
  await expect(maps.set('map', Promise.resolve({ a: 1 }))).rejects.toThrow('await it')
})

it('a key may be a number, or an object with its own text such as a database id', async () => {
  const store = await create('KeyvRingcache')
  await store.set(7, VALUE)
  expect(await store.get({ toString: () => '7' })).toBe(VALUE)
})
