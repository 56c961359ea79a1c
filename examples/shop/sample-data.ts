/** The tables of the shop, and made-up products. Products share 1,000 descriptions, so that the file stays small. */

import { randomBytes } from 'node:crypto'
import type Sqlite from 'libsql'

/** Items of each product in a new shop. */
export const STOCK = 10
export const DESCRIPTIONS = 1000

const MATERIALS = ['Oak', 'Steel', 'Linen', 'Copper', 'Glass', 'Wool', 'Marble']
const THINGS = ['lamp', 'chair', 'bowl', 'shelf', 'clock', 'basket', 'table', 'vase', 'stool']
const SYLLABLES = 'lo rem ip sum do lor sit a met con se te tur e lit sed ut la bo re mag na qui ve'.split(
  ' ',
)

/** Does nothing if the tables exist. Of processes that start together, one fills them and the others wait. */
export function fillOnce(sqlite: Sqlite.Database, products: number): void {
  const fill = sqlite.transaction(() => {
    if (sqlite.prepare("SELECT 1 FROM sqlite_schema WHERE name = 'shop'").all().length > 0) return
    sqlite.exec(`
      CREATE TABLE shop (secret TEXT NOT NULL);
      CREATE TABLE descriptions (id INTEGER PRIMARY KEY, description TEXT NOT NULL);
      CREATE TABLE products (
        id INTEGER PRIMARY KEY, name TEXT NOT NULL, cents INTEGER NOT NULL, description_id INTEGER NOT NULL,
        stock INTEGER NOT NULL DEFAULT ${STOCK} CHECK (stock >= 0), token TEXT NOT NULL DEFAULT ''
      )`)
    sqlite.prepare('INSERT INTO shop VALUES (?)').run(randomBytes(32).toString('hex'))
    const addDescription = sqlite.prepare('INSERT INTO descriptions VALUES (?, ?)')
    for (let id = 0; id < DESCRIPTIONS; id++) addDescription.run(id, description(id))
    const addProduct = sqlite.prepare(
      'INSERT INTO products (id, name, cents, description_id) VALUES (?, ?, ?, ?)',
    )
    for (let id = 1; id <= products; id++) {
      const name = `${MATERIALS[id % MATERIALS.length]} ${THINGS[id % THINGS.length]} no. ${id}`
      addProduct.run(id, name, 499 + 100 * ((id * 37) % 200), (id * 617) % DESCRIPTIONS)
    }
  })
  fill.immediate()
}

/** Filler text that makes a page of 2 to 60 kB. Each doubling of the size is equally common. */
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
