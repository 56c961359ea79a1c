/** Tests clients of real node processes that have one address, and cannot reach those that the nodes advertise. */

import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { readdirSync, readFileSync } from 'node:fs'
import { type AddressInfo, connect as connectPlain, createServer, type Socket } from 'node:net'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest'
import { AdminChannel } from '../../../src/adapters/grpc/admin-channel.ts'
import { loadAdminService } from '../../../src/adapters/grpc/proto.ts'
import { systemRandom } from '../../../src/adapters/system/random.ts'
import { CertificateFiles } from '../../../src/adapters/tls/certificate-files.ts'
import { TlsConnector } from '../../../src/adapters/tls/tls-connector.ts'
import { connectAdmin } from '../../../src/admin/connect.ts'
import { addSite } from '../../../src/admin/sites/add-site.ts'
import type { Cache } from '../../../src/client/cache.ts'
import { connect } from '../../../src/client/connect.ts'
import type { ConnectOptions } from '../../../src/client/options/client-options.ts'
import { resolveTls } from '../../../src/client/options/tls-options.ts'
import { startProxy } from '../../../src/proxy/index.ts'
import { hashOfToken, newToken } from '../../../src/security/tokens.ts'
import { direct, synchronizer } from '../../../src/sites/index.ts'
import { CertificateFolder, TestAuthority } from '../../harness/certificates.ts'
import { HiddenNodes } from '../../harness/network/hidden-nodes.ts'
import { LinkRate } from '../../harness/network/link-rate.ts'
import type { PairProxy } from '../../harness/network/pair-proxy.ts'
import { serving } from '../../harness/node-processes.ts'
import { primaryOf } from '../../harness/primary-of.ts'
import { outputOf } from '../../harness/run-command.ts'
import { runCommand } from '../../support/processes/commands.ts'
import { RespClient } from '../../support/redis/resp-client.ts'
import { PATIENT, PATIENT_COMMAND, PATIENT_REPLICATION } from '../../support/runner/patience.ts'

const PORT = 26_100
const KEYS = Array.from({ length: 48 }, (_, i) => `k${i}`)
const TOKEN = newToken(systemRandom)
const SECRET = 'a cluster secret of more than thirty-two characters'

/** Increments all keys until `work` has ended. No call may fail, or count twice. */
async function countDuring(cache: Cache, work: () => Promise<unknown>): Promise<void> {
  const prefix = randomBytes(4).toString('hex')
  let isOver = false
  const count = async (): Promise<void> => {
    for (let round = 1; !isOver; round++) {
      const counts = await Promise.all(KEYS.map((key) => cache.increment(`${prefix}:${key}`)))
      expect(new Set(counts)).toEqual(new Set([round]))
      await sleep(20)
    }
  }
  await Promise.all([count(), work().finally(() => (isOver = true))])
}

