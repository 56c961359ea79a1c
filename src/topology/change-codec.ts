/**
 * Encodes topology changes, which voters decide on and store on disk, and which nodes send each other as proposals.
 *
 * Decoding is strict: it refuses unknown kinds and flags, invalid weights, lists that are too long, and trailing bytes.
 * Whether a change fits the topology record is checked later, by `applyChange`.
 */

import { ByteReader, ByteWriter } from '../kernel/bytes.ts'
import type { Epoch } from '../kernel/ids.ts'
import {
  checked,
  constant,
  type Fields,
  flag,
  id,
  type Layout,
  list,
  optional,
  requireEnd,
  struct,
  text,
  union,
  varint,
} from '../wire/layouts.ts'
import { ALERT_RULE } from './alerts.ts'
import type { NodeAt, PartitionAt, StartOver, TopologyChange } from './changes.ts'
import { JOB_CHANGES } from './jobs-codec.ts'
import {
  check,
  GROUP_NODES,
  hasLaterSettings,
  KEPT_PARTITIONS,
  LATER_SETTINGS,
  type LaterSettings,
  LOG_POSITION,
  NODE_FIELDS,
  NODE_ID,
  NODE_IDS,
  NODES_MAX,
  PARTITIONS_MAX,
  PROCESS,
  REGION,
  REGION_FIELDS,
  REGION_ID,
  RING_NODES,
  VOTER,
} from './record-codec.ts'
import { SECURITY_CHANGES } from './security-codec.ts'
import { REGION_SITES } from './sites.ts'
import type { GroupPlacing } from './topology.ts'

/** Maximum number of changes in one list. */
export const CHANGE_LIST_MAX = 10_000

type Extended<Kind, Suffix extends string> = Omit<Extract<TopologyChange, { kind: Kind }>, 'kind'> & {
  readonly kind: `${Kind & string}+${Suffix}`
}

/**
 * The encoded variants of a topology change. If a change uses a field that was added in a later release, it is encoded
 * as a separate variant with its own type code.
 */
type StoredChange =
  | TopologyChange
  | Extended<'NodeJoined', 'level'>
  | Extended<'NodeRestarted', 'level'>
  | Extended<'Recovered', 'from'>
  | Extended<'GroupCreated', 'nodes'>
  | Extended<'RegionCreated', 'coherent'>
  | Extended<'RegionCreated', 'settings'>
  | Extended<'RegionAltered', 'settings'>

const PARTITION_AT: Fields<PartitionAt> = {
  partition: checked(
    varint,
    (n) => n < PARTITIONS_MAX,
    (n) => `a change names partition ${n}`,
  ),
  partitionEpoch: id(),
}
const NODE_AT: Fields<NodeAt> = {
  ...PARTITION_AT,
  node: checked(
    varint,
    (n) => n < NODES_MAX,
    (n) => `a change names node ${n}`,
  ),
}
const NODES_AT = items<NodeAt>(NODE_AT)
const SESSIONS_AT = items<NodeAt & { readonly session: Epoch }>({ ...NODE_AT, session: id() })
const GROUP_FIELDS = { name: text(256), replicationFactor: varint, partitionCount: varint }
const PLACING = struct<GroupPlacing>({ replicationFactor: varint, nodes: NODE_IDS })

/**
 * The type code and layout of each change. Codes are never reused, because they appear on the wire and on disk. A new
 * code needs a feature level (features.ts).
 */
