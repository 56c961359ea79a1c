/**
 * The schema of cluster.yaml. It is the single source of what is accepted, the error messages, the defaults and
 * docs/reference/configuration.md.
 */

import { NODES_MAX } from '../kernel/ids.ts'
import type { NetworkKind } from '../kernel/timing/failure-times.ts'
import { PARTITIONS_MAX } from '../topology/codec.ts'
import { DURABILITIES, type Durability, READ_KINDS, type ReadKind } from '../topology/region-settings.ts'
import { type AccessSection, access } from './access.ts'
import { type AlertsSection, alertsSchema } from './alerts.ts'
import { type AuditOptions, auditSchema } from './audit.ts'
import { type AuthSection, auth } from './auth.ts'
import { type EncryptionSection, encryptionSchema } from './encryption.ts'
import { type GroupSection, groupsSchema } from './groups.ts'
import {
  address,
  choice,
  cron,
  duration,
  flag,
  folder,
  hostNames,
  type NamedAddress,
  name,
  names,
  objectPrefix,
  orNone,
  share,
  size,
  timeZone,
  url,
  urlWithPath,
  wholeNumber,
} from './kinds.ts'
import { inherited, list, option, optional, required, type Schema, section } from './option.ts'
import { type RegionSection, regionsSchema } from './regions.ts'
import { type TlsSection, tls } from './tls.ts'

/**
 * A validated configuration file, before the defaults that depend on other options are filled in. Durations are in
 * milliseconds, sizes are in bytes, and `none` is represented as 0.
 */
export interface ClusterFile {
  name?: string | undefined
  nodes: {
    id: string
    address: NamedAddress
    listen?: NamedAddress | undefined
    http?: NamedAddress | undefined
    httpUrl?: string | undefined
    zone: string
    weight: number
    dataDir?: string | undefined
  }[]
  httpHosts?: readonly string[] | undefined
  insecure: boolean
  auth: AuthSection
  access?: AccessSection[] | undefined
  tls?: TlsSection | undefined
  replication: {
    factor?: number | undefined
    partitions: number
    durability: Durability
    read: ReadKind
    minInSync?: number | undefined
    network: NetworkKind
    replicaTimeout?: number | undefined
    backlog?: number | undefined
    onMajorityLoss: 'serve' | 'block'
  }
  memory: { limit?: number | undefined; highWatermark?: number | undefined }
  limits: {
    value: number
    key: number
    streams?: number | undefined
    connectionsPerAddress: number
    credit: number
    operations: number
    timeoutMax: number
  }
  groups: Record<string, GroupSection>
  regions: Record<string, RegionSection>
  snapshots?:
    | { interval: number; onStop: boolean; stopTimeout: number; keep: number; bytesPerSecond: number }
    | undefined
  backup?: Backup | undefined
  maintenance?: Maintenance | undefined
  audit?: AuditOptions | undefined
  encryption?: EncryptionSection | undefined
  alerts: AlertsSection
  log: { level: LogLevel }
}

interface BackupStorage {
  type: 'directory' | 's3'
  path?: string | undefined
  bucket?: string | undefined
  prefix?: string | undefined
  region?: string | undefined
  endpoint?: string | undefined
}

interface Backup extends Timing {
  storage?: BackupStorage | undefined
  bytesPerSecond: number
  retention?: number | undefined
  keep?: number | undefined
}

interface Timing {
  schedule?: string | undefined
  timeZone: string
  timeLimit: number
  startWithin: number
}

interface Maintenance extends Timing {
  tasks: MaintenanceTask[]
}

export interface MaintenanceTask {
  type: 'cleanup' | 'compact' | 'rebalance'
  name?: string | undefined
  schedule?: string | undefined
  olderThan?: number | undefined
  regions?: readonly string[] | undefined
  threshold?: number | undefined
}

export type LogLevel = 'debug' | 'info' | 'warn' | 'error' | 'silent'

/** The maximum number of regions in one configuration file. */
export const REGIONS_MAX = 1000

const replicas = wholeNumber(1, 7)

