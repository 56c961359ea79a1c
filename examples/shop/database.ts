/**
 * The database interface of the shop, implemented for SQLite (sqlite-database.ts) and PostgreSQL
 * (postgres-database.ts).
 */

export interface Product {
  readonly id: number
  readonly name: string
  readonly cents: number
}

export interface DescribedProduct extends Product {
  /** The product description as plain text, with one paragraph per line. */
  readonly description: string
}

/** A row of the table `carts`, which only PostgreSQL has. */
export interface Cart {
  /** The product id of each item in the cart. */
  readonly products: number[]
  readonly changed: Date
}

export interface Database {
  /** The secret that signs session cookies. It is stored in the database, so that all processes share it. */
  readonly secret: string
  product(id: number): Promise<DescribedProduct | undefined>
  /** Returns the products in the order of `ids`, omitting ids that do not exist. */
  products(ids: readonly number[]): Promise<Product[]>
  /** Sets a product's price. @returns whether the product exists. */
  setPrice(id: number, cents: number): Promise<boolean>
  /**
   * Reads a product's stock and records the fencing token, which blocks earlier holders of the product's lock.
   * @throws if a later lock holder has already recorded a higher token.
   */
  stock(id: number, token: bigint): Promise<number>
  /** Writes a product's stock. @throws if a later lock holder has recorded a higher fencing token. */
  setStock(id: number, token: bigint, stock: number): Promise<void>
  /**
   * Resets the recorded fencing tokens, so that the shop can switch to another cluster. An older cluster issues lower
   * tokens than a newer cluster, and the database would otherwise reject them.
   */
  forgetTokens(): Promise<void>
}

export function lockLost(id: number): Error {
  return new Error(`another process has the lock of product ${id}`)
}
