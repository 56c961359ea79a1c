/** Tests the application in examples/shop on PostgreSQL, launched in the same way as by its start command. */

import pg from 'pg'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { STOCK } from '../../examples/shop/sample-data.ts'
import {
  type PostgresServer,
  postgresInstalled,
  postgresUrl,
  startPostgres,
} from '../harness/databases/postgres-server.ts'
import type { Recorded } from '../harness/processes.ts'
import { launchShop } from '../harness/shop-process.ts'

const PORT = 21485

describe.skipIf(!postgresInstalled)('the shop on PostgreSQL', () => {
  const pool = new pg.Pool({ connectionString: postgresUrl(PORT) })
  let server: PostgresServer
  let shop: Recorded

  async function startShop(): Promise<void> {
    shop = launchShop(server.url, [], { env: { PORT: String(PORT + 1) } })
    await shop.printed(/Recent carts.*\n/)
  }

  /**
   * Returns a function that sends requests as one customer, with its own cookie. Passing `form` makes the request a
   * POST.
   */
  function browser(): (path: string, form?: string) => Promise<string> {
    let cookie = ''
    return async (path, form) => {
      const response = await fetch(`http://127.0.0.1:${PORT + 1}${path}`, {
        ...(form === undefined ? {} : { method: 'POST', body: new URLSearchParams(form) }),
        headers: { cookie, connection: 'close' },
        redirect: 'manual',
      })
      cookie = response.headers.get('set-cookie')?.split(';')[0] ?? cookie
      return response.text()
    }
  }

  const carts = async (): Promise<unknown[]> => (await pool.query('select products from carts')).rows

  beforeAll(async () => {
    server = await startPostgres(PORT)
    await startShop()
  })
  afterAll(async () => {
    await shop?.end('SIGKILL')
    await pool.end()
    await server?.stop()
  })

  it('shows a new price at once, and sells what is in stock and no more', async () => {
    const visit = browser()
    expect(await visit('/products/3')).not.toContain('$12.34')
    await visit('/products/3/price', 'cents=1234')
    expect(await visit('/products/3')).toContain('$12.34')
    const buy = async (customer = browser()): Promise<string> => {
      await customer('/cart', 'product=5')
      return customer('/checkout', '')
    }
    const receipts = await Promise.all(Array.from({ length: STOCK + 3 }, () => buy()))
    expect(receipts.filter((html) => html.includes('Bought'))).toHaveLength(STOCK)
  })

  it('shows a price that was changed in SQL', async () => {
    const visit = browser()
    expect(await visit('/products/4')).not.toContain('$43.21')
    await pool.query('update products set cents = 4321 where id = 4')
    await expect.poll(() => visit('/products/4'), { interval: 1000 }).toContain('$43.21')
  })

  it('keeps a cart across a crash, and flushes pending cart changes to the database on SIGTERM', async () => {
    const visit = browser()
    await visit('/cart', 'product=7')
    await expect.poll(carts).toEqual([{ products: [7] }])
    await shop.end('SIGKILL')
    await startShop()
    expect(shop.output).toContain('in the cache: 1\n')
    expect(await visit('/cart')).toContain('no. 7')

    await visit('/cart', 'product=8')
    expect(await shop.end('SIGTERM')).toEqual({ code: 0, signal: null })
    expect(await carts()).toEqual([{ products: [7, 8] }])
  })
})
