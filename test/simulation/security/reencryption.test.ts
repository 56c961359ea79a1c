/**
 * Tests that `reencrypt` changes the encryption key of values and nothing else, despite concurrent writes and failures.
 */

import { randomBytes } from 'node:crypto'
import { afterEach, expect, it } from 'vitest'
import type { ReencryptProgress } from '../../../src/index.ts'
import { createTestCluster, type TestCluster, type TestNode } from '../../../src/testing/test-cluster.ts'
import { keysText } from '../../support/clients/encryption-keys.ts'
import { sized } from '../../support/runner/test-size.ts'

let cluster: TestCluster
afterEach(() => cluster.close())

const clientWith = (...ids: string[]) =>
  cluster.connect({ encryption: { keys: keysText(...ids) } }, ids.join())
const keysOf = (count: number) => Array.from({ length: count }, (_, i) => `key-${i}`)

async function start(seed = 1) {
  cluster = await createTestCluster({ seed })
  return {
    old: await clientWith('old'),
    both: await clientWith('new', 'old'),
    fresh: await clientWith('new'),
  }
}

it('re-encrypted entries keep their values and all metadata except the version, even after a failover', async () => {
  const { old, both, fresh } = await start()
  const keys = ['small', 'large', 'packed', 'stale']
  await cluster.run(old.set('small', { at: new Date(5) }, { ttl: '1h', tags: ['a', 'b'] }))
  await cluster.run(old.set('large', randomBytes(100_000).toString('base64')))
  await cluster.run(old.set('packed', 'ab'.repeat(5000), { ttl: '1h', grace: '1h' }))
  await cluster.run(old.set('stale', 1, { ttl: '1s', grace: '1h' }))
  await cluster.time.advance(2000)
  const entriesOf = async (cache: typeof old) =>
    (await cluster.run(Promise.all(keys.map((key) => cache.getEntry(key, { allowStale: true }))))).map(
      (entry) => ({ ...entry, version: 0, ttlRemaining: 0 }),
    )
  const before = await entriesOf(old)
  expect(before.map(({ stale }) => stale)).toEqual([false, false, false, true])
  expect(await cluster.run(both.reencrypt())).toMatchObject({
    scanned: 4,
    reencrypted: 4,
    failed: 0,
    share: 1,
  })
  expect(await entriesOf(fresh)).toEqual(before)
  cluster.killNode(cluster.nodes[0] as TestNode)
  await cluster.time.advance(2000)
  expect(await entriesOf(fresh)).toEqual(before)
  expect(await cluster.run(both.reencrypt())).toMatchObject({ scanned: 4, reencrypted: 0 })
})

it('invalidated entries stay invalidated after re-encryption', async () => {
  const { old, both, fresh } = await start()
  // Use more keys than the nodes mark as invalidated in one step.
  const keys = keysOf(600)
  await cluster.run(
    old.mset(
      keys.map((key) => [key, key] as const),
      { ttl: '1h', grace: '1h', tags: ['a'] },
    ),
  )
  await cluster.run(old.set('untagged', 1))
  await cluster.run(old.invalidateTags('a', { mode: 'stale' }))
  expect((await cluster.run(both.reencrypt())).reencrypted).toBe(601)
  expect(await cluster.run(fresh.keys())).toEqual(['untagged'])
  expect(await cluster.run(fresh.mget(keys, { allowStale: true }))).toEqual(keys)
  expect(await cluster.run(fresh.get('untagged', { tags: ['a'] }))).toBeUndefined()
})

it('a load that overlaps a re-encryption is stored, and a watch reports only the loaded value', async () => {
  const { old, both, fresh } = await start()
  await cluster.run(old.set('key', 'before'))
  const watch = await cluster.run(both.watch({ pattern: '*' }))
  const loader = async () => `after ${(await both.reencrypt()).reencrypted}`
  await cluster.run(both.getOrSet('key', loader, { fresh: true }))
  await cluster.time.advance(100)
  expect(await cluster.run(fresh.get('key'))).toBe('after 1')
  expect((await cluster.run(watch[Symbol.asyncIterator]().next())).value).toMatchObject({ value: 'after 1' })
})

it('rate limits keep their counts after a re-encryption', async () => {
  const { both } = await start()
  const call = () => cluster.run(both.rateLimit('user', { limit: 5, window: '1h' }))
  await call()
  expect(await cluster.run(both.reencrypt({ encryptPlain: true }))).toMatchObject({
    reencrypted: 0,
    plain: 1,
  })
  expect((await call()).remaining).toBe(3)
})

it('reencrypt fails if a value was encrypted with a different key that has the same id', async () => {
  const { fresh } = await start()
  await cluster.run(fresh.set('key', 1))
  const other = await cluster.connect(
    { encryption: { keys: keysText('other').replace('other', 'new') } },
    'other',
  )
  await expect(cluster.run(other.reencrypt())).rejects.toThrow(
    '"key" is encrypted with another key of the id new',
  )
})

