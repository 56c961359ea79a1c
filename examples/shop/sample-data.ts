/** Generates sample products. The products share 1,000 descriptions, so that the database stays small. */

import { randomBytes } from 'node:crypto'
import type { Product } from './database.ts'

/** The initial stock of each product. */
export const STOCK = 10
export const DESCRIPTIONS = 1000

const MATERIALS = ['Oak', 'Steel', 'Linen', 'Copper', 'Glass', 'Wool', 'Marble']
const THINGS = ['lamp', 'chair', 'bowl', 'shelf', 'clock', 'basket', 'table', 'vase', 'stool']
const SYLLABLES = 'lo rem ip sum do lor sit a met con se te tur e lit sed ut la bo re mag na qui ve'.split(
  ' ',
)

export function newSecret(): string {
  return randomBytes(32).toString('hex')
}

export function sampleProduct(id: number): Product & { readonly descriptionId: number } {
  const name = `${MATERIALS[id % MATERIALS.length]} ${THINGS[id % THINGS.length]} no. ${id}`
  return { id, name, cents: 499 + 100 * ((id * 37) % 200), descriptionId: (id * 617) % DESCRIPTIONS }
}

/** Returns filler text for a page of 2 to 60 kB. The sizes are spread evenly on a logarithmic scale. */
export function description(id: number): string {
  let seed = id + 1
  const below = (limit: number): number => {
    seed = (seed * 48_271) % 0x7fff_ffff
    return seed % limit
  }
  const length = 2100 * 28.3 ** (id / DESCRIPTIONS) - 1000
  let text = 'Lorem'
  while (text.length < length) {
    text += below(80) === 0 ? '.\nLorem ' : ' '
    for (let left = below(3); left >= 0; left--) text += SYLLABLES[below(SYLLABLES.length)]
  }
  return `${text}.`
}
