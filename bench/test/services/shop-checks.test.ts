/** The checks of `npm run bench -- shop` notice what they are there for. */

import { once } from 'node:events'
import type { AddressInfo } from 'node:net'
import { expect, it, vi } from 'vitest'
import { createShop } from '../../../examples/shop/app.ts'
import { openCache, type ShopCache } from '../../../examples/shop/cache.ts'
import { SqliteDatabase } from '../../../examples/shop/sqlite-database.ts'
import { Customers } from '../../shop/customers.ts'
import { idealHitRatio } from '../../shop/ideal-lru.ts'
import { FAULTS, type Fault } from '../../shop/witness.ts'

const PRODUCTS = 20
const CATALOGUE = {
  products: PRODUCTS,
  views: Uint32Array.from({ length: PRODUCTS }, (_, at) => at + 1),
  warmUp: [],
}

vi.spyOn(console, 'error').mockReturnValue()

/** For each fault, the part of a cache that causes it. */
const BROKEN: Readonly<Record<Fault, (cache: ShopCache) => Partial<ShopCache>>> = {
  'outdated price': () => ({ invalidate: async () => {} }),
  'lost session': ({ sessions }) => {
    let reads = 0
    const get = sessions.get.bind(sessions)
    // Only of a customer who is away, so that the last look at the carts has to find it.
    const set = vi.spyOn(sessions, 'set')
    sessions.get = (id, done) => (id === set.mock.calls[0]?.[0] && reads++ === 0 ? done(null) : get(id, done))
    return {}
  },
  'oversold item': () => {
    let together: Promise<void> | undefined
    return {
      async withLock(_name, work) {
        together ??= new Promise<void>((resolve) => setTimeout(resolve, 50)).then(() => {
          together = undefined
        })
        await together
        return work(1n)
      },
    }
  },
  error: () => ({ invalidate: () => Promise.reject(new Error('the cache is down')) }),
}

/** The kinds of fault that customers find within 1,000 views. */
async function faultsOf(broken: (cache: ShopCache) => Partial<ShopCache>): Promise<Fault[]> {
  const database = new SqliteDatabase(':memory:', PRODUCTS)
  const cache = await openCache([])
  const server = createShop(database, { ...cache, ...broken(cache) }).listen(0, '127.0.0.1')
  try {
    await once(server, 'listening')
    const customers = new Customers([(server.address() as AddressInfo).port], CATALOGUE, 100)
    await customers.arrive()
    await customers.shopUntil(() => customers.views > 1000)
    await customers.leave()
    return FAULTS.filter((fault) => customers.witness.faults[fault] > 0)
  } finally {
    server.close()
    await cache.close()
    database.close()
  }
}

it('customers find no fault with a sound cache', async () => {
  expect(await faultsOf(() => ({}))).toEqual([])
})

it.each(FAULTS)('customers find the fault "%s" of a broken cache, and no other', async (fault) => {
  expect(await faultsOf(BROKEN[fault])).toEqual([fault])
})

it('the ideal LRU evicts the page that was viewed longest ago, drops changed ones, and grows', () => {
  const ratioOf = (history: number[], from: number): number =>
    idealHitRatio(history, from, [
      { end: 5, pages: 2 },
      { end: history.length, pages: 3 },
    ])
  expect(ratioOf([1, 2, 1, 3, 1], 4)).toBe(1)
  expect(ratioOf([1, 2, 1, 3, 2], 4)).toBe(0)
  expect(ratioOf([1, 1, 1, -1, 1], 2)).toBe(0.5)
  expect(ratioOf([1, 1, 1, 1, 1, 2, 3, 1], 7)).toBe(1)
})
