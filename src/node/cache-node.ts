/**
 * Runs a node as its own process: NodeCore on the system clock, with gRPC and the unary gateway.
 *
 * Shutdown: the node reports NOT_SERVING to health checks, accepts no new work, finishes pending work and says goodbye
 * to the other nodes. It closes its listener only after they have taken over and its clients know. Otherwise a client
 * or node could mistake the refused connection of an orderly stop for a crash.
 */

import { join } from 'node:path'
import { AuditFolder } from '../adapters/audit/audit-folder.ts'
import { FolderWorker } from '../adapters/backup/folder-worker.ts'
import { AdminChannel } from '../adapters/grpc/admin-channel.ts'
import { GrpcDialer } from '../adapters/grpc/dialer.ts'
import { HealthService } from '../adapters/grpc/health.ts'
import { ordinaryServices } from '../adapters/grpc/ordinary-services.ts'
import { protoFolder } from '../adapters/grpc/proto-folder.ts'
import { GrpcServer } from '../adapters/grpc/server.ts'
import { keysFrom } from '../adapters/keys/key-places.ts'
import { LevelSnapshotStore } from '../adapters/level/level-snapshot-store.ts'
import { LevelStore } from '../adapters/level/level-store.ts'
import { threadedCompression } from '../adapters/lz4/lz4-compression.ts'
import { systemClock } from '../adapters/system/clock.ts'
import { createSystemLog } from '../adapters/system/log.ts'
import { processMemory } from '../adapters/system/memory.ts'
import { systemRandom } from '../adapters/system/random.ts'
import { systemScheduler } from '../adapters/system/scheduler.ts'
import { NodeTls } from '../adapters/tls/node-tls.ts'
import type { TlsConnector } from '../adapters/tls/tls-connector.ts'
import { parsePlace } from '../backup/backup-location.ts'
import { decompress } from '../client/codecs/compression.ts'
import { auditFolderOf } from '../config/audit.ts'
import type { ClusterConfig, NodeConfig } from '../config/cluster-config.ts'
import { loadClusterConfig, resolveClusterConfig } from '../config/load.ts'
import { startEntry } from '../config/start-entry.ts'
import { nodeCertificatesOf } from '../config/tls.ts'
import type { NodeOptions } from '../control/node-options.ts'
import { ByteReader } from '../kernel/bytes.ts'
import type { DurableStore } from '../kernel/durable-store.ts'
import { CacheError, toCacheError } from '../kernel/errors.ts'
import type { Log } from '../kernel/log.ts'
import { MemoryStore } from '../kernel/memory-store.ts'
import { every, type Timer } from '../kernel/scheduler.ts'
import { PeerAccess } from '../membership/peer-access.ts'
import { GuardedLog } from '../observability/guarded-log.ts'
import type { AccessTable } from '../security/access.ts'
import { auditedAdmin } from '../security/audited-admin.ts'
import type { VouchedToken } from '../security/callers.ts'
import { guardedAdmin } from '../security/guarded-admin.ts'
import { OWN_PROCESS } from '../security/identity.ts'
import { KeyRing } from '../security/key-ring.ts'
import { StorageKeys } from '../security/storage-keys.ts'
import type { BackupStore } from '../snapshot/backup-store.ts'
import { type Compression, withKeys } from '../snapshot/compression.ts'
import type { RegionRecord } from '../topology/topology.ts'
import type { WritePartsReply } from '../wire/admin.ts'
import type { LocalNode } from '../wire/local-node.ts'
import type { Dialer } from '../wire/transport.ts'
import { AccessAdmin } from './admin/access-admin.ts'
import { AdminService } from './admin/admin-service.ts'
import { CredentialsAdmin } from './admin/credentials-admin.ts'
import { JobsAdmin } from './admin/jobs-admin.ts'
import { gatherMemoryReports } from './admin/memory-reports.ts'
import { ObservabilityAdmin } from './admin/observability-admin.ts'
import { authenticatorOf } from './authenticator-choice.ts'
import { NodeBackups } from './backup/node-backups.ts'
import { ClusterTarget } from './backup/restore-target.ts'
import { ClusterSecurity } from './backup/security-target.ts'
import { CallerGateways } from './gateway/caller-gateways.ts'
import { CompositeDialer } from './gateway/composite-dialer.ts'
import { GatewayClient } from './gateway/gateway-client.ts'
import { backupJob } from './jobs/backup-job.ts'
import { type NodeAudit, nodeAudit } from './node-audit.ts'
import { NodeCore, type NodeStatus } from './node-core.ts'
import { stopInOrder } from './orderly-stop.ts'
import type { SnapshotMedium } from './snapshots/snapshot-keeper.ts'

