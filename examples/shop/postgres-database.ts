/** The shop's database in PostgreSQL. It also has a table of carts, which only the cache reads and writes. */

import pg from 'pg'
import type { DataStore } from 'ringcache'
import { invalidatorSql, postgresStore } from 'ringcache/postgres'
import { type Cart, type Database, type DescribedProduct, lockLost, type Product } from './database.ts'
import { DESCRIPTIONS, description, newSecret, STOCK, sampleProduct } from './sample-data.ts'

const TABLES = `
  CREATE TABLE shop (secret text NOT NULL);
  CREATE TABLE descriptions (id integer PRIMARY KEY, description text NOT NULL);
  CREATE TABLE products (
    id integer PRIMARY KEY, name text NOT NULL, cents integer NOT NULL, description_id integer NOT NULL,
    stock integer NOT NULL DEFAULT ${STOCK} CHECK (stock >= 0), token numeric NOT NULL DEFAULT 0
  );
  CREATE TABLE carts (id uuid PRIMARY KEY, products integer[] NOT NULL, changed timestamptz NOT NULL)`

/**
 * The triggers that invalidate a product's pages whenever its row changes, even by plain SQL. The stock column is
 * excluded, because pages do not show it.
 */
const triggers = [
  {
    table: 'products',
    region: 'pages',
    tags: ['product:{id}'],
    columns: ['name', 'cents', 'description_id'],
  },
]
/**
 * The SQL that installs the triggers, which write to an outbox table in the schema `ringcache_outbox`. It also removes
 * any triggers that write to an outbox in the schema `public`, because the shop never reads that table.
 */
const TRIGGERS =
  invalidatorSql({ schema: 'ringcache_outbox', triggers }).up + invalidatorSql({ triggers }).down

export class PostgresDatabase implements Database {
  readonly secret: string
  readonly cartTable: DataStore<Cart>
  readonly pool: pg.Pool

  private constructor(pool: pg.Pool, secret: string) {
    this.secret = secret
    this.cartTable = postgresStore<Cart>({ pool, table: 'carts', key: 'id' })
    this.pool = pool
  }

  /** @param products the number of sample products with which a new database is filled. */
  static async open(url: string, products: number): Promise<PostgresDatabase> {
    const pool = new pg.Pool({ connectionString: url, connectionTimeoutMillis: 10_000 })
    pool.on('error', () => {}) // the pool replaces an idle connection that was closed
    await fillOnce(pool, products)
    const { rows } = await pool.query('SELECT secret FROM shop')
    return new PostgresDatabase(pool, rows[0].secret)
  }

  async product(id: number): Promise<DescribedProduct | undefined> {
    const sql = `SELECT products.id, name, cents, description
      FROM products JOIN descriptions ON descriptions.id = description_id WHERE products.id = $1`
    return (await this.pool.query(sql, [id])).rows[0]
  }

  async products(ids: readonly number[]): Promise<Product[]> {
    const sql = `SELECT id, name, cents
      FROM unnest($1::integer[]) WITH ORDINALITY AS ids (id, place) JOIN products USING (id) ORDER BY place`
    return (await this.pool.query(sql, [ids])).rows
  }

  async setPrice(id: number, cents: number): Promise<boolean> {
    return (await this.pool.query('UPDATE products SET cents = $2 WHERE id = $1', [id, cents])).rowCount === 1
  }

  async stock(id: number, token: bigint): Promise<number> {
    const sql = 'UPDATE products SET token = $2 WHERE id = $1 AND token <= $2 RETURNING stock'
    const [row] = (await this.pool.query(sql, [id, token])).rows
    if (row === undefined) throw lockLost(id)
    return row.stock
  }

  async setStock(id: number, token: bigint, stock: number): Promise<void> {
    const sql = 'UPDATE products SET stock = $3 WHERE id = $1 AND token = $2'
    if ((await this.pool.query(sql, [id, token, stock])).rowCount === 0) throw lockLost(id)
  }

  async forgetTokens(): Promise<void> {
    await this.pool.query('UPDATE products SET token = 0 WHERE token <> 0')
  }

  /** Returns the ids of the most recently changed carts. */
  async recentCarts(count: number): Promise<string[]> {
    const { rows } = await this.pool.query('SELECT id FROM carts ORDER BY changed DESC LIMIT $1', [count])
    return rows.map(({ id }) => id)
  }

  close(): Promise<void> {
    return this.pool.end()
  }
}

/**
 * Creates and fills the tables, unless they exist. If several processes start together, one process does the work while
 * the other processes wait.
 */
async function fillOnce(pool: pg.Pool, products: number): Promise<void> {
  const client = await pool.connect()
  try {
    await client.query("BEGIN; SELECT pg_advisory_xact_lock(hashtext('shop'))")
    const existing = await client.query(
      "SELECT FROM pg_tables WHERE schemaname = current_schema AND tablename = 'shop'",
    )
    if (existing.rowCount === 0) {
      await client.query(TABLES)
      await client.query('INSERT INTO shop VALUES ($1)', [newSecret()])
      await client.query(
        'INSERT INTO descriptions SELECT place - 1, text FROM unnest($1::text[]) WITH ORDINALITY AS given (text, place)',
        [Array.from({ length: DESCRIPTIONS }, (_, id) => description(id))],
      )
      await client.query(
        `INSERT INTO products (id, name, cents, description_id)
         SELECT * FROM json_to_recordset($1) AS given (id integer, name text, cents integer, "descriptionId" integer)`,
        [JSON.stringify(Array.from({ length: products }, (_, at) => sampleProduct(at + 1)))],
      )
    }
    const outbox = await client.query(
      "SELECT WHERE to_regclass('ringcache_outbox.ringcache_invalidations') IS NOT NULL",
    )
    if (existing.rowCount === 0 || outbox.rowCount === 0) await client.query(TRIGGERS)
    await client.query('COMMIT')
  } catch (error) {
    await client.query('ROLLBACK')
    throw error
  } finally {
    client.release()
  }
}
