import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { backgroundScheduler } from '../../../src/adapters/system/scheduler.ts'
import { CacheSource } from '../../../src/integrations/cache-source.ts'
import defaultExport, { unstorageDriver } from '../../../src/integrations/unstorage.ts'
import { shareCluster } from '../../support/clients/client-on-cluster.ts'
import { PATIENT } from '../../support/runner/patience.ts'

const open = shareCluster()

describe('the unstorage driver', () => {
  it('is the default export, which Nitro imports', () => {
    expect(defaultExport).toBe(unstorageDriver)
  })

  it('stores text and bytes under its key prefix, and returns null for a miss', async () => {
    const { cache, run } = await open()
    const { setItem, setItemRaw, getItem, getItemRaw, hasItem, removeItem } = unstorageDriver({ cache })
    const bytes = Buffer.from([0, 255, 128])
    await run(
      Promise.all([setItem('empty', ''), setItemRaw('bytes', bytes), setItemRaw('word', Buffer.from('é'))]),
    )
    expect(await run(cache.get('unstorage:empty'))).toBe('')
    expect(await run(getItemRaw('bytes'))).toEqual(bytes)
    expect(await run(Promise.all(['empty', 'word', 'none'].map(getItem)))).toEqual(['', 'é', null])
    await run(removeItem('bytes'))
    expect(await run(Promise.all(['empty', 'bytes'].map(hasItem)))).toEqual([true, false])
    expect(await run(getItemRaw('bytes'))).toBeNull()
  })

  it.each([
    [{}, {}, { ttl: 86_400 }],
    [{ ttl: 90 }, {}, { ttl: 90 }],
    [{ ttl: '90' }, {}, { ttl: 90 }],
    [{ ttl: '2m' }, {}, { ttl: 120 }],
    [{ ttl: 'never' }, {}, {}],
    [{ ttl: 'never' }, { ttl: 5 }, { ttl: 5 }],
    [{}, { ttl: 0 }, {}],
    [{}, { ttl: -1 }, null],
  ])(
    'combines the driver options %j and the write options %j into the item metadata %j',
    async (options, own, meta) => {
      const { cache, run } = await open({ ttl: '7s' })
      const driver = unstorageDriver({ cache, ...options })
      await run(driver.setItem('key', 'old'))
      await run(driver.setItem('key', 'new', own))
      expect(await run(driver.getMeta('key'))).toEqual(meta)
    },
  )

  it("lists and clears only the keys that match both the driver's prefix and the prefix passed to the call", async () => {
    const { cache, run } = await open()
    const driver = unstorageDriver({ cache, base: 'shop*' })
    await run(cache.mset({ 'shop*:a:1': '', 'shop*:ab:1': '', 'shops:a:1': '', other: '' }))
    expect((await run(driver.getKeys())).sort()).toEqual(['a:1', 'ab:1'])
    expect(await run(driver.getKeys('a:'))).toEqual(['a:1'])
    await run(driver.clear('a'))
    expect(await run(driver.getKeys())).toEqual(['ab:1'])
    await run(driver.clear())
    await driver.dispose()
    expect((await run(cache.keys())).sort()).toEqual(['other', 'shops:a:1'])
  })

  it('keeps very long keys distinct, and lists them in a form that getItem accepts', async () => {
    const driver = unstorageDriver({ cache: { ...PATIENT, embedded: true } })
    onTestFinished(driver.dispose)
    const long = 'é'.repeat(3000)
    for (const end of ['a', 'b']) await driver.setItem(long + end, end)
    expect(await driver.getItem(`${long}a`)).toBe('a')
    expect((await Promise.all((await driver.getKeys()).map(driver.getItem))).sort()).toEqual(['a', 'b'])
  })

  it('closes its own client only when idle, and opens a new client for the next call', async () => {
    const { cache, run, time } = await open()
    onTestFinished(() => void vi.restoreAllMocks())
    vi.spyOn(backgroundScheduler, 'after').mockImplementation((ms, task) => time.after(ms, task))
    let opening = Promise.resolve(cache)
    const opened = vi.spyOn(CacheSource.prototype, 'cache').mockImplementation(() => opening)
    const closed = vi.spyOn(CacheSource.prototype, 'close')
    const driver = unstorageDriver({ cache: { nodes: ['node1:7401'] } })
    expect(opened).not.toHaveBeenCalled()
    await run(driver.setItem('key', 'value'))
    opening = new Promise((resolve) => time.after(8000, () => resolve(cache)))
    const slow = driver.getItem('key')
    opening = Promise.resolve(cache)
    await run(Promise.all([slow, driver.getItem('key')]))
    await time.advance(4900)
    expect(closed).not.toHaveBeenCalled()
    await time.advance(200)
    expect(closed.mock.contexts).toHaveLength(1)
    expect(await run(driver.getItem('key'))).toBe('value')
    expect(opened.mock.contexts.at(-1)).not.toBe(closed.mock.contexts[0])
    await driver.dispose()
  })

  it('rejects missing or invalid options with errors that explain the problem', () => {
    const cache = { embedded: true }
    const create = (options: object) => () => unstorageDriver(options as never)
    expect(create({ nodes: [] })).toThrow('needs the option cache')
    expect(create({ cache, prefix: 'a' })).toThrow('has no option "prefix"')
    expect(create({ cache, base: 1 })).toThrow('base must be a string')
    for (const ttl of [-1, 'soon', Number.NaN, null, {}])
      expect(create({ cache, ttl })).toThrow('give seconds')
  })
})