export interface CacheNodeOptions {
  /** Path of a cluster.yaml, or an object of the same structure. */
  readonly config: string | object
  /** The node of the configuration that this process runs. */
  readonly nodeId: string
  /** Addresses of nodes of a running cluster. This node joins that cluster and founds none. */
  readonly join?: readonly string[]
  /** Default: JSON lines on standard output, at the configured level. Exceptions it throws do not reach the node. */
  readonly log?: Log
  /** Whether the process belongs to an application. `memory.limit` then covers entries and backlog only. Default false. */
  readonly isEmbedded?: boolean
}

/** How often the node's state is checked during the start, and later for health checks, in milliseconds. */
const START_CHECK_MS = 25
const STATE_CHECK_MS = 500
const CLOSE_TIMEOUT_MS = 5_000
const RELEASE_MS = 1_000
/** Streams per peer: four lanes, doubled for broken streams that are not detected yet. */
const STREAMS_PER_PEER = 8
/** Leaves room for nodes that join. */
const PEERS_MIN = 16
const MIB = 1024 * 1024

export class CacheNode implements AsyncDisposable {
  readonly #core: NodeCore
  readonly #server: GrpcServer
  readonly #dialer: GrpcDialer
  readonly #tls: NodeTls | undefined
  readonly #store: DurableStore
  readonly #gateways: CallerGateways
  readonly #admin: AdminService
  readonly #backups: BackupParts
  readonly #health: HealthService
  readonly #audit: NodeAudit
  readonly #log: Log
  readonly #logFlushed: () => Promise<void>
  /** For clients in this process. Reaches this node without a socket, and the others over the network. */
  readonly localDialer: () => Dialer
  /** Resolves with the reason when the node cannot continue. Close it then; it may be started again. */
  readonly failed: Promise<CacheError>
  #fail: ((error: CacheError) => void) | undefined
  #stateCheck: Timer | undefined
  #closing: Promise<void> | undefined

  private constructor(parts: {
    core: NodeCore
    server: GrpcServer
    dialer: GrpcDialer
    tls: NodeTls | undefined
    localDialer: () => Dialer
    store: DurableStore
    gateways: CallerGateways
    admin: AdminService
    backups: BackupParts
    health: HealthService
    audit: NodeAudit
    log: Log
    logFlushed: () => Promise<void>
  }) {
    this.#core = parts.core
    this.#server = parts.server
    this.#dialer = parts.dialer
    this.#tls = parts.tls
    this.localDialer = parts.localDialer
    this.#store = parts.store
    this.#gateways = parts.gateways
    this.#admin = parts.admin
    this.#backups = parts.backups
    this.#health = parts.health
    this.#audit = parts.audit
    this.#log = parts.log
    this.#logFlushed = parts.logFlushed
    this.failed = new Promise((resolve) => {
      this.#fail = resolve
    })
    this.#report()
  }

  /**
   * Listens and connects to the other nodes. Resolves once it listens; `whenServing` resolves once the cluster is
   * ready.
   * @throws CacheError CONFIGURATION when the configuration is wrong, has no such node, or it cannot listen at its
   *    address.
   */
  static async start(options: CacheNodeOptions): Promise<CacheNode> {
    const { nodeId } = options
    const config =
      typeof options.config === 'string'
        ? await loadClusterConfig(options.config)
        : resolveClusterConfig(options.config)
    const node = findNode(config, nodeId)
    let logFlushed = async (): Promise<void> => {}
    const log = new GuardedLog((dropped) => {
      if (options.log !== undefined) return options.log
      const lines = createSystemLog({ level: config.log.level, fields: { node: nodeId }, dropped })
      logFlushed = () => lines.flushed(RELEASE_MS)
      return lines
    })
    for (const warning of config.warnings) log.warn(warning)
    const store = node.dataDir === undefined ? new MemoryStore() : await LevelStore.open(node.dataDir)
    try {
      return await CacheNode.#start(config, node, options, store, log, logFlushed)
    } catch (error) {
      await store.close().catch(() => {})
      throw error
    }
  }

