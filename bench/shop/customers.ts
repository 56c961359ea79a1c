/**
 * Generates the load on the shop with a closed loop of simulated browsers, which send their requests to the shop
 * processes in round-robin order. Every 100 requests consist of the following:
 *
 * - 1 request changes the price of a product, chosen by popularity, and 1 request then fetches that product's page from
 *   another process.
 * - 8 requests are two customer visits. A customer looks at the cart, adds the product on offer, buys, and adds a
 *   product for the next visit. All customers buy the same offer until it is sold out, so they compete for its lock and
 *   its last item.
 * - 90 requests view product pages.
 */

import { LatencyHistogram } from '../peers/latency-histogram.ts'
import type { Catalogue } from './catalogue.ts'
import { type Answer, HttpConnection, type HttpRequest } from './http-connection.ts'
import { FaultDetector } from './witness.ts'

export const BROWSERS = 32
/** A round of the workload consists of 90 page views, 2 customer visits and 1 price change. */
const STEPS_PER_ROUND = 93
/** Price changes start from this price, in cents. It is higher than every initial price, so prices only ever rise. */
const FIRST_PRICE = 100_000
/**
 * This fraction of the customers fills a cart at the start of the run, and does not visit the shop again until the end.
 */
const AWAY_SHARE = 0.2

interface Customer {
  readonly address: string
  cookie: string
  cart: number[]
}

/**
 * Sends a request to the next shop process.
 * @throws Error if the response does not have the expected `status`
 */
type Browser = (request: HttpRequest, status: number) => Promise<Answer>

export class Customers {
  readonly witness: FaultDetector = new FaultDetector()
  readonly latencies: LatencyHistogram = new LatencyHistogram()
  /**
   * The log of accesses to the page cache. A page view is recorded as the product id, and a price change as the negated
   * id.
   */
  readonly history: number[] = []
  views = 0
  readonly #ports: readonly number[]
  readonly #catalogue: Pick<Catalogue, 'products' | 'views' | 'warmUp'>
  readonly #all: readonly Customer[]
  /** The queue of customers who are waiting for their next visit, with the longest-waiting customer first. */
  readonly #waiting: Customer[]
  /**
   * The products whose price is currently being changed. Each product has at most one change in flight, so that the
   * order of its changes is known.
   */
  readonly #changing = new Set<number>()
  #steps = 0
  #place = 0
  #offer = 1

