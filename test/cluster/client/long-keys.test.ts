/** Tests keys of more than 1,024 bytes. */

import { afterEach, describe, expect, it } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import type { ConnectOptions } from '../../../src/client/options/client-options.ts'
import { createTestCluster, type TestCluster } from '../../../src/testing/test-cluster.ts'

let cluster: TestCluster
afterEach(() => cluster.close())

const run = <T>(promise: Promise<T>): Promise<T> => cluster.run(promise)

async function open(options: ConnectOptions): Promise<Cache> {
  cluster = await createTestCluster({ nodes: 1 })
  return cluster.connect(options)
}

const LONG = `url:${'x'.repeat(2000)}`

describe("with longKeys: 'hash'", () => {
  it('long keys are stored in a shortened form, and stay distinct', async () => {
    const cache = await open({ longKeys: 'hash', keyPrefix: 'app:', nearCache: true })
    const keys = [LONG, `${LONG}y`, `${LONG}z`, '漢字'.repeat(400), `${'é'.repeat(99)}x${'é'.repeat(900)}`]
    await run(cache.mset(keys.map((key, i) => [key, i] as const)))
    expect(await run(cache.mget(keys))).toEqual([0, 1, 2, 3, 4])
    expect(await run(cache.get(LONG))).toBe(0)
    expect(await run(cache.getAndDelete(LONG))).toBe(0)
    expect(await run(cache.has(LONG))).toBe(false)
    const stored = await run(cache.keys('url:*'))
    expect(stored.map((key) => key.length)).toEqual([244, 244])
    // The shortened keys that a scan returns can be used as keys too.
    expect((await run(cache.mget(stored))).toSorted()).toEqual([1, 2])
    expect(await run(cache.mdelete(cache.scan('url:*')))).toBe(2)
    for (const key of await run(cache.keys())) expect(Buffer.byteLength(key)).toBeLessThanOrEqual(244)
  })

  it('long keys keep a leading hash tag, and also work through a region handle', async () => {
    const cache = await open({ longKeys: 'hash' })
    const [a, b] = [`{group}${LONG}a`, `{group}${LONG}b`]
    expect(await run(cache.atomic().set(a, 1).set(b, 2).execute())).toMatchObject({ ok: true })
    expect(await run(cache.region('default').mget([a, b]))).toEqual([1, 2])
  })

  it('long keys are rejected if they are not valid Unicode, or if the keyPrefix leaves no room', async () => {
    const cache = await open({ longKeys: 'hash', keyPrefix: 'p'.repeat(800) })
    await expect(run(cache.get(`${LONG}\ud800`))).rejects.toMatchObject({ code: 'KEY_TOO_LARGE' })
    const other = await cluster.connect({ longKeys: 'hash' }, 'other')
    await expect(run(other.get(`${LONG}\ud800`))).rejects.toMatchObject({ code: 'INVALID_ARGUMENT' })
    expect(() => cluster.connect({ longKeys: 'cut' as never })).toThrow(/'refuse' or 'hash'/)
  })
})

it('long keys are rejected by default, with an error that suggests hashing them', async () => {
  const cache = await open({})
  await expect(run(cache.get(LONG))).rejects.toThrow(/longKeys: 'hash'/)
})
