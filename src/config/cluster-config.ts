/**
 * The complete configuration of a cluster: every option has a value, durations are in milliseconds, sizes in bytes.
 */

import { FAILURE_TIMES, type NetworkKind } from '../kernel/timing/failure-times.ts'
import type { JobDefinition } from '../topology/jobs.ts'
import {
  type Durability,
  newSettings,
  type ReadKind,
  type RegionSettings,
} from '../topology/region-settings.ts'
import type { AccessRule } from '../topology/security-record.ts'
import type { SiteSettings } from '../topology/sites.ts'
import type { NewGroup } from '../topology/topology.ts'
import { rulesOf } from './access.ts'
import { type AlertsConfig, alertsConfigOf } from './alerts.ts'
import { type AuditConfig, auditOf } from './audit.ts'
import { type AuthConfig, authOf, needsTokens } from './auth.ts'
import { type MemoryChoice, memoryLimitOf } from './default-memory.ts'
import { type EncryptionConfig, encryptionOf } from './encryption.ts'
import { factorOf, groupsOf } from './groups.ts'
import { jobsOf } from './jobs.ts'
import type { NamedAddress } from './kinds.ts'
import { givenIn } from './regions.ts'
import type { ClusterFile, LogLevel } from './schema.ts'
import { type PeersConfig, peersOf } from './secret.ts'
import { type TlsConfig, tlsOf } from './tls.ts'

const BACKLOG_BYTES = 64 * 1024 * 1024

export interface NodeConfig {
  readonly id: string
  /** `host:port`, as advertised to clients and other nodes. */
  readonly address: string
  readonly host: string
  readonly port: number
  /** The address to listen on. If the field is undefined, the node listens on `address`. */
  readonly listen?: NamedAddress
  /** The address of the HTTP port, or undefined if the node has no HTTP port. */
  readonly http?: NamedAddress
  /** The URL at which browsers reach the HTTP port, if that differs from the address in `http`. */
  readonly httpUrl?: string
  readonly zone: string
  /** Share of the data, relative to the other nodes. */
  readonly weight: number
  /**
   * The data directory as written, relative to the configuration file's folder. If the field is undefined, the node
   * keeps nothing on disk.
   */
  readonly dataDir: string | undefined
}

export interface ReplicationConfig {
  readonly factor: number
  readonly partitions: number
  readonly durability: Durability
  readonly read: ReadKind
  readonly network: NetworkKind
  readonly replicaTimeoutMs: number
  readonly backlogBytes: number
  readonly onMajorityLoss: 'serve' | 'block'
}

export interface MemoryConfig {
  readonly limitBytes: number
  /** The fraction of the memory limit, between 0 and 1, above which the node evicts entries. */
  readonly highWatermark: number | undefined
}

export interface LimitsConfig {
  readonly valueBytesMax: number
  readonly keyBytesMax: number
  /** The maximum number of client streams per node. */
  readonly streamsMax: number
  /** The maximum number of connections from one address, or undefined if only the overall limit applies. */
  readonly connectionsPerAddressMax: number | undefined
  /** The maximum total size of the unanswered requests on one stream. */
  readonly creditBytes: number
  /** The maximum number of unanswered operations on one stream. */
  readonly operationsMax: number
  readonly timeoutMaxMs: number
}

export interface RegionConfig extends RegionSettings {
  readonly name: string
  /** The region's placement group. If the field is undefined, the group `default` is used. */
  readonly group?: string
  /** The settings for replication to other sites, or undefined if the region is not meant for several sites. */
  readonly sites?: SiteSettings
  /** True if the file gives no `minInSync`. That field then holds the default, which applies only to a new region. */
  readonly hasDefaultMinInSync?: true
}