const node = section({
  id: required(
    name,
    'The name of the node. It must be unique in the cluster and stay the same across restarts.',
  ),
  address: required(
    address,
    'The address that the node advertises: clients and other nodes connect to it. A non-loopback address requires `tls` and authentication, or `insecure: true`.',
  ),
  listen: inherited(address, {
    description:
      'The address that the node listens on, such as `0.0.0.0:7401` in a container or behind a port mapping. A non-loopback address has the same requirements as `address`.',
    otherwise: 'the same as `address`',
  }),
  http: inherited(address, {
    description:
      'The address of the HTTP port, with the dashboard, `/metrics`, `/healthz`, `/readyz` and `/startupz`. A non-loopback address has the same requirements as `address`.',
    otherwise: 'no HTTP port',
  }),
  httpUrl: inherited(urlWithPath, {
    description:
      'The URL at which a browser reaches the HTTP port, if that is behind a port mapping or a proxy. The dashboards of the other nodes link to it.',
    otherwise: 'derived from `http` and `address`',
  }),
  zone: option(name, {
    description:
      'The failure domain of the node, such as a machine, a rack or a data centre. Replicas are placed in different zones where possible.',
    default: 'default',
  }),
  weight: option(share(0.1, 100), {
    description:
      "The node's share of the data, relative to the other nodes. Use 2 for a node with twice as much memory. The weight applies when the node joins; after a later change, run `ringcache cluster rebalance`.",
    default: 1,
  }),
  dataDir: inherited(folder, {
    description:
      'The folder in which the node stores its votes, the topology and snapshots. With `none`, the node stores nothing and joins as a new node after each restart. Never stop a majority of such nodes at once while other nodes are running.',
    otherwise: 'data/<id>',
  }),
})

const replication = section({
  factor: inherited(replicas, {
    description:
      'The number of replicas of each entry, including the primary. It cannot exceed the number of nodes. In a running cluster, change it with `ringcache group alter default --factor`.',
    otherwise: '3, or the number of nodes when there are fewer',
  }),
  partitions: option(wholeNumber(1, PARTITIONS_MAX), {
    description:
      'The number of partitions that the keys are divided into. A partition is the unit of ownership and replication. The number is fixed when the cluster first starts. Fewer partitions make writes faster, so `ringcache init` writes 64 for a small cluster, which balances up to 14 nodes.',
    default: 1024,
  }),
  durability: option(choice(...DURABILITIES), {
    description:
      'The replicas that must apply a write before it is acknowledged. `one` waits for the primary, so the write is lost if that node fails right away. `quorum` waits for a majority, and `all` waits for every in-sync replica.',
    default: 'quorum',
  }),
  read: option(choice(...READ_KINDS), {
    description:
      'The replica that serves reads. `primary` reads from the primary, which has every write. `replica` reads from a follower, which may lag slightly. `nearest` reads from the replica that responds fastest. `majority` returns a value that no failover can undo, and `linearizable` the newest acknowledged one.',
    default: 'primary',
  }),
  minInSync: inherited(replicas, {
    description:
      'Quorum writes other than removals are rejected while fewer replicas than this are in sync. It cannot exceed `factor`. If the file does not set it, an existing region keeps its value.',
    otherwise: '2 with three or more copies, else 1',
  }),
  network: option(choice('lan', 'wan', 'local'), {
    description:
      'The kind of network between the nodes. It sets two timeouts for an unresponsive node: until other nodes take over its partitions, and until it is declared dead. Use `lan` for one data centre or region (1.1 s and 3 s), `wan` for lossy links with tens of milliseconds of latency (3 s and 10 s), and `local` for one machine (1.1 s and 1.5 s).',
    default: 'lan',
  }),
  replicaTimeout: inherited(duration('50ms', '60s'), {
    description: 'How long a replica may be unresponsive before it is removed from the in-sync set.',
    otherwise: '1.1s; 3s with `network: wan`',
  }),
  backlog: inherited(size('1mb', '16gb'), {
    description:
      'The amount of recent writes that a node keeps for lagging replicas. It must be at least `limits.value` and at most half of `memory.limit`.',
    otherwise: '64mb, or an eighth of `memory.limit` if that is less',
  }),
  onMajorityLoss: option(choice('serve', 'block'), {
    description:
      'What a partition does when it loses so many replicas at once that acknowledged writes may be lost. With `serve`, it continues from the best remaining replica, or empty. With `block`, it waits until the replicas return or an operator recovers it.',
    default: 'serve',
  }),
})

