/** Tests that the checks of `npm run bench -- shop` detect each kind of fault. */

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

/** Maps each kind of fault to a function that breaks the cache so that this fault occurs. */
const BROKEN: Readonly<Record<Fault, (cache: ShopCache) => Partial<ShopCache>>> = {
  'outdated price': () => ({ invalidate: async () => {} }),
  'lost session': ({ sessions }) => {
    let reads = 0
    const get = sessions.get.bind(sessions)
    // Make the cache lose only the first customer's session. That customer does not return during the run, so only the
    // final check of all carts can detect the loss.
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

/** Runs the shop with a broken cache for 1,000 page views, and returns the kinds of fault that the customers found. */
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

it('the simulated customers report no fault when the cache works correctly', async () => {
  expect(await faultsOf(() => ({}))).toEqual([])
})

it.each(FAULTS)(
  'the simulated customers detect the injected cache fault "%s", and report no other fault',
  async (fault) => {
    expect(await faultsOf(BROKEN[fault])).toEqual([fault])
  },
)

it('the hit ratio of the ideal LRU cache reflects evictions, price changes and a growing capacity', () => {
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
