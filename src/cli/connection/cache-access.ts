/**
 * A cache client for commands that read and write entries. The client handles values in their raw stored form, so it
 * works with values from any client.
 */

import { GrpcDialer } from '../../adapters/grpc/client/dialer.ts'
import { keysFrom } from '../../adapters/keys/key-places.ts'
import { systemClock } from '../../adapters/system/clock.ts'
import { environmentToken } from '../../adapters/system/environment-token.ts'
import { systemRandom } from '../../adapters/system/random.ts'
import { systemScheduler } from '../../adapters/system/scheduler.ts'
import { CacheClient, openClient } from '../../client/cache-client.ts'
import { RegionHandle } from '../../client/calls/target.ts'
import type { ClientPorts } from '../../client/client-core.ts'
import type { RawValue } from '../../client/codecs/raw-value.ts'
import type { Stats } from '../../client/inspection/stats.ts'
import { type ConnectOptions, resolveSettings } from '../../client/options/client-options.ts'
import type { EncryptionOptions } from '../../client/options/encryption.ts'
import { RawClientCore } from '../../client/raw-client.ts'
import type { Topology } from '../../topology/topology.ts'
import { addressesOf, expectedClusterOf, type SharedOptions } from './connection.ts'
import { requireExpectedCluster } from './meant-cluster.ts'
import { connectorOf } from './tls.ts'

export interface CacheAccess {
  /** The client for the region that the command works on. */
  readonly client: CacheClient<RawValue>
  /** Returns the latest topology that the nodes have sent. */
  topology(): Topology
}

/**
 * Returns the region's statistics. `uncounted` lists the nodes that did not answer, whose entries are missing from the
 * totals. Nodes that the cluster has declared failed are not listed, because they are not primary of any partition.
 */
export async function countedStats(
  { client, topology }: CacheAccess,
  timeoutMs: number,
): Promise<{ stats: Stats; uncounted: readonly string[] }> {
  const stats = await client.stats({ timeout: timeoutMs })
  const { nodes, partitions } = topology()
  const primaries = new Set(partitions.map(({ primary }) => nodes[primary]?.nodeId as string))
  return { stats, uncounted: stats.missing.filter((node) => primaries.has(node)) }
}

/**
 * Describes a region for the confirmation prompt of a destructive command, such as `the region sessions of the cluster
 * shop`.
 */
export function regionText({ topology }: CacheAccess, region: string): string {
  return `the region ${region} of the cluster ${topology().clusterName}`
}

/** @param timeoutMs time limit of each call, including retries; at most 30 s */
export async function withCache(
  options: SharedOptions,
  region: string,
  timeoutMs: number,
  run: (access: CacheAccess) => Promise<void>,
): Promise<void> {
  const settings = resolveSettings(await connectOptions(options, timeoutMs))
  const meant = await expectedClusterOf(options)
  const core = new RawClientCore(await portsOf(options), settings)
  await using client = new CacheClient<RawValue>(core, new RegionHandle(region, settings.keyPrefix))
  await core.contact()
  requireExpectedCluster(meant, core.router.topology.clusterName)
  await run({ client, topology: () => core.router.topology })
}

/** Opens a client with encryption keys, as an application would. The caller must close the client. */
export async function openEncryptingClient(
  options: SharedOptions,
  region: string,
  timeoutMs: number,
  keys: NonNullable<EncryptionOptions['keys']>,
): Promise<CacheClient> {
  const settings = resolveSettings({
    ...(await connectOptions(options, timeoutMs)),
    region,
    encryption: { keys },
  })
  // Check the cluster's name with a temporary raw client, because the public client does not expose that name.
  await withCache(options, region, timeoutMs, async () => {})
  return openClient({ ...(await portsOf(options)), keysFrom }, settings)
}

export async function connectOptions(options: SharedOptions, timeoutMs: number): Promise<ConnectOptions> {
  const token = environmentToken(options.variables ?? process.env)
  return {
    nodes: await addressesOf(options),
    // Read from the primary, because the other replicas may lag behind.
    read: 'primary',
    timeout: timeoutMs,
    name: 'ringcache command',
    ...(token === undefined ? {} : { auth: { token } }),
  }
}

async function portsOf(options: SharedOptions): Promise<ClientPorts> {
  return {
    clock: systemClock,
    scheduler: systemScheduler,
    random: systemRandom,
    dialer: new GrpcDialer(await connectorOf(options.config, options.variables)),
  }
}
