/** The settings of a region, as the topology, the configuration, backups and exports hold them. */

export type Durability = 'one' | 'quorum' | 'all'
export type ReadKind = 'primary' | 'replica' | 'nearest' | 'majority' | 'linearizable'
export type EvictionPolicyName = 'lru' | 'fifo'

/** The positions in these lists are stored in the topology. A new value needs a feature level. */
export const DURABILITIES: readonly Durability[] = ['one', 'quorum', 'all']
export const READ_KINDS: readonly ReadKind[] = ['primary', 'replica', 'nearest', 'majority', 'linearizable']
export const POLICIES: readonly EvictionPolicyName[] = ['lru', 'fifo']

export interface RegionSettings {
  /** Maximum bytes in the whole cluster (keys, values and bookkeeping), each entry counted once. 0: no limit. */
  readonly sizeBytes: number
  /** Maximum number of entries in the whole cluster, each counted once. 0: no limit. */
  readonly maxEntries: number
  /** Default time to live of entries, in milliseconds. 0: they do not expire. */
  readonly ttlMs: number
  readonly policy: EvictionPolicyName
  readonly durability: Durability
  readonly read: ReadKind
  /** Quorum writes are refused while fewer replicas than this are in sync. */
  readonly minInSync: number
  /** Whether near caches of clients never differ from the cluster. Fixed when the region is created. */
  readonly coherent?: boolean
}

/** The type of each setting. The compiler refuses a missing one. */
const TYPES: Readonly<Record<keyof RegionSettings, string>> = {
  sizeBytes: 'number',
  maxEntries: 'number',
  ttlMs: 'number',
  policy: 'string',
  durability: 'string',
  read: 'string',
  minInSync: 'number',
  coherent: 'boolean',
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
