/**
 * With `embedded: true`, `connect` starts a node in this process, which the client reaches without a socket. That node
 * behaves like any other, but its data is lost when the process ends. With `embedded: { join }`, the node becomes a
 * member of a cluster.
 *
 * This is the only module through which a client reaches the code of a node. The package ringcache-client has
 * client-package/connect-embedded.ts in its place.
 */

import { SystemProcessHold } from '../adapters/system/process-hold.ts'
import { backgroundScheduler } from '../adapters/system/scheduler.ts'
import { ByteReader } from '../kernel/bytes.ts'
import { invalidArgument } from '../kernel/errors.ts'
import { silentLog } from '../kernel/log.ts'
import type { MetricFamily } from '../observability/metric-families.ts'
import { LoopbackNetwork } from '../wire/loopback.ts'
import { type CacheClient, openClient, openLazyClient } from './cache-client.ts'
import type { ClientPorts } from './client-core.ts'
import { decompress } from './codecs/compression.ts'
import { type ConnectOptions, resolveSettings } from './options/client-options.ts'
import {
  type EmbeddedOptions,
  type MemberSettings,
  resolveMember,
  resolveMemoryBytes,
  resolveRegions,
} from './options/embedded.ts'
import { resolveTls } from './options/tls-options.ts'
import { loadEncryptionKeys, systemPorts } from './system-ports.ts'

const EMBEDDED_ADDRESS = 'embedded:0'

export function connectEmbedded<V>(
  options: ConnectOptions,
  embedded: true | EmbeddedOptions,
  lazy: boolean,
  environment: NodeJS.ProcessEnv,
  newCodec: ClientPorts['newCodec'],
): Promise<CacheClient<V>> {
  if (options.nodes !== undefined) {
    throw invalidArgument('give either nodes or embedded, not both')
  }
  if (embedded !== true && (typeof embedded !== 'object' || embedded === null))
    throw invalidArgument("embedded must be true or an object of options, such as { memory: '256mb' }")
  const embeddedOptions = embedded === true ? {} : embedded
  const memberSettings = resolveMember(
    embeddedOptions,
    embeddedOptions.join && resolveTls(options.tls, environment),
  )
  if (memberSettings === undefined && options.tls !== undefined && options.tls !== false)
    throw invalidArgument('tls is for connections to nodes: leave it out, or give embedded.join')
  return memberSettings === undefined
    ? startEmbedded<V>(options, embeddedOptions, newCodec)
    : joinCluster<V>(options, memberSettings, lazy)
}

async function startEmbedded<V>(
  options: ConnectOptions,
  embedded: EmbeddedOptions,
  newCodec: ClientPorts['newCodec'],
): Promise<CacheClient<V>> {
  const settings = resolveSettings({ ...options, nodes: [EMBEDDED_ADDRESS] })
  // Imported lazily: a client of a remote cluster does not need the engine.
  const { NodeCore } = await import('../node/node-core.ts')
  const { defaultBacklogBytes, SINGLE_NODE } = await import('../control/node-options.ts')
  const regions = resolveRegions(embedded)
  const memoryLimitBytes = resolveMemoryBytes(embedded)
  // Nobody else can use this node, so it must not keep the process alive: only pending calls do.
  const processHold = new SystemProcessHold()
  const ports = { ...systemPorts(), scheduler: backgroundScheduler }
  const network = new LoopbackNetwork(ports.scheduler)
  const node = new NodeCore(
    {
      ...SINGLE_NODE,
      nodes: [{ nodeId: SINGLE_NODE.nodeId, address: EMBEDDED_ADDRESS, zone: '' }],
      regions,
      ...(memoryLimitBytes === undefined
        ? {}
        : { memoryLimitBytes, backlogBytes: defaultBacklogBytes(memoryLimitBytes) }),
    },
    {
      ...ports,
      log: silentLog,
      dialer: network.dialer(),
      uncompress: (stored) => decompress(new ByteReader(stored), SINGLE_NODE.valueBytesMax),
    },
  )
  network.listen(EMBEDDED_ADDRESS, node.accept)
  node.start()
  const warn = (): void => warnOfUnflushed(node.metrics())
  if (regions.some(({ write }) => write === 'behind')) process.on('exit', warn)
  const close = async (): Promise<void> => {
    process.off('exit', warn)
    node.close()
    network.unlisten(EMBEDDED_ADDRESS)
    processHold.close()
  }
  processHold.hold()
  try {
    const clientPorts = { ...ports, dialer: network.dialer(), localNode: node.local, processHold, newCodec }
    return await openClient<V>(clientPorts, settings, close)
  } finally {
    processHold.release()
  }
}

/**
 * Warns at exit of writes that never reached the database. It writes to stderr directly, because `process.emitWarning`
 * is asynchronous and would never print.
 */
function warnOfUnflushed(metrics: readonly MetricFamily[]): void {
  const samples = metrics.find(({ name }) => name === 'ringcache_region_unflushed_writes')?.samples ?? []
  const count = samples.reduce((sum, { value }) => sum + value, 0)
  if (count === 0) return
  const regions = new Set(samples.flatMap(({ labels, value }) => (value > 0 ? [labels['region']] : [])))
  process.stderr.write(
    `ringcache: the process exits, and unflushed writes to ${[...regions].join(', ')} are lost (${count}). Await cache.close() before process.exit()\n`,
  )
}

/** Starts a member of a cluster, and a client that reaches it without a socket. */
async function joinCluster<V>(
  options: ConnectOptions,
  memberSettings: MemberSettings,
  lazy: boolean,
): Promise<CacheClient<V>> {
  const { address, config, nodeId, join } = memberSettings
  const baseSettings = resolveSettings({ ...options, nodes: [address] })
  const keys = lazy ? await loadEncryptionKeys(baseSettings) : undefined
  const { CacheNode } = await import('../node/cache-node.ts')
  const node = await CacheNode.start({ config, nodeId, join, log: silentLog, isEmbedded: true })
  const close = (): Promise<void> => node.close()
  // Without `auth`, the embedded node issues the tokens for the client in its own process.
  const settings = options.auth === undefined ? { ...baseSettings, token: node.tokens } : baseSettings
  const ports = { ...systemPorts(), dialer: node.localDialer(), localNode: node.local }
  if (lazy) return openLazyClient<V>(ports, settings, close, keys)
  try {
    await node.whenServing(settings.connectTimeoutMs)
    return await openClient<V>(ports, settings, close)
  } catch (error) {
    await node.close()
    throw error
  }
}
