/**
 * Sets up backups on a node. The node writes its own partitions (its parts of a backup) when asked, and coordinates the
 * backups and restores that are started on it.
 */

import { DirectoryStore } from '../../adapters/backup/directory-store.ts'
import { FolderWorker } from '../../adapters/backup/folder-worker.ts'
import { S3Store } from '../../adapters/backup/s3-store.ts'
import { AdminChannel } from '../../adapters/grpc/admin-channel.ts'
import { parsePlace } from '../../backup/backup-location.ts'
import { PartAgent } from '../../backup/part-agent.ts'
import { WatchedStore } from '../../backup/watched-store.ts'
import type { ClusterConfig } from '../../config/cluster-config.ts'
import { ownAddress } from '../../control/node-options.ts'
import { CacheError } from '../../kernel/errors.ts'
import { RESTORE_CLIENT } from '../../server/request-runner.ts'
import type { BackupStore } from '../../snapshot/backup-store.ts'
import type { WritePartsReply, WritePartsRequest } from '../../wire/services/admin.ts'
import { requireTopology } from '../admin/topology-changes.ts'
import type { GatewayClient } from '../gateway/gateway-client.ts'
import type { NodeContext } from '../node-context.ts'
import type { NodeModule } from '../node-module.ts'
import type { ProcessContext } from '../process/process-context.ts'
import { BackupControl } from './backup-control.ts'
import { backupJob } from './backup-job.ts'
import { partSourceOf } from './part-source.ts'
import { ClusterTarget } from './restore-target.ts'
import { ClusterSecurity } from './security-target.ts'

const PARTS_TIMEOUT_MS = 5000
const RESTORE_TIMEOUT_MS = 30_000
/** How long a backup store may stay silent before its call fails. */
const STORE_TIMEOUT_MS = 60_000
/** Extra connections that may stay open, for nodes that have joined but are not in the configuration. */
const SPARE_CHANNELS = 16

export function backupModule(node: NodeContext, host: ProcessContext): NodeModule {
  const { options, ports } = node
  const { storage, bytesPerSecond = 0 } = host.config.backup ?? {}
  const folderWorker =
    storage?.type === 'directory'
      ? new FolderWorker(storage.path, { idleMs: Number.POSITIVE_INFINITY })
      : undefined
  const open = (place: string, signal: AbortSignal | undefined): Promise<BackupStore> =>
    WatchedStore.open(openPlace(host.config, place, folderWorker), ports.scheduler, STORE_TIMEOUT_MS, signal)
  const commonPorts = { ...ports, compression: host.compression, open }
  const client = host.openClient({ name: RESTORE_CLIENT, token: host.tokens, timeoutMs: RESTORE_TIMEOUT_MS })
  const peers = new PeerChannels(host)
  const agent = new PartAgent({
    ...commonPorts,
    nodeId: options.nodeId,
    source: (partitions) => partSourceOf(node.dataPlane, partitions),
  })
  const control = new BackupControl({
    ...commonPorts,
    bytesPerSecond,
    target: restoreTarget(node, host, client),
    parts: {
      writeParts: async (address, request) =>
        address === ownAddress(options) ? agent.ask(request) : peers.writeParts(address, request),
    },
    topology: () => requireTopology(node.admin),
    confirmedMs: () => node.control.voterContactMs(),
  })
  return {
    start: async () => {
      node.jobs.register(backupJob(control, bytesPerSecond, ports.audit))
      host.admin.register({
        startBackupRun: async (request) => control.start(request),
        getBackupRun: async (request) => control.getRun(request),
        writeParts: async (request) => agent.ask(request),
      })
      // Forking blocks a large process, so the worker starts while the node is small. A failure is ignored here,
      // because the calls that need the worker report it.
      folderWorker?.start().catch(() => {})
      // Load the AWS SDK now, because loading it later would stall the node while it serves.
      if (storage?.type === 's3') await import('../../adapters/backup/s3/client.ts').catch(() => {})
    },
    drain: () => {
      control.close()
      agent.close()
    },
    close: async () => {
      peers.close()
      await folderWorker?.close()
      await client.close()
    },
  }
}

/** Connections to the admin API of the other nodes, by address. */
class PeerChannels {
  readonly #host: ProcessContext
  readonly #channels = new Map<string, AdminChannel>()

  constructor(host: ProcessContext) {
    this.#host = host
  }

  /** @throws CacheError UNAVAILABLE, TIMEOUT, or the error that the node returns */
  async writeParts(address: string, request: WritePartsRequest): Promise<WritePartsReply> {
    const { config, tls, tokens } = this.#host
    const { adminServiceOf, loadProtos } = await import('../../adapters/grpc/proto.ts')
    // With this many channels, some lead to nodes that are gone. Close all; the needed ones are opened again.
    if (this.#channels.size > 2 * config.nodes.length + SPARE_CHANNELS) this.close()
    const channel =
      this.#channels.get(address) ??
      new AdminChannel(address, adminServiceOf(loadProtos()), tls?.connector, () => tokens().token)
    this.#channels.set(address, channel)
    return (await channel.call('writeParts', request, PARTS_TIMEOUT_MS)) as WritePartsReply
  }

  close(): void {
    for (const channel of this.#channels.values()) channel.close()
    this.#channels.clear()
  }
}

function restoreTarget(
  node: NodeContext,
  { admin, transfers }: ProcessContext,
  client: GatewayClient,
): ClusterTarget {
  const { control, ports } = node
  return new ClusterTarget({
    ...ports,
    awaitMemory: transfers?.take.bind(transfers, 'restore'),
    security: new ClusterSecurity(node),
    topology: () => control.topology,
    createRegion: async (region) => {
      // A region whose group this cluster lacks goes into the default group.
      const group = control.topology?.groups.find(({ name }) => name === region.group)?.name ?? ''
      await admin.api.createRegion({ name: region.name, group, settings: region })
    },
    client: (region) => client.region(region),
  })
}

/**
 * Opens a backup location. An empty `place` means the configured location.
 * @throws CacheError if no location is configured, or it cannot be used
 */
async function openPlace(
  { backup }: ClusterConfig,
  place: string,
  worker: FolderWorker | undefined,
): Promise<BackupStore> {
  const storage = backup?.storage
  if (place === '') {
    if (storage === undefined)
      throw new CacheError(
        'CONFIGURATION',
        'no backup location is configured: name one with --to, or set `backup.storage` in cluster.yaml and restart the nodes',
      )
    if (storage.type === 'directory') return DirectoryStore.open({ path: storage.path, worker })
    return S3Store.open(storage)
  }
  const location = parsePlace(place)
  if (location.kind === 'directory') return DirectoryStore.open({ path: location.path, worker })
  const {
    bucket,
    prefix,
    region,
    endpoint = storage?.type === 's3' ? storage.endpoint : undefined,
  } = location
  return S3Store.open({
    bucket,
    prefix,
    ...(region === undefined ? {} : { region }),
    ...(endpoint === undefined ? {} : { endpoint }),
  })
}
