/**
 * Tests the client's guarantees for watches, on virtual time. Node failures are tested in
 * test/simulation/watches/watch.test.ts.
 */

import { afterEach, beforeEach, expect, it } from 'vitest'
import type { Cache } from '../../../../src/client/cache.ts'
import type { Change } from '../../../../src/client/watches/watch.ts'
import { SeededRandom } from '../../../../src/kernel/random.ts'
import { createTestCluster, type TestCluster } from '../../../../src/testing/test-cluster.ts'

let cluster: TestCluster
let cache: Cache
beforeEach(async () => {
  cluster = await createTestCluster({ nodes: 1, regions: [{}, { name: 'other' }] })
  cache = await cluster.connect()
})
afterEach(() => cluster.close())

/** Returns random bytes, which cannot be compressed. */
function noise(bytes: number): Buffer {
  const random = new SeededRandom(1)
  return Buffer.from(Array.from({ length: bytes }, () => random.uint32()))
}

/** Reads and returns the next `count` changes. */
async function read(changes: AsyncIterable<Change>, count: number): Promise<Change[]> {
  const iterator = changes[Symbol.asyncIterator]()
  const found: Change[] = []
  while (found.length < count) found.push((await cluster.run(iterator.next())).value as Change)
  return found
}

const withoutCursors = (changes: Change[]): object[] => changes.map(({ cursor: _, ...rest }) => rest)

it('a watch on a key reports the changes of that key in order, and ignores other keys and regions', async () => {
  await cluster.run(cache.set('a', 'before'))
  const watch = await cluster.run(cache.watch('a'))
  await cluster.run(cache.set('b', 1))
  await cluster.run(cache.region('other').set('a', 1))
  await cluster.run(cache.set('a', { n: 1 }, { ttl: 50 }))
  expect(withoutCursors(await read(watch, 1))).toEqual([{ type: 'set', key: 'a', value: { n: 1 } }])
  await cluster.time.advance(2000)
  await cluster.run(cache.increment('a', 5))
  await cluster.run(cache.delete('a'))
  await cluster.run(cache.set('a', noise(100_000)))
  await cluster.run(cache.clear())
  expect(withoutCursors(await read(watch, 5))).toEqual([
    { type: 'expire', key: 'a' },
    { type: 'set', key: 'a', value: 5 },
    { type: 'delete', key: 'a' },
    { type: 'set', key: 'a', value: undefined },
    { type: 'delete', key: 'a' },
  ])
})

it('a watch on a pattern reports changes to all matching keys, and strips the keyPrefix from the keys', async () => {
  const own = await cluster.connect({ keyPrefix: 'app:' })
  const watch = await cluster.run(own.watch({ pattern: 'user:*' }))
  await cluster.run(cache.set('user:0', 'of others'))
  await cluster.run(own.set('user:1', 'x'))
  await cluster.run(own.set('order:1', 'x'))
  await cluster.run(own.delete('user:1'))
  expect(withoutCursors(await read(watch, 2))).toEqual([
    { type: 'set', key: 'user:1', value: 'x' },
    { type: 'delete', key: 'user:1' },
  ])
  await cluster.run(own.clear())
  expect(withoutCursors(await read(watch, 1))).toEqual([{ type: 'missed' }])
})

it('a watch resumes from the cursor of a change or of an earlier watch', async () => {
  const first = await cluster.run(cache.watch({ pattern: '*' }))
  const { cursor: start } = first
  for (let n = 0; n < 50; n++) await cluster.run(cache.set(`key-${n % 7}`, n))
  const all = await read(first, 50)
  expect(all.map((change) => (change as { value: number }).value).sort((a, b) => a - b)).toEqual(
    Array.from({ length: 50 }, (_, n) => n),
  )
  await cluster.run(first.close())
  await cluster.run(cache.set('key-0', 'later'))
  // Let the change reach the closed watch, which must not consume the change or advance its cursor.
  await cluster.time.advance(2000)
  const values = async (from: string, count: number): Promise<unknown[]> => {
    const again = await cluster.run(cache.watch({ pattern: '*' }, { from }))
    const changes = await read(again, count)
    await cluster.run(again.close())
    return changes.map((change) => (change as { value: unknown }).value)
  }
  expect(await values(first.cursor, 1)).toEqual(['later'])
  expect(new Set(await values((all[29] as Change).cursor, 21))).toEqual(
    new Set([...all.slice(30).map((change) => (change as { value: unknown }).value), 'later']),
  )
  expect(await values(start, 51)).toHaveLength(51)
})

