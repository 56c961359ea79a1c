/** The limits of the topology, and the layouts that its record (codec.ts) and its changes (change-codec.ts) share. */

import { CacheError } from '../kernel/errors.ts'
import type { Incarnation, NodeId, RegionId } from '../kernel/ids.ts'
import {
  checked,
  choice,
  type Fields,
  float64,
  type Layout,
  list,
  rounded,
  struct,
  text,
  varint,
} from '../wire/layouts.ts'
import { TTL_MS_MAX } from '../wire/operations.ts'
import type { ProcessName } from './process-name.ts'
import { DURABILITIES, POLICIES, READ_KINDS, WRITE_MODES } from './region-settings.ts'
import { REGION_SITES } from './sites.ts'
import type {
  AbandonedRange,
  Failover,
  LogPosition,
  NodeRecord,
  RegionRecord,
  RingNode,
  VoterRecord,
} from './topology.ts'

/** The maximum length of `Topology.nodes`, including nodes in the state `gone`. */
export const NODES_MAX = 1000
export const GROUPS_MAX = 100
export const REGIONS_MAX = 10_000
/** Maximum number of partitions in all groups together. */
export const PARTITIONS_MAX: number = 65_536
/**
 * The maximum number of voters. A cluster aims for at most five, but may briefly have more while voters are replaced.
 */
export const VOTERS_MAX = 7
export const UNSETTLED_MAX = 64
export const ABANDONED_MAX = 4
const WEIGHT_MIN = 0.1
const WEIGHT_MAX = 100
export const REGION_ID_END: number = 2 ** 31

export const NODE_ID: Layout<NodeId> = text(256)
export const REGION_ID: Layout<number> = checked(
  varint,
  (n) => n < REGION_ID_END,
  (n) => `a region has the number ${n}`,
)
export const REGION_IDS: Layout<readonly number[]> = list(REGION_ID, 'regions', REGIONS_MAX)

const PROCESS_FIELDS: Fields<ProcessName> = { nodeId: NODE_ID, incarnation: text<Incarnation>(64) }
export const PROCESS: Layout<ProcessName> = struct(PROCESS_FIELDS)

export const NODE_FIELDS: Fields<Omit<NodeRecord, 'state'>> = {
  ...PROCESS_FIELDS,
  diskId: text(64),
  address: text(512),
  zone: text(256),
  weight: checked(float64, isWeight, (weight) => `a node has the weight ${weight}`),
}

export const KEPT_PARTITIONS: Layout<readonly number[]> = checked(
  list(varint, 'kept partitions', PARTITIONS_MAX),
  (all) => all.length > 0 && all.every((one, i) => one < PARTITIONS_MAX && one > (all[i - 1] ?? -1)),
  () => 'the list of kept partitions is empty, out of order or out of range',
)

export const LOG_POSITION: Layout<LogPosition> = struct({ epoch: varint, sequence: varint })

export const ABANDONED_RANGES: Layout<readonly AbandonedRange[]> = checked(
  list(
    struct<AbandonedRange>({ after: LOG_POSITION, untilEpoch: varint }),
    'abandoned ranges',
    ABANDONED_MAX,
  ),
  (all) => all.length > 0,
  () => 'the list of abandoned ranges is empty',
)

export const VOTER: Layout<VoterRecord> = struct({ nodeId: NODE_ID, diskId: text(64), address: text(512) })

const RING_NODE = struct<RingNode>({
  nodeId: NODE_ID,
  weight: checked(
    float64,
    (weight) => weight === 0 || isWeight(weight),
    (weight) => `a node has the weight ${weight} on the ring`,
  ),
  zone: text(256),
})

export const RING_NODES: Layout<readonly RingNode[]> = distinct(
  list(RING_NODE, 'nodes of the ring', NODES_MAX),
  'nodeId',
  'the ring names a node twice',
)

export const NODE_IDS: Layout<readonly NodeId[]> = checked(
  list(NODE_ID, 'nodes of a group', NODES_MAX),
  (all) => new Set(all).size === all.length,
  () => 'a group names a node twice',
)

export const GROUP_NODES: Layout<readonly NodeId[]> = checked(
  NODE_IDS,
  (all) => all.length > 0,
  () => 'the list of the nodes of a group is empty',
)

export const FAILOVERS: Layout<readonly Failover[]> = checked(
  list(struct<Failover>({ from: NODE_ID, to: NODE_ID }), 'failovers', NODES_MAX),
  (all) => all.length > 0,
  () => 'the list of failovers is empty',
)

