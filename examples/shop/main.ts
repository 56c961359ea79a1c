/**
 * Runs the shop (docs/guide/getting-started.md). Without arguments the cache is in this process. With the addresses of a cluster, any
 * number of processes share it:
 *
 *   npm run shop
 *   PORT=8081 npm run shop -- 127.0.0.1:7401 127.0.0.1:7402
 */

import { once } from 'node:events'
import { mkdirSync } from 'node:fs'
import type { AddressInfo } from 'node:net'
import { dirname } from 'node:path'
import { createShop } from './app.ts'
import { openCache } from './cache.ts'
import { Database } from './database.ts'

const PRODUCTS = 10_000

const nodes = process.argv.slice(2)
const { PORT = '8080', SHOP_DATABASE = 'data/shop.db' } = process.env

const cache = await attempt(
  () => openCache(nodes),
  'Give no arguments, or the addresses of a cluster that runs: npm start -- --config examples/shop/cluster.yaml',
)
const database = await attempt(async () => {
  mkdirSync(dirname(SHOP_DATABASE), { recursive: true })
  return new Database(SHOP_DATABASE, PRODUCTS)
}, `Set SHOP_DATABASE to another file than ${SHOP_DATABASE}.`)
if (nodes.length === 0) await database.forgetTokens()
const server = await attempt(async () => {
  const starting = createShop(database, cache).listen(Number(PORT), '127.0.0.1')
  await once(starting, 'listening')
  return starting
}, 'Set PORT to the number of a free port.')

const where = nodes.length > 0 ? `the cluster at ${nodes.join(', ')}` : 'in this process'
console.log(
  `The shop is at http://127.0.0.1:${(server.address() as AddressInfo).port}/ and its cache is ${where}.`,
)

await Promise.race([once(process, 'SIGINT'), once(process, 'SIGTERM')])
server.close()
server.closeAllConnections()
await cache.close()
database.close()

async function attempt<T>(step: () => Promise<T>, advice: string): Promise<T> {
  try {
    return await step()
  } catch (error) {
    console.error(`The shop cannot start: ${(error as Error).message}\n${advice}`)
    process.exit(1)
  }
}
