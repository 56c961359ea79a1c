/** What the shop asks of its database, which is SQLite (sqlite-database.ts) or PostgreSQL (postgres-database.ts). */

export interface Product {
  readonly id: number
  readonly name: string
  readonly cents: number
}

export interface DescribedProduct extends Product {
  /** Plain text, one paragraph per line. */
  readonly description: string
}

/** A row of the table `carts`, which only PostgreSQL has. */
export interface Cart {
  /** Ids of products, one for each item. */
  readonly products: number[]
  readonly changed: Date
}

export interface Database {
  /** Signs session cookies. It is in the database so that all processes have the same. */
  readonly secret: string
  product(id: number): Promise<DescribedProduct | undefined>
  /** In the order of the ids, without those that do not exist. */
  products(ids: readonly number[]): Promise<Product[]>
  /** @returns whether the product exists. */
  setPrice(id: number, cents: number): Promise<boolean>
  /** Reads the stock, and shuts out earlier holders of the product's lock. @throws if a later one has been here. */
  stock(id: number, token: bigint): Promise<number>
  /** @throws if a later holder of the product's lock has been here. */
  setStock(id: number, token: bigint, stock: number): Promise<void>
  /** A newer cache has higher fencing tokens. Forgetting them lets the shop go back to an older cluster. */
  forgetTokens(): Promise<void>
}

export function lockLost(id: number): Error {
  return new Error(`another process has the lock of product ${id}`)
}
