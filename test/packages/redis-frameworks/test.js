/**
 * Tests Socket.IO and Spring Session, first on Redis and then through ringcache proxies. The tests need redis-server,
 * Maven and a JDK of version 17 or later.
 */

import assert from 'node:assert/strict'
import { execFileSync, spawn } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { createServer } from 'node:http'
import { after, before, describe, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { createAdapter } from '@socket.io/redis-adapter'
import Redis from 'ioredis'
import { Server } from 'socket.io'
import { io } from 'socket.io-client'

const shared = `${process.env.RINGCACHE_CHECKOUT}/test/packages`
const { freePort } = await import(`${shared}/documented-example.mjs`)
const { startProxiedCluster } = await import(`${shared}/proxied-cluster.mjs`)

const USERS = 12
const VISITS = 20
const BROADCASTS = 200
const PATIENCE_MS = 30_000

execFileSync('mvn', ['--batch-mode', '--quiet', 'dependency:copy-dependencies', '-DoutputDirectory=lib'], {
  stdio: 'inherit',
})
execFileSync('javac', ['-cp', 'lib/*', '-d', 'classes', 'Visits.java'])

/** Starts a program, and resolves once the program has printed `readyText`. */
function startProgram(program, args, readyText) {
  const child = spawn(program, args, { stdio: ['ignore', 'pipe', 'inherit'] })
  let output = ''
  return new Promise((resolve, reject) => {
    child.on('error', reject).on('exit', () => reject(new Error(`${program} has ended:\n${output}`)))
    child.stdout.on('data', (text) => {
      output += text
      if (output.includes(readyText)) resolve({ output: () => output, stop: () => child.kill('SIGKILL') })
    })
  })
}

async function startRedis() {
  const port = await freePort()
  const args = ['--bind', '127.0.0.1', '--port', port, '--save', '']
  const { stop } = await startProgram('redis-server', args, 'Ready to accept')
  return { url: `redis://127.0.0.1:${port}`, stop }
}

/** Starts a Socket.IO server and connects one client to it. */
async function startChat(t, url) {
  const [publisher, subscriber] = [new Redis(url), new Redis(url)]
  const http = createServer().listen(0, '127.0.0.1')
  const server = new Server(http, {
    adapter: createAdapter(publisher, subscriber, { requestsTimeout: PATIENCE_MS }),
  })
  await once(http, 'listening')
  const client = io(`http://127.0.0.1:${http.address().port}`, { transports: ['websocket'] })
  t.after(async () => {
    client.close()
    await server.close()
    await Promise.all([publisher.quit(), subscriber.quit()])
  })
  // Use PING to wait for the adapter's subscriptions, whose replies arrive before the reply to PING.
  await Promise.all([once(client, 'connect'), subscriber.ping()])
  return { server, client }
}

for (const [name, start] of Object.entries({ Redis: startRedis, ringcache: startProxiedCluster })) {
  describe(name, () => {
    let store
    before(async () => {
      store = await start()
    })
    after(() => store.stop())

    test("three Socket.IO servers list and reach each other's clients", async (t) => {
      const urls = [store.url, store.url, (await store.addProxy?.()) ?? store.url]
      const chats = await Promise.all(urls.map((url) => startChat(t, url)))
      const ids = chats.map(({ client }) => client.id).sort()
      for (const { server, client } of chats) {
        assert.deepEqual((await server.fetchSockets()).map(({ id }) => id).sort(), ids)
        const received = []
        client.on('number', (number) => received.push(number)).on('report', (reply) => reply(received))
      }
      const [{ server }] = chats
      const numbers = Array.from({ length: BROADCASTS }, (_, i) => i)
      for (const number of numbers) server.emit('number', number)
      assert.deepEqual(await server.timeout(PATIENCE_MS).emitWithAck('report'), [numbers, numbers, numbers])

      server.in(chats[2].client.id).socketsJoin('room')
      assert.deepEqual(
        (await server.in('room').fetchSockets()).map(({ id }) => id),
        [chats[2].client.id],
      )
    })

    test('two Socket.IO servers lose no broadcast in a rolling restart, also with large attachments', async (t) => {
      const chats = [await startChat(t, store.url), await startChat(t, store.url)]
      for (const { client } of chats) {
        const received = [[], []]
        client
          .on('file', (from, bytes) => received[from].push(bytes.length))
          .on('report', (reply) => reply(received))
      }
      const sent = []
      const timer = setInterval(() => {
        sent.push(sent.length % 50 === 0 ? 1_000_000 : sent.length)
        for (const [from, { server }] of chats.entries()) server.emit('file', from, randomBytes(sent.at(-1)))
      }, 20)
      await Promise.all([store.rollingRestart?.(), sleep(2000)]).finally(() => clearInterval(timer))
      for (const [from, { server }] of chats.entries()) {
        const reports = await server.timeout(PATIENCE_MS).emitWithAck('report')
        assert.deepEqual(
          reports.map((received) => received[from]),
          [sent, sent],
        )
      }
    })

    test('Spring Session keeps its sessions across logins, even if a ringcache node is killed', async (t) => {
      const port = await freePort()
      const settings = [
        '--server.address=127.0.0.1',
        `--server.port=${port}`,
        `--spring.data.redis.url=${store.url}`,
      ]
      const args = ['-XX:TieredStopAtLevel=1', '-cp', 'classes:lib/*', 'visits.Visits', ...settings]
      const spring = await startProgram('java', args, 'Started Visits')
      const redis = new Redis(store.url)
      t.after(() => {
        spring.stop()
        redis.disconnect()
      })
      const cookies = Array(USERS).fill('')
      async function get(user, path) {
        const response = await fetch(`http://127.0.0.1:${port}/${path}`, {
          headers: { cookie: cookies[user] },
        })
        assert.equal(response.status, 200, spring.output())
        cookies[user] = response.headers.get('set-cookie')?.split(';')[0] ?? cookies[user]
        return response.text()
      }
      async function browse(_, user) {
        for (let visit = 1; visit <= VISITS; visit++) {
          if (user === 0 && visit === VISITS / 2) store.killNode?.()
          assert.equal(await get(user, visit % 2 === 0 ? 'login' : 'visit'), String(visit))
        }
      }
      await Promise.all(cookies.map(browse))

      const keys = await redis.keys('spring:session:*')
      assert.equal(keys.length, USERS)
      for (const key of keys) assert.ok((await redis.ttl(key)) > 0)
      await Promise.all(cookies.map((_, user) => get(user, 'logout')))
      assert.deepEqual(await redis.keys('spring:session:*'), [])
    })
  })
}
