/** The HTML of the shop. Every text from the database or a request is escaped. */

import type { DescribedProduct, Product } from './database.ts'

const STYLE = `body { font: 1rem/1.5 system-ui, sans-serif; max-width: 44rem; margin: 0 auto; padding: 1rem; color: #222 }
nav, li { display: flex; justify-content: space-between; padding: .5rem 0; border-bottom: 1px solid #ddd }
ul { padding: 0 } a { color: #05a } form { margin: 1rem 0 } button, input { font: inherit; padding: .3rem .8rem }`

export function homePage(products: readonly Product[]): string {
  return layout('Our favourites', list(products))
}

export function productPage({ id, name, cents, description }: DescribedProduct): string {
  return layout(
    name,
    `<h2>${price(cents)}</h2>
<form method="post" action="/cart"><button name="product" value="${id}">Add to cart</button></form>
<details><summary>For the shopkeeper</summary><form method="post" action="/products/${id}/price">
<label>Price in cents <input name="cents" type="number" min="1" value="${cents}" required></label>
<button>Change price</button></form></details>
<p>${escaped(description).replaceAll('\n', '</p><p>')}</p>`,
  )
}

export function cartPage(products: readonly Product[]): string {
  if (products.length === 0) return messagePage('Your cart', 'Your cart is empty.')
  return layout(
    'Your cart',
    `${list(products)}<form method="post" action="/checkout"><button>Buy</button></form>`,
  )
}

export function receiptPage(bought: readonly Product[], soldOut: readonly Product[]): string {
  const section = (title: string, products: readonly Product[]): string =>
    products.length === 0 ? '' : `<h2>${title}</h2>${list(products)}`
  return layout('Your order', section('Bought', bought) + section('Sold out', soldOut))
}

export function messagePage(title: string, message: string): string {
  return layout(title, `<p>${escaped(message)}</p>`)
}

function layout(title: string, body: string): string {
  return `<!doctype html><html lang="en"><meta charset="utf-8"><meta name="viewport" content="width=device-width">
<title>${escaped(title)}</title><link rel="icon" href="data:,"><style>${STYLE}</style>
<nav><a href="/">Shop</a><a href="/cart">Cart</a></nav><h1>${escaped(title)}</h1>${body}</html>`
}

function list(products: readonly Product[]): string {
  const items = products.map(
    ({ id, name, cents }) => `<li><a href="/products/${id}">${escaped(name)}</a> ${price(cents)}</li>`,
  )
  return `<ul>${items.join('')}</ul>`
}

function price(cents: number): string {
  return `<data value="${cents}">$${(cents / 100).toFixed(2)}</data>`
}

function escaped(text: string): string {
  return text.replace(/[&<>"']/g, (character) => `&#${character.charCodeAt(0)};`)
}