export interface ClusterConfig {
  readonly name: string
  /** True if the file gives no name, so that `name` holds the default. */
  readonly isUnnamed?: true
  readonly nodes: readonly NodeConfig[]
  /** Further values of the Host header that HTTP ports accept. */
  readonly httpHosts?: readonly string[]
  readonly insecure: boolean
  readonly peers: PeersConfig
  readonly auth: AuthConfig
  /** The access rules that apply until the cluster stores rules of its own. */
  readonly access: readonly AccessRule[]
  /** The TLS settings, or undefined if connections are not encrypted. */
  readonly tls?: TlsConfig
  readonly replication: ReplicationConfig
  readonly memory: MemoryConfig
  /**
   * The log message that explains the memory limit. The field is present only if the node has chosen the limit itself.
   */
  readonly memoryChoice?: MemoryChoice
  readonly limits: LimitsConfig
  /** The regions, with `default` first and the other regions in the order of the file. */
  readonly regions: readonly RegionConfig[]
  /** The placement groups, with `default` first and the other groups in the order of the file. */
  readonly groups: readonly NewGroup[]
  /** The snapshot settings, or undefined if snapshots are disabled. */
  readonly snapshots?: SnapshotConfig
  readonly backup?: BackupConfig
  /** Jobs that the cluster runs by itself. */
  readonly jobs: readonly JobDefinition[]
  /** The audit log settings, or undefined if the audit log is disabled. */
  readonly audit?: AuditConfig
  /**
   * The source of the keys that encrypt snapshots and backups. If the field is undefined, snapshots and backups are
   * stored unencrypted.
   */
  readonly encryption?: EncryptionConfig
  readonly alerts: AlertsConfig
  readonly log: { readonly level: LogLevel }
  /** Warnings for the operator, each with its position in the file. */
  readonly warnings: readonly string[]
}

export interface SnapshotConfig {
  readonly intervalMs: number
  readonly onStop: boolean
  readonly stopTimeoutMs: number
  /** The number of full snapshots to keep, each with the incremental snapshots that build on it. */
  readonly keepFulls: number
  /** The maximum rate at which a snapshot is written. A value of 0 means no limit. */
  readonly bytesPerSecond: number
}

export interface BackupConfig {
  /** The default backup location. If the field is undefined, each command must name a location. */
  readonly storage?: StorageConfig
  /** The maximum rate at which a backup is written. A value of 0 means no limit. */
  readonly bytesPerSecond: number
}

export type StorageConfig =
  | { readonly type: 'directory'; readonly path: string }
  | {
      readonly type: 's3'
      readonly bucket: string
      readonly prefix: string
      readonly region?: string
      readonly endpoint?: string
    }

const DEFAULT_NAME = 'ringcache'
/** The region used when none is named. It always exists. */
const DEFAULT_REGION = 'default'
const NO_FOLDER = 'none'
/**
 * By default, `limits.streams` is the memory limit divided by this size, clamped between STREAMS_MIN and STREAMS_MAX.
 */
const MEMORY_PER_STREAM_BYTES = 256 * 1024
const STREAMS_MIN = 1000
const STREAMS_MAX = 50_000

