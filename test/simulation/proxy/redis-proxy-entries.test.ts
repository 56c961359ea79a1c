/** Tests how the Redis proxy stores hashes, preserves the expiry of entries, and renames keys across partitions. */

import { describe, expect, it, onTestFinished } from 'vitest'
import { ReadableValues } from '../../../src/admin/export/readable-value.ts'
import { HASH_CODEC, RawValue } from '../../../src/client/codecs/raw-value.ts'
import { SeededRandom } from '../../../src/kernel/random.ts'
import { Hash } from '../../../src/proxy/data/hash.ts'
import { HASH_BYTES_MAX, HASH_FIELDS_MAX } from '../../../src/proxy/limits.ts'
import { createTestCluster, type TestNode } from '../../../src/testing/test-cluster.ts'
import { simulatedProxy } from '../../support/redis/simulated-proxy.ts'

const random = new SeededRandom(1)
/** A value that is too large for an atomic group, even after compression. */
const LARGE = Array.from({ length: 15_000 }, () => random.uint32().toString(36)).join('')

async function start() {
  const cluster = await createTestCluster({ seed: 1 })
  onTestFinished(() => cluster.close())
  const proxy = await simulatedProxy(cluster)
  const redis = proxy.connect()
  return { cluster, proxy, redis, ask: (...lines: string[]) => cluster.run(redis.all(...lines)) }
}

function times<T>(length: number, make: (i: number) => T): T[] {
  return Array.from({ length }, (_, i) => make(i))
}

describe('a Redis hash', () => {
  it('is read as an object by a Node.js client, and becomes a Redis string if that client writes it back', async () => {
    const { cluster, ask } = await start()
    const cache = await cluster.connect()
    await ask('HSET h \xc3\xa9 \xe2\x82\xac bytes \xff n 1', `HSET large a ${LARGE}`)
    const read = await cluster.run(cache.mget(['h', 'large']))
    expect(read).toEqual([{ é: '€', bytes: Buffer.of(255), n: '1' }, { a: LARGE }])
    await cluster.run(cache.set('large', read[0]))
    for (const [type, key] of Object.entries({ hash: '$h', string: '$large' })) {
      const found: unknown[] = []
      for (let cursor = ''; cursor !== '0';) {
        const [page] = await ask(`SCAN ${cursor || 0} TYPE ${type}`)
        cursor = String(page?.[1]).slice(1)
        found.push(...(page?.[2]?.slice(1) ?? []))
      }
      expect(found).toEqual([key])
    }
  })

  it('remains a hash after export and import, and is not decoded from truncated bytes', () => {
    const bytes = new Hash().with(new Map([['a', '\xff']]), {}).encode()
    const values = new ReadableValues()
    const imported = values.read(JSON.parse(`{${values.write(new RawValue(HASH_CODEC, bytes))}}`))
    expect([imported.codec, Buffer.from(imported.bytes)]).toEqual([HASH_CODEC, bytes])
    for (let end = 0; end < bytes.length; end++) expect(Hash.decode(bytes.subarray(0, end))).toBeUndefined()
  })

  it.each([
    ['fields', (half: string) => times(HASH_FIELDS_MAX / 2, (i) => `${half}${i} v`).join(' ')],
    ['bytes', (half: string) => `${half} ${'x'.repeat(HASH_BYTES_MAX / 2 - 14)}`],
  ])(
    "the proxy warns at half of the limit on a hash's %s, and refuses to exceed the limit",
    async (_, fields) => {
      const { proxy, ask } = await start()
      await ask('HSET small a 1', `HSET h ${fields('a')}`)
      expect(proxy.warnings).toEqual([expect.stringMatching(/hash .h. .* half of its limit/)])
      expect(await ask(`HMSET h ${fields('b')}`, 'HSET h c 1', 'HEXISTS h c', 'HDEL h a a0')).toEqual([
        '+OK',
        expect.stringMatching(/^-ERR a hash may have at most/),
        ':0',
        ':1',
      ])
    },
  )

  it('stays unchanged if a script writes to it and then runs an unsupported command', async () => {
    const { ask } = await start()
    const script = "redis.call('hset',KEYS[1],'a',2);redis.call('sadd',KEYS[1],1)"
    await ask('MULTI', 'HSET h a 1', `EVAL ${script} 1 h`, 'EXEC')
    expect(await ask('HGET h a')).toEqual(['$1'])
  })

  it('HRANDFIELD returns random fields, with duplicates only if the count is negative', async () => {
    const { ask } = await start()
    await ask('HSET h a 1 b 2 c 3')
    expect(new Set(await ask(...times(40, () => 'HRANDFIELD h')))).toEqual(new Set(['$a', '$b', '$c']))
    for (const two of await ask(...times(20, () => 'HRANDFIELD h 2')))
      expect(new Set(two.slice(1)).size).toBe(2)
    const [many, tooMany] = await ask('HRANDFIELD h -9', 'HRANDFIELD h -9999999999')
    expect(many?.slice(1)).toHaveLength(9)
    expect(tooMany).toMatch(/at most/)
  })
})

