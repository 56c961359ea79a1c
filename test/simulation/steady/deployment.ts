/** Creates the cluster for a workload, and the clients or proxies that make the workload's calls. */

import type { StoredCache } from '../../../src/client/cache.ts'
import type { ConnectOptions } from '../../../src/client/options/client-options.ts'
import type { Log } from '../../../src/kernel/log.ts'
import type { Random } from '../../../src/kernel/random.ts'
import { PERMISSIONS } from '../../../src/security/access.ts'
import { TestCluster, type TestClusterOptions, type TestNode } from '../../../src/testing/test-cluster.ts'
import type { TestRegion } from '../../../src/testing/test-regions.ts'
import { keysText } from '../../support/clients/encryption-keys.ts'
import { rule } from '../../support/clusters/guarded-cluster.ts'
import { simulatedProxy } from '../../support/redis/simulated-proxy.ts'
import { throwFailures } from './client-calls.ts'
import type { Database } from './database.ts'
import { pick } from './draw.ts'
import { BUSY_TAG, busyKeys, type Call, type LongCall, type Plan, uses, type Workload } from './workload.ts'

export const REGION = 'default'
/** The size of the network buffers, large enough that bandwidth limits no call. */
const BUFFER_BYTES = 16 * 1024 * 1024
/** The ratio of the lowest to the highest latency between nodes. */
const LATENCY_SPREAD = 0.7
const CONNECTIONS_PER_PROXY = 4
/** The longest time that a write takes on a simulated disk whose slowness is 1. */
const DISK_WRITE_MS = 4
const FLUSH_INTERVAL_MS = 100
/** The value for each key of a call that writes thousands of keys. The value is too short to be compressed. */
const LISTED_VALUE = 'x'.repeat(1000)
const OTHER_KEYS = Array.from({ length: 32 }, (_, i) => `other:${i}`)

/** One process of the application. */
export interface Caller {
  /** Makes one call, and rejects if the call fails for any of its keys. */
  call(call: Call, key: string, keys: readonly string[]): Promise<unknown>
  callLong(call: LongCall): Promise<unknown>
  close(): Promise<unknown>
}

export interface CallerParts {
  readonly cluster: TestCluster
  readonly workload: Workload
  readonly database: Database
  readonly random: Random
  readonly value: Uint8Array
  /** Called when a node has refused a loaded value, because its lease had ended. */
  onSuperseded(key: string): void
}

export function clusterFor(seed: number, workload: Workload, log: (nodeId: string) => Log): TestCluster {
  const { store, peerPingMs, isCoherent, plan } = workload
  const region: TestRegion = {
    name: REGION,
    ...(isCoherent && { coherent: true }),
    ...(store === 'write-behind' && { write: 'behind' }),
    ...(store === 'write-through' && { write: 'through' }),
  }
  const network = {
    latencyMinMs: (LATENCY_SPREAD * peerPingMs) / 2,
    latencyMaxMs: peerPingMs / 2,
    slowShare: 0,
    bufferBytes: BUFFER_BYTES,
    receiveBytes: BUFFER_BYTES,
  }
  const cluster = new TestCluster({
    seed,
    regions: [region],
    network,
    log,
    ...(plan && plannedOptions(plan)),
  })
  if (plan !== undefined) for (const node of cluster.nodes) slowDownDisks(node, plan)
  return cluster
}

function plannedOptions({ nodes, copies }: Plan): TestClusterOptions {
  return {
    nodes,
    node: {
      replicationFactor: copies,
      snapshots: { intervalMs: 10_000, onStop: true, keepFulls: 2, bytesPerSecond: 0 },
      access: [rule({ pattern: '*', channels: ['*'], permissions: PERMISSIONS, roles: ['app'] })],
    },
    authenticator: { identify: ({ address }) => ({ name: address, roles: ['app'], proof: 'token' }) },
  }
}

export function slowDownDisks({ disk, snapshotDisk }: TestNode, plan: Plan): void {
  disk.slowness = plan.voterWriteMs / DISK_WRITE_MS
  if (snapshotDisk !== undefined) snapshotDisk.slowness = plan.slowWriteMs / DISK_WRITE_MS
}

