/**
 * Triggers each log line, event and metric that operators should watch according to the docs. The nodes use real
 * sockets. The remaining signals are covered by the test files alerts, cluster-backup, events, limit-refusals,
 * log-faults, redis-proxy, restart-events, snapshot-faults and snapshot-full-disk.
 */

import { randomBytes } from 'node:crypto'
import { rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { Level } from 'level'
import { afterEach, expect, it, onTestFinished, vi } from 'vitest'
import { GrpcDialer } from '../../../src/adapters/grpc/client/dialer.ts'
import { LevelStore } from '../../../src/adapters/level/level-store.ts'
import { connect } from '../../../src/client/connect.ts'
import { resultsOfMset } from '../../../src/client/operations/mset-results.ts'
import type { Epoch } from '../../../src/kernel/ids.ts'
import { CacheNode } from '../../../src/node/cache-node.ts'
import { NodeCore } from '../../../src/node/node-core.ts'
import { manifestKey } from '../../../src/snapshot/layout.ts'
import { encodeTopology } from '../../../src/topology/codec.ts'
import { encodeControl } from '../../../src/wire/peers/control-frames.ts'
import { encodeAsk } from '../../../src/wire/peers/replica-frames.ts'
import { CertificateFolder, TestAuthority, validity } from '../../harness/certificates.ts'
import { PairProxy } from '../../harness/network/pair-proxy.ts'
import { TwoSites } from '../../harness/sites/two-sites.ts'
import { untilBalanced } from '../../support/clusters/balance.ts'
import { startNodeCluster } from '../../support/clusters/node-cluster.ts'
import { ObservedNode } from '../../support/clusters/observed-node.ts'
import { recordedLog } from '../../support/clusters/recorded-log.ts'
import { WatchedStore } from '../../support/databases/watched-store.ts'
import { PATIENT, until } from '../../support/runner/patience.ts'
import { folderForTest } from '../../support/runner/temporary-folder.ts'
import { SMALL_SITES } from '../../support/sites/site-processes.ts'

const PORT = 24_820
const POLL = { interval: 200 }
const addressOf = (index: number): string => `127.0.0.1:${PORT + index}`
const largeEntries = (count: number) =>
  Array.from({ length: count }, (_, i) => [`k${i}`, randomBytes(50_000)] as const)

afterEach(() => void vi.restoreAllMocks())

/** Returns helpers that poll until any of the nodes shows a given event or metric. */
function observe(addresses: readonly string[]) {
  const nodes = addresses.map((address) => new ObservedNode(address))
  for (const node of nodes) onTestFinished(() => node[Symbol.dispose]())
  const poll = (what: string, ask: (node: ObservedNode) => Promise<number | undefined>) =>
    expect.poll(async () => Math.max(...(await Promise.all(nodes.map(ask))).map((one) => one ?? -1)), {
      ...POLL,
      message: what,
    })
  return {
    poll,
    raised: (kind: string) => poll(kind, async (node) => (await node.events(kind)).length).toBeGreaterThan(0),
    metric: (name: string, labels?: Record<string, string>) =>
      poll(name, (node) => node.figure(name, labels)),
  }
}

async function start(count: number, more: object = {}) {
  const log = recordedLog()
  const started = vi.spyOn(NodeCore.prototype, 'start')
  const cluster = await startNodeCluster(PORT, count, { replication: { partitions: 3 }, ...more }, log)
  onTestFinished(() => cluster.close())
  if (count > 2) await untilBalanced(cluster.addresses)
  // A node can serve before it has its replication links, and only an open link can fall silent.
  await until(() => cluster.nodes.every((node) => node.status().peers.every((peer) => peer.following)))
  const cache = await connect({ ...PATIENT, nodes: cluster.addresses })
  onTestFinished(() => cache.close())
  const logged = (text: string) =>
    expect.poll(() => log.lines.map(({ msg }) => msg).join('\n'), POLL).toContain(text)
  return { ...observe(cluster.addresses), cores: started.mock.contexts as NodeCore[], cache, logged, log }
}

/**
 * Routes the connections between the first two nodes through proxies, and returns a function that cuts or restores
 * those connections.
 */
function cuttableLink(): (isCut: boolean) => void {
  const started = vi.spyOn(NodeCore.prototype, 'start')
  const proxies = [0, 1].map((index) => new PairProxy(PORT + 10 + index, PORT + index))
  for (const proxy of proxies) {
    proxy.nodeIsUp(true)
    onTestFinished(() => proxy.close())
  }
  const { open } = GrpcDialer.prototype
  vi.spyOn(GrpcDialer.prototype, 'open').mockImplementation(function (this: GrpcDialer, address, ...rest) {
    const from = (started.mock.contexts as NodeCore[]).find(({ ports }) => ports.dialer === this)
    const to = ['node2', 'node1'].indexOf(from?.options.nodeId ?? '')
    return open.call(this, address === addressOf(to) ? addressOf(10 + to) : address, ...rest)
  })
  return (isCut) => {
    for (const proxy of proxies) for (const way of ['forth', 'back'] as const) proxy.setCut(way, isCut)
  }
}

it('metrics and logs show a cut link between two nodes, and the replica that lags as a result', async () => {
  const setCut = cuttableLink()
  const replication = { partitions: 3, backlog: '1mb', replicaTimeout: '60s' }
  const { cores, cache, poll, metric, logged } = await start(3, { replication, limits: { value: '128kb' } })
  setCut(true)
  await resultsOfMset(cache.mset(largeEntries(20), { durability: 'all', timeout: '1s' }))
  const writesWithin = async (node: ObservedNode, le: string) =>
    (await node.figure('ringcache_request_duration_seconds', { kind: 'write', le })) ?? Number.NaN
  await poll(
    'slow writes',
    async (node) => (await writesWithin(node, '+Inf')) - (await writesWithin(node, '0.1')) || 0,
  ).toBeGreaterThan(0)
  // Suppress topology changes, which would drop the lagging replica. The gauge would then stop counting that replica.
  for (const { control } of cores) vi.spyOn(control, 'propose').mockImplementation(() => {})
  for (const [key, value] of largeEntries(600)) await cache.set(key, value)
  await metric('ringcache_replication_lag_seconds').toBeGreaterThan(0.5)
  await metric('ringcache_replicas_lagging').toBeGreaterThan(0)
  await metric('ringcache_links_cut').toBe(1)
  await logged('a replica lags and is left out until it is brought up again')
})

it('logs, events and metrics show a silent peer, and the loss and return of the majority', async () => {
  const setCut = cuttableLink()
  const { metric, raised, logged } = await start(2, { replication: { partitions: 2, network: 'lan' } })
  setCut(true)
  await logged('hanging up on a peer')
  await raised('majority.lost')
  await metric('ringcache_majority_reached').toBe(0)
  setCut(false)
  await raised('majority.regained')
})

it('a metric shows that two processes use the same node id', async () => {
  const { metric, log } = await start(3)
  const nodes = [0, 1, 3].map((at, i) => ({ id: `node${i + 1}`, address: addressOf(at), dataDir: 'none' }))
  await using _clone = await CacheNode.start({
    config: { nodes, replication: { partitions: 3 } },
    nodeId: 'node3',
    log,
  })
  await metric('ringcache_nodes_duplicated').toBe(1)
})

it('logs and events show replicas that disagree, a forged topology and an internal error', async () => {
  const dialed = vi.spyOn(GrpcDialer.prototype, 'open').mock
  const { cores, cache, metric, raised, logged } = await start(3, { replication: { partitions: 1 } })
  await cache.set('k', 1, { durability: 'all' })
  const follower = cores.find((core) => core.status().primaries === 0) ?? expect.fail()
  const topology = follower.control.topology ?? expect.fail()
  const send = (lane: string, frame: Uint8Array): void => {
    for (const [i, [, options]] of dialed.calls.entries())
      if (dialed.contexts[i] === follower.ports.dialer && options.lane === lane)
        dialed.results[i]?.value.send(frame.slice())
  }
  const partitionEpoch = topology.partitions[0]?.partitionEpoch ?? 0
  send('operations', encodeAsk([{ partition: 0, partitionEpoch, session: 0 }]))
  await logged('replicas of a partition contradict each other')
  send(
    'control',
    encodeControl({ kind: 'record', topology: encodeTopology({ ...topology, epoch: 1e6 as Epoch }, 'node') }),
  )
  await raised('node.disbelieved')

  const { engine } = follower.dataPlane ?? expect.fail()
  const entries: number[] = []
  engine.collectFrom(0, 0, entries)
  for (const entry of entries) engine.remove(entry)
  await raised('replicas.differed')
  await metric('ringcache_replica_differences_total', { check: 'digests' }).toBeGreaterThan(0)
  await logged('a replica holds something else than its primary')

  vi.spyOn(Object.getPrototypeOf(engine), 'hashKey').mockImplementationOnce(() => expect.fail('a bug'))
  await expect(cache.get('k')).rejects.toMatchObject({ code: 'INTERNAL' })
  await logged('an operation failed unexpectedly')
})

it('metrics and events show an event-loop stall, missed and failed jobs, and a failing webhook', async () => {
  const file = join(folderForTest(), 'file')
  writeFileSync(file, '')
  const { metric, raised, logged } = await start(1, {
    nodes: [{ id: 'node1', address: addressOf(0), http: addressOf(1), dataDir: 'none' }],
    backup: { schedule: '* * * * * *', startWithin: '1s', storage: { type: 'directory', path: file } },
    // The webhook points at the node's own HTTP port, which rejects POST requests.
    alerts: { webhook: `http://${addressOf(1)}/`, rules: { eventLoopLag: { for: 'none' } } },
  })
  await raised('job.failed')
  await metric('ringcache_job_runs_total', { kind: 'backup', result: 'failed' }).toBeGreaterThan(0)
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 3500)
  await metric('ringcache_event_loop_lag_seconds').toBeGreaterThan(3)
  await raised('job.missed')
  await logged('job missed')
  await metric('ringcache_job_runs_missed_total', { kind: 'backup' }).toBeGreaterThan(0)
  await raised('webhook.failed')
})