const memory = section({
  limit: inherited(size('128mb', '1024gb'), {
    description:
      "The memory that one node's process may use, including entries and their overhead, the backlog, buffers, the JavaScript heap and child processes. Close to the limit, the node rejects writes.",
    otherwise: '1gb, or [less in a small container](deployment.md#the-default-memory-limit)',
  }),
  highWatermark: inherited(share(0.5, 0.99), {
    description:
      'The fraction of `memory.limit` above which the node evicts entries, starting with regions that have no limit of their own. The watermark is lower if [the reserves](limits.md#memory) need more than the remainder.',
    otherwise: '0.9, or 0.85 for an embedded node',
  }),
})

const limits = section({
  value: option(size('1kb', '64mb'), {
    description: 'The maximum size of an encoded value.',
    default: '16mb',
  }),
  key: option(size('16b', '1kb'), {
    description: 'The maximum length of a key, in UTF-8 bytes.',
    default: '1kb',
  }),
  streams: inherited(wholeNumber(1, 100_000), {
    description:
      'The maximum number of concurrent client streams per node. A client has one stream to each node, and a second one once it moves large values.',
    otherwise: '4,096 for each GB of `memory.limit`, at least 1,000 and at most 50,000',
  }),
  connectionsPerAddress: option(orNone(wholeNumber(8, 1_000_000)), {
    description:
      'The maximum number of connections that a node accepts from one IP address or IPv6 /64 network. A client uses one or two connections, and another node uses eight. However many connections one address takes, the node still accepts some from other addresses.',
    default: 'none',
  }),
  credit: option(size('128kb', '1gb'), {
    description: 'The maximum size of the pending requests on one stream.',
    default: '4mb',
  }),
  operations: option(wholeNumber(16, 1_048_576), {
    description: 'The maximum number of pending operations on one stream.',
    default: 16_384,
  }),
  timeoutMax: option(duration('1s', '10m'), {
    description:
      'The maximum timeout of an operation. Nodes remember the results of writes for twice as long, and for at least a minute.',
    default: '30s',
  }),
})

const snapshots = section({
  interval: option(duration('1s', '7d'), {
    description:
      'How often a node writes the changes since its last snapshot. The nodes take turns. If all nodes crash at once, about one interval of writes is lost.',
    default: '5m',
  }),
  onStop: option(flag, {
    description: 'Whether a node writes a snapshot during a graceful shutdown.',
    default: true,
  }),
  stopTimeout: option(duration('1s', '1h'), {
    description:
      'How long a graceful shutdown waits at most for its snapshot, and for other nodes to take over its last copies. If the snapshot is not finished, the node exits with an error. Let the process manager wait 10 s longer before it kills the node.',
    default: '1m',
  }),
  keep: option(wholeNumber(1, 100), {
    description:
      'The number of full snapshots to keep, each with up to 7 incremental snapshots that build on it.',
    default: 2,
  }),
  bytesPerSecond: option(orNone(size('1mb', '64gb')), {
    description:
      'The maximum rate at which a node writes entries to a snapshot. The snapshot at shutdown is not limited.',
    default: '50mb',
  }),
})

/** The options that say when a job runs, which are shared by the sections of cluster.yaml that define jobs. */
const timing = {
  schedule: inherited(cron, {
    description:
      'A cron expression with five fields (minute, hour, day of month, month, day of week), or six with seconds first. Each run takes place on one node.',
    otherwise: 'runs only on request',
  }),
  timeZone: option(timeZone, {
    description: 'The time zone of the schedule.',
    default: 'UTC',
  }),
  timeLimit: option(duration('1s', '7d'), {
    description: 'The maximum duration of a run. A run that takes longer is aborted and counts as failed.',
    default: '6h',
  }),
  startWithin: option(duration('1s', '7d'), {
    description:
      'How late a run may start if no node was available at the scheduled time. After that, the run counts as missed.',
    default: '10m',
  }),
}

