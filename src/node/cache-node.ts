/**
 * Runs a node in a real process: NodeCore with the system clock, a gRPC listener and the gateway for unary calls.
 *
 * On shutdown, the node reports NOT_SERVING to health checks, accepts no new work, finishes pending work and announces
 * that it leaves. It closes its listener only after other nodes have taken over its partitions and its clients know the
 * new primaries. Otherwise a client or node could mistake the refused connection for a crash.
 */

import { resolve as resolvePath } from 'node:path'
import { GrpcDialer } from '../adapters/grpc/client/dialer.ts'
import { filesWarning } from '../adapters/grpc/server/admission.ts'
import { identifyCaller } from '../adapters/grpc/server/call-caller.ts'
import {
  ALONE,
  HealthService,
  INTACT,
  LIVENESS,
  MAJORITY,
  READINESS,
  REPLICAS,
} from '../adapters/grpc/server/health.ts'
import { GrpcServer, type LateService } from '../adapters/grpc/server/server.ts'
import { LevelStore } from '../adapters/level/level-store.ts'
import { createSystemLog } from '../adapters/process/log.ts'
import { SystemMemory } from '../adapters/process/memory.ts'
import { openFilesMax } from '../adapters/process/open-files.ts'
import { ownIps } from '../adapters/process/own-ips.ts'
import { systemClock } from '../adapters/system/clock.ts'
import { systemRandom } from '../adapters/system/random.ts'
import { systemScheduler } from '../adapters/system/scheduler.ts'
import { decompress } from '../client/codecs/compression.ts'
import type { ClusterConfig, NodeConfig } from '../config/cluster-config.ts'
import {
  currentSurroundings,
  loadClusterConfig,
  resolveClusterConfig,
  type Surroundings,
} from '../config/load.ts'
import { startEntry } from '../config/start-entry.ts'
import { ownAddress } from '../control/node-options.ts'
import { ByteReader } from '../kernel/bytes.ts'
import { CacheError, invalidArgument, toCacheError } from '../kernel/errors.ts'
import { type Log, silentLog } from '../kernel/log.ts'
import { TransferBudget } from '../kernel/memory/transfer-budget.ts'
import {
  checkAwaited,
  isOptionsObject,
  isSignalName,
  refuseUnknown,
  timeLimitMs,
} from '../kernel/option-checks.ts'
import { alignedMs, every, type Timer } from '../kernel/scheduler.ts'
import { LAUNCHED_VARIABLE, LAUNCHER_MESSAGES } from '../kernel/start-obstacle.ts'
import type { DurableStore } from '../kernel/storage/durable-store.ts'
import { MemoryStore } from '../kernel/storage/memory-store.ts'
import { PeerAccess } from '../membership/peer-access.ts'
import { FoldedLog } from '../observability/folded-log.ts'
import { GuardedLog } from '../observability/guarded-log.ts'
import { NodeObserver } from '../observability/observer.ts'
import { auditedAdmin } from '../security/audited-admin.ts'
import type { VouchedToken } from '../security/callers.ts'
import { guardedAdmin } from '../security/guarded-admin.ts'
import { OWN_PROCESS } from '../security/identity.ts'
import type { LocalNode } from '../wire/local-node.ts'
import type { Dialer } from '../wire/transport.ts'
import { AdminRouter } from './admin/admin-router.ts'
import { adminModule } from './admin/process-module.ts'
import { monitoringModule } from './alerts/process-module.ts'
import { backupModule } from './backup/process-module.ts'
import { conditionsModule } from './conditions/process-module.ts'
import { dashboardModule } from './dashboard/process-module.ts'
import { readLastStop, writeStopNote } from './events/last-stop.ts'
import { CompositeDialer } from './gateway/composite-dialer.ts'
import { GatewayClient } from './gateway/gateway-client.ts'
import { gatewayModule } from './gateway/process-module.ts'
import type { HttpRoute } from './http/http-route.ts'
import { httpModule } from './http/process-module.ts'
import type { NodeContext } from './node-context.ts'
import { NodeCore } from './node-core.ts'
import type { NodeModule } from './node-module.ts'
import type { NodeStatus } from './node-status.ts'
import { stopGracefully } from './orderly-stop.ts'
import { compilerModule } from './process/compiler-module.ts'
import { ConfigWatch } from './process/config-watch.ts'
import {
  auditMedium,
  compressionOf,
  findNode,
  nodeOptions,
  snapshotMedium,
  tlsOf,
} from './process/node-setup.ts'
import type { ProcessContext } from './process/process-context.ts'
import { Readiness } from './readiness.ts'
import { authenticatorOf, configuresAuthentication } from './security/authenticator-choice.ts'
import { type NodeAudit, nodeAudit } from './security/node-audit.ts'

