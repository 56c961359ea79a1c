/**
 * The settings of a region, each described once in `SETTINGS`. That table is the source for the schema of cluster.yaml,
 * the options of the API and the CLI, their validation (region-checks.ts), the columns of `region list`, and all
 * comparisons of settings.
 */

import { typedDuration, typedSize } from '../kernel/text/unit-text.ts'
import type { Bytes, Duration } from '../kernel/units.ts'
import { TTL_MS_MAX } from '../wire/operations.ts'

export type Durability = 'one' | 'quorum' | 'all'
export type ReadKind = 'primary' | 'replica' | 'nearest' | 'majority' | 'linearizable'
export type EvictionPolicyName = 'lru' | 'fifo' | 's3-fifo' | 'w-tinylfu'
export type WriteMode = 'through' | 'behind'

/**
 * The topology stores values by their index in the following lists, so the order must not change. A new value needs a
 * feature level.
 */
export const DURABILITIES: readonly Durability[] = ['one', 'quorum', 'all']
export const READ_KINDS: readonly ReadKind[] = ['primary', 'replica', 'nearest', 'majority', 'linearizable']
export const POLICIES: readonly EvictionPolicyName[] = ['lru', 'fifo', 's3-fifo', 'w-tinylfu']
export const WRITE_MODES: readonly WriteMode[] = ['through', 'behind']

const BYTES_MAX = 2 ** 50
const STORE_TTL_MS = 3_600_000
const PENDING_BYTES_MAX = 64 * 1024 * 1024

/**
 * A region's settings in the form in which the topology, backups and exports store them. An unset optional setting is
 * omitted, instead of being 0 or false.
 */
export interface RegionSettings {
  /**
   * The region's cluster-wide size limit, or 0 for no limit. It counts keys, values and bookkeeping, but not replicas.
   */
  readonly sizeBytes: number
  /** The region's cluster-wide limit on entries, not counting replicas, or 0 for no limit. */
  readonly maxEntries: number
  /** The default time to live of entries, in milliseconds. With 0, entries do not expire. */
  readonly ttlMs: number
  readonly policy: EvictionPolicyName
  /**
   * The maximum size of an entry's key plus stored value. A larger entry is evicted as soon as it is written. If this
   * is absent, there is no limit.
   */
  readonly maxEntryBytes?: number
  readonly durability: Durability
  readonly read: ReadKind
  /**
   * Quorum writes other than removals are refused while fewer replicas than this are in sync. The default is 2 with
   * three or more copies, and else 1.
   */
  readonly minInSync: number
  /**
   * Whether the region keeps the entries that are left after a crash has cost a partition too many replicas. Such
   * entries may have been replaced or deleted before the crash, so by default they are removed.
   */
  readonly keepAfterLoss?: boolean
  /**
   * Whether the near caches of clients are guaranteed to agree with the cluster. This cannot change after the region is
   * created.
   */
  readonly coherent?: boolean
  /**
   * How writes reach the database behind the region. The setting is absent for a region without a database, and cannot
   * change after the region is created.
   */
  readonly write?: WriteMode
  /**
   * The cluster-wide limit on the bytes of writes that have not reached the database yet. It applies only if `write` is
   * set.
   */
  readonly maxPendingBytes?: number
}

/**
 * The region settings that can be changed after creation. Limits apply to the whole cluster, and the value 0 removes a
 * limit.
 */
export interface RegionChanges
  extends Partial<Pick<RegionSettings, 'policy' | 'durability' | 'read' | 'minInSync' | 'keepAfterLoss'>> {
  /** The size limit of the region, such as `'64mb'`. */
  readonly size?: Bytes
  readonly maxEntries?: number
  /**
   * The maximum size of an entry's key plus stored value, at least `'4kb'`. A larger entry is evicted as soon as it is
   * written.
   */
  readonly maxEntryBytes?: Bytes
  /** The default time to live, such as `'30m'`, or `'never'`. */
  readonly ttl?: Duration
  /** The size limit for writes that have not reached the database yet, in a region with `write`. Default 64 MiB. */
  readonly maxPendingBytes?: Bytes
}

export interface NewRegion extends RegionChanges, Pick<RegionSettings, 'coherent' | 'write'> {
  /** The placement group. Default `default`. */
  readonly group?: string
}

export type SettingName = keyof RegionSettings
/** Region settings that may not have been validated yet, for example from a request. */
export type GivenSettings = { readonly [Name in SettingName]?: unknown }

