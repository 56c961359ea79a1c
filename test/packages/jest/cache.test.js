const { CacheError, connect } = require('ringcache')
const { createTestCluster, dataStoreContract, memoryStore } = require('ringcache/testing')

describe('in Jest with CommonJS', () => {
  let cache

  beforeAll(async () => {
    cache = await connect({ embedded: true, timeout: '30s' })
  })
  afterAll(() => cache.close())
  beforeEach(() => cache.clear())

  test('values come back as they were stored', async () => {
    const user = { name: 'Ada', since: new Date(0), roles: new Set(['admin']), photo: Buffer.from([1, 2]) }
    await cache.set('user:1', user, { ttl: '10m' })
    expect(await cache.get('user:1')).toEqual(user)
  })

  test('a value that is large enough to be compressed is returned unchanged', async () => {
    await cache.set('page', 'ring'.repeat(5000))
    expect(await cache.get('page')).toBe('ring'.repeat(5000))
  })

  test('each test begins with an empty cache', async () => {
    expect(await cache.get('user:1')).toBeUndefined()
  })

  test('errors are CacheErrors', async () => {
    await expect(connect({})).rejects.toBeInstanceOf(CacheError)
  })

  test('the cache works while Jest fakes the system date', async () => {
    jest.useFakeTimers({
      now: new Date('2030-01-01'),
      doNotFake: ['setTimeout', 'clearTimeout', 'setImmediate', 'nextTick', 'queueMicrotask', 'performance'],
    })
    try {
      await cache.set('user:1', new Date())
      expect(await cache.get('user:1')).toEqual(new Date('2030-01-01'))
    } finally {
      jest.useRealTimers()
    }
  })

  test('a simulated cluster from createTestCluster stores and returns a value', async () => {
    const cluster = await createTestCluster({ nodes: 3, seed: 1 })
    const client = await cluster.connect()
    await cluster.run(client.set('user:1', 'Ada'))
    expect(await cluster.run(client.get('user:1'))).toBe('Ada')
    cluster.close()
  })
})

describe('the data store contract tests, run against memoryStore', () => {
  const options = { store: memoryStore(), value: (n) => ({ n, at: new Date(n) }), refused: () => {} }
  for (const { name, run } of dataStoreContract(options)) test(name, run)
})
