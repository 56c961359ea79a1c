/** The settings of a region, as the topology, the configuration, backups and exports hold them. */

export type Durability = 'one' | 'quorum' | 'all'
export type ReadKind = 'primary' | 'replica' | 'nearest' | 'majority' | 'linearizable'
export type EvictionPolicyName = 'lru' | 'fifo' | 's3-fifo' | 'w-tinylfu'
export type WriteMode = 'through' | 'behind'

/** The positions in these lists are stored in the topology. A new value needs a feature level. */
export const DURABILITIES: readonly Durability[] = ['one', 'quorum', 'all']
export const READ_KINDS: readonly ReadKind[] = ['primary', 'replica', 'nearest', 'majority', 'linearizable']
export const POLICIES: readonly EvictionPolicyName[] = ['lru', 'fifo', 's3-fifo', 'w-tinylfu']
export const WRITE_MODES: readonly WriteMode[] = ['through', 'behind']

/** The lowest `maxEntryBytes`. Counters and the states of rate limits are entries too, and must stay. */
export const MAX_ENTRY_BYTES_MIN: number = 4096

const STORE_TTL_MS = 3_600_000
const PENDING_BYTES_MAX = 64 * 1024 * 1024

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

/** The type of each setting. The compiler refuses a missing one. */
const TYPES: Readonly<Record<keyof RegionSettings, string>> = {
  sizeBytes: 'number',
  maxEntries: 'number',
  ttlMs: 'number',
  policy: 'string',
  maxEntryBytes: 'number',
  durability: 'string',
  read: 'string',
  minInSync: 'number',
  coherent: 'boolean',
  write: 'string',
  maxPendingBytes: 'number',
}

export const REGION_SETTINGS: readonly (keyof RegionSettings)[] = Object.keys(
  TYPES,
) as readonly (keyof RegionSettings)[]

/** The properties of an object that are settings and have the right type. Their values are not checked. */
export function settingsIn(given: object): Partial<RegionSettings> {
  return Object.fromEntries(
    Object.entries(given).filter(([name, value]) => typeof value === TYPES[name as keyof RegionSettings]),
  )
}