/** The allowed range of a numeric setting. With `isLimit`, 0 is allowed too and means no limit. */
export interface Range {
  readonly kind: 'size' | 'duration' | 'count'
  readonly min: number
  readonly max: number
  readonly isLimit?: true
}

export interface Setting {
  /** The setting's name in cluster.yaml and in the API. */
  readonly option: keyof NewRegion
  /** The setting's command-line flag for `region create`. `column` is its heading in `region list`. */
  readonly flag: string
  readonly column: string
  readonly values:
    | Range
    | { readonly kind: 'choice'; readonly choices: readonly string[] }
    | { readonly kind: 'flag' }
  /** Set if the setting cannot change after the region is created. */
  readonly isFixed?: true
  /**
   * The help texts of the setting:
   * - `summary` describes the command-line flag.
   * - `details` is added in the reference documentation of cluster.yaml.
   * - `otherwise` describes the default value in that documentation, and is omitted if the default is `none`.
   */
  readonly summary: string
  readonly details?: string
  readonly otherwise?: string
}

export const SETTINGS: Readonly<Record<SettingName, Setting>> = {
  sizeBytes: {
    option: 'size',
    flag: '--size',
    column: 'MOST BYTES',
    values: { kind: 'size', min: 65_536, max: BYTES_MAX, isLimit: true },
    summary: 'cluster-wide size limit',
    details: 'It counts keys, values and their overhead, but not replicas. Above it, entries are evicted.',
  },
  maxEntries: {
    option: 'maxEntries',
    flag: '--entries',
    column: 'MOST ENTRIES',
    values: { kind: 'count', min: 1, max: 1e12, isLimit: true },
    summary: 'cluster-wide limit on entries',
    details: 'It does not count replicas. Above it, entries are evicted.',
  },
  ttlMs: {
    option: 'ttl',
    flag: '--ttl',
    column: 'TTL',
    values: { kind: 'duration', min: 1, max: TTL_MS_MAX, isLimit: true },
    summary: 'time to live of entries that are written without one',
  },
  policy: {
    option: 'policy',
    flag: '--policy',
    column: 'POLICY',
    values: { kind: 'choice', choices: POLICIES },
    summary: 'eviction policy',
    details:
      '`lru` evicts the least recently used entry, and `fifo` evicts the entry that was written first. `s3-fifo` and `w-tinylfu` prefer entries that are used again and again. `policy: lru` is short for `policy: { type: lru }`.',
    otherwise: 'lru',
  },
  maxEntryBytes: {
    option: 'maxEntryBytes',
    flag: '--max-entry-bytes',
    column: 'LARGEST ENTRY',
    // The minimum ensures that counters and rate-limit states, which are entries too, are never evicted for their size.
    values: { kind: 'size', min: 4096, max: BYTES_MAX, isLimit: true },
    summary: 'largest entry that is kept',
    details:
      'It counts the key and the stored value. A write of a larger one succeeds and removes the old value, and the entry is evicted at once.',
  },
  durability: {
    option: 'durability',
    flag: '--durability',
    column: 'DURABILITY',
    values: { kind: 'choice', choices: DURABILITIES },
    summary: 'replicas that must apply a write',
    otherwise: 'replication.durability',
  },
  read: {
    option: 'read',
    flag: '--read',
    column: 'READ',
    values: { kind: 'choice', choices: READ_KINDS },
    summary: 'read mode',
    otherwise: 'replication.read',
  },
  minInSync: {
    option: 'minInSync',
    flag: '--min-in-sync',
    column: 'MIN IN SYNC',
    values: { kind: 'count', min: 1, max: 7 },
    summary: 'minimum number of in-sync replicas for quorum writes',
    details: 'Removals are accepted with fewer.',
    otherwise: 'replication.minInSync',
  },
  keepAfterLoss: {
    option: 'keepAfterLoss',
    flag: '--keep-after-loss',
    column: 'KEEP AFTER LOSS',
    values: { kind: 'flag' },
    summary: 'keep entries that may be outdated after a loss of replicas',
    details:
      'After a crash of all nodes, or of most replicas of a partition, the region continues from a snapshot or a surviving copy, so replaced and deleted values can return. Without this setting, those entries are removed. A region with `write` cannot have it.',
    otherwise: 'false',
  },
  coherent: {
    option: 'coherent',
    flag: '--coherent',
    column: 'COHERENT',
    values: { kind: 'flag' },
    isFixed: true,
    summary: 'near caches always agree with the cluster',
    details: 'A write waits for the clients that have cached the old value.',
    otherwise: 'false',
  },
  write: {
    option: 'write',
    flag: '--write',
    column: 'WRITE',
    values: { kind: 'choice', choices: WRITE_MODES },
    isFixed: true,
    summary: 'how writes reach the database behind the region',
    details:
      '`through` stores them before they are acknowledged, and `behind` later, in batches. With it, `ttl` defaults to 1h, and with `behind`, `minInSync` defaults to 2 from two copies on.',
  },
  maxPendingBytes: {
    option: 'maxPendingBytes',
    flag: '--max-pending-bytes',
    column: 'PENDING LIMIT',
    values: { kind: 'size', min: 65_536, max: BYTES_MAX },
    summary: 'cluster-wide limit on writes that the database does not have yet',
    details: 'It needs `write`. Above the limit, writes wait and then fail.',
    otherwise: '64mb',
  },
}

