import { type Cache, CacheError, connect } from 'ringcache'
import { afterAll, beforeAll, beforeEach, expect, test, vi } from 'vitest'

interface User {
  readonly name: string
  readonly since: Date
}

let cache: Cache<User>

beforeAll(async () => {
  cache = await connect<User>({ embedded: true, timeout: '30s' })
})
afterAll(() => cache.close())
beforeEach(() => cache.clear())

test('values come back as they were stored', async () => {
  await cache.set('user:1', { name: 'Ada', since: new Date(0) }, { ttl: '10m' })
  expect(await cache.get('user:1')).toEqual({ name: 'Ada', since: new Date(0) })
})

test('each test begins with an empty cache', async () => {
  expect(await cache.get('user:1')).toBeUndefined()
})

test('errors are CacheErrors', async () => {
  await expect(connect({})).rejects.toBeInstanceOf(CacheError)
})

test('the cache works while Vitest fakes the system date', async () => {
  vi.useFakeTimers({ now: new Date('2030-01-01'), toFake: ['Date'] })
  try {
    await cache.set('user:1', { name: 'Ada', since: new Date() })
    expect(await cache.get('user:1')).toEqual({ name: 'Ada', since: new Date('2030-01-01') })
  } finally {
    vi.useRealTimers()
  }
})
