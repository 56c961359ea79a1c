import { setImmediate } from 'node:timers/promises'
import { BentoCache, bentostore } from 'bentocache'
import { memoryDriver } from 'bentocache/drivers/memory'
import { afterAll, beforeAll, describe, expect, it, vi } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import { connect } from '../../../src/client/connect.ts'
import {
  type RingcacheBus,
  type RingcacheBusOptions,
  type RingcacheDriver,
  type RingcacheDriverOptions,
  ringcacheBus,
  ringcacheDriver,
} from '../../../src/integrations/bentocache.ts'
import { secondLayers } from '../../../src/integrations/bentocache-bus.ts'
import { PATIENT } from '../../support/runner/patience.ts'

let cache: Cache
let driver: RingcacheDriver

beforeAll(async () => {
  cache = await connect({
    ...PATIENT,
    embedded: { memory: '64mb', regions: [{ name: 'default', ttl: '1m' }] },
  })
  driver = ringcacheDriver({ cache }).factory({ cache, prefix: 'p' })
})
afterAll(() => cache.close())

describe('ringcacheDriver', () => {
  it('throws an explanatory error if the "cache" option is missing', () => {
    for (const wrong of [undefined, cache, { nodes: ['127.0.0.1:7401'] }])
      expect(() => ringcacheDriver(wrong as unknown as RingcacheDriverOptions)).toThrow(
        /needs the option cache/,
      )
  })

  it('returns a value to only one of several concurrent pull() calls', async () => {
    await driver.set('k', 'value')
    const pulled = await Promise.all(Array.from({ length: 20 }, () => driver.pull('k')))
    expect(pulled.filter((value) => value !== undefined)).toEqual(['value'])
  })

  it('reads and deletes atomically in pull(), so a concurrently written value is never lost', async () => {
    for (let round = 0; round < 20; round++) {
      await driver.set('k', 'old')
      const [pulled] = await Promise.all([driver.pull('k'), driver.set('k', 'new')])
      const left = await driver.get('k')
      expect([pulled, left]).toEqual(pulled === 'new' ? ['new', undefined] : ['old', 'new'])
      await driver.delete('k')
    }
  })

  it('never expires an entry that was set without a ttl, even if the region has a default ttl', async () => {
    await driver.set('for-ever', 'value')
    expect((await cache.getEntry('p:for-ever'))?.expiresAt).toBeUndefined()
    await driver.set('brief', 'value', 5000)
    expect((await cache.getEntry('p:brief'))?.expiresAt).toBeDefined()
  })

  it('works with the prefix of BentoCache, its tags and its grace periods', async () => {
    const shared = ringcacheDriver({ cache })
    const bento = new BentoCache({
      default: 'main',
      prefix: 'app',
      stores: { main: bentostore().useL2Layer(shared) },
    })
    await bento.set({ key: 'a', value: 1, tags: ['t'], ttl: '10m' })
    expect((await cache.keys('app:*')).some((key) => key.endsWith('a'))).toBe(true)
    await bento.deleteByTag({ tags: ['t'] })
    expect(await bento.get({ key: 'a' })).toBeUndefined()
    await bento.namespace('users').set({ key: 'b', value: 2 })
    await bento.clear()
    expect(await bento.namespace('users').get({ key: 'b' })).toBeUndefined()
    await bento.disconnect()
    expect(await driver.get('for-ever')).toBe('value')
  })
})

