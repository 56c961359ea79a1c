import { avro } from 'ringcache/avro'
import { describe, expect, it } from 'vitest'
import { virtual } from './clusters.ts'

describe('value encoding', () => {
  it(
    'a client compresses only values that reach the size threshold, and other clients can read them',
    virtual(
      {
        client: { compression: { algorithm: 'lz4', threshold: '8kb' } },
        otherClient: { compression: false },
      },
      async ({ cache, other }) => {
        await cache.set('text', 'a'.repeat(6000))
        expect((await cache.stats()).bytes).toBeGreaterThan(6000)
        await cache.set('text', 'a'.repeat(60_000))
        expect((await cache.stats()).bytes).toBeLessThan(1000)
        expect(await other.get('text')).toBe('a'.repeat(60_000))
      },
    ),
  )

  it.for([
    [true, true],
    [{ enabled: true, threshold: 1024 }, true],
    [{ enabled: true, algorithm: 'lz4' }, true],
    [{ threshold: '8kb' }, false],
    [{ algorithm: 'lz4', enabled: false }, false],
    [{ enabled: false, threshold: 1024 }, false],
  ] as const)(
    'the compression option decides whether a 6 kB value is compressed (option: %j, compressed: %s)',
    ([compression, isCompressed]) =>
      virtual({ nodes: 1, client: { compression } }, async ({ cache }) => {
        await cache.set('text', 'a'.repeat(6000))
        expect((await cache.stats()).bytes < 6000).toBe(isCompressed)
      })(),
  )

  it(
    'the MessagePack serializer preserves a Date, whereas JSON turns it into a string',
    virtual(
      { client: { serializer: 'msgpack' }, otherClient: { serializer: 'json' } },
      async ({ cache, other }) => {
        const value = { at: new Date(0) }
        await cache.set('packed', value)
        await other.set('json', value)
        expect(await cache.mget(['packed', 'json'])).toEqual([value, { at: '1970-01-01T00:00:00.000Z' }])
      },
    ),
  )

  it(
    'a client validates values against an Avro schema, and can read them with a newer schema',
    virtual({ nodes: 1 }, async ({ cache, other }) => {
      const first = { type: 'record', name: 'Book', fields: [{ name: 'title', type: 'string' }] }
      const second = { ...first, fields: [...first.fields, { name: 'pages', type: 'int', default: 0 }] }
      const writer = cache.region('default', { serializer: avro(first) })
      const reader = other.region('default', { serializer: avro(second, { alsoReads: [first] }) })
      await writer.set('book:1', { title: 'Emma' })
      expect(await reader.get('book:1')).toEqual({ title: 'Emma', pages: 0 })
      await expect(writer.set('book:2', { title: 2 })).rejects.toMatchObject({ code: 'SERIALIZATION' })
    }),
  )
})

describe('versions of the value format', () => {
  it(
    'entries of an old version count as misses, and removeOldVersions deletes them',
    virtual({ nodes: 1 }, async ({ cache }) => {
      await cache.region('default', { version: 'v1' }).set('author:1', 'Jane Austen')
      const authors = cache.region('default', { version: 'v2' })
      await authors.set('author:2', ['Mary', 'Shelley'])
      expect(await authors.get('author:1')).toBeUndefined()
      expect(await authors.removeOldVersions()).toEqual({ migrated: 0, deleted: 1 })
      expect(await cache.keys()).toEqual(['author:2'])
    }),
  )

  it(
    'a configured migration converts entries of an old version',
    virtual({ nodes: 1 }, async ({ cache }) => {
      await cache.region('default', { version: 'v1' }).set('author:1', 'Jane Austen')
      const authors = cache.region('default', {
        version: 'v2',
        migrate: { v1: (name: string) => name.split(' ') },
      })
      expect(await authors.get('author:1')).toEqual(['Jane', 'Austen'])
      expect(await authors.removeOldVersions()).toEqual({ migrated: 1, deleted: 0 })
      expect(await cache.region('default', { version: 'v2' }).get('author:1')).toEqual(['Jane', 'Austen'])
    }),
  )
})