describe.for(['no TLS', 'client certificates', 'TLS and tokens'] as const)('with %s, one address', (kind) => {
  const certificates = new CertificateFolder()
  let nodes: HiddenNodes
  let options: Pick<ConnectOptions, 'nodes' | 'tls' | 'auth' | 'timeout' | 'connectTimeout'>
  let env: NodeJS.ProcessEnv = {}
  const command = async (line: string): Promise<string> =>
    outputOf(await runCommand([...line.split(' '), '-a', nodes.balancerAddress, ...PATIENT_COMMAND], env))

  beforeAll(async () => {
    const authority = await TestAuthority.create()
    const { ca } = authority
    certificates.write({ ca, ...(await authority.node()) })
    const own = await authority.client('shop', ['admin'])
    const auth = { secret: SECRET, tokens: [{ name: 'shop', hash: hashOfToken(TOKEN), roles: ['admin'] }] }
    const [config, client, variables] = {
      'no TLS': [{ auth }, { auth: { token: TOKEN } }, { RINGCACHE_TOKEN: TOKEN }],
      'client certificates': [
        { tls: certificates.sources },
        { tls: { ca, ...own } },
        { RINGCACHE_CA: ca, RINGCACHE_CERT: own.cert, RINGCACHE_KEY: own.key },
      ],
      'TLS and tokens': [
        { tls: { ...certificates.sources, clients: 'certificate-or-token' }, auth },
        { tls: { ca }, auth: { token: TOKEN } },
        { RINGCACHE_CA: ca, RINGCACHE_TOKEN: TOKEN },
      ],
    }[kind]
    const replication = { partitions: 16, ...PATIENT_REPLICATION }
    nodes = new HiddenNodes(PORT, { ...config, replication, audit: { enabled: true } })
    for (const { id } of nodes.nodes) nodes.start(id)
    options = { ...PATIENT, ...(client as object), nodes: [nodes.balancerAddress] }
    env = variables as NodeJS.ProcessEnv
    await serving(nodes.listenAddresses, options)
  })
  afterAll(async () => {
    await nodes?.[Symbol.asyncDispose]()
    certificates.remove()
  })

  it('carries small, medium and large values to all nodes, through a forwarded port and a load balancer', async () => {
    for (const address of [nodes.listenAddresses[0] as string, nodes.balancerAddress]) {
      await using cache = await connect<Buffer>({ ...options, nodes: [address] })
      const keys = nodes.nodes.map(({ id }) => KEYS.find((key) => primaryOf(cache, key) === id) as string)
      for (const bytes of [10, 62_000, 700_000, 5_000_000]) {
        const values = keys.map(() => randomBytes(bytes))
        await Promise.all(keys.map((key, i) => cache.set(key, values[i] as Buffer)))
        expect(await cache.mget(keys)).toEqual(values)
      }
      expect((await cache.stats()).missing).toEqual([])
    }
  })

  it('lets the admin client and the commands hear from every node, and shows the relayed client', async () => {
    await using cache = await connect({ ...options, nodes: nodes.listenAddresses.slice(0, 1), name: 'far' })
    await cache.mget(KEYS)
    await using admin = await connectAdmin(options)
    const clients = await admin.getClients()
    expect(clients.missing).toEqual([])
    expect(clients.filter(({ name }) => name === 'far')).toMatchObject([
      { identity: 'shop', relay: 'node1', address: expect.stringMatching(/^127\.0\.0\.1:\d+$/) },
    ])
    expect(await command('client list')).toMatch(/^far .* node1$/m)
    expect(await command('metrics show')).toMatch(/ringcache_relayed_clients\{[^}]*node="node3"[^}]*\} 1/)
    for (const key of KEYS.slice(0, 6)) await command(`key set ${key} 1`)
  })

  it("writes the caller's identity and address to the audit log of the node behind the relay", async () => {
    await using admin = await connectAdmin(options)
    const sources = resolveTls(options.tls, {})
    const channel = new AdminChannel(
      nodes.addresses[1] as string,
      loadAdminService(),
      sources && new TlsConnector(await CertificateFiles.open(sources)),
      () => (options.auth === undefined ? '' : TOKEN),
      {
        address: nodes.listenAddresses[0] as string,
        target: { clusterId: (await admin.getStatus()).clusterId, nodeId: 'node2' },
      },
    )
    onTestFinished(() => channel.close())
    await channel.call('revokeCredential', { id: 'mallory', untilMs: 0 }, PATIENT.timeout)
    const lines = (): string[] => {
      const files = readdirSync(nodes.folder, { recursive: true, encoding: 'utf8' })
      const logs = files.filter((file) => /node2.*audit.*\.\w+$/.test(file))
      return logs.flatMap((file) => readFileSync(join(nodes.folder, file), 'utf8').split('\n'))
    }
    await expect
      .poll(() => lines().findLast((line) => line.includes('mallory')))
      .toMatch(/^(?=.*"shop").*"127\.0\.0\.1:\d+"/)
  })

  // The limit does not depend on TLS, so one kind of cluster is enough.
  if (kind === 'no TLS')
    it('carries more tunnels than a node admits streams of other nodes', async () => {
      const nodesOption = nodes.listenAddresses.slice(0, 1)
      const clients: Cache[] = []
      const addClient = async (): Promise<void> => {
        const cache = await connect({ ...options, nodes: nodesOption })
        clients.push(cache)
        await cache.mget(KEYS)
      }
      try {
        // The clients share this process. If all began at once, they would stall it for longer than a handshake may take.
        while (clients.length < 180) await Promise.all(Array.from({ length: 10 }, addClient))
        expect(await command('metrics show')).toMatch(
          /ringcache_relayed_clients\{[^}]*node="node2"[^}]*\} 18\d/,
        )
      } finally {
        await Promise.all(clients.map((cache) => cache.close()))
      }
      await expect
        .poll(() => command('metrics show'), { interval: 200 })
        .not.toMatch(/^ringcache_relay_tunnels\S* \d\d/m)
    })

  it('lets no late write undo a later one when it leads to another node', async () => {
    const pairs: { near: Socket; far: Socket; delayed?: Buffer[] }[] = []
    let target = nodes.listenAddresses[0] as string
    const balancer = createServer((near) => {
      const far = connectPlain(Number(target.split(':')[1]), '127.0.0.1')
      const pair: (typeof pairs)[number] = { near, far }
      near.on('data', (data: Buffer) => pair.delayed?.push(data) ?? far.write(data)).on('error', () => {})
      far.on('data', (data) => near.write(data)).on('error', () => {})
      pairs.push(pair)
    })
    onTestFinished(() => {
      balancer.close()
      for (const { near, far } of pairs) for (const socket of [near, far]) socket.destroy()
    })
    await once(balancer.listen(0, '127.0.0.1'), 'listening')
    const { port } = balancer.address() as AddressInfo
    await using cache = await connect({ ...options, nodes: [`127.0.0.1:${port}`] })
    await Promise.all(KEYS.map((key) => cache.set(key, 'first')))

    const abandoned = [...pairs]
    for (const pair of abandoned) pair.delayed = []
    target = nodes.listenAddresses[1] as string
    await Promise.allSettled(KEYS.map((key) => cache.set(key, 'old', { timeout: 300 })))
    for (const { near } of abandoned) near.destroy()
    await Promise.all(KEYS.map((key) => cache.set(key, 'new')))
    for (const { far, delayed = [] } of abandoned) far.end(Buffer.concat(delayed))
    await expect.poll(() => abandoned.every(({ far }) => far.destroyed)).toBe(true)
    expect(new Set(await cache.mget(KEYS))).toEqual(new Set(['new']))
  })

  it('serves the Redis proxy', async () => {
    await command('region create redis-0')
    await using proxy = await startProxy({ ...options, listen: '127.0.0.1:0' })
    const redis = new RespClient(connectPlain(proxy.port, '127.0.0.1'))
    if (options.auth !== undefined) expect(await redis.send('AUTH', TOKEN)).toBe('+OK')
    expect(await redis.all(...KEYS.map((key) => `SET ${key} 1`))).toEqual(KEYS.map(() => '+OK'))
  })

  it('fails no call while each node behind the load balancer is restarted', async () => {
    await using cache = await connect(options)
    await using admin = await connectAdmin({ ...options, nodes: nodes.listenAddresses })
    await countDuring(cache, async () => {
      for (const [i, { id }] of nodes.nodes.entries()) {
        await sleep(500)
        await (i === 1 ? nodes.kill(id) : nodes.stop(id))
        nodes.start(id)
        await expect.poll(async () => (await admin.getClients()).missing, { interval: 200 }).toEqual([])
        await admin.checkSafe({ wait: true })
      }
    })
  })

  it('is no longer needed once the advertised addresses work, and helps again when one falls silent', async () => {
    await using cache = await connect({ ...options, name: 'near' })
    await using admin = await connectAdmin({ ...options, nodes: nodes.listenAddresses })
    const isRelayed = async (): Promise<boolean> =>
      (await admin.getClients()).some(({ name, relay }) => name === 'near' && relay !== '')
    await countDuring(cache, async () => {
      await expect.poll(isRelayed, { interval: 200 }).toBe(true)
      for (const proxy of nodes.advertised) proxy.nodeIsUp(true)
      await expect.poll(isRelayed, { interval: 200 }).toBe(false)
      for (const proxy of nodes.advertised) proxy.setCut('back', true)
      await expect.poll(isRelayed, { interval: 200 }).toBe(true)
    })
  })
})

