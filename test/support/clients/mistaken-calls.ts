/** Makes calls with generated wrong arguments on a client, and reports their results and their effects on the entries. */

import { expect } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import { OPTIONS_BY_METHOD } from '../../../src/client/options/methods.ts'
import {
  callMethod,
  isRecord,
  type Mistake,
  methodsOf,
  wrongArguments,
  wrongOptions,
} from '../generators/wrong-arguments.ts'

/** A client of the region `users` on a test cluster. */
export interface TestedClient {
  readonly cache: Cache
  /** The region without its store. It is the same object as `cache` if there is no store. */
  readonly copies: Cache
  run<T>(promise: Promise<T>): Promise<T>
  connect(): Promise<object>
  readonly partitioned?: object
  /** The requests that the client has sent. While the list is empty, the entries cannot have changed. */
  readonly requests?: unknown[]
  /** The rows of the store. */
  readonly rows?: ReadonlyMap<string, unknown>
  /** Writes pending changes to the store. */
  readonly flush?: (() => Promise<unknown>) | undefined
}

export interface Outcome {
  readonly result: string | undefined
  /** The code of the error, if the call failed. */
  readonly error: string | undefined
  /** The entries and rows after the call, or undefined if they are unchanged. */
  readonly change: string | undefined
}

export interface Subject {
  /** The methods, such as `get` and `batch.set`. */
  readonly paths: readonly string[]
  /** Makes the call, and restores the entries afterwards. */
  attempt(path: string, args: readonly unknown[]): Promise<Outcome>
}

const [KEY, OTHER, COUNTER, ABSENT] = ['{k}a', '{k}b', '{k}n', '{k}x']
/**
 * A placeholder for an argument that accepts any value. The only wrong input for such an argument is a promise that the
 * caller forgot to await.
 */
export const VALUE: object = { name: 'new' }
/** A placeholder like `VALUE` for a part of a generated key. */
const ID = 'id'
const TTL = { ttl: '5h' }
const LIMIT = { limit: 3, window: '5h' }
const load = (): object => VALUE

/**
 * The correct arguments for each method. Unless they are listed separately, the methods of batches and atomic groups
 * use the arguments of the client method with the same name.
 */
const VALID_ARGUMENTS: Record<string, readonly unknown[]> = {
  get: [KEY, {}],
  getEntry: [KEY, {}],
  peek: [KEY],
  has: [KEY, {}],
  ttl: [KEY, {}],
  set: [KEY, VALUE, TTL],
  delete: [KEY, {}],
  evict: [KEY, {}],
  expire: [KEY, '5h', {}],
  touch: [KEY, {}],
  getAndDelete: [KEY, {}],
  getAndTouch: [KEY, TTL],
  update: [KEY, () => 'updated', TTL],
  increment: [COUNTER, 2, {}],
  decrement: [COUNTER, 2, {}],
  count: [COUNTER, 2, TTL],
  rateLimit: [ABSENT, LIMIT],
  getOrSet: [ABSENT, load, TTL],
  getOrSetMany: [[KEY, ABSENT], (keys: string[]) => keys.map(load), TTL],
  wrap: [load, { key: ABSENT }],
  mget: [[KEY, OTHER], {}],
  mset: [
    [
      [KEY, VALUE],
      [ABSENT, VALUE],
    ],
    TTL,
  ],
  mdelete: [[KEY, OTHER], {}],
  scan: ['*a', {}],
  keys: ['*a', {}],
  invalidateTags: [['tag'], {}],
  invalidate: ['pattern', '*a'],
  registerInvalidationStrategy: ['own', load],
  clear: [{}],
  reencrypt: [{}],
  removeOldVersions: [{}],
  generateKey: ['user', ID],
  registerKeyPattern: ['own', () => KEY],
  publish: ['news', VALUE, {}],
  subscribe: ['news', load, {}],
  watch: [KEY, {}],
  lock: [KEY, {}],
  tryLock: [KEY, {}],
  withLock: [KEY, load, {}],
  region: ['users', { version: 'v2' }],
  stats: [{}],
  on: ['newCluster', load],
  close: [{ drain: true, timeout: '1s' }],
  regionOf: [KEY],
  flush: [],
  batch: [],
  atomic: [],
  execute: [{}],
  'atomic.check': [KEY, 'absent'],
  'atomic.delete': [KEY],
  'atomic.getAndDelete': [KEY],
  'lock.extend': [{ timeout: '1s', signal: new AbortController().signal }],
  'lock.release': [{ timeout: '1s', signal: new AbortController().signal }],
}
/** Methods that are not tested, because they exist on the classes but not in the public interfaces. */
const INTERNAL_METHODS = ['inspect', 'evictMany', 'lock.lose']