  static async #start(
    config: ClusterConfig,
    node: NodeConfig,
    { join, isEmbedded = false }: CacheNodeOptions,
    store: DurableStore,
    log: GuardedLog,
    logFlushed: () => Promise<void>,
  ): Promise<CacheNode> {
    const nodeId = node.id
    const authenticator = await authenticatorOf(config, {
      clock: systemClock,
      hasJoined: join !== undefined,
      openVerifier: async (options) => {
        const { JwtVerifier } = await import('../adapters/jwt/jwt-verifier.ts')
        return JwtVerifier.open(options, { clock: systemClock, log })
      },
      nodeId,
      topology: () => core.control.topology,
      call: (...call) => core.control.calls.call(...call),
    })
    const audit = nodeAudit(nodeId, auditMedium(config, node, log), {
      clock: systemClock,
      scheduler: systemScheduler,
      log,
      observer: () => core.observer,
    })
    const compression = await compressionOf(config, log)
    const tls =
      config.tls &&
      (await NodeTls.open(
        { ...nodeCertificatesOf(config.tls, node), provesToPeers: provesToPeers(config, join) },
        config.tls,
      ))
    const dialer = new GrpcDialer(tls?.connector)
    const core: NodeCore = new NodeCore(nodeOptions(config, node, join), {
      clock: systemClock,
      scheduler: systemScheduler,
      random: systemRandom,
      log,
      dialer,
      store,
      access: new PeerAccess(config.peers),
      authenticator,
      ...snapshotMedium(config, node, log, compression),
      uncompress: (stored) => decompress(new ByteReader(stored), config.limits.valueBytesMax),
      processMemory: isEmbedded ? undefined : processMemory(),
      audit,
    })
    log.countWith((lines) => core.observer.count('ringcache_log_lines_dropped_total', {}, lines))
    const localDialer = (): Dialer => new CompositeDialer(node.address, core.accept, systemScheduler, dialer)
    const { callers } = core
    const clientPorts = { clock: systemClock, scheduler: systemScheduler, random: systemRandom }
    const gateways = new CallerGateways({
      callers,
      open: (identity) => {
        const token = callers.tokensOf(identity)
        return new GatewayClient({ ...clientPorts, dialer: localDialer() }, node.address, { token })
      },
      valueBytesMax: config.limits.valueBytesMax,
    })
    // What ordinary calls need is loaded later, but a folder that is missing is reported at the start.
    protoFolder()
    const createRegion = (region: RegionRecord): Promise<unknown> =>
      admin.createRegion({ name: region.name, group: groupFor(core, region), settings: region })
    const connector = tls?.connector
    const backups = backupParts(config, node, core, localDialer, log, connector, createRegion, compression)
    core.jobs.register(backupJob(backups.backups.control, config.backup?.bytesPerSecond ?? 0, audit))
    const rules = (): AccessTable | undefined => core.dataPlane?.access
    const admin: AdminService = new AdminService({
      control: core.admin,
      nodeId,
      clock: systemClock,
      scheduler: systemScheduler,
      backups: backups.backups,
      memoryReports: (topology) => gatherMemoryReports(core.control.calls, topology),
      jobs: new JobsAdmin(core.jobs, systemClock),
      observability: new ObservabilityAdmin(core, systemClock),
      access: new AccessAdmin({
        control: core.admin,
        table: rules,
        areCallersProven: () => core.callers.areProven,
      }),
      credentials: new CredentialsAdmin(core.admin, systemClock),
    })
    const health = new HealthService()
    const server = await GrpcServer.listen(node.address, {
      accept: core.accept,
      streamsMax: {
        cache: config.limits.streamsMax,
        cluster: STREAMS_PER_PEER * Math.max(PEERS_MIN, 2 * config.nodes.length),
      },
      connectionsPerAddressMax: config.limits.connectionsPerAddressMax,
      messageBytesMax: Math.max(4 * MIB, config.limits.valueBytesMax + MIB),
      services: [
        ...ordinaryServices(gateways.call, auditedAdmin(guardedAdmin(admin, rules), audit), {
          callers,
          audit,
        }),
        health.service,
      ],
      ...(tls && { tls: tls.port }),
    })
    tls?.start({
      clock: systemClock,
      scheduler: systemScheduler,
      log,
      observer: core.observer,
      audit,
    })
    core.start()
    backups.start()
    log.info('listening', { address: node.address, incarnation: core.incarnation, pid: process.pid })
    audit.record(startEntry(config, node))
    const services = { server, dialer, tls, localDialer, gateways, admin, backups, health, audit }
    return new CacheNode({ core, store, log, logFlushed, ...services })
  }

  get nodeId(): string {
    return this.#core.options.nodeId
  }

  /** For clients in this process. */
  get local(): LocalNode {
    return this.#core.local
  }

  /** With these a client in this process proves to the other nodes that it belongs to one of them. */
  get tokens(): () => VouchedToken {
    return ownTokens(this.#core)
  }

  status(): NodeStatus {
    return this.#core.status()
  }

  /**
   * Resolves once the node is a member of its cluster. After `timeoutMs` it also resolves if the cluster runs without
   * this node, because the node forwards calls.
   * @throws CacheError NOT_READY with the cause, when it knows no cluster by then
   */
  whenServing(timeoutMs = 30_000): Promise<void> {
    return new Promise((resolve, reject) => {
      const giveUpAtMs = systemClock.monotonicMs() + timeoutMs
      const timer = every(systemScheduler, START_CHECK_MS, () => {
        const { state, peers } = this.#core.status()
        const isOver = systemClock.monotonicMs() > giveUpAtMs
        if (state === 'serving' || (state === 'no-role' && isOver)) {
          timer.cancel()
          resolve()
        } else if (this.#core.failure !== undefined) {
          timer.cancel()
          reject(this.#core.failure)
        } else if (state === 'stopped' || isOver) {
          timer.cancel()
          const missing = peers
            .filter((peer) => !peer.linked)
            .map((peer) => `${peer.nodeId} (${peer.address})`)
          const why =
            missing.length > 0 ? `it has not met ${missing.join(', ')}` : 'no topology was agreed on'
          reject(new CacheError('NOT_READY', `${this.nodeId} does not serve after ${timeoutMs} ms: ${why}`))
        }
      })
    })
  }

  /** Stops in order. Work still pending after `timeoutMs` is aborted. Idempotent. */
  close(timeoutMs: number = CLOSE_TIMEOUT_MS): Promise<void> {
    this.#closing ??= this.#close(timeoutMs)
    return this.#closing
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  async #close(timeoutMs: number): Promise<void> {
    const deadlineMs = systemClock.monotonicMs() + timeoutMs
    this.#log.info('stopping')
    this.#stateCheck?.cancel()
    this.#health.stop()
    this.#admin.close()
    this.#backups.backups.close()
    await stopInOrder(this.#core, systemClock, systemScheduler, timeoutMs)
    await this.#gateways.close()
    await this.#backups.close()
    this.#core.close()
    await this.#server.close(Math.max(0, Math.min(500, deadlineMs - systemClock.monotonicMs())))
    this.#dialer.close()
    this.#tls?.close()
    this.#audit.record({ action: 'node.stopped', outcome: 'done' })
    await this.#audit.close(RELEASE_MS)
    await this.#snapshotsClosed()
    await this.#store.close().catch((error: unknown) => {
      this.#log.warn('the data directory could not be closed', { reason: toCacheError(error).message })
    })
    this.#log.info('stopped')
    await this.#logFlushed()
  }

  /** Does not wait for a disk that hangs. */
  async #snapshotsClosed(): Promise<void> {
    let timer: Timer | undefined
    const over = new Promise<void>((resolve) => {
      timer = systemScheduler.after(RELEASE_MS, resolve)
    })
    await Promise.race([this.#core.released, over])
    timer?.cancel()
  }

  #report(): void {
    const { failure } = this.#core
    if (failure !== undefined) this.#fail?.(failure)
    const { state } = this.#core.status()
    this.#health.answering = state === 'serving' || state === 'no-role'
    this.#health.holdsReplicas = state === 'serving'
    // A node that joins gets its first partitions a second later. Until then no client waits for it.
    const ring = this.#core.control.topology?.ring
    if (ring?.nodes.every(({ nodeId }) => nodeId !== this.nodeId) === true) this.#server.loadServices()
    const delayMs = state === 'starting' ? START_CHECK_MS : STATE_CHECK_MS
    this.#stateCheck = systemScheduler.after(delayMs, () => this.#report())
  }
}

