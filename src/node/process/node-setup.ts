/** Turns cluster.yaml into the options and ports of one node. */

import { join } from 'node:path'
import { AuditFolder } from '../../adapters/audit/audit-folder.ts'
import { keysFrom } from '../../adapters/keys/key-places.ts'
import { LevelSnapshotStore } from '../../adapters/level/level-snapshot-store.ts'
import { lz4Compression } from '../../adapters/lz4/lz4-compression.ts'
import { systemClock } from '../../adapters/system/clock.ts'
import { systemRandom } from '../../adapters/system/random.ts'
import { systemScheduler } from '../../adapters/system/scheduler.ts'
import { NodeTls } from '../../adapters/tls/node-tls.ts'
import { auditFolderOf } from '../../config/audit.ts'
import type { ClusterConfig, NodeConfig } from '../../config/cluster-config.ts'
import { nodeCertificatesOf } from '../../config/tls.ts'
import { type NodeOptions, SINGLE_NODE } from '../../control/node-options.ts'
import { CacheError } from '../../kernel/errors.ts'
import type { Log } from '../../kernel/log.ts'
import { KeyRing } from '../../security/key-ring.ts'
import { StorageKeys } from '../../security/storage-keys.ts'
import { type Compression, withKeys } from '../../snapshot/compression.ts'
import type { SnapshotMedium } from '../snapshots/node-snapshots.ts'

const KEYS_TIMEOUT_MS = 10_000
/** The default of `memory.highWatermark` for a node that has a process to itself. */
const HIGH_WATERMARK = 0.9

export function findNode(config: ClusterConfig, nodeId: string): NodeConfig {
  const node = config.nodes.find(({ id }) => id === nodeId)
  if (node === undefined) {
    const nodeIds = config.nodes.map(({ id }) => id).join(', ')
    const advice =
      'KUBERNETES_SERVICE_HOST' in process.env
        ? '. With the Helm chart, add pods with `helm upgrade --set replicas=N`, not with `kubectl scale` or an autoscaler'
        : ''
    throw new CacheError(
      'CONFIGURATION',
      `the configuration has no node ${String(nodeId)}; it has ${nodeIds}${advice}`,
    )
  }
  return node
}

/**
 * Chooses how the records of snapshots and backups are compressed and encrypted.
 * @throws CacheError CONFIGURATION if there are no usable keys
 */
export async function compressionOf({ encryption }: ClusterConfig, log: Log): Promise<Compression> {
  if (encryption === undefined) return lz4Compression
  const failed = ({ message }: CacheError): void =>
    log.warn('the encryption keys could not be reloaded; the current keys stay in use', { why: message })
  const ports = { clock: systemClock, scheduler: systemScheduler, failed }
  const provider = keysFrom(encryption)
  const keyRing = await KeyRing.open(
    { provider, timeoutMs: KEYS_TIMEOUT_MS, refreshMs: KEYS_TIMEOUT_MS },
    ports,
  )
  return withKeys(lz4Compression, new StorageKeys(keyRing, systemRandom))
}

/** Returns the folder of the audit log, or undefined if the node keeps no audit log. */
export function auditMedium({ audit }: ClusterConfig, node: NodeConfig, log: Log): AuditFolder | undefined {
  if (audit === undefined) return undefined
  const path = auditFolderOf(audit, node)
  if (path !== undefined) return new AuditFolder({ path, fileBytes: audit.fileBytes, files: audit.files })
  log.warn('there is no audit log: the node has no data directory (dataDir: none); set audit.folder')
  return undefined
}

/** Snapshots are stored beside the node's other files. */
export function snapshotMedium(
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

export function nodeOptions(
  config: ClusterConfig,
  self: NodeConfig,
  join: readonly string[] | undefined,
  isEmbedded = false,
): NodeOptions {
  const { replication, memory, limits } = config
  return {
    clusterName: config.name,
    nodeId: self.id,
    address: self.address,
    zone: self.zone,
    // Only a node that helps to create a new cluster needs the list of initial nodes.
    nodes:
      join === undefined
        ? config.nodes.map(({ id, address, zone, weight }) => ({ nodeId: id, address, zone, weight }))
        : [],
    ...(join === undefined ? {} : { join }),
    regions: config.regions,
    onMajorityLoss: replication.onMajorityLoss,
    partitionCount: replication.partitions,
    replicationFactor: replication.factor,
    groups: config.groups,
    memoryLimitBytes: memory.limitBytes,
    memoryHighShare: memory.highWatermark ?? (isEmbedded ? SINGLE_NODE.memoryHighShare : HIGH_WATERMARK),
    backlogBytes: replication.backlogBytes,
    lendsBacklog: !isEmbedded,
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

/** @throws CacheError CONFIGURATION when a certificate file is missing or invalid */
export async function tlsOf(
  config: ClusterConfig,
  node: NodeConfig,
  join: readonly string[] | undefined,
): Promise<NodeTls | undefined> {
  const { tls } = config
  return (
    tls && NodeTls.open({ ...nodeCertificatesOf(tls, node), provesToPeers: provesToPeers(config, join) }, tls)
  )
}

/**
 * When this node must present its certificate on connecting to other nodes. `later` means that the node is alone, and
 * needs the certificate only once another node joins.
 */
function provesToPeers(
  { tls, peers, nodes }: ClusterConfig,
  join: readonly string[] | undefined,
): 'none' | 'later' | 'now' {
  if (tls?.clients !== 'required' && (peers.secrets.length > 0 || peers.isOptional)) return 'none'
  return nodes.length > 1 || join !== undefined ? 'now' : 'later'
}