const storage = section({
  type: required(
    choice('directory', 's3'),
    'The kind of storage. `directory` is a folder that all nodes can reach at the same path. `s3` is a bucket on Amazon S3 or an S3-compatible server.',
  ),
  path: inherited(folder, {
    description: 'The folder, for the type `directory`.',
    otherwise: 'required with `directory`',
  }),
  bucket: inherited(name, {
    description:
      'The S3 bucket. Credentials come from the environment, as with the AWS tools, and never from this file.',
    otherwise: 'required with `s3`',
  }),
  prefix: inherited(objectPrefix, {
    description: 'The prefix of all S3 object names, such as `daily/`.',
    otherwise: 'none',
  }),
  region: inherited(name, {
    description: 'The AWS region of the bucket.',
    otherwise: 'the region of the AWS environment or profile, or us-east-1',
  }),
  endpoint: inherited(url, {
    description: 'The URL of an S3-compatible server.',
    otherwise: 'Amazon S3',
  }),
})

const backup = section({
  ...timing,
  retention: inherited(duration('1m', '3650d'), {
    description:
      'How long to keep scheduled backups. Older ones are removed after each new backup, but the newest is always kept.',
    otherwise: 'no limit, unless `keep` is set',
  }),
  keep: inherited(wholeNumber(1, 1000), {
    description:
      'The number of recent scheduled backups to keep, regardless of their age. If `retention` is also set, a backup is kept as long as either option keeps it.',
    otherwise: 'no limit, unless `retention` is set',
  }),
  storage: optional(storage),
  bytesPerSecond: option(orNone(size('64kb', '64gb')), {
    description:
      'The maximum rate at which all nodes together write entries to a backup. The `--rate` option of a command overrides it.',
    default: 'none',
  }),
})
const task = section({
  type: required(
    choice('cleanup', 'compact', 'rebalance'),
    'The kind of task. `cleanup` removes entries that have not been written for a long time. `compact` frees the memory of removed entries. `rebalance` moves data off nodes that hold more than their share.',
  ),
  name: inherited(name, {
    description: 'The name of the job in `ringcache jobs`. It is required if two tasks have the same type.',
    otherwise: 'the type of the task',
  }),
  schedule: inherited(cron, {
    description: 'Overrides `maintenance.schedule` for this task.',
    otherwise: 'maintenance.schedule',
  }),
  olderThan: inherited(duration('1s', '3650d'), {
    description: 'A `cleanup` task removes entries that have not been written for this long.',
    otherwise: 'required with `cleanup`',
  }),
  regions: inherited(names, {
    description: 'The regions that a `cleanup` task works on.',
    otherwise: 'all',
  }),
  threshold: inherited(share(0.01, 10), {
    description:
      'For `compact`, the fraction of entry memory that must be garbage before a node compacts. For `rebalance`, the fraction by which the fullest node must exceed its share; 0.2 means 20 %.',
    otherwise: '0.3 with `compact`, 0.2 with `rebalance`',
  }),
})

const maintenance = section({ ...timing, tasks: list(task) })

const log = section({
  level: option(choice('debug', 'info', 'warn', 'error', 'silent'), {
    description: 'The lowest level that is logged.',
    default: 'info',
  }),
})

export const clusterSchema: Schema<ClusterFile> = section(
  {
    name: inherited(name, {
      description: 'The name of the cluster. If it is set, commands refuse a cluster with another name.',
      otherwise: '`ringcache`',
    }),
    nodes: list(node, NODES_MAX),
    httpHosts: inherited(hostNames, {
      description:
        'Further names under which the HTTP ports may be called, such as that of a proxy. IP addresses, `localhost` and the hosts in `address`, `http` and `httpUrl` of a node are always accepted.',
      otherwise: 'none',
    }),
    insecure: option(flag, {
      description:
        'Whether nodes may listen on non-loopback addresses without `tls` or without authentication. Use it only if everyone on the network may read and change all data.',
      default: false,
    }),
    tls: optional(tls),
    auth,
    access: optional(access),
    replication,
    memory,
    limits,
    groups: groupsSchema,
    regions: regionsSchema,
    snapshots: optional(snapshots),
    backup: optional(backup),
    maintenance: optional(maintenance),
    audit: auditSchema,
    encryption: encryptionSchema,
    alerts: alertsSchema,
    log,
  },
  { ignored: /^x-/ },
)
