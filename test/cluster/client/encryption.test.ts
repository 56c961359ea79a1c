/** Tests client-side encryption of values with every kind of call, on virtual time. */

import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import type { ConnectOptions } from '../../../src/client/options/client-options.ts'
import { type EncryptionOptions, resolveEncryption } from '../../../src/client/options/encryption.ts'
import type { CacheError } from '../../../src/kernel/errors.ts'
import { randomHex, SeededRandom } from '../../../src/kernel/random.ts'
import { createTestCluster, type TestCluster } from '../../../src/testing/test-cluster.ts'
import { keyNamed } from '../../support/clients/encryption-keys.ts'
import { cacheErrorOf } from '../../support/clients/failures.ts'
import { sized } from '../../support/runner/test-size.ts'

let cluster: TestCluster
let cache: Cache
/** A client without encryption keys, which shows whether a value is stored as plaintext. */
let plain: Cache
let clients = 0

beforeEach(async () => {
  cluster = await createTestCluster({ nodes: sized(1, 3), regions: [{}, { name: 'other' }] })
  cache = await connect(['k1'])
  plain = await cluster.connect({}, `c${clients++}`)
})
afterEach(() => cluster.close())

function connect(
  keys: readonly string[] | EncryptionOptions['keys'],
  encryption: EncryptionOptions = {},
  options: ConnectOptions = {},
): Promise<Cache> {
  const given = Array.isArray(keys)
    ? keys.map((key) => (typeof key === 'string' ? keyNamed(key) : key))
    : keys
  return cluster.connect(
    { ...options, encryption: { ...encryption, keys: given as NonNullable<EncryptionOptions['keys']> } },
    `c${clients++}`,
  )
}

function run<T>(promise: Promise<T>): Promise<T> {
  return cluster.run(promise)
}

function failure(promise: Promise<unknown>): Promise<CacheError> {
  return run(cacheErrorOf(promise))
}

const VALUES: Readonly<Record<string, unknown>> = {
  text: 'Ada',
  number: 7.5,
  nothing: null,
  object: { at: new Date(5), list: [1n, undefined, -0], map: new Map([[1, new Set(['a'])]]) },
  bytes: new Uint8Array([1, 2, 3]),
  buffer: Buffer.from('bytes'),
  long: 'compressible '.repeat(1000),
  large: randomHex(new SeededRandom(1), 200_000),
}

