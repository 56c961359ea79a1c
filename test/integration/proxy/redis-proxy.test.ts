/** Tests the Redis proxy in front of a secured cluster, and the command `ringcache proxy`. */

import { connect as connectPlain } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect as connectTls } from 'node:tls'
import { expect, it, onTestFinished } from 'vitest'
import { systemRandom } from '../../../src/adapters/system/random.ts'
import { connect } from '../../../src/client/connect.ts'
import { startProxy } from '../../../src/proxy/index.ts'
import { hashOfToken, newToken } from '../../../src/security/tokens.ts'
import { CertificateFolder, TestAuthority } from '../../harness/certificates.ts'
import { launchCommand, MAIN } from '../../harness/launch.ts'
import { launchScript } from '../../harness/processes.ts'
import { startNodeCluster } from '../../support/clusters/node-cluster.ts'
import { RespClient } from '../../support/redis/resp-client.ts'
import { PATIENT, PATIENT_COMMAND } from '../../support/runner/patience.ts'

const PORT = 24_110
const matching = (pattern: RegExp) => expect.stringMatching(pattern)

async function securedCluster(port: number, more: object, clients: string) {
  const authority = await TestAuthority.create()
  const folder = new CertificateFolder()
  const listenTls = await authority.node()
  folder.write({ ca: authority.ca, ...listenTls })
  const cluster = await startNodeCluster(port, 1, { tls: { ...folder.sources, clients }, ...more })
  onTestFinished(() => cluster.close().then(() => folder.remove()))
  const tls = { ca: authority.ca, ...(await authority.client('admin', ['admin'])) }
  return { ...PATIENT, nodes: cluster.addresses, tls, listenTls, listen: '127.0.0.1:0' }
}

it("a Redis connection gets the permissions of the token that it sent, never the proxy's own permissions", async () => {
  const [web, ops] = [newToken(systemRandom), newToken(systemRandom)]
  const tokens = [
    { name: 'web', hash: hashOfToken(web), roles: ['web'] },
    { name: 'ops', hash: hashOfToken(ops), roles: ['admin'] },
  ]
  const options = await securedCluster(PORT, { auth: { tokens } }, 'certificate-or-token')
  const { ca } = options.tls
  const administer = async (line: string) => {
    const words = [...line.split(' '), '--address', options.nodes.join(), ...PATIENT_COMMAND]
    expect(
      await launchCommand(words, { env: { RINGCACHE_CA: ca, RINGCACHE_TOKEN: ops } }).ended,
    ).toMatchObject({ code: 0 })
  }
  const warnings: string[] = []
  await (await startProxy({ ...options, tls: { ca }, onWarning: (text) => warnings.push(text) })).close()
  expect(warnings).toEqual([matching(/ringcache region create redis-0$/)])

  await using proxy = await startProxy(options)
  const open = () => new RespClient(connectTls(proxy.port, '127.0.0.1', { ca }))
  await administer('access allow cart:* --region redis-0 --role web --may read,write')
  await administer('access allow log:* --region redis-0 --role web --may write')
  expect(await new RespClient(connectPlain(proxy.port, '127.0.0.1')).send('PING')).toMatch(/only TLS/)
  expect(await open().all(`AUTH ${ops}`, 'SET secret 1')).toEqual(['+OK', '+OK'])

  const redis = open()
  const [noAuth, wrong, denied] = [/^-NOAUTH/, /^-WRONGPASS/, /^-NOPERM/].map(matching)
  expect(await redis.all('GET secret', 'HELLO 3', 'EVAL return 0', 'AUTH ', 'AUTH wrong', 'PING')).toEqual([
    noAuth,
    noAuth,
    noAuth,
    wrong,
    wrong,
    noAuth,
  ])
  expect(await redis.send('HELLO', 3, 'AUTH', 'default', web)).toContain(':3')
  expect(await redis.all('SET cart:1 1', 'INCR cart:1', 'MSET log:{a}1 x log:{a}2 y', 'KEYS *')).toEqual([
    '+OK',
    ':2',
    '+OK',
    ['*', '$cart:1'],
  ])
  expect(await redis.all('GET secret', 'EVAL return 1 secret', 'FLUSHDB')).toEqual([denied, denied, denied])
  expect(await redis.send('MGET', ...Array(2000).fill('cart:1'))).toEqual(['*', ...Array(2000).fill('$2')])
  expect(await redis.send('MGET', ...Array(20).fill('secret'))).toEqual(denied)
  // These commands share one batch. The forbidden DEL must still be refused, although the other commands are allowed.
  expect(
    await redis.all('INCR cart:1', 'INCR cart:1', 'DEL cart:1', 'INCR cart:1', 'GET cart:1', 'INCR cart:1'),
  ).toEqual([':3', ':4', denied, ':5', '$5', ':6'])

  await administer('auth revoke web')
  await expect.poll(() => redis.send('GET', 'cart:1')).toEqual(noAuth)
  expect(await open().send('AUTH', web)).toEqual(wrong)
})