function findNode(config: ClusterConfig, nodeId: string): NodeConfig {
  const node = config.nodes.find(({ id }) => id === nodeId)
  if (node === undefined) {
    const known = config.nodes.map(({ id }) => id).join(', ')
    throw new CacheError('CONFIGURATION', `the configuration has no node ${nodeId}; it has ${known}`)
  }
  return node
}

/** What is done to records of snapshots and backups. @throws CacheError CONFIGURATION if there are no usable keys */
async function compressionOf({ encryption }: ClusterConfig, log: Log): Promise<Compression> {
  if (encryption === undefined) return threadedCompression
  const failed = ({ message }: CacheError): void =>
    log.warn('the encryption keys were not read anew, and stay as they are', { why: message })
  const ports = { clock: systemClock, scheduler: systemScheduler, failed }
  const provider = keysFrom(encryption)
  const ring = await KeyRing.open({ provider, timeoutMs: KEYS_TIMEOUT_MS, refreshMs: KEYS_TIMEOUT_MS }, ports)
  return withKeys(threadedCompression, new StorageKeys(ring, systemRandom))
}

/** Undefined: the node keeps no audit log. */
function auditMedium({ audit }: ClusterConfig, node: NodeConfig, log: Log): AuditFolder | undefined {
  if (audit === undefined) return undefined
  const path = auditFolderOf(audit, node)
  if (path !== undefined) return new AuditFolder({ path, fileBytes: audit.fileBytes, files: audit.files })
  log.warn('there is no audit log: the node has no data directory (dataDir: none); set audit.folder')
  return undefined
}

