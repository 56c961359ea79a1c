import assert from 'node:assert/strict'
import { fork, spawn } from 'node:child_process'
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { after, before, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'

const { freePort, runExample } = await import(
  `${process.env.RINGCACHE_CHECKOUT}/test/packages/documented-example.mjs`
)

const LIBRARIES = ['express-rate-limit', 'express-rate-limit', 'express-rate-limit', 'express-rate-limit-7']
const nodes = []
const servers = []
let origins
/** The servers' error output, where express-rate-limit reports any problems that it detects in a store. */
let complaints = ''

before(async () => {
  const addresses = new Set()
  while (addresses.size < 3) addresses.add(`127.0.0.1:${await freePort()}`)
  const members = [...addresses].map((address, index) => ({ id: `node${index}`, address, dataDir: 'none' }))
  writeFileSync('cluster.yaml', JSON.stringify({ nodes: members, memory: { limit: '256mb' } }))
  for (const { id } of members)
    nodes.push(
      spawn('node_modules/.bin/ringcache', ['start', '-c', 'cluster.yaml', '-n', id], { stdio: 'ignore' }),
    )
  origins = await Promise.all(
    LIBRARIES.map(async (library) => {
      const server = fork('server.js', [library, ...addresses], {
        stdio: ['ignore', 'ignore', 'pipe', 'ipc'],
      })
      servers.push(server)
      server.stderr.on('data', (text) => (complaints += text))
      const ended = once(server, 'close').then(() => assert.fail(complaints))
      const [port] = await Promise.race([once(server, 'message'), ended])
      return `http://127.0.0.1:${port}`
    }),
  )
})

after(() => {
  for (const child of [...servers, ...nodes]) child.kill('SIGKILL')
})

async function get(url) {
  const response = await fetch(url)
  return { status: response.status, headers: response.headers, body: await response.text() }
}

/** Sends `count` requests to each of the four processes, all at once. */
const flood = (path, count) =>
  Promise.all(origins.flatMap((origin) => Array.from({ length: count }, () => get(origin + path))))
const passedOf = (answers) => answers.filter(({ status }) => status === 200)

test('four server processes share one rate limit, and together allow exactly the configured number of requests', async () => {
  const answers = await flood('/api/ada', 75)
  const totals = passedOf(answers).map(({ body }) => Number(body))
  assert.deepEqual(
    totals.sort((a, b) => a - b),
    Array.from({ length: 100 }, (_, index) => index + 1),
  )
  const refused = answers.filter(({ status }) => status === 429)
  assert.equal(refused.length, 200)
  for (const { headers } of refused) {
    const seconds = Number(headers.get('retry-after'))
    assert.ok(seconds > 3000 && seconds <= 3601, `Retry-After is ${seconds}`)
  }
  assert.equal((await get(`${origins[0]}/api/bob`)).body, '1')
  assert.equal(complaints, '')
})

test('successful logins do not count towards the limit, and failed logins count across all processes', async () => {
  for (const origin of origins) {
    assert.equal((await get(`${origin}/login/200`)).status, 200)
    while ((await get(`${origin}/logins`)).body !== '0') await sleep(10)
  }
  const statuses = []
  for (const origin of origins) statuses.push((await get(`${origin}/login/401`)).status)
  assert.deepEqual(statuses, [401, 401, 429, 429])
})

test('the documented example limits requests', async (t) => {
  process.env.PORT = '0'
  const { example, close } = await runExample('express-rate-limit', { exports: ['server', 'store'] })
  t.after(async () => {
    example.server.closeAllConnections()
    example.server.close()
    await example.store.shutdown()
    await close()
  })
  if (!example.server.listening) await once(example.server, 'listening')
  const statuses = []
  while (statuses.length < 101)
    statuses.push((await get(`http://127.0.0.1:${example.server.address().port}`)).status)
  assert.deepEqual(statuses, [...Array(100).fill(200), 429])
})
