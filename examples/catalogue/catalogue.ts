/**
 * A product catalogue behind a cache. It shows three patterns that most applications need:
 *
 * - Reads go to the cache, and a missing product is loaded only once across all servers. The fact that a product does
 *   not exist is cached too.
 * - A change is written to the source first, and then to the cache.
 * - The source is authoritative. When the cache fails, reads go to the source. When the source fails, reads get stale
 *   values from the cache for up to an hour.
 */

import type { Cache } from 'ringcache'
import type { Product, ProductSource } from './product-source.ts'

const STORED = { ttl: '10m', grace: '1h' } as const
const LOADED = { ...STORED, negativeTtl: '5s' } as const

export interface Found<T> {
  readonly value: T
  readonly from: 'cache' | 'source'
}

export class Catalogue {
  readonly #cache: Cache<Product>
  readonly #views: Cache<number>
  readonly #source: ProductSource

  constructor(cache: Cache, source: ProductSource) {
    this.#cache = cache.region('products')
    this.#views = cache.region<number>('views')
    this.#source = source
  }

  async product(id: string): Promise<Found<Product | undefined>> {
    let from: Found<Product>['from'] = 'cache'
    const load = (): Promise<Product | undefined> => {
      from = 'source'
      return this.#source.find(id)
    }
    return { value: await this.#cache.getOrSet(id, load, LOADED), from }
  }

  /** Returns the existing products in the order of `ids`. All cache misses are loaded with a single query. */
  async products(ids: readonly string[]): Promise<Found<Product[]>> {
    let from: Found<Product>['from'] = 'cache'
    const load = async (missing: readonly string[]): Promise<Map<string, Product>> => {
      from = 'source'
      return new Map((await this.#source.findMany(missing)).map((product) => [product.id, product]))
    }
    const found = await this.#cache.getOrSetMany(ids, load, LOADED)
    return { value: found.filter((product) => product !== undefined), from }
  }

  async changePrice(id: string, priceCents: number): Promise<Product | undefined> {
    const product = await this.#source.changePrice(id, priceCents)
    if (product !== undefined) await this.#cache.set(id, product, STORED)
    return product
  }

  /** Increments a product's view counter in the cluster, and returns the new count. */
  view(id: string): Promise<number> {
    return this.#views.increment(id)
  }
}
