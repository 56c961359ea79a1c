import { describe, expect, it } from 'vitest'
import type { CacheClient } from '../../../src/client/cache-client.ts'
import { resultsOfMset } from '../../../src/client/operations/mset-results.ts'
import { CacheError } from '../../../src/kernel/errors.ts'
import { openBench } from '../../support/clients/client-on-loopback.ts'

/**
 * Maps each method name to a function that calls the method. The tests look for this calling function in stack traces.
 */
type Calls = Readonly<Record<string, (cache: CacheClient) => Promise<unknown>>>

const singleKeyCalls: Calls = {
  get: async (cache) => await cache.get('k'),
  getEntry: async (cache) => await cache.getEntry('k'),
  has: async (cache) => await cache.has('k'),
  ttl: async (cache) => await cache.ttl('k'),
  set: async (cache) => await cache.set('k', 1),
  delete: async (cache) => await cache.delete('k'),
  expire: async (cache) => await cache.expire('k', 1000),
  touch: async (cache) => await cache.touch('k'),
  increment: async (cache) => await cache.increment('k'),
  decrement: async (cache) => await cache.decrement('k'),
  getAndDelete: async (cache) => await cache.getAndDelete('k'),
  getAndTouch: async (cache) => await cache.getAndTouch('k'),
  count: async (cache) => await cache.count('k'),
  rateLimit: async (cache) => await cache.rateLimit('k', { limit: 1, window: 1000 }),
  mget: async (cache) => await cache.mget(['k']),
  mdelete: async (cache) => await cache.mdelete(['k']),
}

const multiKeyCalls: Calls = {
  keys: async (cache) => await cache.keys(),
  clear: async (cache) => await cache.clear(),
  stats: async (cache) => await cache.stats(),
  scan: async (cache) => {
    for await (const _key of cache.scan()) break
  },
  'atomic.execute': async (cache) => await cache.atomic().set('k', 1).execute(),
}

/** Returns whether the error's stack trace includes the calling function `name` from this test file. */
function leadsToCaller(error: unknown, name: string): boolean {
  const frames = (error as CacheError).stack?.split('\n').filter((line) => /^\s+at /.test(line)) ?? []
  return frames.some((frame) => frame.includes('call-errors.test.ts') && frame.includes(name))
}

describe('the method name and stack trace of an error', () => {
  for (const [name, call] of Object.entries({ ...singleKeyCalls, ...multiKeyCalls })) {
    it(`identify the call when ${name} is refused, times out, or is called on a closed client`, async () => {
      const { cache, failure, cluster } = await openBench()
      const expected = { operation: name, key: Object.hasOwn(singleKeyCalls, name) ? 'k' : undefined }
      for (const behaviour of ['PERMISSION_DENIED', 'hold'] as const) {
        for (const node of cluster.nodes) node.behave = () => behaviour
        const error = await failure(call(cache))
        expect(error).toBeInstanceOf(CacheError)
        expect(error).toMatchObject(expected)
        expect(leadsToCaller(error, name)).toBe(true)
      }
      await cache.close({ timeout: 0 })
      const closed = await failure(call(cache))
      expect(closed).toMatchObject({ code: 'CLOSED', ...expected })
      expect(leadsToCaller(closed, name)).toBe(true)
    })
  }

  it('identify the call when an argument is invalid', async () => {
    const { cache, failure } = await openBench()
    const wrong: Calls = {
      get: async () => await cache.get('k', { timeout: -1 }),
      set: async () => await cache.set('k', () => {}),
      mget: async () => await cache.mget(['k'], { timeout: -1 }),
      mset: async () => await cache.mset({ k: 1 }, { timeout: -1 }),
      mdelete: async () => await cache.mdelete(5 as never),
      keys: async () => await cache.keys(''),
      clear: async () => await cache.clear({ timeout: -1 }),
      scan: async () => cache.scan(''),
      'atomic.set': async () => cache.atomic().set('k', () => {}),
      'atomic.increment': async () => cache.atomic().increment('k', Number.NaN),
    }
    for (const [name, call] of Object.entries(wrong)) {
      const error = await failure(call(cache))
      expect(error).toMatchObject({ operation: name })
      expect([name, leadsToCaller(error, name)]).toEqual([name, true])
    }
  })

  it('identify the call in the results of `mset` and of a batch', async () => {
    const { cache, run, failure, cluster } = await openBench()
    for (const node of cluster.nodes) node.behave = () => 'VALUE_TOO_LARGE'
    const calls = {
      mset: async () => await cache.mset({ a: 1, b: 2 }),
      execute: async () => await cache.batch().set('a', 1).execute(),
    }
    const error = (await failure(calls.mset())) as CacheError
    expect(leadsToCaller(error, 'mset')).toBe(true)
    expect(error.stack).toMatch(/^CacheError: .*as the test asked/)
    for (const key of ['a', 'b'])
      expect(error.results?.get(key)).toMatchObject({ code: 'VALUE_TOO_LARGE', operation: 'mset', key })
    const [result] = await run(calls.execute())
    if (result === undefined || result.ok) throw new Error('the batch did not fail')
    expect(result.error).toMatchObject({ operation: 'set', key: 'a' })
    expect(leadsToCaller(result.error, 'execute')).toBe(true)
  })
})

