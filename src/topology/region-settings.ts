/**
 * The settings of a region. `SETTINGS` describes each one once. The schema of cluster.yaml, the options of programs and
 * commands, their checks (region-checks.ts), the columns of `region list` and all comparisons are derived from it.
 */

import { typedDuration, typedSize } from '../kernel/unit-text.ts'
import type { Bytes, Duration } from '../kernel/units.ts'
import { TTL_MS_MAX } from '../wire/operations.ts'

export type Durability = 'one' | 'quorum' | 'all'
export type ReadKind = 'primary' | 'replica' | 'nearest' | 'majority' | 'linearizable'
export type EvictionPolicyName = 'lru' | 'fifo' | 's3-fifo' | 'w-tinylfu'
export type WriteMode = 'through' | 'behind'

/** The positions in these lists are stored in the topology. A new value needs a feature level. */
export const DURABILITIES: readonly Durability[] = ['one', 'quorum', 'all']
export const READ_KINDS: readonly ReadKind[] = ['primary', 'replica', 'nearest', 'majority', 'linearizable']
export const POLICIES: readonly EvictionPolicyName[] = ['lru', 'fifo', 's3-fifo', 'w-tinylfu']
export const WRITE_MODES: readonly WriteMode[] = ['through', 'behind']

const BYTES_MAX = 2 ** 50
const STORE_TTL_MS = 3_600_000
const PENDING_BYTES_MAX = 64 * 1024 * 1024

/** As the topology, backups and exports hold them. An optional one is missing rather than 0 or false. */
export interface RegionSettings {
  /** Maximum bytes in the whole cluster (keys, values and bookkeeping), each entry counted once. 0: no limit. */
  readonly sizeBytes: number
  /** Maximum number of entries in the whole cluster, each counted once. 0: no limit. */
  readonly maxEntries: number
  /** Default time to live of entries, in milliseconds. 0: they do not expire. */
  readonly ttlMs: number
  readonly policy: EvictionPolicyName
  /** An entry with more bytes of key and stored value is evicted as soon as it is written. Missing: no limit. */
  readonly maxEntryBytes?: number
  readonly durability: Durability
  readonly read: ReadKind
  /** Quorum writes are refused while fewer replicas than this are in sync. */
  readonly minInSync: number
  /** Whether near caches of clients never differ from the cluster. Fixed when the region is created. */
  readonly coherent?: boolean
  /** How writes reach the database behind the region. Missing: there is none. Fixed when the region is created. */
  readonly write?: WriteMode
  /** With `write`: maximum bytes of writes that the database does not have yet, in the whole cluster. */
  readonly maxPendingBytes?: number
}

/** Limits apply to the whole cluster, and 0 removes one. */
export interface RegionChanges
  extends Partial<Pick<RegionSettings, 'policy' | 'durability' | 'read' | 'minInSync'>> {
  /** Such as `'64mb'`. */
  readonly size?: Bytes
  readonly maxEntries?: number
  /** An entry with more bytes of key and stored value is evicted as soon as it is written. At least `'4kb'`. */
  readonly maxEntryBytes?: Bytes
  /** The default time to live, such as `'30m'`, or `'never'`. */
  readonly ttl?: Duration
  /** With `write`: the limit on writes that the database does not have yet. Default 64 MiB. */
  readonly maxPendingBytes?: Bytes
}

export interface NewRegion extends RegionChanges, Pick<RegionSettings, 'coherent' | 'write'> {
  /** The placement group. Default `default`. */
  readonly group?: string
}

export type SettingName = keyof RegionSettings
/** Settings that may be unchecked, such as those of a message. */
export type GivenSettings = { readonly [Name in SettingName]?: unknown }

/** With `isLimit`, 0 is allowed too and means no limit. */
export interface Range {
  readonly kind: 'size' | 'duration' | 'count'
  readonly min: number
  readonly max: number
  readonly isLimit?: true
}

export interface Setting {
  /** Its name in cluster.yaml and in programs. */
  readonly option: keyof NewRegion
  /** Its option of `region create`, and its title in `region list`. */
  readonly flag: string
  readonly column: string
  readonly values:
    | Range
    | { readonly kind: 'choice'; readonly choices: readonly string[] }
    | { readonly kind: 'flag' }
  /** It cannot change after the region is created. */
  readonly isFixed?: true
  /** The help of the flag. The reference of cluster.yaml adds the details, and the default unless it is `none`. */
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
    // Counters and the states of rate limits are entries too, and must stay.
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
    otherwise: 'replication.minInSync',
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
      '`through` stores them before they are acknowledged, and `behind` later, in batches. With it, `ttl` defaults to 1h, and with `behind`, `minInSync` defaults to 2.',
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

/** What a missing setting stands for. */
const UNSET = { size: 0, duration: 0, count: 0, choice: '', flag: false } as const

/** The value of a setting, in a form that can be compared: records, messages and files leave out different ones. */
export function settingOf(region: GivenSettings, name: SettingName): unknown {
  return region[name] ?? UNSET[SETTINGS[name].values.kind]
}

/** A value as it is written in cluster.yaml and in commands. */
export function typedValue(name: SettingName, value: unknown): string {
  const { kind } = SETTINGS[name].values
  if (kind === 'size') return typedSize(Number(value))
  return kind === 'duration' ? typedDuration(Number(value)) : String(value)
}

/** The settings of `region`, with the checked ones of `given` in their place. */
export function withSettings(region: RegionSettings, given: GivenSettings): RegionSettings {
  const all = REGION_SETTINGS.map((name) => [name, given[name] ?? region[name]] as const)
  const kept = all.filter(([name, value]) => value || name in DEFAULT_SETTINGS)
  return { ...DEFAULT_SETTINGS, ...Object.fromEntries(kept) }
}

/** The settings of a new region: the checked ones of `given`, and defaults. */
export function newSettings(
  given: GivenSettings,
  replicationFactor: number,
  defaults: RegionSettings = DEFAULT_SETTINGS,
): RegionSettings {
  if (!given.write) return withSettings(defaults, given)
  const store = storeDefaults(given.write as WriteMode, replicationFactor)
  const minInSync = Math.max(defaults.minInSync, store.minInSync)
  return withSettings({ ...defaults, ...store, minInSync }, { ...given, ttlMs: given.ttlMs || undefined })
}

/** Whether releases before the feature `admission` know the policy. */
export function isEarlyPolicy(policy: EvictionPolicyName): boolean {
  return policy === 'lru' || policy === 'fifo'
}

/**
 * What a region with `write` has unless it says otherwise. Its entries must expire. A write-behind that one node alone
 * acknowledges would die with that node.
 */
export function storeDefaults(
  write: WriteMode,
  replicationFactor: number,
): Required<Pick<RegionSettings, 'write' | 'ttlMs' | 'minInSync' | 'maxPendingBytes'>> {
  const minInSync = write === 'behind' ? Math.min(2, replicationFactor) : 1
  return { write, ttlMs: STORE_TTL_MS, minInSync, maxPendingBytes: PENDING_BYTES_MAX }
}

/** The properties of an object that are settings and have the right type. Their values are not checked. */
export function settingsIn(given: GivenSettings): Partial<RegionSettings> {
  const names = REGION_SETTINGS.filter((name) => typeof given[name] === typeof settingOf({}, name))
  return Object.fromEntries(names.map((name) => [name, given[name]]))
}
