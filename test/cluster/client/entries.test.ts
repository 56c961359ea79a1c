import { describe, expect, it } from 'vitest'
import { shareCluster } from '../../support/clients/client-on-cluster.ts'

const open = shareCluster({ regions: [{}, { name: 'brief', ttlMs: 300 }] })

describe('an entry', () => {
  it('is unchanged when one client writes it and another client reads it', async () => {
    const { cache, run, connect } = await open()
    const other = await connect()
    expect(await run(other.get('k'))).toBeUndefined()
    await run(cache.set('k', { n: 1 }))
    expect(await run(other.get('k'))).toEqual({ n: 1 })
  })

  it('is returned by getEntry with its version, timestamps and tags', async () => {
    const { cache, run, time } = await open()
    const createdAt = time.wallMs()
    const version = await run(cache.set('k', 'v', { ttl: '1m', tags: ['a', 'b', 'a'] }))
    await time.advance(100)
    expect(await run(cache.getEntry('k'))).toEqual({
      value: 'v',
      version,
      valueVersion: version,
      createdAt,
      expiresAt: createdAt + 60_000,
      ttlRemaining: 59_900,
      tags: ['a', 'b'],
      stale: false,
    })
    expect(await run(cache.getEntry('other'))).toBeUndefined()
  })

  it('may hold undefined or null', async () => {
    const { cache, run } = await open()
    await run(cache.mset({ u: undefined, n: null }))
    expect(await run(cache.has('u'))).toBe(true)
    expect(await run(cache.mget(['u', 'n']))).toEqual([undefined, null])
  })

  it('is removed by delete, which returns whether the entry existed', async () => {
    const { cache, run } = await open()
    await run(cache.set('k', 1))
    expect(await run(cache.delete('k'))).toBe(true)
    expect(await run(cache.has('k'))).toBe(false)
    expect(await run(cache.delete('k'))).toBe(false)
  })
})

describe('the time to live', () => {
  it('counts down, and the entry expires when it reaches zero', async () => {
    const { cache, run, time } = await open()
    await run(cache.set('k', 1, { ttl: 100 }))
    await time.advance(99)
    expect(await run(cache.ttl('k'))).toBe(1)
    expect(await run(cache.get('k'))).toBe(1)
    await time.advance(1)
    expect(await run(cache.ttl('k'))).toBeUndefined()
    expect(await run(cache.get('k'))).toBeUndefined()
    expect(await run(cache.has('k'))).toBe(false)
  })

  it('is infinite by default', async () => {
    const { cache, run } = await open()
    await run(cache.set('k', 1))
    expect(await run(cache.ttl('k'))).toBe(Number.POSITIVE_INFINITY)
  })

  it('defaults to the ttl of the region if the write sets no ttl', async () => {
    const { cache, run } = await open({ region: 'brief' })
    await run(cache.set('default', 1))
    await run(cache.set('own', 1, { ttl: '1s' }))
    expect(await run(Promise.all([cache.ttl('default'), cache.ttl('own')]))).toEqual([300, 1000])
  })

  it('defaults to the ttl passed to connect for every write that sets no ttl', async () => {
    const { cache, run } = await open({ ttl: '1m' })
    const brief = cache.region('brief')
    await run(cache.set('set', 1))
    await run(cache.increment('increment'))
    await run(cache.mset({ mset: 1 }))
    await run(brief.set('set', 1))
    await run(cache.set('own', 1, { ttl: 'never' }))
    const left = [cache.ttl('set'), cache.ttl('increment'), cache.ttl('mset'), brief.ttl('set')]
    expect(await run(Promise.all(left))).toEqual([60_000, 60_000, 60_000, 60_000])
    expect(await run(cache.ttl('own'))).toBe(Number.POSITIVE_INFINITY)
  })

  it('is replaced by expire(), and the new time counts from that call', async () => {
    const { cache, run, time } = await open()
    await run(cache.set('k', 1, { ttl: '1m' }))
    await time.advance(50)
    expect(await run(cache.expire('k', 100))).toBe(true)
    expect(await run(cache.ttl('k'))).toBe(100)
    await time.advance(100)
    expect(await run(cache.has('k'))).toBe(false)
  })

  it("is removed by expire(key, 'never')", async () => {
    const { cache, run, time } = await open()
    await run(cache.set('k', 1, { ttl: 100 }))
    expect(await run(cache.expire('k', 'never'))).toBe(true)
    await time.advance(200)
    expect(await run(cache.ttl('k'))).toBe(Number.POSITIVE_INFINITY)
  })

  it('is restarted by touch', async () => {
    const { cache, run, time } = await open()
    await run(cache.set('k', 1, { ttl: 100 }))
    await time.advance(60)
    expect(await run(cache.touch('k'))).toBe(true)
    await time.advance(99)
    expect(await run(cache.get('k'))).toBe(1)
    await time.advance(1)
    expect(await run(cache.has('k'))).toBe(false)
  })

  it('is reset by touch to the ttl of the region only if the entry has none', async () => {
    const { cache, run } = await open({ region: 'brief' })
    await run(cache.set('k', 1, { ttl: '1m' }))
    await run(cache.touch('k'))
    expect(await run(cache.ttl('k'))).toBe(60_000)
    await run(cache.set('k', 1, { ttl: 'never' }))
    await run(cache.touch('k'))
    expect(await run(cache.ttl('k'))).toBe(300)
  })

  it('cannot be extended by touch() or expire() once the entry has expired', async () => {
    const { cache, run, time } = await open()
    await run(cache.set('k', 1, { ttl: 100 }))
    await time.advance(100)
    expect(await run(cache.touch('k'))).toBe(false)
    expect(await run(cache.expire('k', '1m'))).toBe(false)
    expect(await run(cache.has('k'))).toBe(false)
  })
})

