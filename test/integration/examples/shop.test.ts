/** Tests the application in examples/shop, launched in the same way as by its start command. */

import { join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { productPage } from '../../../examples/shop/pages.ts'
import { DESCRIPTIONS, description, STOCK } from '../../../examples/shop/sample-data.ts'
import type { Recorded } from '../../harness/processes.ts'
import { launchShop, urlOfShop } from '../../harness/shop-process.ts'
import { folderForSuite } from '../../support/runner/temporary-folder.ts'

const folder = folderForSuite()
const database = join(folder, 'shop.db')
let shop: Recorded
let url: URL

async function startShop(): Promise<void> {
  shop = launchShop(database)
  url = new URL(await urlOfShop(shop))
}

beforeAll(startShop)

afterAll(() => shop.end('SIGKILL'))

/**
 * Returns a function that sends requests as one customer, with its own IP address and cookie. Passing `form` makes the
 * request a POST.
 */
function browser(
  address: string,
): (path: string, form?: string) => Promise<{ status: number; html: string }> {
  let cookie = ''
  return async (path, form) => {
    const response = await fetch(new URL(path, url), {
      ...(form === undefined ? {} : { method: 'POST', body: new URLSearchParams(form) }),
      headers: { cookie, 'x-forwarded-for': address },
      redirect: 'manual',
    })
    cookie = response.headers.get('set-cookie')?.split(';')[0] ?? cookie
    return { status: response.status, html: await response.text() }
  }
}

it('a new price shows at once on the page of the product and on the home page', async () => {
  const visit = browser('10.0.0.1')
  for (const path of ['/', '/products/3']) expect((await visit(path)).html).not.toContain('$12.34')
  expect((await visit('/products/3/price', 'cents=1234')).status).toBe(303)
  for (const path of ['/', '/products/3']) expect((await visit(path)).html).toContain('$12.34')
})

it('concurrent customers cannot buy more than is in stock', async () => {
  const receipts = await Promise.all(
    Array.from({ length: STOCK + 3 }, async (_, at) => {
      const visit = browser(`10.0.1.${at}`)
      await visit('/cart', 'product=5')
      expect((await visit('/cart')).html).toContain('no. 5')
      const { html } = await visit('/checkout', '')
      expect((await visit('/cart')).html).toContain('Your cart is empty')
      return html
    }),
  )
  expect(receipts.filter((html) => html.includes('Bought'))).toHaveLength(STOCK)
  expect(receipts.filter((html) => html.includes('Sold out'))).toHaveLength(3)
})

it('a customer who exceeds the rate limit is refused, while other customers are served', async () => {
  const visit = browser('10.0.0.2')
  const answers = await Promise.all(Array.from({ length: 121 }, () => visit('/cart')))
  expect(answers.filter(({ status }) => status === 429)).toHaveLength(1)
  expect((await browser('10.0.0.3')('/cart')).status).toBe(200)
})

it.each([
  ['/products/<b>', undefined, 400, 'The product must be a whole number'],
  ['/products/99999', undefined, 404, 'There is no product 99999'],
  ['/products/1/price', 'cents=-1', 400, 'The price must be a whole number'],
  ['/cart', 'product=99999', 404, 'There is no product 99999'],
  ['/checkout', '', 409, 'Your cart is empty'],
])(
  'the shop refuses a request for %s with the form data %s, and gives the reason',
  async (path, form, status, reason) => {
    expect(await browser('10.0.0.4')(path, form)).toEqual({ status, html: expect.stringContaining(reason) })
  },
)

it('product pages are 2 to 60 kB in size, and escape HTML in product texts', () => {
  const product = { id: 1, name: '<b>', cents: 1 }
  expect(productPage({ ...product, description: '<b>' })).not.toContain('<b>')
  const sizeOf = (id: number): number => productPage({ ...product, description: description(id) }).length
  expect([0, DESCRIPTIONS - 1].map((id) => Math.round(sizeOf(id) / 1000))).toEqual([2, 60])
})

it('a second shop on the same port exits with the advice to set PORT', async () => {
  const second = launchShop(database, [], { env: { PORT: url.port }, stdio: ['ignore', 'ignore', 'pipe'] })
  expect(await second.finished).toEqual({ code: 1, output: expect.stringContaining('Set PORT') })
})

it('the shop exits cleanly on SIGTERM, and works after a restart with a new cache', async () => {
  expect(await shop.end('SIGTERM')).toEqual({ code: 0, signal: null })
  await startShop()
  const visit = browser('10.0.0.5')
  await visit('/cart', 'product=5')
  expect((await visit('/checkout', '')).html).toContain('Sold out')
})
