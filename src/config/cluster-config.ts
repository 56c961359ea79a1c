/**
 * The complete configuration of a cluster: every option has a value, durations are in milliseconds, sizes in bytes.
 */

import { FAILURE_TIMES, type NetworkKind } from '../kernel/failure-times.ts'
import type { JobDefinition } from '../topology/jobs.ts'
import {
  DEFAULT_SETTINGS,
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
  /** Undefined: the node listens on `address`. */
  readonly listen?: NamedAddress
  /** Undefined: the node has no HTTP port. */
  readonly http?: NamedAddress
  /** Where browsers reach `http`, if not at that address. */
  readonly httpUrl?: string
  readonly zone: string
  /** Share of the data, relative to the other nodes. */
  readonly weight: number
  /** As written, relative to the folder of the file. Undefined: the node keeps nothing on disk. */
  readonly dataDir: string | undefined
}

export interface ReplicationConfig {
  readonly factor: number
  readonly partitions: number
  readonly durability: Durability
  readonly read: ReadKind
  readonly minInSync: number
  readonly network: NetworkKind
  readonly replicaTimeoutMs: number
  readonly backlogBytes: number
  readonly onMajorityLoss: 'serve' | 'block'
}

export interface MemoryConfig {
  readonly limitBytes: number
  /** Share of the limit, 0..1. */
  readonly highWatermark: number | undefined
}

export interface LimitsConfig {
  readonly valueBytesMax: number
  readonly keyBytesMax: number
  /** Per node. */
  readonly streamsMax: number
  /** Undefined: no more than there are. */
  readonly connectionsPerAddressMax: number | undefined
  /** Unanswered, per stream. */
  readonly creditBytes: number
  /** Unanswered, per stream. */
  readonly operationsMax: number
  readonly timeoutMaxMs: number
}

export interface RegionConfig extends RegionSettings {
  readonly name: string
  /** Undefined: `default`. */
  readonly group?: string
  /** Undefined: it is not meant for several sites. */
  readonly sites?: SiteSettings
}

export interface ClusterConfig {
  readonly name: string
  /** The file gives no name, so `name` is the default. */
  readonly isUnnamed?: true
  readonly nodes: readonly NodeConfig[]
  /** Further values of the Host header that HTTP ports accept. */
  readonly httpHosts?: readonly string[]
  readonly insecure: boolean
  readonly peers: PeersConfig
  readonly auth: AuthConfig
  /** What callers may do while the cluster has no rules of its own. */
  readonly access: readonly AccessRule[]
  /** Undefined: nothing is encrypted. */
  readonly tls?: TlsConfig
  readonly replication: ReplicationConfig
  readonly memory: MemoryConfig
  /** Present if the node has chosen its own limit. */
  readonly memoryChoice?: MemoryChoice
  readonly limits: LimitsConfig
  /** `default` first, the others in the order of the file. */
  readonly regions: readonly RegionConfig[]
  /** In the same order. */
  readonly groups: readonly NewGroup[]
  /** Undefined: no snapshots. */
  readonly snapshots?: SnapshotConfig
  readonly backup?: BackupConfig
  /** Jobs that the cluster runs by itself. */
  readonly jobs: readonly JobDefinition[]
  /** Undefined: no audit log. */
  readonly audit?: AuditConfig
  /** Keys for snapshots and backups. Undefined: they are stored in clear. */
  readonly encryption?: EncryptionConfig
  readonly alerts: AlertsConfig
  readonly log: { readonly level: LogLevel }
  /** Things to tell the operator, with their positions. */
  readonly warnings: readonly string[]
}

export interface SnapshotConfig {
  readonly intervalMs: number
  readonly onStop: boolean
  readonly stopTimeoutMs: number
  /** Number of full backups to keep, each with its incremental ones. */
  readonly keepFulls: number
  /** 0: no limit. */
  readonly bytesPerSecond: number
}

export interface BackupConfig {
  /** Undefined: each command must name the storage. */
  readonly storage?: StorageConfig
  /** 0: no limit. */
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
/** The default of `limits.streams`. */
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
      minInSync: replication.minInSync,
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

/** An idle stream takes a fifth of MEMORY_PER_STREAM_BYTES, or half with TLS. */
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
  const defaults = { ...DEFAULT_SETTINGS, durability, read, minInSync }
  return [DEFAULT_REGION, ...others].map((region) => {
    const own = file.regions[region]
    return {
      name: region,
      ...(own?.group === undefined ? {} : { group: own.group }),
      ...newSettings(own ? givenIn(own, region) : {}, factorOf(file, own?.group), defaults),
      ...(own?.sites && { sites: { ...own.sites, source: own.sites.source ?? '' } }),
    }
  })
}

/** By default a small node keeps a smaller backlog, so that most of its memory is left for entries. */
export function backlogOf(file: ClusterFile): number {
  const shareBytes = Math.floor(memoryLimitOf(file) / 8)
  return file.replication.backlog ?? Math.max(file.limits.value, Math.min(BACKLOG_BYTES, shareBytes))
}