it('a watch rejects a malformed cursor, and emits a "missed" event if it cannot resume from a valid cursor', async () => {
  const code = (promise: Promise<unknown>): Promise<string> =>
    cluster.run(
      promise.then(
        () => 'none',
        (error) => error.code,
      ),
    )
  expect(await code(cache.watch('a', { from: 'x' }))).toBe('INVALID_ARGUMENT')
  expect(await code(cache.watch(''))).toBe('INVALID_ARGUMENT')
  const other = await cluster.run(cache.region('other').watch('a'))
  const watch = await cluster.run(cache.watch('a', { from: other.cursor }))
  expect(withoutCursors(await read(watch, 1))).toEqual([{ type: 'missed' }])
  await cluster.run(cache.set('a', 1))
  expect(withoutCursors(await read(watch, 1))).toEqual([{ type: 'set', key: 'a', value: 1 }])
})

it('a watch ends when its for await loop exits, its signal is aborted, or its client closes', async () => {
  const controller = new AbortController()
  const [one, two, three] = await cluster.run(
    Promise.all([cache.watch('a'), cache.watch('a', { signal: controller.signal }), cache.watch('a')]),
  )
  await cluster.run(cache.set('a', 1))
  await cluster.run(
    (async () => {
      for await (const change of one as AsyncIterable<Change>) if (change.type === 'set') break
    })(),
  )
  controller.abort()
  expect([one, two, three].map((watch) => watch?.closed)).toEqual([true, true, false])
  const changes = three?.[Symbol.asyncIterator]() as AsyncIterator<Change>
  expect((await cluster.run(changes.next())).done).toBe(false)
  const last = changes.next()
  await cluster.run(cache.close())
  expect([three?.closed, (await cluster.run(last)).done]).toEqual([true, true])
})

it('a watch that is given a cursor from another region emits a "missed" event, and then reports new changes', async () => {
  const other = cache.region('other')
  const watch = await cluster.run(other.watch({ pattern: '*' }))
  await cluster.run(other.set('a', 1))
  expect(withoutCursors(await read(watch, 1))).toEqual([{ type: 'set', key: 'a', value: 1 }])
  const { cursor } = watch
  const again = await cluster.run(cache.watch({ pattern: '*' }, { from: cursor }))
  expect(withoutCursors(await read(again, 1))).toEqual([{ type: 'missed' }])
  await cluster.run(cache.set('b', 2))
  // Skip further `missed` events, because each node sends a separate event.
  for (;;) {
    const [change] = withoutCursors(await read(again, 1))
    if ((change as Change).type === 'missed') continue
    expect(change).toEqual({ type: 'set', key: 'b', value: 2 })
    break
  }
})

it.each<[string, () => Promise<unknown>]>([
  ['set', () => cache.set('a', 2)],
  ['increment', () => cache.increment('a')],
  ['delete', () => cache.delete('a')],
  ['update', () => cache.update('a', () => 2)],
  ['an atomic group', () => cache.atomic().set('a', 2).execute()],
])('a watch reports an expiry that %s follows at once', async (_, write) => {
  const watch = await cluster.run(cache.watch('a'))
  for (let round = 0; round < 5; round++) {
    await cluster.run(cache.set('a', 1, { ttl: 1000 + 7 * round }))
    await cluster.time.advance(1001 + 7 * round)
    await cluster.run(write())
  }
  await cluster.run(cache.set('a', 'end'))
  let expiries = 0
  for (let last: Change | undefined; last?.type !== 'set' || last.value !== 'end';) {
    last = (await read(watch, 1))[0]
    if (last?.type === 'expire') expiries++
  }
  expect(expiries).toBe(5)
})