/** Snapshots are stored beside the node's other files. */
function snapshotMedium(
  { snapshots }: ClusterConfig,
  { dataDir }: NodeConfig,
  log: Log,
  compression: Compression,
): { snapshots?: SnapshotMedium } {
  if (snapshots === undefined) return {}
  if (dataDir === undefined) {
    log.warn('no snapshots are made: the node has no data directory (dataDir: none)')
    return {}
  }
  const folder = join(dataDir, 'snapshots')
  return { snapshots: { compression, open: () => LevelSnapshotStore.open(folder) } }
}

/** For calls of the node itself. */
function ownTokens({ callers, options }: NodeCore): () => VouchedToken {
  return callers.tokensOf({ ...OWN_PROCESS, name: `node ${options.nodeId}` })
}

interface BackupParts {
  readonly backups: NodeBackups
  /** Starts the process for the backup folder while this process is small: forking a large one blocks it. */
  start(): void
  /** Ends that process, and the connections opened for backups. */
  close(): Promise<void>
}

const KEYS_TIMEOUT_MS = 10_000
const PARTS_TIMEOUT_MS = 5000
const RESTORE_TIMEOUT_MS = 30_000

function backupParts(
  config: ClusterConfig,
  node: NodeConfig,
  core: NodeCore,
  localDialer: () => Dialer,
  log: Log,
  tls: TlsConnector | undefined,
  createRegion: (region: RegionRecord) => Promise<unknown>,
  compression: Compression,
): BackupParts {
  const { clock, scheduler, random } = {
    clock: systemClock,
    scheduler: systemScheduler,
    random: systemRandom,
  }
  const client = new GatewayClient({ clock, scheduler, random, dialer: localDialer() }, node.address, {
    name: 'restore',
    token: ownTokens(core),
    timeoutMs: RESTORE_TIMEOUT_MS,
  })
  const channels = new Map<string, AdminChannel>()
  let definition: ConstructorParameters<typeof AdminChannel>[1] | undefined
  const closeChannels = (): void => {
    for (const channel of channels.values()) channel.close()
    channels.clear()
  }
  const channelTo = async (address: string): Promise<AdminChannel> => {
    const { adminServiceOf, loadProtos } = await import('../adapters/grpc/proto.ts')
    definition ??= adminServiceOf(loadProtos())
    // More channels than there can be nodes: some nodes are gone.
    if (channels.size > 2 * core.options.nodes.length + PEERS_MIN) closeChannels()
    const channel =
      channels.get(address) ?? new AdminChannel(address, definition, tls, () => ownTokens(core)().token)
    channels.set(address, channel)
    return channel
  }
  const storage = config.backup?.storage
  const folder =
    storage?.type === 'directory'
      ? new FolderWorker(storage.path, { idleMs: Number.POSITIVE_INFINITY })
      : undefined
  const backups = new NodeBackups({
    nodeId: node.id,
    address: node.address,
    clock,
    scheduler,
    random,
    log,
    observer: core.observer,
    medium: { compression, open: (place) => openPlace(config, place, folder) },
    bytesPerSecond: config.backup?.bytesPerSecond ?? 0,
    target: new ClusterTarget({
      clock,
      scheduler,
      random,
      security: new ClusterSecurity({
        control: core.admin,
        clock,
        rules: () => core.dataPlane?.access.rules ?? [],
        areCallersProven: () => core.callers.areProven,
      }),
      regions: () => core.control.topology?.regions ?? [],
      createRegion: async (region) => void (await createRegion(region)),
      client: (region) => client.region(region),
    }),
    plane: () => core.dataPlane,
    topology: () => core.control.topology,
    confirmedMs: () => core.control.voterContactMs(),
    writeParts: async (address, request) =>
      (await (await channelTo(address)).call('writeParts', request, PARTS_TIMEOUT_MS)) as WritePartsReply,
  })
  return {
    backups,
    // A failure is reported to the calls that need the folder.
    start: () => void folder?.start().catch(() => {}),
    close: async () => {
      closeChannels()
      await folder?.close()
      await client.close()
    },
  }
}