it('two proxies that change the same keys preserve each expiry, and lose no change when a node crashes', async () => {
  const { cluster, redis, ask } = await start()
  const other = (await simulatedProxy(cluster, 'other')).connect()
  const cache = await cluster.connect()
  const keys = ['text', 'float', 'n', 'large', 'h']
  await ask(`MSET text a float 0 n 0 large ${LARGE}`, 'HSET h n 0', ...keys.map((key) => `EXPIRE ${key} 600`))
  const expiries = () =>
    cluster.run(Promise.all(keys.map(async (key) => (await cache.getEntry(key))?.expiresAt)))
  const lines = [
    'APPEND text a',
    'INCRBYFLOAT float 0.5',
    'SET n 1 KEEPTTL',
    'INCR n',
    'APPEND large a',
    'HINCRBY h n 1',
  ]
  const change = async () => {
    for (let i = 0; i < 10; i++)
      await cluster.run(
        Promise.all([redis, other].map((one) => one.all(...lines, 'MULTI', ...lines, 'EXEC'))),
      )
  }
  const before = await expiries()
  await change()
  expect(await expiries()).toEqual(before)
  cluster.time.after(20, () => cluster.killNode(cluster.nodes[0] as TestNode))
  await change()
  expect(await ask('STRLEN text', 'GET float', 'HGET h n')).toEqual([':81', '$40', '$80'])
})

describe('a non-atomic RENAME', () => {
  it.each(['node', 'proxy'])('loses no value if a %s fails in the middle', async (victim) => {
    const { cluster, ask } = await start()
    const mover = (await simulatedProxy(cluster, 'mover')).connect()
    await ask(...times(60, (i) => `HSET old${i} n ${i}`))
    await cluster.run(mover.all(...times(60, (i) => `HLEN old${i}`)))
    // Stagger the renames, so that every phase of a rename is in progress for some key when the failure occurs.
    const replies = []
    for (let i = 0; i < 60; i++) {
      replies.push(mover.send(i % 2 ? 'RENAME' : 'RENAMENX', `old${i}`, `new${i}`))
      await cluster.time.advance(0.25)
    }
    if (victim === 'node') {
      cluster.killNode(cluster.nodes[0] as TestNode)
      expect(await cluster.run(Promise.all(replies))).toEqual(times(60, (i) => (i % 2 ? '+OK' : ':1')))
    } else cluster.clientHost('mover').pause()
    await cluster.time.advance(1000)
    const places = new Set<string>()
    for (let i = 0; i < 60; i++) {
      const found = await ask(`HGET old${i} n`, `HGET new${i} n`)
      places.add(['old', 'new'].filter((_, at) => found[at] === `$${i}`).join())
    }
    expect([...places].sort()).toEqual(victim === 'node' ? ['new'] : ['new', 'old', 'old,new'])
  })

  it('loses no change that another proxy makes to the source key', async () => {
    const { cluster, redis, ask } = await start()
    const other = (await simulatedProxy(cluster, 'other')).connect()
    for (let i = 0; i < 20; i++) {
      await ask('DEL old', 'INCR old')
      const renamed = redis.send('RENAME', 'old', 'new')
      await cluster.time.advance(i / 4)
      expect((await cluster.run(Promise.all([renamed, other.send('INCR', 'old')])))[0]).toBe('+OK')
      expect(['nil,$2', '$1,$1']).toContain((await ask('GET old', 'GET new')).join())
    }
  })

  it('moves a large value with its expiry and tags', async () => {
    const { cluster, ask } = await start()
    const cache = await cluster.connect()
    await cluster.run(cache.set('{a}1', LARGE, { ttl: '60s', tags: 't' }))
    expect(await ask('RENAME {a}1 {a}2', 'RENAME {a}2 b', 'TTL b', 'EXISTS {a}1 {a}2')).toEqual([
      '+OK',
      '+OK',
      ':60',
      ':0',
    ])
    expect(await cluster.run(cache.getEntry('b'))).toMatchObject({ value: LARGE, tags: ['t'] })
  })
})
