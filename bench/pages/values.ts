/** Typical values that applications cache: the rows of a query, as a JSON API returns them, and a rendered page. */

interface Row {
  readonly sku: string
  readonly name: string
  readonly price: number
  readonly updatedAt: string
}

export const VALUES = {
  '2k': { title: '10 rows, 2 kB', make: (): Row[] => rows(10) },
  '19k': { title: '100 rows, 19 kB', make: (): Row[] => rows(100) },
  '380k': { title: '2,000 rows, 380 kB', make: (): Row[] => rows(2000) },
  page: { title: 'an HTML page, 55 kB', make: (): string => rows(400).map(card).join('\n') },
} as const

export type ValueName = keyof typeof VALUES
export type Value = readonly Row[] | string

function rows(length: number): Row[] {
  const made = Array.from({ length }, (_, i) => ({
    id: i,
    sku: `SKU-${i * 7919}`,
    name: `Product number ${i}`,
    price: i * 1.37,
    inStock: i % 2 === 0,
    tags: ['a', 'bb'],
    seller: { id: i % 50, name: `Seller ${i % 50}` },
    updatedAt: new Date(1.7e12 + i * 1e6),
  }))
  return JSON.parse(JSON.stringify(made))
}

function card({ sku, name, price, updatedAt }: Row): string {
  return `<li class="card"><a href="/p/${sku}">${name}</a><b>${price} €</b><time>${updatedAt}</time></li>`
}
