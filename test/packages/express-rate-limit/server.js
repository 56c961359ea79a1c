/**
 * One server process of the test application, started as `server.js LIBRARY NODE…`. The process sends its port number
 * to its parent.
 */

import express from 'express'
import { connect } from 'ringcache'
import { RingcacheRateLimitStore } from 'ringcache/express-rate-limit'

const [library, ...nodes] = process.argv.slice(2)
const { rateLimit } = await import(library)
const cache = await connect({ nodes, connectTimeout: '60s', timeout: '30s' })
const limiter = (prefix, options) =>
  rateLimit({ store: new RingcacheRateLimitStore({ cache, prefix }), windowMs: 3_600_000, ...options })

const app = express()
const keyGenerator = (request) => request.params.user
app.get('/api/:user', limiter('api:', { limit: 100, keyGenerator }), (request, response) => {
  response.json(request.rateLimit.used)
})
const logins = limiter('login:', { limit: 2, skipSuccessfulRequests: true })
app.get('/login/:status', logins, (request, response) => response.sendStatus(Number(request.params.status)))
app.get('/logins', async (request, response) => response.json((await logins.getKey(request.ip)).totalHits))

const server = app.listen(0, '127.0.0.1', () => process.send(server.address().port))
process.on('disconnect', () => process.exit())
