/** Tests the HTTP port of a real node. */

import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { get as getPlain, type IncomingMessage } from 'node:http'
import { get, type RequestOptions } from 'node:https'
import { connect } from 'node:net'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { HttpPort } from '../../../src/adapters/http/http-port.ts'
import { systemRandom } from '../../../src/adapters/system/random.ts'
import { resolveClusterConfig } from '../../../src/config/load.ts'
import { silentLog } from '../../../src/kernel/log.ts'
import { CacheNode } from '../../../src/node/cache-node.ts'
import { hashOfToken, newToken } from '../../../src/security/tokens.ts'
import { CertificateFolder, TestAuthority } from '../../harness/certificates.ts'
import { startNodeCluster } from '../../support/clusters/node-cluster.ts'
import { ask, resultOf } from '../../support/processes/commands.ts'
import { WAIT_MS_MAX } from '../../support/runner/patience.ts'
import { folderForTest } from '../../support/runner/temporary-folder.ts'

const PORT = 21_330
const HTTP = { host: '127.0.0.1', port: PORT + 1, text: `127.0.0.1:${PORT + 1}` }
const node = { id: 'node1', address: `127.0.0.1:${PORT}`, http: HTTP.text, dataDir: 'none' }

async function status(path: string, options: RequestOptions = {}): Promise<number | undefined> {
  const request = (options.ca ? get : getPlain)({ ...HTTP, path, agent: false, ...options })
  const [response] = (await once(request, 'response')) as [IncomingMessage]
  return response.resume().statusCode
}

it("the HTTP port serves metrics and health probes, but only under the node's configured host names", async () => {
  await using _cluster = await startNodeCluster(PORT, 1, {
    nodes: [{ ...node, httpUrl: 'https://proxy.test:8443/cache/node1' }],
    httpHosts: ['cache.test'],
  })
  const response = await fetch(`http://${HTTP.text}/metrics`)
  expect(response.headers.get('content-type')).toBe('text/plain; version=0.0.4; charset=utf-8')
  expect(await response.text()).toContain('ringcache_nodes{state="up"} 1\n')
  expect(await status('/readyz')).toBe(200)
  expect(await status('/nothing')).toBe(404)
  expect(await status('/metrics', { method: 'POST' })).toBe(405)
  expect(await status('/metrics', { headers: { host: 'cache.test:80' } })).toBe(200)
  expect(await status('/metrics', { headers: { host: 'proxy.test:8443' } })).toBe(200)
  await expect
    .poll(async () => (await fetch(`http://${HTTP.text}/dashboard/overview`)).json())
    .toMatchObject({ nodes: [{ url: 'https://proxy.test:8443/cache/node1/' }] })
  expect(await status('/metrics', { headers: { host: 'other.test' } })).toBe(403)
  expect(await status('/metrics', { auth: 'operator:for-the-proxy' })).toBe(200)
  const other = { ...node, address: `127.0.0.1:${PORT + 2}` }
  await expect(startNodeCluster(PORT, 1, { nodes: [other] })).rejects.toThrow(
    /21331 is already in use.*`http` port/,
  )
})

it('the dashboard shows the findings of `cluster check`, including differences from cluster.yaml', async () => {
  const folder = folderForTest()
  const config = join(folder, 'cluster.yaml')
  const file = { nodes: [node], memory: { limit: '1gb' }, replication: { partitions: 8 } }
  writeFileSync(config, JSON.stringify(file))
  await using started = await CacheNode.start({ config, nodeId: node.id, log: silentLog })
  await started.whenServing(WAIT_MS_MAX)
  writeFileSync(config, JSON.stringify({ ...file, regions: { pages: {} } }))
  await expect
    .poll(async () => (await fetch(`http://${HTTP.text}/dashboard/overview`)).text())
    .toContain('The cluster.yaml of node1 has the region pages, which the cluster lacks')
})

it('the HTTP port enforces TLS, credentials and permissions, except for the health probes', async () => {
  const authority = await TestAuthority.create()
  const folder = new CertificateFolder()
  onTestFinished(() => folder.remove())
  const { ca } = authority
  folder.write({ ca, ...(await authority.node()) })
  const [watcher, shop] = [newToken(systemRandom), newToken(systemRandom)]
  await using _cluster = await startNodeCluster(PORT, 1, {
    nodes: [node],
    tls: { ...folder.sources, clients: 'certificate-or-token' },
    auth: {
      tokens: Object.entries({ watcher, shop }).map(([name, token]) => ({
        name,
        hash: hashOfToken(token),
        roles: [name],
      })),
    },
    access: [{ permissions: ['monitor'], roles: ['watcher'] }],
  })
  const withToken = (token: string) => ({ ca, headers: { authorization: `Bearer ${token}` } })
  await expect.poll(() => status('/metrics', withToken(shop))).toBe(403)
  expect(await status('/metrics', withToken(watcher))).toBe(200)
  expect(await status('/metrics', { ca, ...(await authority.client('eve', ['watcher'])) })).toBe(200)
  expect(await status('/metrics', withToken('wrong'))).toBe(401)
  expect(await status('/metrics', { ca })).toBe(401)
  const proxied = (token?: string) =>
    status('/metrics', { ca, auth: `watcher:${watcher}`, headers: token ? { 'ringcache-token': token } : {} })
  expect([await proxied(watcher), await proxied(shop), await proxied('wrong'), await proxied()]).toEqual([
    200, 403, 403, 403,
  ])
  expect(await status('/metrics', { headers: withToken(watcher).headers })).toBe(401)
  expect([await status('/', { ca }), await status('/dashboard/overview', { ca })]).toEqual([200, 401])
  expect(await status('/dashboard/overview', withToken(watcher))).toBe(200)
  expect([await status('/healthz'), await status('/readyz', { ca })]).toEqual([200, 200])
})

it('a configuration with an unsecured HTTP port on a non-loopback address is refused', () => {
  expect(() => resolveClusterConfig({ nodes: [{ ...node, http: '0.0.0.0:7501' }] })).toThrow(
    'not a loopback address',
  )
})

it('the HTTP port closes a connection that never completes its request', async () => {
  const port = new HttpPort({ answer: async () => ({ type: 'text/plain', body: '' }), deadlineMs: 50 })
  await port.listen(HTTP)
  onTestFinished(() => port.close())
  const socket = connect(HTTP)
    .on('error', () => {})
    .resume()
  socket.write('GET / HTTP/1.1\r\n')
  await expect.poll(() => socket.destroyed).toBe(true)
})

it('the dashboard shows a failed backup only until a later backup succeeds on any node', async () => {
  const other = { id: 'node2', address: `127.0.0.1:${PORT + 2}`, dataDir: 'none' }
  await using _cluster = await startNodeCluster(PORT, 2, {
    nodes: [node, other],
    replication: { factor: 2, partitions: 8 },
  })
  const overview = async (): Promise<string> => (await fetch(`http://${HTTP.text}/dashboard/overview`)).text()
  await ask([node.address], 'backup', 'create', 'monday', '--to', import.meta.filename)
  await expect.poll(overview).toContain('node1 reports backup.failed')
  await resultOf([other.address], 'backup', 'create', 'monday', '--to', folderForTest())
  await expect.poll(overview).not.toContain('backup.failed')
})