const STORED_CHANGE = union<StoredChange, 'kind'>('kind', 'kind of topology change', {
  NodeJoined: [0, { node: struct(NODE_FIELDS) }],
  NodeRestarted: [1, { old: PROCESS, node: struct(NODE_FIELDS) }],
  NodeFailed: [2, { process: PROCESS }],
  NodeLeaving: [3, { process: PROCESS, leaving: flag }],
  NodeRemoved: [4, { process: PROCESS }],
  LearnerAdded: [5, { learners: NODES_AT }],
  LearnerDropped: [6, { learners: SESSIONS_AT }],
  LearnerPromoted: [7, { learners: SESSIONS_AT }],
  InSyncShrunk: [8, { members: NODES_AT }],
  PrimaryMoved: [9, { moves: NODES_AT }],
  ReplicaRemoved: [10, { replicas: NODES_AT }],
  Settled: [11, { partitions: items<PartitionAt>(PARTITION_AT) }],
  VoterAdded: [12, { voter: VOTER }],
  VoterRemoved: [13, { nodeId: NODE_ID, diskId: text(64) }],
  Recovered: [14, { partitions: NODES_AT }],
  'Recovered+from': [
    51,
    {
      partitions: checked(
        items<StartOver>({ ...NODE_AT, from: optional(LOG_POSITION) }),
        hasPositions,
        () => 'a start-over with positions names none',
      ),
    },
  ],
  RingChanged: [15, { expected: RING_NODES, nodes: RING_NODES }],
  RingPaused: [16, { paused: flag }],
  GroupCreated: [17, { group: struct(GROUP_FIELDS) }],
  'GroupCreated+nodes': [45, { group: struct({ ...GROUP_FIELDS, nodes: GROUP_NODES }) }],
  GroupAltered: [46, { name: text(256), expected: PLACING, placing: PLACING }],
  RegionCreated: [18, { region: struct(REGION_FIELDS) }],
  RegionAltered: [19, { region: REGION }],
  RegionDropped: [20, { regionId: REGION_ID }],
  ...JOB_CHANGES,
  LevelRaised: [30, { from: varint, to: varint, members: list(PROCESS, 'members', NODES_MAX) }],
  'NodeJoined+level': [31, { levelMax: varint, node: struct(NODE_FIELDS) }],
  'NodeRestarted+level': [32, { levelMax: varint, old: PROCESS, node: struct(NODE_FIELDS) }],
  SilentRemoved: [33, { members: NODES_AT }],
  'RegionCreated+coherent': [34, { region: struct({ ...REGION_FIELDS, coherent: constant<boolean>(true) }) }],
  ...SECURITY_CHANGES,
  'RegionCreated+settings': [39, { region: withLaterSettings(struct(REGION_FIELDS)) }],
  'RegionAltered+settings': [40, { region: withLaterSettings(REGION) }],
  AlertSet: [41, { rule: ALERT_RULE }],
  AlertDropped: [42, { name: text(64) }],
  FailoverBegun: [43, { from: NODE_ID, to: NODE_ID }],
  FailoverEnded: [44, { from: NODE_ID }],
  SitesChanged: [47, { regionId: REGION_ID, expectedVersion: varint, sites: REGION_SITES }],
  RegionRenumbered: [48, { regionId: REGION_ID, to: REGION_ID }],
  PartitionsKept: [49, { process: PROCESS, partitions: KEPT_PARTITIONS }],
  WaitEnded: [50, { process: PROCESS }],
})

const CHANGE: Layout<TopologyChange> = {
  write: (w, change) => STORED_CHANGE.write(w, stored(change)),
  read(r) {
    const change = STORED_CHANGE.read(r)
    return { ...change, kind: change.kind.split('+')[0] } as TopologyChange
  },
}

export const CHANGES: Layout<readonly TopologyChange[]> = list(CHANGE, 'changes', CHANGE_LIST_MAX)

export function encodeChanges(changes: readonly TopologyChange[]): Uint8Array {
  const w = new ByteWriter(256)
  CHANGES.write(w, changes)
  return w.toBytes()
}

/** @throws CacheError PROTOCOL_ERROR if the bytes are not exactly one list of changes */
export function decodeChanges(bytes: Uint8Array): readonly TopologyChange[] {
  const r = new ByteReader(bytes)
  return requireEnd(r, CHANGES.read(r))
}

function stored(change: TopologyChange): StoredChange {
  if (change.kind === 'NodeJoined' && change.levelMax !== undefined)
    return { ...change, kind: 'NodeJoined+level' }
  if (change.kind === 'NodeRestarted' && change.levelMax !== undefined)
    return { ...change, kind: 'NodeRestarted+level' }
  if (change.kind === 'Recovered' && hasPositions(change.partitions))
    return { ...change, kind: 'Recovered+from' }
  if (change.kind === 'GroupCreated' && change.group.nodes !== undefined)
    return { ...change, kind: 'GroupCreated+nodes' }
  if (change.kind === 'RegionCreated' && hasLaterSettings(change.region))
    return { ...change, kind: 'RegionCreated+settings' }
  if (change.kind === 'RegionAltered' && hasLaterSettings(change.region))
    return { ...change, kind: 'RegionAltered+settings' }
  const isCoherent = change.kind === 'RegionCreated' && change.region.coherent === true
  return isCoherent ? { ...change, kind: 'RegionCreated+coherent' } : change
}

function hasPositions(partitions: readonly StartOver[]): boolean {
  return partitions.some(({ from }) => from !== undefined)
}

function withLaterSettings<T extends LaterSettings>(region: Layout<T>): Layout<T> {
  return {
    write(w, value) {
      region.write(w, value)
      LATER_SETTINGS.write(w, value)
    },
    read(r) {
      const value = { ...region.read(r), ...LATER_SETTINGS.read(r) }
      check(hasLaterSettings(value), 'a region has the layout for later settings, but none of them')
      check(value.sites === undefined, 'the settings of a region include its sites')
      return value
    },
  }
}

/**
 * Returns the layout for the per-partition items of a change. The limit exceeds PARTITIONS_MAX, because a partition
 * appears once for each affected node.
 */
function items<T>(fields: Fields<T>): Layout<readonly T[]> {
  return list(struct<T>(fields), 'partitions in a change', 4 * PARTITIONS_MAX)
}