it('events and metrics show that the audit log or the data directory cannot be written', async () => {
  const dataDir = folderForTest()
  const folder = join(folderForTest(), 'audit')
  writeFileSync(folder, '')
  const nodes = [{ id: 'node1', address: addressOf(0), dataDir }]
  const { cores, metric, raised } = await start(1, { nodes, audit: { folder } })
  await raised('audit.failed')
  rmSync(folder)
  await raised('audit.recovered')
  vi.spyOn(LevelStore.prototype, 'write').mockRejectedValue(new Error('the disk is full'))
  await cores[0]?.conditions.disk.probe()
  await metric('ringcache_disk_writable').toBe(0)
})

it('a metric counts a snapshot whose manifest is damaged', async () => {
  const dataDir = folderForTest()
  const snapshots = new Level(join(dataDir, 'snapshots'))
  await snapshots.put(manifestKey('20240101T000000000-01020304'), 'damaged')
  await snapshots.close()
  const { metric } = await start(1, {
    nodes: [{ id: 'node1', address: addressOf(0), dataDir }],
    snapshots: { interval: '1h' },
  })
  await metric('ringcache_snapshots_unusable_total').toBe(1)
})

it('events show that a certificate is unusable, has been replaced or is about to expire', async () => {
  const authority = await TestAuthority.create()
  const folder = new CertificateFolder()
  onTestFinished(() => folder.remove())
  folder.write({ ca: authority.ca, ...(await authority.node()) })
  const { metric, raised } = await start(1, { tls: { ...folder.sources, mode: 'optional' } })
  await metric('ringcache_connections_total', { encryption: 'none' }).toBeGreaterThan(0)
  folder.write({ cert: 'damaged' })
  await raised('certificate.unusable')
  folder.write(await authority.node(validity(-1, 3)))
  await raised('certificate.replaced')
  await raised('certificate.ends')
})