it('reencrypt encrypts plaintext values on request, except for counters', async () => {
  const { old, both, fresh } = await start()
  await cluster.run(old.set('plain', 'text', { encryption: false }))
  await cluster.run(old.increment('counter'))
  await cluster.run((await clientWith('lost')).set('foreign', 1))
  const failures = [{ key: 'foreign', error: { message: expect.stringContaining('key lost') } }]
  await expect(cluster.run(both.reencrypt())).rejects.toMatchObject({
    code: 'INCOMPLETE',
    key: 'foreign',
    report: { scanned: 3, reencrypted: 0, plain: 2, failed: 1, failures },
  })
  expect(await cluster.run(both.reencrypt({ encryptPlain: true, pattern: '[pc]*' }))).toMatchObject({
    reencrypted: 1,
    plain: 1,
    failed: 0,
  })
  expect(await cluster.run(fresh.get('plain'))).toBe('text')
  await expect(cluster.run(old.get('plain'))).rejects.toMatchObject({ code: 'SERIALIZATION' })
  expect(await cluster.run(fresh.increment('counter'))).toBe(2)
})

it('reencrypt keeps to its rate, reports the remaining time, and can resume from a cursor', async () => {
  const { old, both, fresh } = await start()
  const keys = keysOf(400)
  await cluster.run(old.mset(keys.map((key) => [key, key] as const)))
  const stop = new AbortController()
  const reports: ReencryptProgress[] = []
  cluster.clientHost('app').after(2000, () => stop.abort())
  const run = both.reencrypt({ rate: 100, signal: stop.signal, onProgress: (one) => reports.push(one) })
  await expect(cluster.run(run)).rejects.toMatchObject({ code: 'ABORTED' })
  const { cursor, reencrypted, remainingMs } = reports.at(-1) as ReencryptProgress
  expect(reports.length).toBeGreaterThan(1)
  expect(reencrypted).toBeLessThanOrEqual(210)
  expect(remainingMs).toSatisfy((ms: number) => ms > 1500 && ms < 4000)
  expect((await cluster.run(both.reencrypt({ cursor }))).scanned).toBeLessThan(300)
  expect(await cluster.run(fresh.mget(keys))).toEqual(keys)
})

it('reencrypt refuses to run if it cannot reload the encryption keys or if its options are invalid', async () => {
  const { both } = await start()
  let keys = keysText('old')
  const cache = await cluster.connect({ encryption: { keys: () => keys } })
  keys = 'new:mistyped'
  await expect(cluster.run(cache.reencrypt())).rejects.toMatchObject({ code: 'CONFIGURATION' })
  await expect(cluster.run((await cluster.connect()).reencrypt())).rejects.toThrow('option `encryption`')
  for (const options of [
    { rate: 0 },
    { cursor: 'x' },
    { pattern: '' },
    { encryptPlain: 'no' },
    { onProgress: 1 },
  ])
    await expect(cluster.run(both.reencrypt(options as never))).rejects.toMatchObject({
      code: 'INVALID_ARGUMENT',
    })
})

it('a client that was idle during a key rotation writes with the new key', async () => {
  const { fresh } = await start()
  let keys = keysText('old')
  const idle = await cluster.connect({ encryption: { keys: () => keys, refreshInterval: '1s' } })
  keys = keysText('new')
  await cluster.time.advance(1100)
  await cluster.run(idle.set('k', 1))
  expect(await cluster.run(fresh.get('k'))).toBe(1)
})

it.each(Array.from({ length: sized(1, 30) }, (_, i) => i + 1))(
  'reencrypt undoes no concurrent write or delete, even if a node dies (seed %i)',
  async (seed) => {
    const { old, both, fresh } = await start(seed)
    const keys = keysOf(200)
    await cluster.run(old.mset(keys.map((key) => [key, 'before'] as const)))
    const writer = await clientWith('new', 'old')
    const soon = () =>
      new Promise<void>((resolve) => cluster.clientHost('app').after(cluster.random.uint32() % 80, resolve))
    const expected = keys.map((_, i) => ['before', 'after', undefined][i % 3])
    const changes = keys.map(async (key, i) => {
      await soon()
      if (expected[i] === undefined) await writer.delete(key)
      else if (expected[i] === 'after') await writer.set(key, 'after')
      else await writer.expire(key, '1h')
    })
    void soon().then(() => cluster.killNode(cluster.nodes[seed % 3] as TestNode))
    const [result] = await cluster.run(Promise.all([both.reencrypt(), ...changes]))
    expect(result.failed).toBe(0)
    expect(await cluster.run(fresh.mget(keys))).toEqual(expected)
    const ttls = await cluster.run(
      Promise.all(keys.filter((_, i) => i % 3 === 0).map((key) => fresh.ttl(key))),
    )
    expect(ttls.every(Number.isFinite)).toBe(true)
  },
)
