/**
 * Runs the shop (README.md in this folder). Without arguments, the cache runs in this process. With the addresses of a
 * cluster, any number of processes share the cache. The database is an SQLite file, unless SHOP_DATABASE is a
 * PostgreSQL URL:
 *
 *     npm run shop
 *     PORT=8081 npm run shop -- 127.0.0.1:7401 127.0.0.1:7402
 *     SHOP_DATABASE=postgres://user:password@127.0.0.1/shop npm run shop
 *
 * To run in several sites, set SHOP_SITE to each shop's own site, and SHOP_LOCKS to the same cluster in all sites:
 *
 *     SHOP_SITE=us SHOP_LOCKS=127.0.0.1:7401 npm run shop -- 127.0.0.1:7411
 */

import { once } from 'node:events'
import { mkdirSync } from 'node:fs'
import type { AddressInfo } from 'node:net'
import { dirname } from 'node:path'
import { createShop } from './app.ts'
import { openCache, warmCarts } from './cache.ts'
import { PostgresDatabase } from './postgres-database.ts'
import { SqliteDatabase } from './sqlite-database.ts'

const PRODUCTS = 10_000
const WARMED_CARTS_MAX = 10_000

const nodes = process.argv.slice(2)
const { PORT = '8080', SHOP_DATABASE = 'data/shop.db', SHOP_SITE, SHOP_LOCKS } = process.env
const isPostgres = /^postgres(ql)?:/.test(SHOP_DATABASE)

const site = await attempt(async () => {
  if (!SHOP_SITE) return undefined
  if (!SHOP_LOCKS || nodes.length === 0) throw new Error('SHOP_SITE needs a cluster and SHOP_LOCKS.')
  return { name: SHOP_SITE, lockNodes: SHOP_LOCKS.split(',') }
}, "Give the addresses of this site's cluster, and set SHOP_LOCKS in all sites to those of the same one.")
const postgres = isPostgres
  ? await attempt(
      () => PostgresDatabase.open(SHOP_DATABASE, PRODUCTS),
      'Set SHOP_DATABASE to the URL of a PostgreSQL that runs: postgres://user:password@host:5432/database',
    )
  : undefined
const cache = await attempt(
  () => openCache(nodes, postgres?.cartTable, site, postgres?.pool),
  'Give no arguments, or the addresses of a cluster that runs: npm start -- --config examples/shop/cluster.yaml',
)
const database =
  postgres ??
  (await attempt(async () => {
    mkdirSync(dirname(SHOP_DATABASE), { recursive: true })
    return new SqliteDatabase(SHOP_DATABASE, PRODUCTS)
  }, `Set SHOP_DATABASE to another file than ${SHOP_DATABASE}.`))
const warmed = await attempt(
  async () => postgres && cache.carts && warmCarts(cache.carts, await postgres.recentCarts(WARMED_CARTS_MAX)),
  'The cluster needs the regions of examples/shop/cluster.yaml.',
)
const server = await attempt(async () => {
  const starting = createShop(database, cache).listen(Number(PORT), '127.0.0.1')
  await once(starting, 'listening')
  return starting
}, 'Set PORT to the number of a free port.')

const where = nodes.length > 0 ? `the cluster at ${nodes.join(', ')}` : 'in this process'
console.log(
  `The shop is at http://127.0.0.1:${(server.address() as AddressInfo).port}/ and its cache is ${where}.`,
)
if (warmed !== undefined) console.log(`Recent carts from PostgreSQL that are in the cache: ${warmed}`)

await Promise.race([once(process, 'SIGINT'), once(process, 'SIGTERM')])
server.close()
server.closeAllConnections()
await cache.close()
if (nodes.length === 0) await database.forgetTokens()
await database.close()

async function attempt<T>(step: () => Promise<T>, advice: string): Promise<T> {
  try {
    return await step()
  } catch (error) {
    console.error(`The shop cannot start: ${(error as Error).message}\n${advice}`)
    process.exit(1)
  }
}
