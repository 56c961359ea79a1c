/** The shop's database in an SQLite file, which several processes can share. */

import Sqlite from 'libsql'
import { type Database, type DescribedProduct, lockLost, type Product } from './database.ts'
import { DESCRIPTIONS, description, newSecret, STOCK, sampleProduct } from './sample-data.ts'

export class SqliteDatabase implements Database {
  /** The number of statements run since the database was opened. */
  queries = 0
  readonly secret: string
  readonly #sqlite: Sqlite.Database
  readonly #statements = new Map<string, Sqlite.Statement<unknown[]>>()

  /** @param products the number of sample products with which a new database is filled. */
  constructor(file: string, products: number) {
    this.#sqlite = new Sqlite(file)
    this.#sqlite.exec('PRAGMA busy_timeout = 30000; PRAGMA synchronous = NORMAL')
    useWal(this.#sqlite)
    fillOnce(this.#sqlite, products)
    this.secret = (this.#sqlite.prepare('SELECT secret FROM shop').get() as { secret: string }).secret
  }

  async product(id: number): Promise<DescribedProduct | undefined> {
    const sql = `SELECT products.id, name, cents, description
      FROM products JOIN descriptions ON descriptions.id = description_id WHERE products.id = ?`
    return this.#query(sql).get(id) as DescribedProduct | undefined
  }

  async products(ids: readonly number[]): Promise<Product[]> {
    const sql = `SELECT products.id, name, cents
      FROM json_each(?) AS ids JOIN products ON products.id = ids.value ORDER BY ids.key`
    return this.#query(sql).all(JSON.stringify(ids)) as Product[]
  }

  async setPrice(id: number, cents: number): Promise<boolean> {
    return this.#query('UPDATE products SET cents = ? WHERE id = ?').run(cents, id).changes === 1
  }

  async stock(id: number, token: bigint): Promise<number> {
    const sql = 'UPDATE products SET token = :token WHERE id = :id AND token <= :token RETURNING stock'
    const [row] = this.#query(sql).all({ id, token: sortable(token) }) as { stock: number }[]
    if (row === undefined) throw lockLost(id)
    return row.stock
  }

  async setStock(id: number, token: bigint, stock: number): Promise<void> {
    const sql = 'UPDATE products SET stock = ? WHERE id = ? AND token = ?'
    if (this.#query(sql).run(stock, id, sortable(token)).changes === 0) throw lockLost(id)
  }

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

/**
 * Switches the database to WAL mode, with retries. If two processes switch at the same moment, SQLite ignores
 * `busy_timeout` and fails one process at once.
 */
function useWal(sqlite: Sqlite.Database, attempts = 100): void {
  try {
    sqlite.exec('PRAGMA journal_mode = WAL')
  } catch (error) {
    if (attempts === 1 || !String(error).includes('database is locked')) throw error
    useWal(sqlite, attempts - 1)
  }
}

/**
 * Creates and fills the tables, unless they exist. If several processes start together, one process does the work while
 * the other processes wait.
 */
function fillOnce(sqlite: Sqlite.Database, products: number): void {
  const fill = sqlite.transaction(() => {
    if (sqlite.prepare("SELECT 1 FROM sqlite_schema WHERE name = 'shop'").all().length > 0) return
    sqlite.exec(`
      CREATE TABLE shop (secret TEXT NOT NULL);
      CREATE TABLE descriptions (id INTEGER PRIMARY KEY, description TEXT NOT NULL);
      CREATE TABLE products (
        id INTEGER PRIMARY KEY, name TEXT NOT NULL, cents INTEGER NOT NULL, description_id INTEGER NOT NULL,
        stock INTEGER NOT NULL DEFAULT ${STOCK} CHECK (stock >= 0), token TEXT NOT NULL DEFAULT ''
      )`)
    sqlite.prepare('INSERT INTO shop VALUES (?)').run(newSecret())
    const addDescription = sqlite.prepare('INSERT INTO descriptions VALUES (?, ?)')
    for (let id = 0; id < DESCRIPTIONS; id++) addDescription.run(id, description(id))
    const addProduct = sqlite.prepare(
      'INSERT INTO products (id, name, cents, description_id) VALUES (?, ?, ?, ?)',
    )
    for (let id = 1; id <= products; id++) {
      const { name, cents, descriptionId } = sampleProduct(id)
      addProduct.run(id, name, cents, descriptionId)
    }
  })
  fill.immediate()
}

/**
 * Converts a fencing token to a zero-padded string that sorts like the number, because a token can be too large for an
 * SQLite integer.
 */
function sortable(token: bigint): string {
  return token.toString().padStart(40, '0')
}