export const REGION_SETTINGS: readonly SettingName[] = Object.keys(SETTINGS) as SettingName[]
export const FIXED_SETTINGS: readonly SettingName[] = REGION_SETTINGS.filter((name) => SETTINGS[name].isFixed)
export const CHANGEABLE_SETTINGS: readonly SettingName[] = REGION_SETTINGS.filter(
  (name) => !SETTINGS[name].isFixed,
)

export const DEFAULT_SETTINGS: RegionSettings = {
  sizeBytes: 0,
  maxEntries: 0,
  ttlMs: 0,
  policy: 'lru',
  durability: 'quorum',
  read: 'primary',
  minInSync: 1,
}

/** The value that is equivalent to an omitted setting, for each kind of setting. */
const UNSET = { size: 0, duration: 0, count: 0, choice: '', flag: false } as const

/**
 * Returns the value of a setting, or 0, '' or false if the setting is omitted. The topology, messages and files omit
 * different settings, so they can be compared only after this normalization.
 */
export function settingOf(region: GivenSettings, name: SettingName): unknown {
  return region[name] ?? UNSET[SETTINGS[name].values.kind]
}

/** Formats a setting's value as a user would write it in cluster.yaml or on the command line. */
export function formatSetting(name: SettingName, value: unknown): string {
  const { kind } = SETTINGS[name].values
  if (kind === 'size') return typedSize(Number(value))
  return kind === 'duration' ? typedDuration(Number(value)) : String(value)
}

/** Returns the settings of `region`, overridden by `given`, which must already be validated. */
export function withSettings(region: RegionSettings, given: GivenSettings): RegionSettings {
  const all = REGION_SETTINGS.map((name) => [name, given[name] ?? region[name]] as const)
  const kept = all.filter(([name, value]) => value || name in DEFAULT_SETTINGS)
  return { ...DEFAULT_SETTINGS, ...Object.fromEntries(kept) }
}

/**
 * Returns the settings of a new region by adding defaults to `given`, which must already be validated. A region that
 * writes to a database gets a time to live, because its entries must expire.
 * @param inherited the settings that cluster.yaml gives to all regions
 */
export function newSettings(
  given: GivenSettings,
  replicationFactor: number,
  inherited: GivenSettings = {},
): RegionSettings {
  const usual = defaultMinInSync(replicationFactor, given.write)
  const defaults = withSettings({ ...DEFAULT_SETTINGS, minInSync: usual }, inherited)
  if (!given.write) return withSettings(defaults, given)
  const minInSync = given.write === 'behind' ? Math.max(defaults.minInSync, usual) : defaults.minInSync
  return withSettings(
    { ...defaults, ttlMs: STORE_TTL_MS, maxPendingBytes: PENDING_BYTES_MAX, minInSync },
    { ...given, ttlMs: given.ttlMs || undefined },
  )
}

/** Returns whether the eviction policy is one of the two original policies, which every release supports. */
export function isEarlyPolicy(policy: EvictionPolicyName): boolean {
  return policy === 'lru' || policy === 'fifo'
}

/**
 * Returns the `minInSync` of a new region. A write that a single node has acknowledged is lost with that node, so two
 * replicas are required wherever a node can still stop without blocking writes. Write-behind requires them even with two
 * copies, because the database does not have its writes yet.
 */
export function defaultMinInSync(replicationFactor: number, write?: unknown): number {
  return replicationFactor >= (write === 'behind' ? 2 : 3) ? 2 : 1
}

/**
 * Extracts the properties of an object that are region settings and have the right type. Their values are not validated
 * further.
 */
export function settingsIn(given: GivenSettings): Partial<RegionSettings> {
  const names = REGION_SETTINGS.filter((name) => typeof given[name] === typeof settingOf({}, name))
  return Object.fromEntries(names.map((name) => [name, given[name]]))
}
