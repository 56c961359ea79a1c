import { describe, expect, it } from 'vitest'
import { CacheError } from '../../../src/kernel/errors.ts'
import { shareCluster } from '../../support/clients/client-on-cluster.ts'

const open = shareCluster()

describe('an atomic group', () => {
  it('applies all its writes when its checks hold', async () => {
    const { cache, run } = await open()
    await run(cache.set('{g}old', 1))
    const group = cache.atomic().check('{g}a', 'absent').set('{g}a', { n: 1 }).increment('{g}n', 2)
    const result = await run(group.delete('{g}old').delete('{g}none').execute())
    const version = (await run(cache.getEntry('{g}a')))?.version
    expect(result).toEqual({ ok: true, results: [version, 2, true, false] })
    expect(await run(cache.mget(['{g}a', '{g}n', '{g}old']))).toEqual([{ n: 1 }, 2, undefined])
  })

  it('applies no write when a check fails, and reports the index of that check', async () => {
    const { cache, run } = await open()
    await run(cache.set('{g}a', { n: 1 }))
    const group = cache
      .atomic()
      .check('{g}a', 'present')
      .check('{g}a', { value: { n: 2 } })
    expect(await run(group.set('{g}a', 0).increment('{g}n').execute())).toEqual({ ok: false, failedCheck: 1 })
    expect(await run(cache.mget(['{g}a', '{g}n']))).toEqual([{ n: 1 }, undefined])
  })

  it('can be made conditional on the version and the value of an entry', async () => {
    const { cache, run } = await open()
    const older = await run(cache.set('k', { n: 1 }))
    const newer = await run(cache.set('k', { n: 1 }))
    const group = (version: typeof older): Promise<unknown> =>
      cache
        .atomic()
        .check('k', { version })
        .check('k', { value: { n: 1 } })
        .delete('k')
        .execute()
    expect(await run(group(older))).toEqual({ ok: false, failedCheck: 0 })
    expect(await run(group(newer))).toEqual({ ok: true, results: [true] })
  })

  it('rejects set() with the "when" option, because the conditions of a group belong in check()', async () => {
    const { cache } = await open()
    const set = (): unknown => cache.atomic().set('a', 1, { when: 'absent' } as never)
    expect(set).toThrow(CacheError)
  })

  it('fails if its keys are in different partitions, and explains hash tags in the error', async () => {
    const { cache, failure } = await open()
    const error = (await failure(cache.atomic().set('a', 1).set('b', 1).set('c', 1).execute())) as CacheError
    expect(error.code).toBe('INVALID_ARGUMENT')
    expect(error.message).toContain('{group}')
  })

  it('succeeds if it is empty', async () => {
    const { cache, run } = await open()
    expect(await run(cache.atomic().execute())).toEqual({ ok: true, results: [] })
  })
})

describe('a batch', () => {
  it('gives every operation its own result', async () => {
    const { cache, run } = await open()
    await run(cache.set('a', 1))
    const results = await run(
      cache.batch().get('a').set('b', 2).increment('a').delete('a').has('a').get('').execute(),
    )
    expect(results).toMatchObject([
      { ok: true, value: 1 },
      { ok: true, value: { sequence: expect.any(Number) } },
      { ok: false, error: { code: 'WRONG_TYPE' } },
      { ok: true, value: true },
      { ok: true, value: false },
      { ok: false, error: { code: 'INVALID_ARGUMENT' } },
    ])
    expect(await run(cache.mget(['a', 'b']))).toEqual([undefined, 2])
  })
})