it('a synchronizer carries all keys between two clusters of which it reaches only the load balancers', async () => {
  const keep = <R extends AsyncDisposable>(resource: R): R => {
    onTestFinished(async () => resource[Symbol.asyncDispose]())
    return resource
  }
  const start = async (name: string, port: number) => {
    const nodes = keep(
      new HiddenNodes(port, { name, replication: { partitions: 16, ...PATIENT_REPLICATION } }),
    )
    for (const { id } of nodes.nodes) nodes.start(id)
    await serving(nodes.listenAddresses, {})
    const options = { ...PATIENT, nodes: [nodes.balancerAddress] }
    const [cache, admin] = [keep(await connect(options)), keep(await connectAdmin(options))]
    return { name, address: nodes.balancerAddress, cache, admin }
  }
  const [eu, us] = [await start('eu', PORT + 10), await start('us', PORT + 20)]
  await addSite(us, [eu], { regions: ['default'] })
  keep(await synchronizer(eu.cache, { bus: direct({ us: { ...PATIENT, nodes: [us.address] } }) }))
  await eu.cache.mset(KEYS.map((key) => [key, key] as const))
  await expect.poll(() => us.cache.mget(KEYS), { interval: 100 }).toEqual(KEYS)
})

it('a slow upload is not restarted through a relay', async () => {
  await using nodes = new HiddenNodes(PORT + 30, { replication: { partitions: 16, ...PATIENT_REPLICATION } })
  for (const { id } of nodes.nodes) nodes.start(id)
  for (const proxy of nodes.advertised) proxy.nodeIsUp(true)
  await serving(nodes.addresses, {})
  await using cache = await connect({ ...PATIENT, nodes: nodes.addresses })
  const slow = nodes.advertised[1] as PairProxy
  slow.setRate('forth', new LinkRate(200_000))
  const value = randomBytes(900_000)
  await cache.set(KEYS.find((key) => primaryOf(cache, key) === 'node2') as string, value)
  const others = nodes.advertised.filter((proxy) => proxy !== slow)
  expect(others.reduce((sum, proxy) => sum + proxy.bytes('forth'), 0)).toBeLessThan(value.length / 2)
})
