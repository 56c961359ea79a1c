/**
 * The load on the shop: a closed loop of browsers, whose requests go to the processes in turn. Of 100 requests,
 *
 * - 1 changes the price of a product, chosen by popularity, and the next asks another process for its page;
 * - 8 are two visits of customers: look at the cart, add the current offer, buy, add a product for the next visit.
 *   All buy the same offer until it is sold out, so they compete for its lock and its last item;
 * - the other 90 view product pages.
 */

import { LatencyHistogram } from '../peers/latency-histogram.ts'
import type { Catalogue } from './catalogue.ts'
import { type Answer, HttpConnection, type HttpRequest } from './http-connection.ts'
import { Witness } from './witness.ts'

export const BROWSERS = 32
/** 90 views, 2 visits and a price change. */
const STEPS_PER_ROUND = 93
/** Above every price of a new shop. */
const FIRST_PRICE = 100_000
/** This share of the customers fills a cart at the start and returns only at the end. */
const AWAY_SHARE = 0.2

interface Customer {
  readonly address: string
  cookie: string
  cart: number[]
}

/** Sends a request to the next process. @throws unless the answer has the status. */
type Browser = (request: HttpRequest, status: number) => Promise<Answer>

export class Customers {
  readonly witness: Witness = new Witness()
  readonly latencies: LatencyHistogram = new LatencyHistogram()
  /** What a cache of pages was asked: the id for a view, and the negative id for a price change. */
  readonly history: number[] = []
  views = 0
  readonly #ports: readonly number[]
  readonly #catalogue: Pick<Catalogue, 'products' | 'views' | 'warmUp'>
  readonly #all: readonly Customer[]
  /** Customers who may visit next, the one who has waited longest first. */
  readonly #waiting: Customer[]
  /** Products whose price is being changed. One change at a time keeps their order known. */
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

  /** Every customer looks at the cart once more. */
  leave(): Promise<void> {
    return this.#each(this.#all, (browser, customer) => this.#checkCart(browser, customer))
  }

  #step(browser: Browser): Promise<void> {
    const step = this.#steps++ % STEPS_PER_ROUND
    if (step === 0) return this.#changePrice(browser)
    // Two visits at once, to compete for the offer.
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
      // The cart is unknown now. A new session keeps the error from counting as a lost one, too.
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

  /** Each browser takes steps until there is none. */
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