describe('ringcacheBus', () => {
  const CHANNEL = 'bentocache.notifications:main'

  async function twoProcesses(): Promise<[BentoCache<never>, BentoCache<never>]> {
    const make = (): BentoCache<never> => {
      const main = bentostore()
        .useL1Layer(memoryDriver())
        .useL2Layer(ringcacheDriver({ cache }))
        .useBus(ringcacheBus({ cache }))
      return new BentoCache({
        default: 'main',
        prefix: 'bus',
        stores: { main },
      }) as unknown as BentoCache<never>
    }
    const both: [BentoCache<never>, BentoCache<never>] = [make(), make()]
    // Make a first call, because a BentoCache store connects to its bus only on first use.
    for (const one of both) await one.get({ key: 'none' })
    const nothing = { busId: '', payload: { type: 'none', keys: [] } }
    await expect.poll(() => cache.publish(CHANNEL, nothing)).toBe(2)
    return both
  }

  it('keeps what was written before the subscription, unless another process may have changed it', async () => {
    const nothing = { busId: '', payload: { type: 'none', keys: [] } }
    const processes = []
    // Other tests of this process have created drivers.
    secondLayers.count = 0
    for (const expected of ['loaded', undefined]) {
      const early = bentostore().useL1Layer(memoryDriver()).useBus(ringcacheBus({ cache }))
      const bento = new BentoCache({ default: 'early', stores: { early } })
      processes.push(bento)
      await bento.set({ key: 'settings', value: 'loaded' })
      await expect.poll(() => cache.publish('bentocache.notifications:early', nothing)).toBe(processes.length)
      await expect.poll(() => bento.get({ key: 'settings' })).toBe(expected)
    }
    for (const bento of processes) await bento.disconnectAll()
  })

  it('invalidates changed and deleted keys in the memory layer of another process', async () => {
    const [one, other] = await twoProcesses()
    const many = Array.from({ length: 3000 }, (_, i) => `a-long-name-of-a-key-${i}`)
    await one.set({ key: 'k', value: 'old' })
    expect(await other.get({ key: 'k' })).toBe('old')
    await one.set({ key: 'k', value: 'new' })
    await expect.poll(() => other.get({ key: 'k' })).toBe('new')
    await one.delete({ key: 'k' })
    await expect.poll(() => other.get({ key: 'k' })).toBeUndefined()

    await other.set({ key: many[2999] as string, value: 1 })
    expect(await one.get({ key: many[2999] as string })).toBe(1)
    // This list of keys is too large for a single bus message.
    await other.deleteMany({ keys: many })
    await expect.poll(() => one.get({ key: many[2999] as string })).toBeUndefined()
    await Promise.all([one.disconnect(), other.disconnect()])
    expect(await cache.publish(CHANNEL, {})).toBe(0)
  })

  it('keeps no old copy in the memory layer of a process whose read overlaps a change', async () => {
    const [reader, other] = await twoProcesses()
    const changes = {
      set: (bento: typeof reader) => bento.set({ key: 'k', value: 'new' }),
      delete: (bento: typeof reader) => bento.delete({ key: 'k' }),
      deleteMany: (bento: typeof reader) => bento.deleteMany({ keys: ['k'] }),
      clear: (bento: typeof reader) => bento.clear(),
    }
    const nextMessage = () => new Promise((resolve) => reader.once('bus:message:received', resolve))
    for (const writer of [other, reader])
      for (const [name, change] of Object.entries(changes)) {
        await Promise.all([nextMessage(), other.set({ key: 'k', value: 'old' })])
        const [asked, answered] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
        const { get } = Object.getPrototypeOf(cache) as Cache
        vi.spyOn(cache, 'get').mockImplementationOnce(async (key) => {
          const value = await get.call(cache, key)
          asked.resolve()
          await answered.promise
          return value
        })
        const read = reader.get({ key: 'k' })
        await asked.promise
        const noticed = writer === other ? nextMessage() : setImmediate()
        const changed = change(writer)
        await noticed
        answered.resolve()
        await Promise.all([read, changed])
        await expect.poll(() => reader.get({ key: 'k' }), { message: name }).not.toBe('old')
      }
    await Promise.all([reader.disconnect(), other.disconnect()])
  })

  it('tells BentoCache to clear its in-memory layer when bus messages may have been missed', async () => {
    const received: unknown[] = []
    let missed = (): void => {}
    const source = {
      getEntry: () => {},
      on: () => () => {},
      publish: async () => 1,
      subscribe: async (_: string, handler: (message: unknown) => void, options: { onMissed(): void }) => {
        missed = options.onMissed
        handler({ busId: 'other', payload: { type: 'set', keys: ['k'], namespace: 'seen' } })
        return { close: async () => {} }
      },
    } as unknown as Cache
    const options: RingcacheBusOptions = { cache: source }
    const bus: RingcacheBus = ringcacheBus(options).factory({}).setId('own')
    let reconnected = 0
    bus.onReconnect(() => reconnected++)
    await bus.subscribe('channel', (change) => received.push(change))
    missed()
    expect(received).toEqual([
      { type: 'set', keys: ['k'], namespace: 'seen' },
      { type: 'clear', keys: [], namespace: 'seen' },
    ])
    expect(reconnected).toBe(1)
    await bus.disconnect()
  })
})