export interface CacheNodeOptions {
  /** Path of a cluster.yaml, or an object of the same structure. */
  readonly config: string | object
  /** The node of the configuration that this process runs. */
  readonly nodeId: string
  /** Addresses of nodes of a running cluster. This node joins that cluster and founds none. */
  readonly join?: readonly string[]
  /** Default: JSON lines on standard output, at the configured level. Exceptions it throws do not reach the node. */
  readonly log?: Log
  /**
   * Whether the process belongs to an application. `memory.limit` then covers entries and backlog only. Default false.
   */
  readonly isEmbedded?: boolean
}

/** The modules of a node that listens on a port, in start order. They start after the modules of NodeCore. */
const PROCESS_MODULES: readonly ((node: NodeContext, host: ProcessContext) => NodeModule)[] = [
  adminModule,
  conditionsModule,
  backupModule,
  gatewayModule,
  dashboardModule,
  certificatesModule,
  monitoringModule,
  httpModule,
  compilerModule,
]

/** The parts that outlive the modules, because the core uses them until it is closed. */
interface NodeParts
  extends Pick<ProcessContext, 'config' | 'configWatch' | 'tls' | 'compression' | 'lastStop' | 'readiness'> {
  readonly core: NodeCore
  readonly dialer: GrpcDialer
  readonly audit: NodeAudit
  /** Holds the server once the port is open. Tunnels arrive only through that port. */
  readonly port: { server?: GrpcServer }
}

interface RunningParts extends NodeParts {
  readonly server: GrpcServer
  readonly health: HealthService
  readonly store: DurableStore
  logFlushed(): Promise<void>
}

/** How often the node's state is checked until it has a cluster. */
const START_CHECK_MS = 25
/** How often the state is checked while the node has a cluster but is not ready. Then `STATE_CHECK_MS` applies. */
const READY_CHECK_MS = 100
const STATE_CHECK_MS = 500
const CLOSE_TIMEOUT_MS = 5_000
/** How long a stop waits for the audit log, and for the log, to be written. */
const FLUSH_TIMEOUT_MS = 1_000
/**
 * Streams per peer: one for each of the four lanes (kinds of traffic), doubled for broken streams that are not detected
 * yet.
 */
const STREAMS_PER_PEER = 8
/** The stream limit assumes at least this many peers, to leave room for nodes that join. */
const PEERS_MIN = 16
const MIB = 1024 * 1024
const TWO_NODES_WARNING =
  'a cluster of two nodes cannot survive the loss of either: the other one has no majority, and stops serving until the first is back or you force a recovery. Run three nodes'

export class CacheNode implements AsyncDisposable {
  readonly #core: NodeCore
  readonly #parts: RunningParts
  /**
   * Creates a dialer for clients in this process. It reaches this node without a socket, and others over the network.
   */
  readonly localDialer: () => Dialer
  /** Resolves with the reason when the node cannot continue. Close it then; it may be started again. */
  readonly failed: Promise<CacheError>
  readonly #failed = Promise.withResolvers<CacheError>()
  #healthTimer: Timer | undefined
  #closing: Promise<void> | undefined

  private constructor(parts: RunningParts) {
    this.#core = parts.core
    this.#parts = parts
    this.localDialer = () => localDialer(parts)
    this.failed = this.#failed.promise
    this.#updateHealth()
  }

