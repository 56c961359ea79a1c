/**
 * Records the prices, carts and sales that the shop has confirmed to customers, and counts the responses that
 * contradict them.
 */

import { STOCK } from '../../examples/shop/sample-data.ts'

export const FAULTS = ['outdated price', 'lost session', 'oversold item', 'error'] as const
export type Fault = (typeof FAULTS)[number]

const EXAMPLES_PER_FAULT = 5

export class FaultDetector {
  readonly faults: Record<Fault, number> = {
    'outdated price': 0,
    'lost session': 0,
    'oversold item': 0,
    error: 0,
  }
  /** Descriptions of the first few faults of each kind. */
  readonly examples: string[] = []
  readonly #prices = new Map<number, number>()
  readonly #sales = new Map<number, number>()

  /**
   * Returns the last confirmed price of a product. Prices only rise, so a page that is requested from now on is
   * outdated if it shows a lower price.
   */
  lowestPrice(id: number): number {
    return this.#prices.get(id) ?? 0
  }

  priceChanged(id: number, cents: number): void {
    this.#prices.set(id, cents)
  }

  sawPrice(id: number, cents: number, lowest: number): void {
    if (cents < lowest)
      this.note('outdated price', `product ${id} costs ${cents} after its change to ${lowest}`)
  }

  sawCart(shown: readonly number[], expected: readonly number[]): void {
    if (shown.join() !== expected.join())
      this.note('lost session', `a cart has [${shown}] instead of [${expected}]`)
  }

  bought(id: number): void {
    const sales = (this.#sales.get(id) ?? 0) + 1
    this.#sales.set(id, sales)
    if (sales > STOCK)
      this.note('oversold item', `product ${id} was sold ${sales} times; its stock was ${STOCK}`)
  }

  note(fault: Fault, what: string): void {
    if (++this.faults[fault] <= EXAMPLES_PER_FAULT)
      this.examples.push(`${new Date().toISOString()} ${fault}: ${what}`)
  }
}
