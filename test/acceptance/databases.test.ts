/**
 * Tests regions that are backed by a data store which the application implements. The stores for PostgreSQL and
 * Cassandra are tested in test/services.
 */

import { type DataStore, StoreRefusal } from 'ringcache'
import { describe, expect, it } from 'vitest'
import { entriesOf, numbered, virtual } from './clusters.ts'

class Table implements DataStore<string> {
  readonly rows = new Map<string, string>()
  readonly loaded: string[] = []
  readonly batchSizes: number[] = []

  load: DataStore<string>['load'] = async (keys) => {
    this.loaded.push(...keys)
    return new Map([...this.rows].filter(([key]) => keys.includes(key)))
  }

  write: NonNullable<DataStore<string>['write']> = async (rows) => {
    if (rows.some(({ value }) => value === '')) throw new StoreRefusal('a title is required')
    this.batchSizes.push(rows.length)
    for (const { key, value } of rows) {
      if (value === undefined) this.rows.delete(key)
      else this.rows.set(key, value)
    }
  }
}

describe('read-through', () => {
  it(
    'loads a row from the database once, and then serves it to all processes from the cache',
    virtual({}, async ({ cache, other }) => {
      const store = new Table()
      store.rows.set('book:1', 'Emma')
      expect(await cache.region('default', { store }).get('book:1')).toBe('Emma')
      expect(await other.region('default', { store }).mget(['book:1', 'book:2'])).toEqual(['Emma', undefined])
      expect(store.loaded).toEqual(['book:1', 'book:2'])
    }),
  )
})

describe('write-through', () => {
  const regions = [{}, { name: 'books', write: 'through' as const }]

  it(
    'updates both the database and the cache before a call resolves',
    virtual({ regions }, async ({ cache, other }) => {
      const store = new Table()
      const [books, theirs] = [cache.region('books', { store }), other.region('books', { store })]
      await books.set('book:1', 'Emma', { durability: 'all' })
      expect(store.rows.get('book:1')).toBe('Emma')
      expect(await theirs.get('book:1', { read: 'linearizable' })).toBe('Emma')
      expect(store.loaded).toEqual([])
      await books.delete('book:1')
      expect(store.rows.size).toBe(0)
      expect(await theirs.get('book:1')).toBeUndefined()
    }),
  )

  it(
    'writes many rows in batches',
    virtual({ regions }, async ({ cache }) => {
      const store = new Table()
      await cache.region('books', { store, batchSize: 10 }).mset(entriesOf(numbered('book', 25)))
      expect(store.rows.size).toBe(25)
      expect(Math.max(...store.batchSizes)).toBeLessThanOrEqual(10)
      expect(store.batchSizes.length).toBeLessThan(25)
    }),
  )

  it(
    'does not cache a value that the database refuses',
    virtual({ regions }, async ({ cache }) => {
      const books = cache.region('books', { store: new Table() })
      await books.set('book:1', 'Emma')
      await expect(books.set('book:1', '')).rejects.toThrow('a title is required')
      expect(await books.get('book:1')).toBe('Emma')
    }),
  )
})

describe('write-behind', () => {
  const regions = [{}, { name: 'books', write: 'behind' as const }]

  it(
    "acknowledges writes at once, and later flushes each key's latest value to the database in batches",
    virtual({ regions }, async ({ cache, sleep }) => {
      const store = new Table()
      const books = cache.region('books', { store, flushInterval: '3s', batchSize: 10 })
      await books.mset(entriesOf(numbered('book', 25)))
      await books.set('book:0', 'Emma')
      expect(await books.get('book:0')).toBe('Emma')
      expect(store.rows.size).toBe(0)
      await sleep(7000)
      expect(store.rows.get('book:0')).toBe('Emma')
      expect(store.batchSizes.reduce((sum, size) => sum + size)).toBe(25)
      expect(Math.max(...store.batchSizes)).toBeLessThanOrEqual(10)
    }),
  )

  it(
    'loses no write when the writing process dies before the flush',
    virtual({ regions }, async ({ cluster, cache, other, disconnect }) => {
      const store = new Table()
      await cache.region('books', { store, flushInterval: '1m' }).set('book:1', 'Emma')
      disconnect()
      cluster.clientHost('app').crash()
      expect(store.rows.size).toBe(0)
      await other.region('books', { store }).flush()
      expect(store.rows.get('book:1')).toBe('Emma')
    }),
  )
})