/** @param nodes the addresses that the client is given, by default those of all nodes */
export async function startClient(parts: CallerParts, host: string, nodes?: string[]): Promise<Caller> {
  const { cluster, workload, database, value } = parts
  addClientLatency(parts, host)
  const client = await cluster.connect({ ...connectOptions(workload), ...(nodes && { nodes }) }, host)
  client.on('notStored', ({ key, reason }) => {
    if (reason === 'superseded') parts.onSuperseded(key)
  })
  const version = uses(workload, 'removeOldVersions') ? ({ version: 'v1' } as const) : {}
  const stored = workload.store && { store: database.store, ttl: '1h', flushInterval: FLUSH_INTERVAL_MS }
  // The cast is safe: every region has the methods of `StoredCache` at run time, although its type declares them only
  // with a store.
  const cache = client.region(REGION, { ...version, ...stored }) as StoredCache
  const nextVersion = stored ? cache : (client.region(REGION, { version: 'v2' }) as StoredCache)
  // Open the streams to all nodes in advance, because the latency bounds do not include connecting.
  await cluster.run(client.mget(OTHER_KEYS))
  if (uses(workload, 'publish'))
    await cluster.run(Promise.all(busyKeys(workload, 'any').map((key) => cache.subscribe(key, () => {}))))
  // Store initial values, because a run without writes would otherwise read only misses.
  if (!stored)
    for (const key of busyKeys(workload, 'value'))
      await cluster.run(cache.set(key, value, { tags: BUSY_TAG, ttl: '1h', grace: '1h' }))
  const load = (keys: readonly string[]): Promise<Uint8Array[]> => database.load(keys)
  const work = (): Promise<undefined> => database.work()
  return {
    call(call, key, keys) {
      if (!('run' in call)) throw new Error(`${call.name} needs a proxy`)
      return call.run({ cache, nextVersion, key, keys, value, load, work })
    },
    callLong: (call) => callLong(cache, call, workload),
    close: () => client.close(),
  }
}

export async function startProxy(parts: CallerParts, host: string): Promise<Caller> {
  const { cluster, random, value } = parts
  addClientLatency(parts, host)
  const proxy = await simulatedProxy(cluster, host)
  const connections = Array.from({ length: CONNECTIONS_PER_PROXY }, () => proxy.connect())
  await cluster.run(Promise.all(connections.map((connection) => connection.send('MGET', ...OTHER_KEYS))))
  const text = Buffer.from(value).toString('latin1')
  return {
    async call(call, key, keys) {
      if (!('words' in call)) throw new Error(`${call.name} is no Redis command`)
      const reply = await pick(random, connections).send(...call.words({ key, keys, text }))
      if (reply === 'closed') throw new Error('the proxy has closed the connection')
      if (typeof reply === 'string' && reply.startsWith('-')) throw new Error(reply.slice(1))
    },
    callLong: () => Promise.reject(new Error('a proxy makes no long call')),
    async close() {
      for (const { socket } of connections) socket.destroy()
    },
  }
}

/**
 * Adds delay between a client's host and the nodes, because clients may be farther from the nodes than the nodes are
 * from each other.
 */
export function addClientLatency(
  { cluster, workload }: Pick<CallerParts, 'cluster' | 'workload'>,
  host: string,
): void {
  const extraMs = (workload.clientPingMs - workload.peerPingMs) / 2
  for (const { nodeId } of cluster.nodes) {
    cluster.network.delay(host, nodeId, extraMs)
    cluster.network.delay(nodeId, host, extraMs)
  }
}

function connectOptions(workload: Workload): ConnectOptions {
  const { nearCache, plan, clientPingMs } = workload
  return {
    // A switch to a relay takes many round trips, so a distant client needs more than the default timeout for it.
    ...(plan !== undefined && clientPingMs >= 20 && { timeout: Math.ceil(2000 + 30 * clientPingMs) }),
    ...(nearCache && { nearCache: nearCache === 'hot' ? nearCache : { mode: nearCache } }),
    // Values are written unencrypted, so that each `reencrypt` call finds values to encrypt.
    ...(uses(workload, 'reencrypt') && { encryption: { keys: keysText('first'), enabled: false } }),
  }
}

async function callLong(cache: StoredCache, call: LongCall, workload: Workload): Promise<unknown> {
  const keys = Array.from({ length: call.keyCount }, (_, i) => `listed:${i}`)
  const storesValues = call.method === 'mset' || call.method === 'batch'
  keys.splice(
    Math.round(call.position * keys.length),
    0,
    ...busyKeys(workload, storesValues ? 'value' : 'any'),
  )
  const options = call.tag === undefined ? {} : { tags: call.tag }
  switch (call.method) {
    case 'mget':
      return cache.mget(keys)
    case 'mdelete':
      return cache.mdelete(keys)
    case 'mset': {
      const entries = keys.map((key) => [key, LISTED_VALUE] as const)
      return cache.mset(entries, options)
    }
    case 'batch': {
      const batch = cache.batch()
      for (const key of keys) batch.set(key, LISTED_VALUE, options)
      return throwFailures(await batch.execute())
    }
  }
}
