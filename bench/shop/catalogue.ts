/** How many products the shop has, and in which order customers look at them. */

import { basename } from 'node:path'
import { productPage } from '../../examples/shop/pages.ts'
import { DESCRIPTIONS, description } from '../../examples/shop/sample-data.ts'
import { SeededRandom } from '../../src/kernel/random.ts'
import { zipf } from '../peers/workload.ts'
import { readTrace } from '../trace.ts'

export interface Catalogue {
  readonly products: number
  /** Of all pages, as they are served. */
  readonly bytes: number
  readonly popularity: string
  /** Ids of products. After the last view the first follows. */
  readonly views: Uint32Array
  /** Each product of the last views once, in the order of its last view: leaves an LRU cache as all views would. */
  readonly warmUp: readonly number[]
}

const TIMES_THE_MEMORY = 3
const ZIPF_VIEWS_PER_PRODUCT = 20
/** More than fits, also if the pages are compressed. */
const WARM_UP_SHARE = 0.45

/** @param memoryBytes what one copy of all entries may take. */
export function catalogueFor(memoryBytes: number, traceFile: string | undefined): Catalogue {
  const pageBytes = meanPageBytes()
  const products = Math.ceil((TIMES_THE_MEMORY * memoryBytes) / pageBytes)
  const views = traceFile === undefined ? zipfViews(products) : widened(readTrace(traceFile), products)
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
 * A trace has fewer keys than the shop has products. So several copies of it take turns, each on products of its own.
 * They start at evenly spaced places, which makes all parts of the result alike.
 */
function widened(trace: Uint32Array, products: number): Uint32Array {
  const keys = trace.reduce((highest, key) => Math.max(highest, key), 0) + 1
  const copies = Math.ceil(products / keys)
  const views = Uint32Array.from({ length: copies * trace.length }, (_, at) => {
    const copy = at % copies
    const place = Math.floor((at + copy * trace.length) / copies) % trace.length
    return (trace[place] as number) * copies + copy + 1
  })
  return views.filter((id) => id <= products)
}
