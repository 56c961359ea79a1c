/** Stores a customer's cart either in the session, or in a cache region that writes to the database. */

import { randomUUID } from 'node:crypto'
import type { Request, RequestHandler, Response } from 'express'
import session, { type Store } from 'express-session'
import type { StoredCache } from 'ringcache'
import type { Cart } from './database.ts'

declare module 'express-session' {
  interface SessionData {
    cart: number[]
  }
}

/** Reads and saves carts. A cart is a list with one product id per item. */
export interface Carts {
  /** The middleware that must run before any route that uses a cart. */
  readonly middleware: RequestHandler[]
  read(request: Request): Promise<number[]>
  /**
   * Saves the cart. Await this before responding, because a browser follows a redirect at once, possibly to another
   * process.
   */
  save(request: Request, response: Response, products: number[]): Promise<void>
}

const DAY_MS = 24 * 60 * 60_000
const CART_COOKIE = /(?:^|; )cart=([\da-f]{8}(?:-[\da-f]{4}){3}-[\da-f]{12})(?:;|$)/

/** Keeps carts in the session, so they last only as long as the cache. */
export function sessionCarts(store: Store, secret: string): Carts {
  const cookie = { maxAge: DAY_MS, sameSite: 'lax' } as const
  return {
    middleware: [session({ store, secret, cookie, resave: false, saveUninitialized: false })],
    read: async (request) => request.session.cart ?? [],
    save(request, _response, products) {
      request.session.cart = products
      return new Promise((resolve, reject) => {
        request.session.save((error: unknown) => (error ? reject(error) : resolve()))
      })
    },
  }
}

/**
 * Keeps carts in a region that is backed by the database. Each cart's random id is stored in its own cookie instead of
 * the session, so that the cart can still be found if the cache loses the session.
 */
export function storedCarts(carts: StoredCache<Cart>): Carts {
  const idOf = (request: Request): string | undefined => CART_COOKIE.exec(request.headers.cookie ?? '')?.[1]
  return {
    middleware: [],
    async read(request) {
      const id = idOf(request)
      return id === undefined ? [] : ((await carts.get(id))?.products ?? [])
    },
    async save(request, response, products) {
      const id = idOf(request) ?? randomUUID()
      if (products.length === 0) await carts.delete(id)
      else await carts.set(id, { products, changed: new Date() })
      response.cookie('cart', id, { maxAge: 30 * DAY_MS, sameSite: 'lax', httpOnly: true })
    },
  }
}
