/** Tests `connect` with invalid options, with unreachable nodes, and with an embedded node. */

import { createServer, type Server } from 'node:net'
import { afterEach, beforeAll, describe, expect, it } from 'vitest'
import { connect } from '../../../src/client/connect.ts'
import { CacheError } from '../../../src/kernel/errors.ts'
import { cacheErrorOf } from '../../support/clients/failures.ts'
import { PATIENT } from '../../support/runner/patience.ts'

// Import the node's code in advance, so that the first test with an embedded node does not have to wait for it to load.
beforeAll(async () => {
  await import('../../../src/node/node-core.ts')
})

describe('connect refuses', () => {
  const nodes = ['127.0.0.1:7549']
  const wrong: [string, unknown, string][] = [
    ['a call without options', undefined, 'nodes'],
    ['options without a node address', {}, 'nodes'],
    ['an empty list of nodes', { nodes: [] }, 'nodes'],
    ['a nodes option that is not an array', { nodes: '127.0.0.1:7549' }, 'nodes'],
    ['an address without a port', { nodes: ['localhost'] }, 'localhost'],
    ['the options nodes and embedded together', { nodes, embedded: true }, 'embedded'],
    ['credentials without a token', { nodes, auth: { password: 'secret' } }, 'auth.token'],
    ['a token that contains spaces', { nodes, auth: { token: 'two words' } }, 'auth.token has spaces'],
    ['an unknown option', { nodes, password: 'x' }, 'password'],
    ['a misspelled option', { nodes, timeOut: 5 }, 'timeOut'],
    ['an unknown option, and lists the valid options', { nodes, lazyConnect: true }, 'embedded, lazy'],
    ['a string as the embedded option', { embedded: 'yes' }, 'embedded must be true or an object'],
    ['regions given as a map', { embedded: { regions: { x: {} } } }, 'embedded.regions must be an array'],
    ['regions given as plain names', { embedded: { regions: ['x'] } }, 'embedded.regions must be an array'],
    ['a timeout of 0', { nodes, timeout: 0 }, 'timeout'],
    ['a timeout over 30 s', { nodes, timeout: '1m' }, 'timeout'],
    ['a connectTimeout of 0', { nodes, connectTimeout: 0 }, 'connectTimeout'],
    ['a time to live under 1 ms', { nodes, ttl: 0.5 }, 'ttl'],
    ['an unknown durability', { nodes, durability: 'most' }, 'durability'],
    ['an unknown read mode', { nodes, read: 'any' }, 'read'],
    ['a retry option that is not a function', { nodes, retry: 3 }, 'retry'],
    ['maxPending of 0', { nodes, maxPending: 0 }, 'maxPending'],
    ['maxPending over a million', { nodes, maxPending: 2 ** 21 }, 'maxPending'],
    ['an unknown serializer', { nodes, serializer: 'avro' }, 'serializer'],
    ['a serializer without decode', { nodes, serializer: { encode: () => new Uint8Array(0) } }, 'serializer'],
    ['an unknown compression algorithm', { nodes, compression: { algorithm: 'zstd' } }, 'lz4'],
    ['compression as a string', { nodes, compression: 'lz4' }, 'compression'],
    [
      'a compression threshold that is not a size',
      { nodes, compression: { algorithm: 'lz4', threshold: true } },
      'threshold',
    ],
    ['a region that is not a string', { nodes, region: 7 }, 'region'],
    ['a keyPrefix of the maximum key length', { nodes, keyPrefix: 'x'.repeat(1024) }, 'keyPrefix'],
    ['a keyPrefix with half a surrogate pair', { nodes, keyPrefix: '\ud800' }, 'keyPrefix'],
    ['the join option for an embedded node', { embedded: { join: nodes } }, 'join'],
    ['an unknown eviction policy', { embedded: { regions: [{ name: 'x', policy: 'lfu' }] } }, 'lfu'],
    ['a region without a name', { embedded: { regions: [{}] } }, 'name'],
    ['two regions with the same name', { embedded: { regions: [{ name: 'x' }, { name: 'x' }] } }, 'x'],
    ['a negative region size', { embedded: { regions: [{ name: 'x', size: -1 }] } }, 'size'],
    ['a fractional maxEntries', { embedded: { regions: [{ name: 'x', maxEntries: 0.5 }] } }, 'maxEntries'],
    ['too little memory', { embedded: { memory: '1kb' } }, 'memory'],
  ]
  it.each(wrong)('%s', async (_what, options, named) => {
    const error = await cacheErrorOf(connect(options as Parameters<typeof connect>[0]))
    expect(error.code).toBe('INVALID_ARGUMENT')
    expect(error.message).toContain(named)
  })
})

