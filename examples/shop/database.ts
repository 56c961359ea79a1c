/**
 * The shop's database: an SQLite file, which several processes can share. The methods are asynchronous, as those of a
 * database server would be.
 */

import Sqlite from 'libsql'
import { fillOnce } from './sample-data.ts'

export interface Product {
  readonly id: number
  readonly name: string
  readonly cents: number
}

export interface DescribedProduct extends Product {
  /** Plain text, one paragraph per line. */
  readonly description: string
}

export class Database {
  /** Statements run since it was opened. */
  queries = 0
  /** Signs session cookies. It is in the database so that all processes have the same. */
  readonly secret: string
  readonly #sqlite: Sqlite.Database
  readonly #statements = new Map<string, Sqlite.Statement<unknown[]>>()

  /** @param products how many a new database gets. */
  constructor(file: string, products: number) {
    this.#sqlite = new Sqlite(file)
    this.#sqlite.exec('PRAGMA busy_timeout = 30000; PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL')
    fillOnce(this.#sqlite, products)
    this.secret = (this.#sqlite.prepare('SELECT secret FROM shop').get() as { secret: string }).secret
  }

  async product(id: number): Promise<DescribedProduct | undefined> {
    const sql = `SELECT products.id, name, cents, description
      FROM products JOIN descriptions ON descriptions.id = description_id WHERE products.id = ?`
    return this.#query(sql).get(id) as DescribedProduct | undefined
  }

  /** In the order of the ids, without those that do not exist. */
  async products(ids: readonly number[]): Promise<Product[]> {
    const sql = `SELECT products.id, name, cents
      FROM json_each(?) AS ids JOIN products ON products.id = ids.value ORDER BY ids.key`
    return this.#query(sql).all(JSON.stringify(ids)) as Product[]
  }

  /** @returns whether the product exists. */
  async setPrice(id: number, cents: number): Promise<boolean> {
    return this.#query('UPDATE products SET cents = ? WHERE id = ?').run(cents, id).changes === 1
  }

  /** Reads the stock, and shuts out earlier holders of the product's lock. @throws if a later one has been here. */
  async stock(id: number, token: bigint): Promise<number> {
    const sql = 'UPDATE products SET token = :token WHERE id = :id AND token <= :token RETURNING stock'
    const [row] = this.#query(sql).all({ id, token: sortable(token) }) as { stock: number }[]
    if (row === undefined) throw new Error(`another process has the lock of product ${id}`)
    return row.stock
  }

  /** @throws if a later holder of the product's lock has been here. */
  async setStock(id: number, token: bigint, stock: number): Promise<void> {
    const sql = 'UPDATE products SET stock = ? WHERE id = ? AND token = ?'
    if (this.#query(sql).run(stock, id, sortable(token)).changes === 0)
      throw new Error(`another process has the lock of product ${id}`)
  }

  /** Fencing tokens of different caches cannot be compared, so a new cache needs a fresh start. */
  async forgetTokens(): Promise<void> {
    this.#query("UPDATE products SET token = '' WHERE token <> ''").run()
  }

  close(): void {
    this.#sqlite.close()
  }

  #query(sql: string): Sqlite.Statement<unknown[]> {
    this.queries++
    const statement = this.#statements.get(sql) ?? this.#sqlite.prepare(sql)
    this.#statements.set(sql, statement)
    return statement
  }
}

/** Fencing tokens can have more bits than the integers of SQLite. Strings of one length compare like their numbers. */
function sortable(token: bigint): string {
  return token.toString().padStart(40, '0')
}