it('metrics and events show evictions and memory pressure on a full node', async () => {
  const nodes = [{ id: 'node1', address: addressOf(0), dataDir: 'none' }]
  const config = { nodes, replication: { partitions: 1 }, memory: { limit: '128mb' } }
  const cores = vi.spyOn(NodeCore.prototype, 'start').mock.contexts as NodeCore[]
  await using _node = await CacheNode.start({ config, nodeId: 'node1', isEmbedded: true, log: recordedLog() })
  await using cache = await connect({ ...PATIENT, nodes: [addressOf(0)] })
  const { metric, raised } = observe([addressOf(0)])
  const value = randomBytes(500_000)
  for (let i = 0; i < 300; i++) await cache.set(`k${i}`, value)
  await metric('ringcache_region_evictions_total').toBeGreaterThan(0)
  // Simulate memory use outside the entries. Entries alone cannot trigger the alert, because eviction keeps them below
  // its threshold.
  cores[0]?.memory.add('rest', 2 ** 27)
  await metric('ringcache_memory_used_ratio').toBe(1)
  await raised('memory.pressure')
  cores[0]?.memory.add('rest', -(2 ** 27))
  await cache.clear()
  await raised('memory.relieved')
})

it('metrics show the write-behind writes that the database has refused', async () => {
  const { cache, metric } = await start(1, { regions: { rows: { write: 'behind' } } })
  const store = new WatchedStore()
  store.refuses = () => true
  cache.on('storeError', () => {})
  const rows = cache.region('rows', { store })
  await rows.set('k', 1)
  await expect(rows.flush()).rejects.toThrow('refused')
  await metric('ringcache_region_unflushed_writes', { state: 'failed' }).toBe(1)
  await metric('ringcache_region_unflushed_bytes').toBeGreaterThan(0)
})