describe('connect', () => {
  let server: Server | undefined
  afterEach(() => server?.close())

  it('fails with an UNAVAILABLE error that lists each address if no server listens', async () => {
    const error = await cacheErrorOf(
      connect({ nodes: ['127.0.0.1:7549', '127.0.0.1:7548'], connectTimeout: 300 }),
    )
    expect(error).toMatchObject({ code: 'UNAVAILABLE', retryable: true })
    expect(error.message).toContain('127.0.0.1:7549')
    expect(error.message).toContain('127.0.0.1:7548')
  })

  it('fails with UNAVAILABLE if the server accepts the connection but never answers', async () => {
    server = createServer()
    await new Promise<void>((resolve) => server?.listen(7547, '127.0.0.1', resolve))
    const error = await cacheErrorOf(connect({ nodes: ['127.0.0.1:7547'], connectTimeout: 300 }))
    expect(error.code).toBe('UNAVAILABLE')
    expect(error.message).toContain('127.0.0.1:7547')
  })

  it('names the address in a CacheError if the server speaks another protocol', async () => {
    server = createServer((socket) => {
      socket.on('error', () => {})
      socket.end('HTTP/1.1 400 Bad Request\r\n\r\n')
    })
    await new Promise<void>((resolve) => server?.listen(7546, '127.0.0.1', resolve))
    const error = await cacheErrorOf(connect({ nodes: ['127.0.0.1:7546'], connectTimeout: 300 }))
    expect(error).toBeInstanceOf(CacheError)
    expect(error.message).toContain('127.0.0.1:7546')
  })
})

describe('an embedded node', () => {
  it('supports all value types and region limits, and rejects calls once it is disposed', async () => {
    const cache = await connect({
      ...PATIENT,
      embedded: { regions: [{ name: 'few', maxEntries: 200, ttl: '1h', policy: 'fifo' }], memory: '32mb' },
    })
    const values: Record<string, unknown> = {
      text: 'ä😀\ud800',
      numbers: [0, -0, 1.5, Number.NaN, Number.NEGATIVE_INFINITY, 2 ** 53],
      bigs: [1n, -(2n ** 200n)],
      nothing: [null, undefined, true],
      date: new Date(12),
      map: new Map<unknown, unknown>([[{ a: 1 }, new Set([1, 'b'])]]),
      bytes: [Buffer.from('x'), new Uint8Array(3), new Float64Array([1, -0]), new BigInt64Array([-1n])],
      error: new RangeError('no'),
      large: Buffer.alloc(70_000, 'large'),
    }
    await cache.mset(values)
    const keys = Object.keys(values)
    expect(await cache.mget(keys)).toEqual(keys.map((key) => values[key]))
    const numbers = (await cache.get('numbers')) as number[]
    expect(Object.is(numbers[1], -0)).toBe(true)
    const few = cache.region<number>('few')
    for (let i = 0; i < 1000; i++) await few.set(`k${i}`, i)
    expect((await few.keys()).length).toBeLessThanOrEqual(200)
    expect(await few.ttl('k999')).toBeGreaterThan(3_500_000)
    await cache[Symbol.asyncDispose]()
    expect(await cacheErrorOf(few.get('k999'))).toMatchObject({ code: 'CLOSED' })
  })

  it('keeps the near cache of its client up to date in a region with coherent: true', async () => {
    const regions = [{ name: 'prices', coherent: true }]
    await using cache = await connect({
      ...PATIENT,
      embedded: { regions },
      region: 'prices',
      nearCache: true,
    })
    await cache.set('tea', 1)
    await expect.poll(() => cache.get('tea').then(() => cache.peek('tea'))).toBe(1)
    await cache.set('tea', 2)
    expect(await cache.get('tea')).toBe(2)
  })

  it('is not shared between connect() calls, and closes at the end of an "await using" block', async () => {
    let kept: Awaited<ReturnType<typeof connect>> | undefined
    {
      await using one = await connect({ ...PATIENT, embedded: true })
      await using two = await connect({ ...PATIENT, embedded: true })
      await one.set('k', 1)
      expect(await two.has('k')).toBe(false)
      kept = one
    }
    expect(await cacheErrorOf(kept.get('k'))).toMatchObject({ code: 'CLOSED' })
  })
})