/** The region's previous group, if this cluster has it; otherwise ''. */
function groupFor({ control }: NodeCore, { group }: RegionRecord): string {
  return control.topology?.groups.some(({ name }) => name === group) === true ? group : ''
}

/** @param place '': the configured place. @throws CacheError when there is none, or it can't be used */
async function openPlace(
  { backup }: ClusterConfig,
  place: string,
  worker: FolderWorker | undefined,
): Promise<BackupStore> {
  const [{ DirectoryStore }, { S3Store }] = await Promise.all([
    import('../adapters/backup/directory-store.ts'),
    import('../adapters/backup/s3-store.ts'),
  ])
  const storage = backup?.storage
  if (place === '') {
    if (storage === undefined)
      throw new CacheError(
        'CONFIGURATION',
        'no place for backups is configured: write a section `backup` with `storage` into cluster.yaml, or name one with --to',
      )
    if (storage.type === 'directory') return DirectoryStore.open({ path: storage.path, worker })
    return S3Store.open(storage)
  }
  const found = parsePlace(place)
  if (found.kind === 'directory') return DirectoryStore.open({ path: found.path, worker })
  const { bucket, prefix, region, endpoint = storage?.type === 's3' ? storage.endpoint : undefined } = found
  return S3Store.open({
    bucket,
    prefix,
    ...(region === undefined ? {} : { region }),
    ...(endpoint === undefined ? {} : { endpoint }),
  })
}

function nodeOptions(
  config: ClusterConfig,
  self: NodeConfig,
  join: readonly string[] | undefined,
): NodeOptions {
  const { replication, memory, limits } = config
  return {
    clusterName: config.name,
    nodeId: self.id,
    address: self.address,
    zone: self.zone,
    // A joining node founds no cluster.
    nodes:
      join === undefined
        ? config.nodes.map(({ id, address, zone, weight }) => ({ nodeId: id, address, zone, weight }))
        : [],
    ...(join === undefined ? {} : { join }),
    regions: config.regions,
    onMajorityLoss: replication.onMajorityLoss,
    partitionCount: replication.partitions,
    replicationFactor: replication.factor,
    memoryLimitBytes: memory.limitBytes,
    memoryHighShare: memory.highWatermark,
    backlogBytes: replication.backlogBytes,
    network: replication.network,
    replicaTimeoutMs: replication.replicaTimeoutMs,
    keyBytesMax: limits.keyBytesMax,
    valueBytesMax: limits.valueBytesMax,
    sessionsMax: limits.streamsMax,
    creditBytes: limits.creditBytes,
    operationsMax: limits.operationsMax,
    timeoutMaxMs: limits.timeoutMaxMs,
    jobs: config.jobs,
    access: config.access,
    ...(config.snapshots === undefined ? {} : { snapshots: config.snapshots }),
  }
}

/** Whether other nodes need the certificate of this one when it connects to them. */
function provesToPeers(
  { tls, peers, nodes }: ClusterConfig,
  join: readonly string[] | undefined,
): 'none' | 'later' | 'now' {
  if (tls?.clients !== 'required' && (peers.secrets.length > 0 || peers.isOptional)) return 'none'
  return nodes.length > 1 || join !== undefined ? 'now' : 'later'
}
