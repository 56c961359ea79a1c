import { describe, expect, it } from 'vitest'
import { entriesOf, virtual } from './clusters.ts'

describe('invalidation', () => {
  it(
    'invalidating a tag removes the entries with that tag',
    virtual({}, async ({ cache, other }) => {
      await cache.set('a', 1, { tags: ['red', 'round'] })
      await cache.set('b', 2, { tags: ['blue'] })
      await cache.set('c', 3, { tags: ['green'] })
      await other.invalidateTags('round')
      expect(await cache.mget(['a', 'b', 'c'])).toEqual([undefined, 2, 3])
      await other.invalidate('tag', 'blue')
      expect(await cache.mget(['a', 'b', 'c'])).toEqual([undefined, undefined, 3])
    }),
  )

  it(
    'a cascading invalidation removes a key and the keys nested below it',
    virtual({}, async ({ cache }) => {
      await cache.mset(entriesOf(['team:1', 'team:1:members', 'team:1:members:ada', 'team:12']))
      await cache.invalidate('cascade', 'team:1')
      expect(await cache.keys()).toEqual(['team:12'])
    }),
  )

  it(
    'invalidating a pattern removes the matching keys',
    virtual({}, async ({ cache }) => {
      await cache.mset(entriesOf(['page:de:home', 'page:de:help', 'page:en:home']))
      await cache.invalidate('pattern', 'page:de:*')
      expect(await cache.keys()).toEqual(['page:en:home'])
    }),
  )

  it(
    'an application can register and use its own invalidation strategy',
    virtual({}, async ({ cache }) => {
      await cache.mset(entriesOf(['cart:7', 'wishes:7', 'cart:8']))
      cache.registerInvalidationStrategy('customer', (id: number) =>
        cache.mdelete([`cart:${id}`, `wishes:${id}`]),
      )
      await cache.invalidate('customer', 7)
      expect(await cache.keys()).toEqual(['cart:8'])
    }),
  )

  it(
    'deleting a specific version of an entry does not remove a newer version',
    virtual({}, async ({ cache, other }) => {
      const first = await cache.set('price', 10)
      const second = await other.set('price', 11)
      expect(await cache.delete('price', { when: { version: first } })).toBe(false)
      expect(await cache.get('price')).toBe(11)
      expect(await cache.delete('price', { when: { version: second } })).toBe(true)
      expect(await cache.has('price')).toBe(false)
    }),
  )
})

describe('notifications between processes', () => {
  it(
    'watch() streams the changes that another process makes',
    virtual({}, async ({ cache, other }) => {
      const changes = await other.watch({ pattern: 'price:*' })
      await cache.set('stock:lamp', 3)
      await cache.set('price:lamp', 10)
      await cache.delete('price:lamp')
      const seen: unknown[] = []
      for await (const change of changes) if (seen.push(change) === 2) break
      expect(seen).toMatchObject([
        { type: 'set', key: 'price:lamp', value: 10 },
        { type: 'delete', key: 'price:lamp' },
      ])
    }),
  )

  it(
    'a subscriber receives the messages that another process publishes',
    virtual({}, async ({ cache, other }) => {
      const messages = (await other.subscribe('outdated'))[Symbol.asyncIterator]()
      expect(await cache.publish('outdated', ['price:lamp'])).toBe(1)
      expect((await messages.next()).value).toEqual({ channel: 'outdated', message: ['price:lamp'] })
    }),
  )
})