  constructor(
    ports: readonly number[],
    catalogue: Pick<Catalogue, 'products' | 'views' | 'warmUp'>,
    count: number,
  ) {
    this.#ports = ports
    this.#catalogue = catalogue
    this.#all = Array.from({ length: count }, (_, at) => ({
      address: `10.0.${at >> 8}.${at & 255}`,
      cookie: '',
      cart: [],
    }))
    this.#waiting = this.#all.slice(AWAY_SHARE * count)
  }

  get warmUpShare(): number {
    return this.views / this.#catalogue.warmUp.length
  }

  /** Gives every customer a cart, then fills the cache. */
  async arrive(): Promise<void> {
    await this.#each(this.#all, (browser, customer) => this.#add(browser, customer, this.#nextProduct()))
    await this.#each(this.#catalogue.warmUp, (browser, id) => this.#view(browser, id))
  }

  shopUntil(isOver: () => boolean): Promise<void> {
    return this.#browse((browser) => (isOver() ? undefined : this.#step(browser)))
  }

  /** Ends the run by checking that every customer's cart still has the expected contents. */
  leave(): Promise<void> {
    return this.#each(this.#all, (browser, customer) => this.#checkCart(browser, customer))
  }

  #step(browser: Browser): Promise<void> {
    const step = this.#steps++ % STEPS_PER_ROUND
    if (step === 0) return this.#changePrice(browser)
    // The two customer visits of each round start one right after the other, so that they overlap and compete for the
    // same product.
    if (step === 46 || step === 47) return this.#visit(browser)
    return this.#view(browser, this.#nextProduct())
  }

  async #view(browser: Browser, id: number): Promise<void> {
    const lowest = this.witness.lowestPrice(id)
    this.history.push(id)
    this.views++
    const { start } = await browser({ path: `/products/${id}` }, 200)
    const [, cents, shown] = /<data value="(\d+)">.*name="product" value="(\d+)"/s.exec(start) ?? []
    if (Number(shown) !== id) throw new Error(`/products/${id} is not the page of that product`)
    this.witness.sawPrice(id, Number(cents), lowest)
  }

  async #changePrice(browser: Browser): Promise<void> {
    let id = this.#nextProduct()
    while (this.#changing.has(id)) id = this.#nextProduct()
    const cents = FIRST_PRICE + this.#steps
    this.#changing.add(id)
    try {
      await browser({ path: `/products/${id}/price`, form: `cents=${cents}` }, 303)
      this.witness.priceChanged(id, cents)
      this.history.push(-id)
    } finally {
      this.#changing.delete(id)
    }
    await this.#view(browser, id)
  }

  async #visit(browser: Browser): Promise<void> {
    const customer = this.#waiting.shift() as Customer
    try {
      await this.#checkCart(browser, customer)
      await this.#add(browser, customer, this.#offer)
      await this.#buy(browser, customer)
      await this.#add(browser, customer, this.#nextProduct())
    } finally {
      this.#waiting.push(customer)
    }
  }

  async #checkCart(browser: Browser, customer: Customer): Promise<void> {
    const shown = productsIn((await this.#ask(browser, customer, { path: '/cart' }, 200)).start)
    this.witness.sawCart(shown, customer.cart)
    customer.cart = shown
  }

  async #add(browser: Browser, customer: Customer, id: number): Promise<void> {
    await this.#ask(browser, customer, { path: '/cart', form: `product=${id}` }, 303)
    customer.cart.push(id)
  }

  async #buy(browser: Browser, customer: Customer): Promise<void> {
    const { start } = await this.#ask(browser, customer, { path: '/checkout', form: '' }, 200)
    const [bought = [], soldOut = []] = start.split('Sold out').map(productsIn)
    this.witness.sawCart([...bought, ...soldOut].sort(), customer.cart.sort())
    customer.cart = []
    for (const id of bought) this.witness.bought(id)
    if (soldOut.includes(this.#offer)) this.#offer = (this.#offer % this.#catalogue.products) + 1
  }

  async #ask(browser: Browser, customer: Customer, request: HttpRequest, status: number): Promise<Answer> {
    const headers = `X-Forwarded-For: ${customer.address}\r\nCookie: ${customer.cookie}\r\n`
    try {
      const answer = await browser({ ...request, headers }, status)
      customer.cookie = answer.cookie ?? customer.cookie
      return answer
    } catch (error) {
      // After an error, the cart's contents are unknown, so the customer starts a new session. Otherwise, the next
      // check of the cart could count the same error again, as a lost session.
      customer.cookie = ''
      customer.cart = []
      throw error
    }
  }

  #nextProduct(): number {
    const { views } = this.#catalogue
    return views[this.#place++ % views.length] as number
  }

  #each<T>(items: readonly T[], step: (browser: Browser, item: T) => Promise<void>): Promise<void> {
    let at = 0
    return this.#browse((browser) => (at < items.length ? step(browser, items[at++] as T) : undefined))
  }

  /** Runs all browsers concurrently. Each browser executes steps until `nextStep` returns undefined. */
  async #browse(nextStep: (browser: Browser) => Promise<void> | undefined): Promise<void> {
    const browse = async (turn: number): Promise<void> => {
      const connections = this.#ports.map((port) => new HttpConnection(port))
      const browser: Browser = async (request, status) => {
        const startMs = performance.now()
        const answer = await (connections[turn++ % connections.length] as HttpConnection).send(request)
        this.latencies.record(performance.now() - startMs)
        if (answer.status !== status) throw new Error(`${request.path} has the status ${answer.status}`)
        return answer
      }
      for (let step = nextStep(browser); step !== undefined; step = nextStep(browser))
        await step.catch((error: Error) => this.witness.note('error', error.message))
      for (const connection of connections) connection.close()
    }
    await Promise.all(Array.from({ length: BROWSERS }, (_, at) => browse(at)))
  }
}

function productsIn(html: string): number[] {
  return [...html.matchAll(/href="\/products\/(\d+)"/g)].map(([, id]) => Number(id))
}