describe('an error', () => {
  it('is created separately for each call, even if one failure ended many calls', async () => {
    const { cache, run, cluster } = await openBench({}, { nodes: 1 })
    for (const node of cluster.nodes) node.behave = () => 'hold'
    const reads = ['a', 'b'].map((key) => cache.get(key).catch((error: unknown) => error))
    await cache.close()
    const [a, b] = await run(Promise.all(reads))
    expect([a, b]).toMatchObject([{ key: 'a' }, { key: 'b' }])
  })

  it('reports the key without `keyPrefix`, and truncates an overlong key', async () => {
    const { cache, failure } = await openBench({ keyPrefix: 'p:' })
    const error = (await failure(cache.get('x'.repeat(1e6)))) as CacheError
    expect(error.key).toBe(`${'x'.repeat(1024)}…`)
    expect(error.message.length).toBeLessThan(300)
    expect(await failure(cache.get('k', { read: 'any' as never }))).toMatchObject({ key: 'k' })
  })

  it('has its code and key but no stack frames if Error.stackTraceLimit is 0', async () => {
    const { cache, run, failure, cluster } = await openBench()
    for (const node of cluster.nodes) node.behave = () => 'PERMISSION_DENIED'
    const limit = Error.stackTraceLimit
    Error.stackTraceLimit = 0
    try {
      const one = (await failure(cache.get('k'))) as CacheError
      const other = (await run(resultsOfMset(cache.mset({ k: 1 })))).get('k') as CacheError
      for (const error of [one, other]) {
        expect(error).toMatchObject({ code: 'PERMISSION_DENIED', key: 'k' })
        expect(error.stack).toBe('CacheError: as the test asked')
      }
      expect(Error.stackTraceLimit).toBe(0)
    } finally {
      Error.stackTraceLimit = limit
    }
  })

  it('causes exactly one `unhandledRejection` event if the caller does not handle it', async () => {
    const { cache, time } = await openBench()
    const reported: unknown[] = []
    const listeners = process.listeners('unhandledRejection')
    process.removeAllListeners('unhandledRejection')
    process.on('unhandledRejection', (error) => reported.push(error))
    try {
      void cache.get('')
      void cache.mget([''])
      await time.advance(10)
      await new Promise((resolve) => setImmediate(resolve))
    } finally {
      process.removeAllListeners('unhandledRejection')
      for (const listener of listeners) process.on('unhandledRejection', listener)
    }
    expect(reported).toMatchObject([{ operation: 'get' }, { operation: 'mget' }])
  })
})
