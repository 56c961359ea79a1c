/** examples/shop, started as its command starts it. */

import { type ChildProcess, execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { promisify } from 'node:util'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { productPage } from '../../examples/shop/pages.ts'
import { DESCRIPTIONS, description, STOCK } from '../../examples/shop/sample-data.ts'

const MAIN = ['--import', 'tsx', 'examples/shop/main.ts']
const folder = mkdtempSync(join(tmpdir(), 'ringcache-shop-test-'))
const cwd = resolve(import.meta.dirname, '../..')
const env = { ...process.env, PORT: '0', SHOP_DATABASE: join(folder, 'shop.db') }
let shop: ChildProcess
let url: URL

async function startShop(): Promise<void> {
  const child = spawn(process.execPath, MAIN, { cwd, env, stdio: ['ignore', 'pipe', 'inherit'] })
  shop = child
  const [line] = await once(child.stdout, 'data')
  url = new URL(/http:\S+/.exec(String(line))?.[0] ?? '')
}

beforeAll(startShop)

afterAll(() => {
  shop.kill('SIGKILL')
  rmSync(folder, { recursive: true })
})

/** A customer with an address and a cookie. A form makes the request a POST. */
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

it('customers who buy at the same time get what is in stock, and no more', async () => {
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

it('a client that asks too often is refused, and others are not', async () => {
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
])('%s with the form %s is refused with a reason', async (path, form, status, reason) => {
  expect(await browser('10.0.0.4')(path, form)).toEqual({ status, html: expect.stringContaining(reason) })
})

it('pages have 2 to 60 kB, and texts in them stay text', () => {
  const product = { id: 1, name: '<b>', cents: 1 }
  expect(productPage({ ...product, description: '<b>' })).not.toContain('<b>')
  const sizeOf = (id: number): number => productPage({ ...product, description: description(id) }).length
  expect([0, DESCRIPTIONS - 1].map((id) => Math.round(sizeOf(id) / 1000))).toEqual([2, 60])
})

it('a second shop on the same port says what to do', async () => {
  const second = promisify(execFile)(process.execPath, MAIN, { cwd, env: { ...env, PORT: url.port } })
  await expect(second).rejects.toMatchObject({ code: 1, stderr: expect.stringContaining('Set PORT') })
})

it('the shop ends on SIGTERM, and sells again when it is started with a new cache', async () => {
  shop.kill('SIGTERM')
  expect(await once(shop, 'exit')).toEqual([0, null])
  await startShop()
  const visit = browser('10.0.0.5')
  await visit('/cart', 'product=5')
  expect((await visit('/checkout', '')).html).toContain('Sold out')
})
