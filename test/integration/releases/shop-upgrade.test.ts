/**
 * Upgrades the nodes from the last release one at a time, while customers use two processes of the example shop. One
 * process runs the last release, and the other this one.
 */

import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { expect, it, onTestFinished } from 'vitest'
import { parse } from 'yaml'
import { buildRelease, hasCommit, PREVIOUS_RELEASE } from '../../harness/earlier-release.ts'
import { THIS_BUILD } from '../../harness/launch.ts'
import { accepts } from '../../harness/processes.ts'
import { launchShop, urlOfShop } from '../../harness/shop-process.ts'
import { MixedProcesses } from '../../support/processes/mixed-processes.ts'
import { until } from '../../support/runner/patience.ts'

const FIRST_PORT = 8170
const CART = [1, 2, 3, 4]
/** The pause between two customers, which leaves CPU time for a node that is starting. */
const PAUSE_MS = 50

/** A customer with an IP address and a cookie of its own, whose requests go to the shops in turn. */
class Customer {
  readonly #shops: readonly string[]
  readonly #number: number
  #requestCount = 0
  #cookie = ''

  constructor(shops: readonly string[], number: number) {
    this.#shops = shops
    this.#number = number
  }

  /** Fills the cart and changes a price, and checks both in the other shop. */
  async shop(): Promise<void> {
    for (const product of CART) await this.#visit('/cart', `product=${product}`)
    await this.checkCart()
    const cents = 10 + (this.#number % 90)
    await this.#visit('/products/5/price', `cents=${cents}`)
    for (const _ of this.#shops) expect(await this.#visit('/products/5')).toContain(`$0.${cents}`)
  }

  async checkCart(): Promise<void> {
    const links = (await this.#visit('/cart')).matchAll(/\/products\/(\d+)/g)
    expect([...links].map(([, id]) => Number(id))).toEqual(CART)
  }

  async #visit(path: string, form?: string): Promise<string> {
    const shop = this.#shops[(this.#number + this.#requestCount++) % this.#shops.length]
    const response = await fetch(new URL(path, shop), {
      ...(form === undefined ? {} : { method: 'POST', body: new URLSearchParams(form) }),
      headers: { cookie: this.#cookie, 'x-forwarded-for': `10.0.${this.#number >> 8}.${this.#number & 255}` },
      redirect: 'manual',
    })
    expect(response.status).toBe(form === undefined ? 200 : 303)
    this.#cookie = response.headers.get('set-cookie')?.split(';')[0] ?? this.#cookie
    return response.text()
  }
}

it.runIf(hasCommit(PREVIOUS_RELEASE))(
  'a rolling upgrade under the shop fails no request, loses no cart and shows no old price',
  async () => {
    const earlier = buildRelease(PREVIOUS_RELEASE)
    const { regions, replication } = parse(
      readFileSync(join(THIS_BUILD, 'examples/shop/cluster.yaml'), 'utf8'),
    )
    await using processes = new MixedProcesses(FIRST_PORT, 3, { regions, replication })
    for (const id of processes.ids) processes.start(id, earlier)
    await until(() => accepts(FIRST_PORT))
    await processes.safe()
    const shops: string[] = []
    for (const cwd of [earlier, THIS_BUILD]) {
      const shop = launchShop(join(processes.folder, 'shop.db'), processes.addresses, { cwd })
      onTestFinished(async () => void (await shop.end('SIGKILL')))
      shops.push(await urlOfShop(shop))
    }

    const customers: Customer[] = []
    let isOpen = true
    const serve = async (): Promise<void> => {
      while (isOpen) {
        const customer = new Customer(shops, customers.length)
        await customer.shop()
        customers.push(customer)
        await sleep(PAUSE_MS)
      }
    }
    const moreCustomers = async (): Promise<void> => {
      const count = customers.length
      await until(() => !isOpen || customers.length >= count + 5)
    }
    const upgrade = async (): Promise<void> => {
      for (const id of processes.ids) {
        await moreCustomers()
        expect(await processes.stop(id)).toBe(0)
        await moreCustomers()
        processes.start(id, THIS_BUILD)
        await processes.safe()
      }
      await moreCustomers()
    }
    const close = (): void => {
      isOpen = false
    }
    // Both parts must end before the nodes are stopped, also if one of them fails.
    const results = await Promise.allSettled([serve().finally(close), upgrade().finally(close)])
    expect(results.filter(({ status }) => status === 'rejected')).toEqual([])
    for (const customer of customers) await customer.checkCart()
  },
)
