/**
 * The schema of cluster.yaml. It is the single source of what is accepted, the error messages, the defaults and
 * docs/reference/configuration.md.
 */

import type { NetworkKind } from '../kernel/failure-times.ts'
import { PARTITIONS_MAX } from '../topology/codec.ts'
import type { Durability, EvictionPolicyName } from '../topology/topology.ts'
import { type AccessSection, access } from './access.ts'
import { type AuditOptions, auditSchema } from './audit.ts'
import { type AuthSection, auth } from './auth.ts'
import { type EncryptionSection, encryptionSchema } from './encryption.ts'
import {
  address,
  choice,
  cron,
  duration,
  flag,
  folder,
  type NamedAddress,
  name,
  names,
  objectPrefix,
  orNone,
  share,
  size,
  timeZone,
  url,
  wholeNumber,
} from './kinds.ts'
import { inherited, list, named, option, optional, required, type Schema, section } from './option.ts'
import { type TlsSection, tls } from './tls.ts'

/**
 * A valid file, before defaults that depend on other options. Durations are in milliseconds, sizes in bytes; `none` is
 * 0.
 */
export interface ClusterFile {
  name: string
  nodes: { id: string; address: NamedAddress; zone: string; weight: number; dataDir?: string | undefined }[]
  insecure: boolean
  auth: AuthSection
  access?: AccessSection[] | undefined
  tls?: TlsSection | undefined
  replication: {
    factor?: number | undefined
    partitions: number
    durability: Durability
    read: Read
    minInSync: number
    network: NetworkKind
    replicaTimeout?: number | undefined
    backlog?: number | undefined
    onMajorityLoss: 'serve' | 'block'
  }
  memory: { limit: number; highWatermark: number }
  limits: {
    value: number
    key: number
    streams: number
    connectionsPerAddress: number
    credit: number
    operations: number
    timeoutMax: number
  }
  regions: Record<string, RegionOptions>
  snapshots?: { interval: number; onStop: boolean; keep: number; bytesPerSecond: number } | undefined
  backup?: Backup | undefined
  maintenance?: Maintenance | undefined
  audit?: AuditOptions | undefined
  encryption?: EncryptionSection | undefined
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

interface RegionOptions {
  size: number
  maxEntries?: number | undefined
  ttl: number
  policy: { type: EvictionPolicyName; maxItems?: number | undefined }
  durability?: Durability | undefined
  read?: Read | undefined
  minInSync?: number | undefined
  coherent: boolean
}

type Read = 'primary' | 'replica' | 'nearest'
export type LogLevel = 'debug' | 'info' | 'warn' | 'error' | 'silent'

const NODES_MAX = 100
/** Most regions in one file. */
export const REGIONS_MAX = 1000

const durability = choice('one', 'quorum', 'all')
const read = choice('primary', 'replica', 'nearest')
const replicas = wholeNumber(1, 7)

const node = section({
  id: required(name, 'Name of the node, unique in the cluster. It stays the same when the process restarts.'),
  address: required(
    address,
    'Where the node listens, and where clients and the other nodes reach it. Beyond the loopback interface only with `tls` and authentication, or with `insecure: true`.',
  ),
  zone: option(name, {
    description:
      'Nodes of one zone fail together (a machine, a rack, a data centre). Copies go to distinct zones first.',
    default: 'default',
  }),
  weight: option(share(0.1, 100), {
    description:
      'Share of the data that the node takes, relative to the others: 2 for a node with twice their memory. It applies when the node joins. A later change applies after `ringcache cluster rebalance`.',
    default: 1,
  }),
  dataDir: inherited(folder, {
    description:
      'Folder for the data that the node keeps on disk: its votes, the topology and snapshots. A relative path starts at the folder of this file. `none`: the node keeps nothing and returns as a new node each time. Never stop a majority of such nodes at once while others run.',
    otherwise: 'data/<id>',
  }),
})

const replication = section({
  factor: inherited(replicas, {
    description: 'Copies of every entry, the primary included. Never more than there are nodes.',
    otherwise: '3, or the number of nodes when there are fewer',
  }),
  partitions: option(wholeNumber(1, PARTITIONS_MAX), {
    description:
      'Number of partitions that the keys are divided into. A partition is the unit of ownership and of replication. The number is fixed when the cluster is first started.',
    default: 1024,
  }),
  durability: option(durability, {
    description:
      'When a write is acknowledged. `one`: the primary has applied it (lost if that node dies at once). `quorum`: a majority of the copies has applied it. `all`: every copy in sync has applied it.',
    default: 'quorum',
  }),
  read: option(read, {
    description:
      'Which copy answers reads. `primary`: the one that has every write. `replica`: a backup, which may be slightly behind. `nearest`: the copy that answers fastest.',
    default: 'primary',
  }),
  minInSync: option(replicas, {
    description: 'Quorum writes are refused while fewer copies than this are in sync. At most `factor`.',
    default: 1,
  }),
  network: option(choice('lan', 'wan', 'local'), {
    description:
      'How far apart the nodes are. It sets how long a node may be silent before others take over its partitions, and before it is declared dead. `lan`: one data centre or region (1.1 s, 3 s). `wan`: tens of milliseconds apart, with losses (3 s, 10 s). `local`: one machine (1.1 s, 1.5 s).',
    default: 'lan',
  }),
  replicaTimeout: inherited(duration('50ms', '60s'), {
    description: 'How long a copy may be silent before it is removed from the in-sync set.',
    otherwise: '1.1s; 3s with `network: wan`',
  }),
  backlog: inherited(size('1mb', '16gb'), {
    description:
      'Bytes of recent writes that a node keeps for copies that are behind. At least `limits.value`, at most half of `memory.limit`.',
    otherwise: '64mb, or an eighth of `memory.limit` if that is less',
  }),
  onMajorityLoss: option(choice('serve', 'block'), {
    description:
      'What happens if a partition loses so many copies at once that acknowledged writes may be lost. `serve`: it continues with the best copy that is left, or empty. `block`: it waits until the copies return or an operator decides.',
    default: 'serve',
  }),
})

const memory = section({
  limit: option(size('128mb', '1024gb'), {
    description:
      'Memory that the process of one node may use: entries and their bookkeeping, backlog, buffers, the JavaScript heap (40 to 80 MB). At the limit, writes are refused.',
    default: '1gb',
  }),
  highWatermark: option(share(0.5, 0.99), {
    description:
      'Share of `memory.limit` above which entries are evicted, first those of regions without a budget. At least 6 % of the limit and 68 MB stay above it.',
    default: 0.85,
  }),
})

const limits = section({
  value: option(size('1kb', '64mb'), { description: 'Largest value, encoded.', default: '16mb' }),
  key: option(size('16b', '1kb'), { description: 'Longest key, in bytes of UTF-8.', default: '1kb' }),
  streams: option(wholeNumber(1, 100_000), {
    description: 'Client streams that a node accepts at one time.',
    default: 1000,
  }),
  connectionsPerAddress: option(orNone(wholeNumber(8, 1_000_000)), {
    description:
      'Connections that a node accepts from one IP address, or from one IPv6 network of 64 bits. Each client of a node has one or two, each other node eight. Whatever one address takes, others still get some.',
    default: 'none',
  }),
  credit: option(size('128kb', '1gb'), {
    description: 'Bytes of unanswered requests on one stream.',
    default: '4mb',
  }),
  operations: option(wholeNumber(16, 1_048_576), {
    description: 'Unanswered operations on one stream.',
    default: 16_384,
  }),
  timeoutMax: option(duration('1s', '10m'), {
    description: 'Longest timeout of an operation. Nodes keep the outcomes of writes for twice as long.',
    default: '30s',
  }),
})

const maxEntries = orNone(wholeNumber(1, 1_000_000_000_000))

const region = section({
  size: option(orNone(size('64kb', '1048576gb')), {
    description:
      'Bytes (keys, values and their bookkeeping) that the region holds in the whole cluster, each entry counted once. Beyond it entries are evicted.',
    default: 'none',
  }),
  maxEntries: inherited(maxEntries, {
    description:
      'Entries that the region holds in the whole cluster, each counted once. Beyond it entries are evicted.',
    otherwise: 'none',
  }),
  ttl: option(orNone(duration('1ms', '36525d')), {
    description: 'Time to live of entries that are written without one.',
    default: 'none',
  }),
  policy: section(
    {
      type: option(choice('lru', 'fifo'), {
        description:
          'Which entry is evicted first. `lru`: the least recently used one. `fifo`: the one written first. `policy: lru` is short for `policy: { type: lru }`.',
        default: 'lru',
      }),
      maxItems: inherited(maxEntries, {
        description: 'Another way to write `maxEntries`; give one of the two.',
        otherwise: 'none',
      }),
    },
    { short: 'type' },
  ),
  durability: inherited(durability, {
    description: 'As `replication.durability`, for this region.',
    otherwise: 'replication.durability',
  }),
  read: inherited(read, {
    description: 'As `replication.read`, for this region.',
    otherwise: 'replication.read',
  }),
  minInSync: inherited(replicas, {
    description: 'As `replication.minInSync`, for this region.',
    otherwise: 'replication.minInSync',
  }),
  coherent: option(flag, {
    description:
      'Whether near caches of clients never differ from the cluster. Writes there wait for clients that keep the old value. Fixed when the region is created.',
    default: false,
  }),
})

const snapshots = section({
  interval: option(duration('1s', '7d'), {
    description:
      'How often a node writes the changes since its last snapshot. The nodes take turns. If the whole cluster ends at once, the writes of about the last interval are lost.',
    default: '5m',
  }),
  onStop: option(flag, {
    description: 'Whether an orderly stop ends with a snapshot, if 3 s are enough for it.',
    default: true,
  }),
  keep: option(wholeNumber(1, 100), {
    description:
      'Number of full snapshots to keep, each with the incremental ones that build on it (at most 7).',
    default: 2,
  }),
  bytesPerSecond: option(orNone(size('1mb', '64gb')), {
    description:
      'Bytes of entries that a node writes per second. The last snapshot before a stop has no limit.',
    default: '50mb',
  }),
})

/** The schedule options of a section with jobs. */
const timing = {
  schedule: inherited(cron, {
    description:
      'When it runs: a cron expression of five fields (minute, hour, day of month, month, day of week), or of six with seconds in front. One node of the cluster does each run.',
    otherwise: 'runs only by command',
  }),
  timeZone: option(timeZone, {
    description: 'Time zone of the schedule.',
    default: 'UTC',
  }),
  timeLimit: option(duration('1s', '7d'), {
    description: 'A run that takes longer is ended and counts as failed.',
    default: '6h',
  }),
  startWithin: option(duration('1s', '7d'), {
    description: 'How late a run may start if no node was available at its time. After that it is missed.',
    default: '10m',
  }),
}

const storage = section({
  type: required(
    choice('directory', 's3'),
    '`directory`: a folder that all nodes reach at the same path. `s3`: a bucket of S3 or of a server that speaks its protocol.',
  ),
  path: inherited(folder, {
    description: 'With `directory`: the folder. A relative path starts at the folder of this file.',
    otherwise: 'required with `directory`',
  }),
  bucket: inherited(name, {
    description:
      'With `s3`: the bucket. Credentials come from the environment, as with the AWS tools, never from this file.',
    otherwise: 'required with `s3`',
  }),
  prefix: inherited(objectPrefix, {
    description: 'With `s3`: prefix of the names of all objects, such as `daily/`.',
    otherwise: 'none',
  }),
  region: inherited(name, {
    description: 'With `s3`: the region of the bucket.',
    otherwise: 'the region of the AWS environment or profile, or us-east-1',
  }),
  endpoint: inherited(url, {
    description: "With `s3`: address of a server other than Amazon's.",
    otherwise: "Amazon's",
  }),
})

const backup = section({
  ...timing,
  retention: inherited(duration('1m', '3650d'), {
    description: 'Scheduled backups that are older are removed after each new one. The newest always stays.',
    otherwise: 'no limit, unless `keep` is set',
  }),
  keep: inherited(wholeNumber(1, 1000), {
    description:
      'Number of the newest scheduled backups to keep, whatever their age. If `retention` is set, too, a backup stays if either of the two keeps it.',
    otherwise: 'no limit, unless `retention` is set',
  }),
  storage: optional(storage),
  bytesPerSecond: option(orNone(size('64kb', '64gb')), {
    description:
      'Bytes of entries that all nodes together write per second. The option `--rate` of a command overrides it.',
    default: 'none',
  }),
})
const task = section({
  type: required(
    choice('cleanup', 'compact', 'rebalance'),
    '`cleanup` removes entries that were not written for a long time. `compact` frees the memory of removed entries. `rebalance` moves data off nodes that hold more than their share.',
  ),
  name: inherited(name, {
    description: 'Name for `ringcache jobs`. Required if there are two tasks of one type.',
    otherwise: 'its type',
  }),
  schedule: inherited(cron, {
    description: 'As `maintenance.schedule`, for this task.',
    otherwise: 'maintenance.schedule',
  }),
  olderThan: inherited(duration('1s', '3650d'), {
    description: 'With `cleanup`: entries that were not written for this time are removed.',
    otherwise: 'required with `cleanup`',
  }),
  regions: inherited(names, {
    description: 'With `cleanup`: the regions to clean up.',
    otherwise: 'all',
  }),
  threshold: inherited(share(0.01, 10), {
    description:
      'With `compact`: the share of dead bytes in the memory for entries above which a node compacts. With `rebalance`: by how much the fullest node must exceed its share, where 0.2 is a fifth.',
    otherwise: '0.3 with `compact`, 0.2 with `rebalance`',
  }),
})

const maintenance = section({ ...timing, tasks: list(task) })

const log = section({
  level: option(choice('debug', 'info', 'warn', 'error', 'silent'), {
    description: 'Lowest level of the lines that are written.',
    default: 'info',
  }),
})

export const clusterSchema: Schema<ClusterFile> = section(
  {
    name: option(name, { description: 'Name of the cluster, shown to operators.', default: 'ringcache' }),
    nodes: list(node, NODES_MAX),
    insecure: option(flag, {
      description:
        'Lets nodes listen beyond the loopback interface without `tls` or without authentication. Use it only in networks in which everybody may read and change everything.',
      default: false,
    }),
    tls: optional(tls),
    auth,
    access: optional(access),
    replication,
    memory,
    limits,
    regions: named(region),
    snapshots: optional(snapshots),
    backup: optional(backup),
    maintenance: optional(maintenance),
    audit: auditSchema,
    encryption: encryptionSchema,
    log,
  },
  { ignored: /^x-/ },
)