  /**
   * Listens and connects to the other nodes. Resolves once it listens; `whenServing` resolves once calls
   * succeed.
   * @throws CacheError CONFIGURATION when the configuration is wrong, has no such node, or it cannot listen at its
   *    address.
   */
  static async start(options: CacheNodeOptions): Promise<CacheNode> {
    refuseUnknown(options, ['config', 'nodeId', 'join', 'log', 'isEmbedded'], 'CacheNode.start')
    if (!isOptionsObject(options)) throw invalidArgument('CacheNode.start needs { config, nodeId }')
    if (typeof options.join === 'string') throw invalidArgument('join must be an array of addresses')
    const { nodeId, join, isEmbedded } = options
    checkAwaited({ config: options.config, nodeId, join, log: options.log, isEmbedded })
    const nodeCount = Number(process.env[LAUNCHED_VARIABLE]) || 1
    const surroundings = currentSurroundings(isEmbedded ? undefined : nodeCount)
    const config =
      typeof options.config === 'string'
        ? await loadClusterConfig(options.config, surroundings)
        : resolveClusterConfig(options.config, undefined, surroundings)
    const node = findNode(config, nodeId)
    const observer = new NodeObserver(nodeId, systemClock)
    const { log, logFlushed } = openLog(config, options, observer)
    for (const warning of config.warnings) log.warn(warning)
    if (config.memoryChoice) log[config.memoryChoice.level](config.memoryChoice.message)
    if (config.nodes.length === 2 && join === undefined) log.warn(TWO_NODES_WARNING)
    const store = node.dataDir === undefined ? new MemoryStore() : await LevelStore.open(node.dataDir)
    try {
      const parts = await createParts(config, node, options, surroundings, { log, observer, store })
      const health = new HealthService()
      const listen = node.listen?.text
      const server = await startAndListen(parts, listen ?? node.address, health)
      const { core, audit } = parts
      parts.port.server = server
      core.start()
      const addresses = { address: node.address, ...(listen && { listen }) }
      log.info('listening', { ...addresses, incarnation: core.incarnation, pid: process.pid })
      audit.record(startEntry(config, node))
      return new CacheNode({ ...parts, server, health, store, logFlushed })
    } catch (error) {
      await store.close().catch(() => {})
      throw error
    }
  }

  get nodeId(): string {
    return this.#core.options.nodeId
  }

  /** Lets clients in this process read from the node directly. */
  get local(): LocalNode {
    return this.#core.local
  }