describe('a client with encryption', () => {
  it('stores no plaintext, and decrypts values in every call that returns them', async () => {
    const keys = Object.keys(VALUES)
    for (const [key, value] of Object.entries(VALUES)) {
      await run(cache.set(key, value))
      expect(await run(cache.get(key))).toEqual(value)
      expect((await run(cache.getEntry(key)))?.value).toEqual(value)
      expect(await failure(plain.get(key))).toMatchObject({
        code: 'SERIALIZATION',
        message: expect.stringMatching(/encrypted with the key k1: connect with `encryption`/),
      })
    }
    expect(await run(cache.mget(keys))).toEqual(Object.values(VALUES))
    await run(cache.mset(VALUES))
    expect(await run(cache.mget(keys))).toEqual(Object.values(VALUES))
    for (const [key, value] of Object.entries(VALUES)) {
      expect(await run(cache.set(key, 'x', { when: 'absent' }))).toMatchObject({
        ok: false,
        current: { value },
      })
      expect(await run(cache.getAndTouch(key))).toEqual(value)
      expect(await run(cache.getAndDelete(key))).toEqual(value)
    }
  })

  it('decrypts values in batches and atomic groups, but rejects an atomic check that compares values', async () => {
    const version = await run(cache.set('{a}1', 'one'))
    const batch = await run(cache.batch().set('b', { n: 1 }).get('{a}1').execute())
    expect(batch[1]).toEqual({ ok: true, value: 'one' })
    const group = cache.atomic().check('{a}1', { version }).set('{a}2', 'two').getAndDelete('{a}1')
    expect(await run(group.execute())).toMatchObject({ ok: true, results: [expect.anything(), 'one'] })
    expect(await run(cache.get('{a}2'))).toBe('two')
    expect(() => cache.atomic().check('{a}2', { value: 'two' })).toThrow(
      /cannot be compared: expect \{ version/,
    )
  })

  it('encrypts a value that getOrSet loads, and decrypts the value on a hit', async () => {
    expect(await run(cache.getOrSet('user:1', () => ({ name: 'Ada' })))).toEqual({ name: 'Ada' })
    expect(await run(cache.getOrSet('user:1', () => 'not asked'))).toEqual({ name: 'Ada' })
    expect((await failure(plain.get('user:1'))).message).toMatch(/key k1/)
    await run(cache.getOrSet('public', () => 'all may read', { encryption: false }))
    expect(await run(plain.get('public'))).toBe('all may read')
  })

  it.each(['copy', 'frozen'] as const)(
    'returns decrypted values from its near cache (values: %s)',
    async (values) => {
      const near = await connect(['k1'], {}, { nearCache: { mode: 'update', values } })
      await run(cache.mset(VALUES))
      for (const [key, value] of Object.entries(VALUES)) {
        await run(near.get(key))
        if (key !== 'large') expect(near.peek(key)).toEqual(value)
        expect(await run(near.get(key))).toEqual(value)
      }
      await run(cache.set('text', 'Grace'))
      await cluster.time.advance(100)
      expect(near.peek('text')).toBe('Grace')
    },
  )

  it('decrypts the values in watch events and in published messages', async () => {
    const watched = await run(cache.watch({ pattern: 'w*' }))
    const subscription = await run(cache.subscribe({ pattern: 'news:*' }))
    await run(cache.set('w1', { n: 1 }))
    expect(await run(watched[Symbol.asyncIterator]().next())).toMatchObject({
      value: { type: 'set', key: 'w1', value: { n: 1 } },
    })
    await run(cache.publish('news:1', 'secret'))
    await run(cache.publish('news:2', 'open', { encryption: false }))
    const messages = subscription[Symbol.asyncIterator]()
    expect((await run(messages.next())).value).toEqual({ channel: 'news:1', message: 'secret' })
    expect((await run(messages.next())).value).toEqual({ channel: 'news:2', message: 'open' })
  })

  it('stores counters unencrypted, and cannot increment an encrypted value', async () => {
    expect(await run(cache.increment('hits', 2))).toBe(2)
    expect(await run(plain.get('hits'))).toBe(2)
    const strict = await connect(['k1'], { required: true })
    expect(await run(strict.get('hits'))).toBe(2)
    await run(cache.set('n', 5))
    expect(await failure(cache.increment('n'))).toMatchObject({
      code: 'WRONG_TYPE',
      message: expect.stringMatching(/encrypted/),
    })
    expect(await failure(run(cache.atomic().increment('n').execute()))).toMatchObject({ code: 'WRONG_TYPE' })
  })

  it('reads its values back when it uses a keyPrefix and hashes long keys', async () => {
    const own = await connect(['k1'], {}, { keyPrefix: 'app:', longKeys: 'hash' })
    const long = 'k'.repeat(2000)
    await run(own.set(long, 'v'))
    await run(own.region('other').set('a', 'of another region'))
    expect(await run(own.get(long))).toBe('v')
    expect(await run(own.region('other').get('a'))).toBe('of another region')
    const changes = await run(own.watch(long))
    await run(own.set(long, 'w'))
    expect(await run(changes[Symbol.asyncIterator]().next())).toMatchObject({ value: { value: 'w' } })
  })
})

describe('an application that migrates to encryption', () => {
  it('can still read plaintext entries, and encrypts either per call or by default', async () => {
    await run(plain.set('old', 'clear'))
    expect(await run(cache.get('old'))).toBe('clear')
    const strict = await connect(['k1'], { required: true })
    expect((await failure(strict.get('old'))).message).toMatch(/stored unencrypted/)
    const byCall = await connect(['k1'], { enabled: false })
    await run(byCall.set('a', 1))
    await run(byCall.set('b', 2, { encryption: true }))
    expect(await run(plain.get('a'))).toBe(1)
    expect((await failure(plain.get('b'))).message).toMatch(/key k1/)
    expect((await failure(plain.set('c', 1, { encryption: true }))).message).toMatch(
      /needs a client with keys/,
    )
    expect((await failure(plain.getOrSet('c', () => 1, { encryption: true }))).message).toMatch(
      /needs a client with keys/,
    )
  })
})

describe('a rotation of encryption keys', () => {
  it('causes no call to fail, even if a writer uses the new key before a reader has fetched it', async () => {
    const first = keyNamed('k1')
    let ahead = [first]
    let behind = [first]
    const writer = await connect(() => ahead, { refreshInterval: '1s' })
    const reader = await connect(() => behind, { refreshInterval: '1h' })
    const subscription = await run(reader.subscribe('news'))
    const changes = await run(reader.watch({ pattern: '*' }))
    await run(writer.set('a', 1))
    behind = [keyNamed('k2'), first]
    ahead = behind
    await cluster.time.advance(1100)
    await run(writer.set('old', 1))
    await run(writer.mset({ a: 2, b: 3, '{c}': 4, large: VALUES['large'] }))
    expect((await failure(plain.get('a'))).message).toMatch(/key k2/)
    const reads = [
      reader.get('a'),
      reader.mget(['a', 'b', 'large']),
      reader.getEntry('b').then((entry) => entry?.value),
      reader.set('b', 0, { when: 'absent' }),
      reader.getOrSet('b', () => 'not asked'),
      reader.atomic().getAndDelete('{c}').execute(),
    ] as const
    for (const [i, name] of ['one', 'two'].entries()) await run(writer.publish('news', { i, name }))
    expect(await run(Promise.all(reads))).toEqual([
      2,
      [2, 3, VALUES['large']],
      3,
      { ok: false, current: expect.objectContaining({ value: 3 }) },
      3,
      { ok: true, results: [4] },
    ])
    const messages = subscription[Symbol.asyncIterator]()
    expect((await run(messages.next())).value?.message).toEqual({ i: 0, name: 'one' })
    expect((await run(messages.next())).value?.message).toEqual({ i: 1, name: 'two' })
    expect((await run(changes[Symbol.asyncIterator]().next())).value).toMatchObject({ key: 'a', value: 1 })
  })
})

describe('the option encryption', () => {
  it.each<[unknown, RegExp]>([
    ['yes', /must be true, false or options/],
    [{ key: 'x' }, /no option "key"; there are: keys, enabled/],
    [{ algorithm: 'aes-128-cbc' }, /'AES-256-GCM' is supported/],
    [{ enabled: 'yes' }, /enabled must be true or false/],
    [{ enabled: false, required: true }, /leave out `enabled: false`/],
    [{ keys: 7 }, /keys must be 'id:key'/],
    [{ keys: { file: 'a', env: 'B' } }, /keys must be 'id:key'/],
    [{ keyRotationInterval: 5 }, /give at least '1s'/],
  ])('rejects the invalid value %j', (given, message) => {
    expect(() => resolveEncryption(given as never)).toThrow(message)
  })
})