/** A valid value for each option. Options that accept any value are listed as `undefined`. */
const OPTIONS: Record<string, unknown> = {
  ...TTL,
  ...LIMIT,
  timeout: '1s',
  signal: new AbortController().signal,
  read: 'primary',
  allowStale: true,
  tags: ['tag'],
  maxStaleness: '1s',
  fallback: undefined,
  durability: 'one',
  replication: 1,
  batchSize: 10,
  cursor: '1:users:0:0',
  grace: '1h',
  accessControl: { roles: ['admin'] },
  encryption: true,
  when: 'present',
  ttlJitter: 0,
  refreshAhead: 0.1,
  earlyExpiration: 1,
  softTimeout: '1s',
  hardTimeout: '1s',
  cacheTimeout: '1s',
  graceBackoff: '1s',
  negativeTtl: '1s',
  fresh: true,
  returnEarly: true,
  initial: 5,
  min: 1,
  restartTtl: true,
  cost: 2,
  algorithm: 'fixed',
  blockFor: '1h',
  whenUnavailable: 'deny',
  onMissed: load,
  from: 'cursor',
  waitTimeout: '1s',
  maxHold: '1s',
  mode: 'stale',
  expireAfter: '1h',
  pattern: '*a',
  encryptPlain: true,
  rate: 100,
  onProgress: load,
}

/**
 * Calls in the style of other cache libraries, which take several keys or patterns as separate arguments. None of these
 * methods may silently ignore the last argument.
 */
const SURPLUS_ARGUMENTS: Record<string, readonly (readonly unknown[])[]> = {
  delete: [
    [KEY, OTHER],
    [KEY, { when: 'never' }],
  ],
  getAndDelete: [[KEY, OTHER]],
  evict: [[KEY, OTHER]],
  touch: [[KEY, OTHER]],
  set: [[KEY, VALUE, 'EX', 60]],
  mget: [[KEY, OTHER]],
  mset: [[KEY, VALUE]],
  mdelete: [[KEY, OTHER]],
  invalidateTags: [['other', 'tag']],
  invalidate: [
    ['pattern', '*a', '*b'],
    ['cascade', KEY, OTHER],
  ],
  subscribe: [['news', 'sports']],
  watch: [[KEY, OTHER]],
}

/** Matches the result properties that differ between two identical calls, and are therefore not compared. */
const VARYING = /^(version|valueVersion|sequence|createdAt|expiresAt|reset.*|remainingMs)$/

function comparable(result: unknown): string | undefined {
  return JSON.stringify(result, (name, value) => {
    if (value instanceof Error) throw value
    if (VARYING.test(name)) return undefined
    // Round times to whole hours, so that small differences do not matter.
    if (typeof value === 'number' && value > 1000) return Math.round(value / 3_600_000)
    return value instanceof Map ? [...value] : value
  })
}

/** Returns the correct arguments of a method, or undefined if the table lacks them. */
export function validArgumentsOf(path: string): readonly unknown[] | undefined {
  return VALID_ARGUMENTS[path] ?? VALID_ARGUMENTS[lastPart(path)]
}

function lastPart(path: string): string {
  return path.replace(/.*\./, '')
}

export function* mistakesOf(path: string, args: readonly unknown[]): Generator<Mistake> {
  const method = lastPart(path)
  for (const mistake of wrongArguments(args)) {
    const isValue = args[mistake.position] === VALUE || args[mistake.position] === ID
    const isObjectOfEntries = method === 'mset' && isRecord(mistake.wrong)
    if (isValue ? mistake.wrong instanceof Promise : !isObjectOfEntries) yield mistake
  }
  for (const surplus of SURPLUS_ARGUMENTS[method] ?? [])
    yield { title: JSON.stringify(surplus), args: surplus, position: -1, wrong: surplus, meanings: [] }
  const last = args.at(-1)
  // Skip the options of batch operations. A batch passes them to the client's methods, which are tested separately.
  if (!isRecord(last) || path.startsWith('batch.')) return
  const options = { ...last }
  for (const name of Reflect.get(OPTIONS_BY_METHOD, path) ?? []) {
    expect(OPTIONS).toHaveProperty(name)
    if (OPTIONS[name] !== undefined) options[name] = OPTIONS[name]
  }
  yield* wrongOptions(args, options)
}