/** Fills in the defaults of a valid file. */
export function complete(file: ClusterFile, warnings: readonly string[]): ClusterConfig {
  const { replication, limits } = file
  const audit = auditOf(file)
  return {
    ...(file.name === undefined ? { name: DEFAULT_NAME, isUnnamed: true } : { name: file.name }),
    nodes: file.nodes.map(({ id, address, listen, http, httpUrl, zone, weight, dataDir }) => ({
      id,
      address: address.text,
      host: address.host,
      port: address.port,
      ...(listen && { listen }),
      ...(http && { http }),
      ...(httpUrl && { httpUrl }),
      zone,
      weight,
      dataDir: dataDir === NO_FOLDER ? undefined : (dataDir ?? `data/${id}`),
    })),
    ...(file.httpHosts && { httpHosts: file.httpHosts }),
    insecure: file.insecure,
    peers: peersOf(file.auth),
    auth: authOf(file.auth),
    access: rulesOf(file.access),
    ...(file.tls === undefined
      ? {}
      : { tls: tlsOf(file.tls, file.auth.mode === 'required' && needsTokens(file.auth)) }),
    replication: {
      factor: factorOf(file),
      partitions: replication.partitions,
      durability: replication.durability,
      read: replication.read,
      network: replication.network,
      replicaTimeoutMs: replication.replicaTimeout ?? FAILURE_TIMES[replication.network].replicaTimeoutMs,
      backlogBytes: backlogOf(file),
      onMajorityLoss: replication.onMajorityLoss,
    },
    memory: { limitBytes: memoryLimitOf(file), highWatermark: file.memory.highWatermark },
    limits: {
      valueBytesMax: limits.value,
      keyBytesMax: limits.key,
      streamsMax: limits.streams ?? streamsFor(memoryLimitOf(file)),
      connectionsPerAddressMax: limits.connectionsPerAddress || undefined,
      creditBytes: limits.credit,
      operationsMax: limits.operations,
      timeoutMaxMs: limits.timeoutMax,
    },
    regions: regionsOf(file),
    groups: groupsOf(file),
    ...(file.snapshots === undefined ? {} : { snapshots: snapshotsOf(file.snapshots) }),
    ...(file.backup === undefined ? {} : { backup: backupOf(file.backup) }),
    jobs: jobsOf(file),
    ...(audit === undefined ? {} : { audit }),
    ...(file.encryption === undefined ? {} : { encryption: encryptionOf(file.encryption) }),
    alerts: alertsConfigOf(file.alerts),
    log: file.log,
    warnings,
  }
}

/**
 * Returns the default of `limits.streams`: one stream per MEMORY_PER_STREAM_BYTES of the memory limit. An idle stream
 * needs only a fifth of that allowance, or half with TLS.
 */
export function streamsFor(memoryLimitBytes: number): number {
  return Math.min(STREAMS_MAX, Math.max(STREAMS_MIN, Math.floor(memoryLimitBytes / MEMORY_PER_STREAM_BYTES)))
}

function backupOf({ storage, bytesPerSecond }: NonNullable<ClusterFile['backup']>): BackupConfig {
  if (storage === undefined) return { bytesPerSecond }
  const { type, path = '', bucket = '', prefix = '', region, endpoint } = storage
  if (type === 'directory') return { storage: { type, path }, bytesPerSecond }
  const more = {
    ...(region === undefined ? {} : { region }),
    ...(endpoint === undefined ? {} : { endpoint }),
  }
  return { storage: { type, bucket, prefix, ...more }, bytesPerSecond }
}

function snapshotsOf({
  interval,
  onStop,
  stopTimeout,
  keep,
  bytesPerSecond,
}: NonNullable<ClusterFile['snapshots']>): SnapshotConfig {
  return { intervalMs: interval, onStop, stopTimeoutMs: stopTimeout, keepFulls: keep, bytesPerSecond }
}

function regionsOf(file: ClusterFile): RegionConfig[] {
  const others = Object.keys(file.regions).filter((region) => region !== DEFAULT_REGION)
  const { durability, read, minInSync } = file.replication
  return [DEFAULT_REGION, ...others].map((region) => {
    const own = file.regions[region]
    return {
      name: region,
      ...(own?.group === undefined ? {} : { group: own.group }),
      ...newSettings(own ? givenIn(own, region) : {}, factorOf(file, own?.group), {
        durability,
        read,
        minInSync,
      }),
      ...((own?.minInSync ?? minInSync) === undefined && { hasDefaultMinInSync: true }),
      ...(own?.sites && { sites: { ...own.sites, source: own.sites.source ?? '' } }),
    }
  })
}

/**
 * Returns the size of the replication backlog. A small node defaults to a smaller backlog, so that most of its memory
 * is left for entries.
 */
export function backlogOf(file: ClusterFile): number {
  const shareBytes = Math.floor(memoryLimitOf(file) / 8)
  return file.replication.backlog ?? Math.max(file.limits.value, Math.min(BACKLOG_BYTES, shareBytes))
}