it('every password is rejected if the cluster authenticates only by certificate', async () => {
  const options = await securedCluster(PORT + 1, {}, 'required')
  await using proxy = await startProxy({ ...options, lazy: true, onWarning() {} })
  const redis = new RespClient(connectTls(proxy.port, '127.0.0.1', { ca: options.tls.ca }))
  expect(await redis.all('AUTH anything', 'GET k')).toEqual(
    Array(2).fill(matching(/^-(WRONGPASS|NOAUTH|.*checks no tokens)/)),
  )
})

it('the proxy refuses to listen on a non-loopback address if its cluster checks no tokens', async () => {
  const cluster = await startNodeCluster(PORT + 2, 1)
  onTestFinished(() => cluster.close())
  const options = {
    ...PATIENT,
    nodes: cluster.addresses,
    listenTls: await (await TestAuthority.create()).node(),
  }
  await expect(startProxy({ ...options, listen: '0.0.0.0:0' })).rejects.toThrow(/checks no tokens/)
})

it('`ringcache proxy` waits for its cluster, creates regions, reports its state and shuts down cleanly', async () => {
  const [node, http] = [`127.0.0.1:${PORT + 3}`, `127.0.0.1:${PORT + 4}`]
  const words = `proxy --lazy --listen 127.0.0.1:0 --address ${node} --http ${http} --database 2=default`
  const command = launchScript([MAIN, ...words.split(' ')])
  const [, port] = await command.printed(/ready: .*:(\d+)\n/)
  const status = async (path: string) => (await fetch(`http://${http}${path}`)).status
  expect([await status('/healthz'), await status('/readyz')]).toEqual([200, 503])
  const cluster = await startNodeCluster(PORT + 3, 1)
  onTestFinished(() => cluster.close())
  await expect.poll(() => status('/readyz')).toBe(200)
  const redis = new RespClient(connectPlain(Number(port), '127.0.0.1'))
  expect(await redis.all('SET k zero', 'SELECT 2', 'SET k two')).toEqual(['+OK', '+OK', '+OK'])
  await using cache = await connect({ ...PATIENT, nodes: [node] })
  expect([await cache.region('redis-0').get('k'), await cache.get('k')]).toEqual(['zero', 'two'])
  expect(await (await fetch(`http://${http}/metrics`)).text()).toContain(
    'ringcache_proxy_commands_total{command="set"} 2',
  )
  expect(await command.end('SIGTERM')).toMatchObject({ code: 0 })
})

it("the proxy's readiness probe detects a lost majority even before any client has authenticated", async () => {
  const tokens = [{ name: 'ops', hash: hashOfToken(newToken(systemRandom)), roles: ['admin'] }]
  const cluster = await startNodeCluster(PORT, 3, { auth: { tokens } })
  onTestFinished(() => cluster.close())
  const http = `127.0.0.1:${PORT + 4}`
  const command = launchScript([
    MAIN,
    ...`proxy --lazy --listen 127.0.0.1:0 --address ${cluster.addresses} --http ${http}`.split(' '),
  ])
  onTestFinished(async () => void (await command.end('SIGKILL')))
  await command.printed(/ready: /)
  const status = async () => (await fetch(`http://${http}/readyz`)).status
  await expect.poll(status).toBe(200)
  await Promise.all(cluster.nodes.slice(1).map((node) => node.close(1000)))
  await expect.poll(status).toBe(503)
})