/** The settings of a region that later feature levels have added. */
export type LaterSettings = Pick<
  RegionRecord,
  'coherent' | 'write' | 'maxPendingBytes' | 'maxEntryBytes' | 'keepAfterLoss' | 'sites'
>

const KEEPS_AFTER_LOSS = 0x20
const HAS_MAX_ENTRY = 0x40
const HAS_SITES = 0x80

/**
 * The layout of `LaterSettings`. The first byte has `coherent` in bit 0, the write mode in the next bits, and
 * KEEPS_AFTER_LOSS, HAS_MAX_ENTRY and HAS_SITES in the top three bits. It is followed by `maxPendingBytes` if there is a
 * write mode, and by `maxEntryBytes` and the sites if their bits are set.
 */
export const LATER_SETTINGS: Layout<LaterSettings> = {
  write(w, { coherent, write, maxPendingBytes = 0, maxEntryBytes, keepAfterLoss, sites }) {
    const mode = write === undefined ? 0 : WRITE_MODES.indexOf(write) + 1
    const has = (maxEntryBytes === undefined ? 0 : HAS_MAX_ENTRY) | (sites === undefined ? 0 : HAS_SITES)
    w.uint8((coherent === true ? 1 : 0) | (mode << 1) | (keepAfterLoss === true ? KEEPS_AFTER_LOSS : 0) | has)
    if (write !== undefined) w.varint(maxPendingBytes)
    if (maxEntryBytes !== undefined) w.varint(maxEntryBytes)
    if (sites !== undefined) REGION_SITES.write(w, sites)
  },
  read(r) {
    const flags = r.uint8()
    const mode = (flags & ~(KEEPS_AFTER_LOSS | HAS_MAX_ENTRY | HAS_SITES)) >> 1
    const write = WRITE_MODES[mode - 1]
    check(mode === 0 || write !== undefined, `a region has the unknown flags ${flags}`)
    return {
      ...(flags & 1 ? { coherent: true } : {}),
      ...(write === undefined ? {} : { write, maxPendingBytes: r.varint() }),
      ...(flags & HAS_MAX_ENTRY ? { maxEntryBytes: r.varint() } : {}),
      ...(flags & KEEPS_AFTER_LOSS ? { keepAfterLoss: true } : {}),
      ...(flags & HAS_SITES ? { sites: REGION_SITES.read(r) } : {}),
    }
  },
}

/**
 * Returns whether a change of this region must be encoded with the layout LATER_SETTINGS. The setting `coherent` alone
 * does not require that layout, because it has its own encoding, `RegionCreated+coherent`.
 */
export function hasLaterSettings({ write, maxEntryBytes, keepAfterLoss }: LaterSettings): boolean {
  return write !== undefined || maxEntryBytes !== undefined || keepAfterLoss === true
}

/**
 * Selects the settings that are sent to clients in this layout. Do not add to this list, because clients of earlier releases refuse
 * unknown flags.
 */
export function forClients({
  coherent,
  write,
  maxPendingBytes,
  maxEntryBytes,
  sites,
}: LaterSettings): LaterSettings {
  return { coherent, write, maxPendingBytes, maxEntryBytes, sites } as LaterSettings
}

/** The layouts of a region's fields, except its id and its `LaterSettings`. */
export const REGION_FIELDS: Fields<Omit<RegionRecord, 'regionId' | keyof LaterSettings>> = {
  name: text(256),
  group: text(256),
  sizeBytes: varint,
  maxEntries: varint,
  ttlMs: checked(
    rounded(Math.round),
    (ms) => ms <= TTL_MS_MAX,
    (ms) => `a region has a time to live of ${ms} ms`,
  ),
  policy: choice(POLICIES, 'eviction policy'),
  durability: choice(DURABILITIES, 'durability'),
  read: choice(READ_KINDS, 'read mode'),
  minInSync: varint,
}

export const REGION: Layout<RegionRecord> = struct({
  regionId: { write: REGION_ID.write, read: (r) => REGION_ID.read(r) as RegionId },
  ...REGION_FIELDS,
})

/** Refuses a list in which two items have the same value of a property. */
export function distinct<T>(
  items: Layout<readonly T[]>,
  name: keyof T,
  problem: string,
): Layout<readonly T[]> {
  return checked(
    items,
    (all) => new Set(all.map((one) => one[name])).size === all.length,
    () => problem,
  )
}

/** @throws CacheError PROTOCOL_ERROR unless the condition is true */
export function check(condition: boolean, what: string): void {
  if (!condition) throw new CacheError('PROTOCOL_ERROR', `inconsistent topology: ${what}`)
}

export function isWeight(weight: number): boolean {
  return weight >= WEIGHT_MIN && weight <= WEIGHT_MAX
}
