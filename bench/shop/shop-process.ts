/**
 * One process of the shop. The arguments are the name of the cache, the HTTP port, the database file, and the ports of
 * the cache's servers.
 */

import { createServer } from 'node:http'
import { createShop } from '../../examples/shop/app.ts'
import { openCache } from '../../examples/shop/cache.ts'
import { SqliteDatabase } from '../../examples/shop/sqlite-database.ts'
import { openBentoCache } from './bento-cache.ts'

const [subject, port, file = '', ...servers] = process.argv.slice(2)

const database = new SqliteDatabase(file, 0)
const cache =
  subject === 'ringcache'
    ? await openCache(servers.map((server) => `127.0.0.1:${server}`))
    : openBentoCache(servers.map(Number), subject === 'bentocache-replicated')

let renders = 0
const shop = createShop(database, {
  ...cache,
  page: (key, tags, render) =>
    cache.page(key, tags, () => {
      renders++
      return render()
    }),
})

const server = createServer((request, response) => {
  if (request.url === '/counts') response.end(JSON.stringify({ queries: database.queries, renders }))
  else shop(request, response)
})
// Never close idle connections, so that a connection cannot close just as a request is sent on it.
server.keepAliveTimeout = 0
server.listen(Number(port), '127.0.0.1')
