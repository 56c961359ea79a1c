import { once } from 'node:events'
import { type AddressInfo, createServer } from 'node:net'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import { connect } from '../../../src/client/connect.ts'
import { type CacheOrOptions, CacheSource } from '../../../src/integrations/cache-source.ts'
import { PATIENT } from '../../support/runner/patience.ts'

const EMBEDDED = { ...PATIENT, embedded: { memory: '16mb' } }

describe('CacheSource', () => {
  it('does not close a cache that the application has passed in', async () => {
    const cache = await connect(EMBEDDED)
    const source = new CacheSource(cache, 'test')
    expect(await source.cache()).toBe(cache)
    await source.close()
    await cache.set('k', 1)
    expect(await cache.get('k')).toBe(1)
    await cache.close()
  })

  it('opens one cache for all calls, and closes it', async () => {
    const opened: Cache[] = []
    const source = new CacheSource(EMBEDDED, 'test', (cache) => void opened.push(cache))
    expect(opened).toEqual([])
    const [a, b] = await Promise.all([source.cache(), source.cache()])
    expect(a).toBe(b)
    expect(opened).toEqual([a])
    await source.close()
    await expect(a.get('k')).rejects.toMatchObject({ code: 'CLOSED' })
    await expect(source.cache()).rejects.toMatchObject({ code: 'CLOSED' })
  })

  it('connects again on the next call after a failed connect', async () => {
    const options = { embedded: { memory: '16mb' }, region: 'none' }
    const source = new CacheSource(options, 'test')
    await expect(source.cache()).rejects.toMatchObject({ code: 'UNKNOWN_REGION' })
    options.region = 'default'
    await expect(source.cache()).resolves.toBeDefined()
    await source.close()
  })

  it.each([{ url: 'redis://cache' }, { nodes: [undefined] }])(
    'warns once of the wrong options %j',
    async (options) => {
      const warn = vi.spyOn(process, 'emitWarning').mockImplementation(() => {})
      onTestFinished(() => warn.mockRestore())
      const source = new CacheSource(options as never, `the store with ${Object.keys(options)}`)
      for (let i = 0; i < 3; i++) await expect(source.cache()).rejects.toThrow()
      expect(warn.mock.calls.filter(([text]) => String(text).includes('nothing is cached'))).toHaveLength(1)
    },
  )

  it('returns a cache even while no node answers', async () => {
    const silent = createServer((socket) => void socket.destroy()).listen(0, '127.0.0.1')
    await once(silent, 'listening')
    const { port } = silent.address() as AddressInfo
    const source = new CacheSource({ nodes: [`127.0.0.1:${port}`], timeout: 100 }, 'test')
    const cache = await source.cache()
    await expect(cache.get('k')).rejects.toMatchObject({ code: 'UNAVAILABLE' })
    expect(await source.cache()).toBe(cache)
    await source.close()
    silent.close()
  })

  it('rejects anything but a cache or connect options, and points out a missing await', () => {
    for (const wrong of [undefined, null, '127.0.0.1:7401'])
      expect(() => new CacheSource(wrong as unknown as CacheOrOptions, 'KeyvRingcache')).toThrow(
        /KeyvRingcache needs a cache, or the options of connect/,
      )
    const promise = Promise.resolve() as unknown as CacheOrOptions
    expect(() => new CacheSource(promise, 'test')).toThrow(/write await connect/)
  })
})