it('events and metrics show the lag, conflicts, dropped values and missed changes of a link between sites', async () => {
  const config = {
    replication: { partitions: 1, backlog: '1mb' },
    limits: { value: '128kb' },
    regions: { linked: {} },
    log: { level: 'error' },
  }
  await using sites = await TwoSites.start({
    ...SMALL_SITES,
    firstPort: PORT + 20,
    setup: () => ({ config }),
  })
  const { eu, us } = sites
  const { metric, raised } = observe([...eu.addresses, ...us.addresses])
  await sites.synchronize()
  sites.setCut(true)
  await Promise.all([eu.cache.set('k', 1), us.cache.set('k', 2), eu.cache.set('large', randomBytes(100_000))])
  await raised('site.lagging')
  await metric('ringcache_site_lag_seconds').toBeGreaterThan(10)
  await metric('ringcache_site_delivery_wait_seconds').toBeGreaterThan(10)
  sites.setCut(false)
  for (const kind of ['site.recovered', 'site.conflict', 'site.dropped']) await raised(kind)
  await metric('ringcache_site_conflicts_total').toBeGreaterThan(0)
  await metric('ringcache_site_dropped_values_total').toBeGreaterThan(0)

  await sites.killSynchronizer('eu')
  await eu.cache.mset(largeEntries(100))
  await sites.startSynchronizer('eu')
  await raised('site.gap')
  await metric('ringcache_site_gaps_total').toBeGreaterThan(0)
  await metric('ringcache_site_emptied_partitions_total', { cause: 'gap' }).toBeGreaterThan(0)
})