it('the proxy logs refused commands, and logs whenever its cluster becomes unreachable or reachable again', async () => {
  const warnings: string[] = []
  const http = `127.0.0.1:${PORT + 4}`
  await using proxy = await startProxy({
    nodes: [`127.0.0.1:${PORT}`],
    listen: '127.0.0.1:0',
    http,
    lazy: true,
    connectTimeout: '1s',
    databases: { 0: 'default' },
    onWarning: (text) => warnings.push(text),
  })
  const last = () => warnings.findLast((text) => text.startsWith('the cluster is'))
  const redis = new RespClient(connectPlain(proxy.port, '127.0.0.1'))
  for (let round = 0; round < 2; round++) {
    await expect.poll(last).toMatch(/unreachable or has no majority/)
    await using _cluster = await startNodeCluster(PORT, 1)
    await expect.poll(() => redis.send('GET', 'k')).toBe('nil')
    await expect.poll(last).toBe('the cluster is reachable again')
    await redis.send('LPUSH', 'k', 'v')
  }
  expect(warnings).toContainEqual(matching(/^LPUSH from .* was refused/))
  expect(await (await fetch(`http://${http}/metrics`)).text()).toContain(
    'ringcache_proxy_refusals_total{command="lpush"} 2',
  )
})

it('the proxy does not mistake a revoked token for the loss of its cluster', async () => {
  const [web, ops] = [newToken(systemRandom), newToken(systemRandom)]
  const tokens = Object.entries({ web, ops }).map(([name, token]) => ({
    name,
    hash: hashOfToken(token),
    roles: ['admin'],
  }))
  await using cluster = await startNodeCluster(PORT, 1, { auth: { tokens } })
  const warnings: string[] = []
  await using proxy = await startProxy({
    ...PATIENT,
    nodes: cluster.addresses,
    auth: { token: ops },
    listen: '127.0.0.1:0',
    onWarning: (text) => warnings.push(text),
  })
  const redis = new RespClient(connectPlain(proxy.port, '127.0.0.1'))
  expect(await redis.send('AUTH', web)).toBe('+OK')
  const revoke = ['auth', 'revoke', 'web', '--address', cluster.addresses.join(), ...PATIENT_COMMAND]
  await launchCommand(revoke, { env: { RINGCACHE_TOKEN: ops } }).ended
  await expect.poll(() => redis.send('GET', 'k')).toMatch(/^-NOAUTH/)
  // Wait long enough for a warning to appear, since the proxy checks its cache clients once a second.
  await sleep(2000)
  expect(warnings).toEqual([])
})

it('the proxy accepts at most 256 different auth tokens, and needs less than 512 MiB for them', async () => {
  const secrets = Array.from({ length: 257 }, () => newToken(systemRandom))
  const tokens = secrets.map((secret, i) => ({
    name: `app${i}`,
    hash: hashOfToken(secret),
    roles: ['admin'],
  }))
  const options = await securedCluster(PORT, { auth: { tokens } }, 'certificate-or-token')
  const warnings: string[] = []
  await using proxy = await startProxy({ ...options, onWarning: (text) => warnings.push(text) })
  const residentBytes = process.memoryUsage.rss()
  const replies = []
  for (const secret of secrets) {
    const redis = new RespClient(connectTls(proxy.port, '127.0.0.1', { ca: options.tls.ca }))
    replies.push((await redis.all(`AUTH ${secret}`, 'SET k v'))[0])
  }
  expect(replies).toEqual([...Array(256).fill('+OK'), matching(/^-TRYAGAIN .* at most 256 tokens/)])
  expect(warnings).toContainEqual(matching(/refused, because .* 256 tokens/))
  expect(process.memoryUsage.rss() - residentBytes).toBeLessThan(512 * 1024 * 1024)
})
