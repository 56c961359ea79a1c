/** How many products the shop has, and in which order customers look at them. */

import { basename } from 'node:path'
import { productPage } from '../../examples/shop/pages.ts'
import { DESCRIPTIONS, description } from '../../examples/shop/sample-data.ts'
import { SeededRandom } from '../../src/kernel/random.ts'
import { zipf } from '../peers/workload.ts'
import { readTrace } from '../trace.ts'

export interface Catalogue {
  readonly products: number
  /** The total size of all product pages as they are served. */
  readonly bytes: number
  readonly popularity: string
  /** The product id of each page view, in order. The sequence repeats after its last element. */
  readonly views: Uint32Array
  /**
   * The products to request during the warm-up. These are the last products in `views`, each listed once in the order
   * of its last view. Requesting them leaves an LRU cache in the same state as replaying all views.
   */
  readonly warmUp: readonly number[]
}

const TIMES_THE_MEMORY = 3
const ZIPF_VIEWS_PER_PRODUCT = 20
/**
 * The fraction of all products that the warm-up requests. This is more than fits into the cache, even if the pages are
 * compressed.
 */
const WARM_UP_SHARE = 0.45

/**
 * Creates a catalogue whose product pages are together three times as large as the cache.
 * @param memoryBytes the cache memory that is available for one copy of all entries
 */
export function catalogueFor(memoryBytes: number, traceFile: string | undefined): Catalogue {
  const pageBytes = meanPageBytes()
  const products = Math.ceil((TIMES_THE_MEMORY * memoryBytes) / pageBytes)
  const views = traceFile === undefined ? zipfViews(products) : stretchTrace(readTrace(traceFile), products)
  const latest = new Set<number>()
  for (let at = views.length - 1; at >= 0 && latest.size < WARM_UP_SHARE * products; at--)
    latest.add(views[at] as number)
  return {
    products,
    bytes: products * pageBytes,
    popularity: traceFile === undefined ? 'Zipf 0.99' : basename(traceFile),
    views,
    warmUp: [...latest].reverse(),
  }
}

function meanPageBytes(): number {
  let bytes = 0
  for (let id = 0; id < DESCRIPTIONS; id++)
    bytes += productPage({
      id,
      name: `Steel chair no. ${id}`,
      cents: 999,
      description: description(id),
    }).length
  return bytes / DESCRIPTIONS
}

function zipfViews(products: number): Uint32Array {
  const draw = zipf(products, new SeededRandom(1))
  return Uint32Array.from({ length: ZIPF_VIEWS_PER_PRODUCT * products }, () => draw() + 1)
}

/**
 * Stretches a trace over all products, because a trace has fewer keys than the shop has products. Several copies of the
 * trace are interleaved, each mapped to its own set of products. The copies start at evenly spaced offsets, so that all
 * parts of the result are statistically similar.
 */
function stretchTrace(trace: Uint32Array, products: number): Uint32Array {
  const keys = trace.reduce((highest, key) => Math.max(highest, key), 0) + 1
  const copies = Math.ceil(products / keys)
  const views = Uint32Array.from({ length: copies * trace.length }, (_, at) => {
    const copy = at % copies
    const place = Math.floor((at + copy * trace.length) / copies) % trace.length
    return (trace[place] as number) * copies + copy + 1
  })
  return views.filter((id) => id <= products)
}
