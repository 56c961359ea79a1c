import assert from 'node:assert/strict'
import { once } from 'node:events'
import { after, before, test } from 'node:test'
import { promisify } from 'node:util'
import express from 'express'
import session from 'express-session'
import { connect } from 'ringcache'
import { RingcacheStore } from 'ringcache/express-session'

const { PATIENT, runExample, startNode } = await import(
  `${process.env.RINGCACHE_CHECKOUT}/test/packages/documented-example.mjs`
)

/** A minimal browser, which sends the most recently received cookie with each request. */
class Browser {
  cookie = ''

  /**
   * Requests `path` from the server at the address `origin`.
   * @returns {Promise<string>} the body of the response
   */
  async get(origin, path) {
    const response = await fetch(origin + path, { headers: { cookie: this.cookie } })
    const [cookie] = response.headers.getSetCookie()
    if (cookie !== undefined) this.cookie = cookie.split(';')[0]
    return response.text()
  }
}

/** Holds requests inside their handler until the test releases them. */
class Gate {
  #arrivals = []
  #open
  #opened = new Promise((resolve) => {
    this.#open = resolve
  })

  async pass() {
    this.#arrivals.shift()?.()
    await this.#opened
  }

  /** Resolves once `count` requests wait. */
  arrived(count) {
    return Promise.all(
      Array.from({ length: count }, () => new Promise((resolve) => this.#arrivals.push(resolve))),
    )
  }

  open() {
    this.#open()
  }
}

let node
let gate
/** Two servers of one application, each with its own connection to the cache. */
const servers = []

async function startServer() {
  const cache = await connect({ nodes: [node.address], ...PATIENT })
  const store = new RingcacheStore({ cache })
  const app = express()
  app.use(session({ store, secret: 'test', resave: false, saveUninitialized: false }))
  app.get('/set/:name/:value', (request, response) => {
    request.session[request.params.name] = request.params.value
    response.end()
  })
  app.get('/slow/:name/:value', async (request, response) => {
    await gate.pass()
    request.session[request.params.name] = request.params.value
    response.end()
  })
  app.get('/login', (request, response, next) => {
    request.session.regenerate((error) => {
      if (error) return next(error)
      request.session.user = 'ada'
      response.end()
    })
  })
  app.get('/logout', (request, response, next) => {
    request.session.destroy((error) => (error ? next(error) : response.end()))
  })
  app.get('/', (request, response) => {
    const { cookie, ...members } = request.session
    response.json(members)
  })
  const server = app.listen(0, '127.0.0.1')
  await once(server, 'listening')
  const close = async () => {
    server.closeAllConnections()
    await promisify(server.close.bind(server))()
    await cache.close()
  }
  return { origin: `http://127.0.0.1:${server.address().port}`, store, close }
}

before(async () => {
  node = await startNode()
  servers.push(await startServer(), await startServer())
})

after(async () => {
  await Promise.all(servers.map((server) => server.close()))
  await node.close()
})

test('the documented example counts the visits of each browser', async () => {
  Object.assign(process.env, { SESSION_SECRET: 'test', PORT: '0' })
  const { example, close } = await runExample('express-session', { exports: ['server', 'store'] })
  if (!example.server.listening) await once(example.server, 'listening')
  const origin = `http://127.0.0.1:${example.server.address().port}`
  const [one, other] = [new Browser(), new Browser()]
  assert.equal(await one.get(origin, '/'), 'Visits: 1')
  assert.equal(await one.get(origin, '/'), 'Visits: 2')
  assert.equal(await other.get(origin, '/'), 'Visits: 1')
  example.server.closeAllConnections()
  example.server.close()
  await example.store.close()
  await close()
})

test('concurrent requests that change different fields of a session all keep their changes', async () => {
  const browser = new Browser()
  const [a, b] = servers
  await browser.get(a.origin, '/set/first/1')
  gate = new Gate()
  const waiting = gate.arrived(6)
  const requests = Array.from({ length: 6 }, (_, index) =>
    browser.get((index % 2 === 0 ? a : b).origin, `/slow/m${index}/${index}`),
  )
  await waiting
  gate.open()
  await Promise.all(requests)
  const expected = { first: '1', m0: '0', m1: '1', m2: '2', m3: '3', m4: '4', m5: '5' }
  assert.deepEqual(JSON.parse(await browser.get(a.origin, '/')), expected)
})

test('a request that finishes after a logout does not bring the session back', async () => {
  const browser = new Browser()
  const [a, b] = servers
  await browser.get(a.origin, '/login')
  const stolen = Object.assign(new Browser(), { cookie: browser.cookie })
  assert.deepEqual(JSON.parse(await stolen.get(b.origin, '/')), { user: 'ada' })
  gate = new Gate()
  const waiting = gate.arrived(1)
  const slow = browser.get(b.origin, '/slow/cart/1')
  await waiting
  await browser.get(a.origin, '/logout')
  gate.open()
  await slow
  assert.deepEqual(JSON.parse(await stolen.get(a.origin, '/')), {})
  assert.deepEqual(JSON.parse(await stolen.get(b.origin, '/')), {})
})

test('a login gives the browser a new session and ends the previous session', async () => {
  const browser = new Browser()
  const [a, b] = servers
  await browser.get(a.origin, '/set/cart/1')
  const before = Object.assign(new Browser(), { cookie: browser.cookie })
  await browser.get(a.origin, '/login')
  assert.notEqual(browser.cookie, before.cookie)
  assert.deepEqual(JSON.parse(await browser.get(b.origin, '/')), { user: 'ada' })
  assert.deepEqual(JSON.parse(await before.get(b.origin, '/')), {})
})

test('the store lists, counts and clears the sessions', async () => {
  const [{ origin, store }] = servers
  await promisify(store.clear.bind(store))()
  const browsers = [new Browser(), new Browser()]
  for (const [index, browser] of browsers.entries()) await browser.get(origin, `/set/index/${index}`)
  assert.equal(await promisify(store.length.bind(store))(), 2)
  const sessions = await promisify(store.all.bind(store))()
  assert.deepEqual(sessions.map(({ index }) => index).sort(), ['0', '1'])
  await promisify(store.clear.bind(store))()
  assert.equal(await promisify(store.length.bind(store))(), 0)
  assert.deepEqual(JSON.parse(await browsers[0].get(origin, '/')), {})
})