export async function subjectOf(client: TestedClient): Promise<Subject> {
  const { cache, copies, run, requests, connect, partitioned = {}, rows = new Map(), flush } = client
  const hasStore = cache !== copies
  // The first release has no locks.
  const lock = cache.lock === undefined ? undefined : await run(cache.lock(OTHER))
  if (lock !== undefined) await run(lock.release())
  const paths = Object.entries({
    '': cache,
    'batch.': cache.batch(),
    'atomic.': cache.atomic(),
    'lock.': lock,
  })
    .flatMap(([prefix, target]) =>
      (target === undefined ? [] : methodsOf(target)).map((method) => prefix + method),
    )
    .concat(hasStore ? [] : Object.keys(partitioned).map((method) => `partitioner.${method}`))
    .filter((path) => !INTERNAL_METHODS.includes(path))

  /**
   * Makes the call and then uses its result, because some wrong arguments cause an error only when the result is used.
   */
  const perform = async (
    path: string,
    args: readonly unknown[],
    spare: object | undefined,
  ): Promise<unknown> => {
    const method = lastPart(path)
    if (path.startsWith('lock.')) {
      const held = await cache.lock(KEY)
      return (async () => callMethod(held, method, args))().finally(() => held.release())
    }
    if (/^(batch|atomic)\./.test(path)) {
      const group = path.startsWith('batch.') ? cache.batch() : cache.atomic()
      if (method === 'execute') return callMethod(group.set(KEY, VALUE), method, args)
      callMethod(group, method, args)
      return group.execute({ timeout: '1s' })
    }
    const target = method === 'removeOldVersions' ? cache.region('users', { version: 'v2' }) : cache
    const returned = callMethod(path === method ? (spare ?? target) : partitioned, method, args)
    const result = Object(await returned)
    if (typeof result === 'function') return result()
    if (method === 'region' || method === 'regionOf') return result.get(KEY)
    if (method === 'scan') return cache.mdelete(result)
    if (method === 'stats') return Object.keys(result)
    return Symbol.asyncDispose in result ? result[Symbol.asyncDispose]() : returned
  }
  const readState = async (): Promise<string | undefined> => {
    await flush?.()
    const keys = (await copies.keys()).sort()
    // Rate-limit entries are left out of the comparison, because they contain a timestamp and reading them may fail.
    const entries = await Promise.all(
      keys.map((key) => copies.getEntry(key, { read: 'primary' }).catch(() => undefined)),
    )
    return comparable([
      keys,
      entries.map((entry) => (entry?.value instanceof Uint8Array ? undefined : entry)),
      [...rows].sort(),
    ])
  }
  const reset = async (): Promise<void> => {
    await cache.mdelete([...rows.keys()])
    await flush?.()
    await copies.clear()
    await cache.mset({ [KEY]: { name: 'a' }, [OTHER]: { name: 'b' } }, { ttl: '2h', tags: 'tag' })
    if (!hasStore) await copies.increment(COUNTER, 1, { ttl: '2h' })
    await flush?.()
    await cache.get(KEY)
  }
  await run(reset())
  const initialState = await run(readState())

  const attempt = async (path: string, args: readonly unknown[]): Promise<Outcome> => {
    const spare = path === 'close' ? await connect() : undefined
    const observe = async () => {
      requests?.splice(0)
      const outcome = await perform(path, args, spare)
        .then(comparable)
        .then(
          (result) => ({ result, error: undefined }),
          (error) => ({
            result: String(error),
            error: error?.name === 'CacheError' ? error.code : 'no CacheError',
          }),
        )
      const state = requests?.length === 0 ? initialState : await readState()
      if (state !== initialState) await reset()
      return { ...outcome, change: state === initialState ? undefined : state }
    }
    return run(observe())
  }
  return { paths, attempt }
}
