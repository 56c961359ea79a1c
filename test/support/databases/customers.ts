/**
 * Generates traffic for the example shop while an operator's procedure is tested. Each customer reads a page and fills
 * a cart, and every fifth customer checks out, which takes a lock.
 */

import { setTimeout as sleep } from 'node:timers/promises'
import { until } from '../runner/patience.ts'

/** A cart whose write the shop has acknowledged. */
export interface Cart {
  readonly customer: number
  readonly cookie: string
}

const LANES = 4
const PAUSE_MS = 25
const PRODUCTS = 50

export class Customers {
  /** The carts that the shop has acknowledged, in the order of their acknowledgement. */
  readonly carts: Cart[] = []
  /** Visits that ended with an error. */
  readonly failures: string[] = []
  #url = ''
  #count = 0
  #lanes: Promise<void>[] = []
  #isOver = false

  start(url: string): void {
    this.#url = url
    this.#lanes = Array.from({ length: LANES }, () => this.#run())
  }

  /** Resolves once `count` more carts have been acknowledged. */
  async served(count = 40): Promise<void> {
    const wanted = this.carts.length + count
    await until(() => this.carts.length >= wanted, 20)
  }

  /**
   * Returns the lost carts, which the shop acknowledged but now shows as empty. By default, all carts so far are
   * checked.
   */
  async lost(carts: readonly Cart[] = [...this.carts]): Promise<Cart[]> {
    const lost: Cart[] = []
    const waiting = [...carts]
    const check = async (): Promise<void> => {
      for (let cart = waiting.pop(); cart !== undefined; cart = waiting.pop()) {
        const { html } = await this.#request(cart, '/cart')
        if (html.includes('Your cart is empty')) lost.push(cart)
      }
    }
    await Promise.all(Array.from({ length: LANES }, check))
    return lost
  }

  async stop(): Promise<void> {
    this.#isOver = true
    await Promise.all(this.#lanes)
  }

  async #run(): Promise<void> {
    while (!this.#isOver) {
      await this.#visit(++this.#count).catch((error: unknown) => this.failures.push(String(error)))
      await sleep(PAUSE_MS)
    }
  }

  async #visit(customer: number): Promise<void> {
    const product = 1 + (customer % PRODUCTS)
    await this.#request({ customer, cookie: '' }, `/products/${product}`)
    const { cookie } = await this.#request({ customer, cookie: '' }, '/cart', `product=${product}`)
    if (customer % 5 === 0) await this.#request({ customer, cookie }, '/checkout', '')
    else this.carts.push({ customer, cookie })
  }

  /**
   * Sends a request to the shop, as a POST if `form` is given. Each customer has a different IP address, and therefore
   * a separate rate limit.
   */
  async #request(
    { customer, cookie }: Cart,
    path: string,
    form?: string,
  ): Promise<{ html: string; cookie: string }> {
    const address = `10.${customer >> 16}.${(customer >> 8) & 255}.${customer & 255}`
    const response = await fetch(new URL(path, this.#url), {
      ...(form === undefined ? {} : { method: 'POST', body: new URLSearchParams(form) }),
      headers: { cookie, 'x-forwarded-for': address },
      redirect: 'manual',
    })
    const html = await response.text()
    if (response.status >= 400) throw new Error(`${path} answered ${response.status}`)
    return { html, cookie: response.headers.get('set-cookie')?.split(';')[0] ?? '' }
  }
}