  /** Tokens with which a client in this process proves to the other nodes that it belongs to this node. */
  get tokens(): () => VouchedToken {
    return ownTokens(this.#core)
  }

  status(): NodeStatus {
    return this.#core.status()
  }

  /**
   * Resolves once the node is a member of its cluster and all partitions serve, except those that wait for a recovery
   * by an operator. After `timeoutMs` it also resolves if the node knows its cluster, because calls then wait for their
   * partitions.
   * @throws CacheError NOT_READY with the cause, when it knows no cluster by then
   */
  whenServing(timeoutMs = 30_000): Promise<void> {
    return new Promise((resolve, reject) => {
      const limitMs = timeLimitMs(timeoutMs)
      const giveUpAtMs = systemClock.monotonicMs() + limitMs
      const timer = every(systemScheduler, START_CHECK_MS, () => {
        const { state, peers } = this.#core.status()
        const hasTimedOut = systemClock.monotonicMs() > giveUpAtMs
        const knowsCluster = state === 'serving' || state === 'no-role'
        if ((state === 'serving' && !this.#parts.readiness.isStarting) || (knowsCluster && hasTimedOut)) {
          timer.cancel()
          // Update the health checks now, so that they already report ready when the caller continues.
          if (this.#closing === undefined) this.#updateHealth()
          resolve()
        } else if (this.#core.failure !== undefined) {
          timer.cancel()
          reject(this.#core.failure)
        } else if (state === 'stopped' || hasTimedOut) {
          timer.cancel()
          const unlinkedPeers = peers
            .filter((peer) => !peer.linked)
            .map(({ nodeId, address, reason }) => `${nodeId} (${address}${reason ? `: ${reason}` : ''})`)
          const why =
            unlinkedPeers.length > 0
              ? `it has no connection to ${unlinkedPeers.join(', ')}`
              : 'no topology was agreed on'
          reject(new CacheError('NOT_READY', `${this.nodeId} does not serve after ${limitMs} ms: ${why}`))
        }
      })
    })
  }

  /**
   * Stops the node gracefully. Operations still pending after `timeoutMs` are aborted. Idempotent.
   * @throws CacheError STORAGE_FAILED, once the node has stopped, if its last snapshot was not saved
   */
  async close(timeoutMs: number = CLOSE_TIMEOUT_MS): Promise<void> {
    this.#closing ??= this.#close(isSignalName(timeoutMs) ? CLOSE_TIMEOUT_MS : timeLimitMs(timeoutMs))
    return this.#closing
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  async #close(timeoutMs: number): Promise<void> {
    const { core, server, health, dialer, audit, store, logFlushed } = this.#parts
    const { log } = core.ports
    log.info('stopping')
    this.#healthTimer?.cancel()
    health.stop()
    // Running backups and jobs must not delay the last snapshot.
    core.modules.drain()
    core.memory.allowLastSnapshot()
    const snapshotError = await stopGracefully(core, systemClock, systemScheduler, timeoutMs)
    if (snapshotError === undefined) await writeStopNote(store, core)
    await core.modules.close()
    core.close()
    await server.close(Math.min(500, timeoutMs))
    dialer.close()
    audit.record({ action: 'node.stopped', outcome: 'done' })
    await audit.close(FLUSH_TIMEOUT_MS)
    await store.close().catch((error: unknown) => {
      log.warn('the data directory could not be closed', { reason: toCacheError(error).message })
    })
    log.info('stopped')
    await logFlushed()
    if (snapshotError !== undefined) throw snapshotError
  }

  #updateHealth(): void {
    const { health, readiness } = this.#parts
    const { failure, state } = this.#core
    if (failure !== undefined) this.#failed.resolve(failure)
    const { hasMajority } = this.#core.control
    const isAlive = failure === undefined
    health.set(LIVENESS, isAlive)
    health.set(MAJORITY, isAlive && hasMajority)
    health.set(REPLICAS, isAlive && hasMajority && state === 'serving')
    health.set(INTACT, !readiness.needsRecovery)
    health.set(READINESS, isAlive && readiness.obstacle === undefined)
    const isSeekingCluster = state === 'starting' || (state === 'no-role' && !hasMajority)
    const delayMs = isSeekingCluster ? START_CHECK_MS : readiness.isStarting ? READY_CHECK_MS : STATE_CHECK_MS
    this.#healthTimer?.cancel()
    this.#healthTimer = systemScheduler.after(alignedMs(systemScheduler, delayMs), () => this.#updateHealth())
  }
}

function openLog(config: ClusterConfig, { log, nodeId }: CacheNodeOptions, observer: NodeObserver) {
  const dropped = (lines: number): void => observer.count('ringcache_log_lines_dropped_total', {}, lines)
  const always = process.env[LAUNCHED_VARIABLE] === undefined ? [] : LAUNCHER_MESSAGES
  const output = log
    ? undefined
    : createSystemLog({ level: config.log.level, always, fields: { node: nodeId }, dropped })
  const foldedLog = new FoldedLog(new GuardedLog(log ?? output ?? silentLog, dropped), systemScheduler)
  const logFlushed = async (): Promise<void> => {
    foldedLog.flush()
    await output?.flushed(FLUSH_TIMEOUT_MS)
  }
  return { log: foldedLog, logFlushed }
}

async function createParts(
  config: ClusterConfig,
  node: NodeConfig,
  { config: source, join, isEmbedded = false }: CacheNodeOptions,
  surroundings: Surroundings,
  basePorts: { readonly log: Log; readonly observer: NodeObserver; readonly store: DurableStore },
): Promise<NodeParts> {
  const { log } = basePorts
  const ports = { ...basePorts, clock: systemClock, scheduler: systemScheduler, random: systemRandom }
  const authenticator = await authenticatorOf(config, async (options) => {
    const { JwtVerifier } = await import('../adapters/jwt/jwt-verifier.ts')
    return JwtVerifier.open(options, ports)
  })
  const audit = nodeAudit(node.id, auditMedium(config, node, log), ports)
  const compression = await compressionOf(config, log)
  const tls = await tlsOf(config, node, join)
  const dialer = new GrpcDialer(tls?.connector)
  const port: NodeParts['port'] = {}
  const core = new NodeCore(nodeOptions(config, node, join, isEmbedded), {
    ...ports,
    ...snapshotMedium(config, node, log, compression),
    dialer,
    ipAddresses: ownIps(node.address, node.listen?.text ?? node.address),
    acceptTunnel: (tunnel, caller) => {
      if (port.server === undefined) throw new CacheError('NOT_READY', `${node.id} is still starting`)
      return port.server.acceptTunnel(tunnel, caller)
    },
    isPortBusy: () => port.server?.isBusy !== false,
    audit,
    access: new PeerAccess(config.peers),
    authenticator,
    delegatesAuthentication: join !== undefined && !configuresAuthentication(config),
    uncompress: (stored) => decompress(new ByteReader(stored), config.limits.valueBytesMax),
    processMemory: isEmbedded ? undefined : new SystemMemory(config.memory.limitBytes, log),
  })
  const configWatch =
    typeof source === 'string' ? new ConfigWatch(core, config, resolvePath(source), surroundings) : undefined
  const lastStop = await readLastStop(basePorts.store, core)
  return {
    config,
    configWatch,
    core,
    dialer,
    audit,
    port,
    tls,
    compression,
    lastStop,
    readiness: new Readiness(core),
  }
}

/** Starts the modules, then opens the port with the services that they added. A failure closes the modules. */
async function startAndListen(parts: NodeParts, address: string, health: HealthService): Promise<GrpcServer> {
  const { core, config, tls } = parts
  const { limits } = config
  const services = [health.service]
  const host = processContext(parts, services)
  core.modules.add(...PROCESS_MODULES.map((create) => create(core, host)))
  core.modules.add({
    onTopology: ({ nodes }) => health.set(ALONE, new Set(nodes.map(({ nodeId }) => nodeId)).size === 1),
  })
  await core.modules.start()
  const filesMax = openFilesMax()
  const warning = filesWarning(limits.streamsMax, filesMax)
  if (warning !== undefined) core.ports.log.warn(warning)
  return GrpcServer.listen(address, {
    accept: core.accept,
    refused: core.calls.refusals.report,
    streamsMax: {
      cache: limits.streamsMax,
      cluster: STREAMS_PER_PEER * Math.max(PEERS_MIN, 2 * config.nodes.length),
    },
    filesMax,
    connectionsPerAddressMax: limits.connectionsPerAddressMax,
    messageBytesMax: Math.max(4 * MIB, limits.valueBytesMax + MIB),
    services,
    transfers: host.transfers,
    authenticate: (authorization, remote) =>
      identifyCaller(
        authorization === undefined ? [] : [authorization],
        remote.address,
        () => remote.tls ?? {},
        'client.called',
        {
          callers: core.callers,
          audit: core.ports.audit,
        },
      ),
    ...(tls && { tls: tls.port }),
  }).catch(async (error: unknown) => {
    await core.modules.close()
    throw error
  })
}

function processContext(parts: NodeParts, services: LateService[]): ProcessContext {
  const { core, config, tls, compression, audit } = parts
  const { clock, scheduler, random, processMemory } = core.ports
  const { valueBytesMax } = config.limits
  const transfers =
    processMemory &&
    new TransferBudget({ memory: core.memory, process: processMemory, clock, scheduler, valueBytesMax })
  const beforeDownload = transfers?.take.bind(transfers, 'reply')
  const admin = new AdminRouter()
  const routes: HttpRoute[] = []
  const guardedApi = guardedAdmin(admin.api, () => core.dataPlane?.access)
  return {
    config,
    configWatch: parts.configWatch,
    tls,
    compression,
    lastStop: parts.lastStop,
    readiness: parts.readiness,
    transfers,
    noteAllocated: (bytes) => processMemory?.noteAllocated(bytes),
    admin,
    guardedAdmin: auditedAdmin(guardedApi, audit),
    tokens: ownTokens(core),
    serveGrpc: (added) => services.push(...added),
    httpRoutes: routes,
    serveHttp: (added) => routes.push(...added),
    openClient: (options) =>
      new GatewayClient(
        { clock, scheduler, random, dialer: localDialer(parts), beforeDownload, pooledBytesMax: MIB },
        ownAddress(core.options),
        options,
      ),
  }
}

/** Reloads the certificate files when they change. */
function certificatesModule({ ports }: NodeContext, { tls }: ProcessContext): NodeModule {
  return { start: () => tls?.start(ports), close: () => tls?.close() }
}

function localDialer({ core, dialer }: NodeParts): Dialer {
  return new CompositeDialer(
    ownAddress(core.options),
    core.accept,
    systemScheduler,
    dialer,
    core.ports.peerIps,
  )
}

function ownTokens({ callers, options }: NodeCore): () => VouchedToken {
  return callers.tokensOf({ ...OWN_PROCESS, name: `node ${options.nodeId}` })
}
