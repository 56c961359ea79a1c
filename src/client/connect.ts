/**
 * `connect` creates a client with the real clock, random source and network. With `embedded: true`, it also starts a
 * node in this process, which the client reaches without a socket. That node behaves like any other, but its data is
 * lost when the process ends. With `embedded: { join }`, the node becomes a member of a cluster.
 */

import { GrpcDialer } from '../adapters/grpc/dialer.ts'
import { keysFrom } from '../adapters/keys/key-places.ts'
import { newContextSlot } from '../adapters/system/async-context.ts'
import { systemClock } from '../adapters/system/clock.ts'
import { channelObserver } from '../adapters/system/diagnostics-channels.ts'
import { environmentToken } from '../adapters/system/environment-token.ts'
import { SystemProcessHold } from '../adapters/system/process-hold.ts'
import { systemRandom } from '../adapters/system/random.ts'
import { backgroundScheduler, systemScheduler } from '../adapters/system/scheduler.ts'
import type { TlsConnector } from '../adapters/tls/tls-connector.ts'
import { ByteReader } from '../kernel/bytes.ts'
import { invalidArgument } from '../kernel/errors.ts'
import { silentLog } from '../kernel/log.ts'
import { refuseUnknown } from '../kernel/option-checks.ts'
import type { MetricFamily } from '../observability/metric-families.ts'
import type { KeyRing } from '../security/key-ring.ts'
import { LoopbackNetwork } from '../wire/loopback.ts'
import type { Cache } from './cache.ts'
import { type CacheClient, openClient, openLazyClient } from './cache-client.ts'
import type { ClientPorts } from './client-core.ts'
import { decompress } from './codecs/compression.ts'
import { WaitGraph } from './deadlocks/wait-graph.ts'
import {
  type ClientSettings,
  CONNECT_OPTIONS,
  type ConnectOptions,
  resolveSettings,
} from './options/client-options.ts'
import {
  type EmbeddedOptions,
  type MemberSettings,
  resolveMember,
  resolveMemoryBytes,
  resolveRegions,
} from './options/embedded.ts'
import { openKeys } from './options/encryption.ts'
import { resolveTls, type TlsSources } from './options/tls-options.ts'

const EMBEDDED_ADDRESS = 'embedded:0'
/**
 * All clients of the process share one graph, because a deadlock can involve the loaders or locks of several clients.
 */
const waitGraph = new WaitGraph(newContextSlot())

/** The options of `connect` that choose between an embedded node and a remote cluster, and say when to connect. */
export interface PlaceOptions {
  /** Starts a node inside this process instead of connecting to `nodes`. */
  readonly embedded?: boolean | EmbeddedOptions
  /**
   * Returns the client at once and connects in the background, for as long as it takes. Calls wait for the cluster
   * within their `timeout`, and report what is wrong. Default false.
   */
  readonly lazy?: boolean
}

/**
 * Connects to a cluster, or starts a node inside this process.
 * @throws CacheError INVALID_ARGUMENT for an invalid option, CONFIGURATION for a wrong certificate file or missing
 * encryption keys, UNAVAILABLE when no node answers within `connectTimeout`, NOT_READY when the cluster is still
 * starting, UNKNOWN_REGION when the region does not exist.
 */
export async function connect<V = unknown>(options: ConnectOptions & PlaceOptions): Promise<Cache<V>> {
  return await connectWith(options, process.env)
}

/**
 * Connects with the given environment variables and codec. The proxy needs this, because its clients pass on stored
 * bytes unchanged, and must not use the credentials in the proxy's own environment.
 * @internal
 */
export async function connectWith<V>(
  options: ConnectOptions & PlaceOptions,
  environment: NodeJS.ProcessEnv,
  newCodec?: ClientPorts['newCodec'],
): Promise<CacheClient<V>> {
  if (typeof options !== 'object' || options === null)
    throw invalidArgument("connect needs options, such as { nodes: ['127.0.0.1:7401'] }")
  refuseUnknown(options, [...CONNECT_OPTIONS, 'embedded', 'lazy'], 'connect')
  const { embedded, lazy = false, ...rest } = options
  if (typeof lazy !== 'boolean') throw invalidArgument('lazy must be true or false')
  if (embedded === undefined || embedded === false) {
    const token = environmentToken(environment)
    const settings = resolveSettings({ ...(token === undefined ? {} : { auth: { token } }), ...rest })
    if (settings.nodes.length === 0) {
      throw invalidArgument(
        "connect needs the address of a node, such as { nodes: ['127.0.0.1:7401'] }, or { embedded: true }",
      )
    }
    const tlsSources = resolveTls(rest.tls, environment)
    const tls = tlsSources && (await openTls(tlsSources))
    const ports = { ...systemPorts(), dialer: new GrpcDialer(tls), newCodec }
    if (!lazy) return openClient<V>(ports, settings)
    return openLazyClient<V>(ports, settings, undefined, await loadEncryptionKeys(settings))
  }
  if (rest.nodes !== undefined) {
    throw invalidArgument('give either nodes or embedded, not both')
  }
  if (embedded !== true && (typeof embedded !== 'object' || embedded === null))
    throw invalidArgument("embedded must be true or an object of options, such as { memory: '256mb' }")
  const embeddedOptions = embedded === true ? {} : embedded
  const memberSettings = resolveMember(
    embeddedOptions,
    embeddedOptions.join && resolveTls(rest.tls, environment),
  )
  if (memberSettings === undefined && rest.tls !== undefined && rest.tls !== false)
    throw invalidArgument('tls is for connections to nodes: leave it out, or give embedded.join')
  return memberSettings === undefined
    ? startEmbedded<V>(rest, embeddedOptions, newCodec)
    : joinCluster<V>(rest, memberSettings, lazy)
}

async function openTls(tlsSources: TlsSources): Promise<TlsConnector> {
  const { CertificateFiles } = await import('../adapters/tls/certificate-files.ts')
  const { TlsConnector } = await import('../adapters/tls/tls-connector.ts')
  return new TlsConnector(await CertificateFiles.open(tlsSources))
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

/** Loads the encryption keys for a lazy client up front, so that `connect` itself reports invalid keys. */
async function loadEncryptionKeys({ encryption }: ClientSettings): Promise<KeyRing | undefined> {
  return encryption && openKeys(encryption, systemPorts())
}

function systemPorts(): Omit<ClientPorts, 'dialer'> {
  return {
    clock: systemClock,
    scheduler: systemScheduler,
    random: systemRandom,
    keysFrom,
    waitGraph,
    callObserver: channelObserver,
  }
}