describe('a counter', () => {
  it('counts up and down from 0', async () => {
    const { cache, run } = await open()
    expect(await run(cache.increment('n'))).toBe(1)
    expect(await run(cache.increment('n', 4.5))).toBe(5.5)
    expect(await run(cache.decrement('n', 2))).toBe(3.5)
    expect(await run(cache.get('n'))).toBe(3.5)
  })

  it('takes its initial value and time to live only when it is created', async () => {
    const { cache, run, time } = await open()
    const options = { initial: 100, ttl: '1s' }
    expect(await run(cache.increment('n', 1, options))).toBe(101)
    await time.advance(100)
    expect(await run(cache.increment('n', 1, options))).toBe(102)
    expect(await run(cache.ttl('n'))).toBe(900)
  })

  it('cannot be incremented on a key whose value was written by set', async () => {
    const { cache, run, failure } = await open()
    await run(cache.set('k', 5))
    expect(await failure(cache.increment('k'))).toMatchObject({ code: 'WRONG_TYPE' })
    expect(await run(cache.get('k'))).toBe(5)
  })

  it('rejects increments and initial values that are not numbers within the safe integer range', async () => {
    const { cache, run, failure, requests } = await open()
    const beyond = Number.MAX_SAFE_INTEGER + 1
    for (const call of [
      () => cache.increment('n', beyond),
      () => cache.decrement('n', beyond),
      () => cache.increment('n', 1, { initial: -beyond }),
      () => cache.increment('n', Number.POSITIVE_INFINITY),
      () => cache.increment('n', Number.NaN),
      () => cache.increment('n', 5n as never),
      () => cache.increment('n', { initial: 1 } as never),
    ])
      expect(await failure(call())).toMatchObject({ code: 'INVALID_ARGUMENT', key: 'n' })
    expect(requests).toEqual([])
    expect(await run(cache.increment('n', Number.MAX_SAFE_INTEGER))).toBe(Number.MAX_SAFE_INTEGER)
    expect(await run(cache.increment('half', 0.5))).toBe(0.5)
  })
})
