/**
 * The routes of the shop. Pages are cached, because they are the same for everybody. The cart and the checkout are the
 * only routes that depend on the customer.
 */

import express, { type ErrorRequestHandler, type Express, type RequestHandler } from 'express'
import type { ShopCache } from './cache.ts'
import { sessionCarts, storedCarts } from './carts.ts'
import type { Database, Product } from './database.ts'
import { cartPage, homePage, messagePage, productPage, receiptPage } from './pages.ts'

const FAVOURITES: readonly number[] = Array.from({ length: 12 }, (_, at) => at + 1)
const CART_ITEMS_MAX = 50

export function createShop(database: Database, cache: ShopCache): Express {
  const app = express()
  app.set('trust proxy', 'loopback') // a load balancer on this machine names the client in X-Forwarded-For
  app.set('etag', false) // ETags would hash the page again for each request
  const form = express.urlencoded()

  app.get('/', async (_request, response) => {
    const render = async (): Promise<string> => homePage(await database.products(FAVOURITES))
    response.send(await cache.page('home', FAVOURITES.map(tagOf), render))
  })

  app.get('/products/:id', async (request, response) => {
    const id = wholeNumber(request.params.id, 'The product')
    const page = await cache.page(`page:${id}`, [tagOf(id)], async () => {
      const product = await database.product(id)
      return product && productPage(product)
    })
    if (page === undefined) throw noProduct(id)
    response.send(page)
  })

  // Changes a price in the database, and then invalidates the cached pages. A real shop would require a login here.
  app.post('/products/:id/price', form, async (request, response) => {
    const id = wholeNumber(request.params.id, 'The product')
    if (!(await database.setPrice(id, wholeNumber(request.body?.cents, 'The price')))) throw noProduct(id)
    await cache.invalidate(tagOf(id))
    response.redirect(303, `/products/${id}`)
  })

  const carts = cache.carts ? storedCarts(cache.carts) : sessionCarts(cache.sessions, database.secret)
  app.use(['/cart', '/checkout'], rateLimit(cache), carts.middleware)

  app.get('/cart', async (request, response) => {
    response.send(cartPage(await database.products(await carts.read(request))))
  })

  app.post('/cart', form, async (request, response) => {
    const id = wholeNumber(request.body?.product, 'The product')
    const cart = await carts.read(request)
    if (cart.length >= CART_ITEMS_MAX) throw refusal(409, 'Your cart is full. Please buy these items first.')
    if ((await database.products([id])).length === 0) throw noProduct(id)
    await carts.save(request, response, [...cart, id])
    response.redirect(303, '/cart')
  })

  app.post('/checkout', async (request, response) => {
    const products = await database.products(await carts.read(request))
    if (products.length === 0) throw refusal(409, 'Your cart is empty. Please add a product first.')
    await carts.save(request, response, [])
    const bought: Product[] = []
    const soldOut: Product[] = []
    for (const product of products) {
      if (await sell(product.id, database, cache)) bought.push(product)
      else soldOut.push(product)
    }
    response.send(receiptPage(bought, soldOut))
  })

  app.use(() => {
    throw refusal(404, 'There is no such page.')
  })
  app.use(showError)
  return app
}

function tagOf(id: number): string {
  return `product:${id}`
}

/**
 * Takes one item from a product's stock, and returns false if it is sold out. The fencing token makes the database
 * reject a process that was paused and has lost the lock.
 */
function sell(id: number, database: Database, cache: ShopCache): Promise<boolean> {
  return cache.withLock(`stock:${id}`, async (token) => {
    const stock = await database.stock(id, token)
    if (stock > 0) await database.setStock(id, token, stock - 1)
    return stock > 0
  })
}

function rateLimit(cache: ShopCache): RequestHandler {
  return async (request, response, next) => {
    const { allowed, retryAfterMs } = await cache.admit(request.ip ?? 'unknown')
    if (allowed) return next()
    const seconds = Math.ceil(retryAfterMs / 1000)
    response.set('Retry-After', String(seconds))
    throw refusal(429, `Too many requests. Please try again in ${seconds} s.`)
  }
}

function wholeNumber(text: unknown, what: string): number {
  if (typeof text === 'string' && /^[1-9]\d{0,8}$/.test(text)) return Number(text)
  throw refusal(400, `${what} must be a whole number from 1 to 999999999.`)
}

function noProduct(id: number): Error {
  return refusal(404, `There is no product ${id}.`)
}

function refusal(status: number, message: string): Error {
  return Object.assign(new Error(message), { status })
}

const showError: ErrorRequestHandler = (error: Error & { status?: number }, _request, response, _next) => {
  const { status = 500 } = error
  if (status >= 500) console.error(error)
  if (response.headersSent) return
  const message = status >= 500 ? 'Something went wrong. Please try again.' : error.message
  response.status(status).send(messagePage('Sorry', message))
}
