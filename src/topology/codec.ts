/**
 * Encodes the topology record (docs/internals/replication/topology.md). Nodes exchange the whole record.
 * Clients get the part they need to route requests, without the hash key, the voters, the ring and the state of
 * replicas.
 *
 * Decoding checks every index, so that the result is always consistent.
 */

import { ByteReader, ByteWriter } from '../kernel/bytes.ts'
import { CacheError } from '../kernel/errors.ts'
import type { ClusterId, Epoch, PartitionEpoch } from '../kernel/ids.ts'
import { requireLevel, SUPPORTED_LEVELS } from '../wire/feature-levels.ts'
import {
  checked,
  choice,
  constant,
  flag,
  type Layout,
  list,
  readList,
  struct,
  text,
  varint,
} from '../wire/layouts.ts'
import { ALERT_RULES } from './alerts.ts'
import { isInLevel, isSupported, levelOf } from './feature-levels/features.ts'
import { NOTE_TO_OLDER_RELEASES, startOfRecord } from './feature-levels/older-releases.ts'
import { JOBS } from './jobs-codec.ts'
import {
  ABANDONED_RANGES,
  check,
  FAILOVERS,
  forClients,
  GROUP_NODES,
  GROUPS_MAX,
  KEPT_PARTITIONS,
  LATER_SETTINGS,
  NODE_FIELDS,
  NODES_MAX,
  PARTITIONS_MAX,
  REGION,
  REGION_IDS,
  REGIONS_MAX,
  RING_NODES,
  UNSETTLED_MAX,
  VOTER,
  VOTERS_MAX,
} from './record-codec.ts'
import { isEarlyPolicy } from './region-settings.ts'
import { APPLIED_RULES, SECURITY } from './security-codec.ts'
import { isEmpty, NO_SECURITY } from './security-record.ts'
import {
  type GroupRecord,
  type LearnerRecord,
  NO_RING,
  type NodeRecord,
  type PartitionRecord,
  type RegionRecord,
  type RingRecord,
  type Topology,
  type UnsettledSet,
} from './topology.ts'

export { PARTITIONS_MAX } from './record-codec.ts'

const FORMAT = 2
/**
 * The format number of the full topology record from feature level 2 on. In this format, the feature level is encoded
 * right after the format number.
 */
const LEVELLED_FORMAT = 3

/**
 * The tag that follows the epoch in an encoded topology, and says which fields come next:
 * - `client`: no secret fields.
 * - `whole`: the nodes' secret hash key.
 * - `recovered`: the name of a forced recovery, and then the hash key.
 */
const START = choice<'client' | 'whole' | 'recovered'>(['client', 'whole', 'recovered'], 'kind of record')
const RECOVERY_BYTES_MAX = 24
const STATE = choice<NodeRecord['state']>(['active', 'leaving', 'failed', 'gone'], 'state of a node')
const NODE = struct<NodeRecord>({ state: STATE, ...NODE_FIELDS })
/**
 * A marker byte for a node that has a `kept` list (the partitions that wait for its return). The marker is followed by
 * the list and then by the node's usual fields. No node state is encoded as this byte.
 */
const HAS_KEPT = 0x80
const NODE_WITH_KEPT: Layout<NodeRecord> = {
  write(w, node) {
    if (node.kept !== undefined) {
      w.uint8(HAS_KEPT)
      KEPT_PARTITIONS.write(w, node.kept)
    }
    NODE.write(w, node)
  },
  read(r) {
    const start = r.at
    if (r.uint8() === HAS_KEPT) return { kept: KEPT_PARTITIONS.read(r), ...NODE.read(r) }
    r.at = start
    return NODE.read(r)
  },
}
/**
 * A marker byte that introduces a partition's optional `abandoned` list. A partition without that list has the length
 * of its `unsettled` list at this position. That length is always below 0x80, so the decoder can tell the two apart.
 */
const HAS_ABANDONED = 0x80
const NODES = list(NODE_WITH_KEPT, 'nodes', NODES_MAX)
const CLIENT_NODE = struct<NodeRecord>({
  state: STATE,
  ...NODE_FIELDS,
  diskId: constant(''),
  weight: constant(1),
})
const CLIENT_NODES = list(CLIENT_NODE, 'nodes', NODES_MAX)
const VOTERS = list(VOTER, 'voters', VOTERS_MAX)
const GROUP = struct<Omit<GroupRecord, 'nodes'>>({
  name: text(256),
  replicationFactor: varint,
  firstPartition: varint,
  partitionCount: varint,
})
/**
 * The layout of a placement group. If the group is restricted to certain nodes, it is prefixed by an empty string and
 * the list of nodes. The empty string works as a marker because no group has an empty name.
 */
const GROUP_WITH_NODES: Layout<GroupRecord> = {
  write(w, group) {
    if (group.nodes !== undefined) {
      w.text('')
      GROUP_NODES.write(w, group.nodes)
    }
    GROUP.write(w, group)
  },
  read(r) {
    const start = r.at
    if (r.text(256) === '') return { nodes: GROUP_NODES.read(r), ...GROUP.read(r) }
    r.at = start
    return GROUP.read(r)
  },
}
const GROUPS = list(
  checked(
    GROUP_WITH_NODES,
    (group) => group.partitionCount > 0 && group.replicationFactor > 0,
    ({ name }) => `group ${name} is empty`,
  ),
  'groups',
  GROUPS_MAX,
)

/** The recipient of an encoded topology. Nodes get the whole record, and clients get only the part that they need. */
export type Audience = 'node' | 'client'

/**
 * Encodes a topology for nodes or clients. A topology without its hash key is always encoded in the form for clients.
 */
export function encodeTopology(topology: Topology, audience: Audience): Uint8Array {
  const w = new ByteWriter(4096 + topology.partitions.length * 10)
  writeHead(w, topology, audience)
  const whole = isWhole(topology, audience)
  for (const partition of topology.partitions) writePartition(w, partition, whole)
  if (whole) writeTail(w, topology)
  else writeClientTail(w, topology)
  return w.toBytes()
}

export function isWhole(topology: Topology, audience: Audience): boolean {
  return audience === 'node' && topology.hashKey !== undefined
}

/**
 * Writes all parts of the record that precede the first partition.
 * @param ring the already encoded ring, if the caller has cached it
 */
export function writeHead(w: ByteWriter, topology: Topology, audience: Audience, ring?: Uint8Array): void {
  const whole = isWhole(topology, audience)
  if (whole && isSupported(topology, 'levelInRecord')) {
    w.raw(NOTE_TO_OLDER_RELEASES)
    w.uint8(LEVELLED_FORMAT)
    w.varint(levelOf(topology))
  } else w.uint8(FORMAT)
  writeStart(w, topology, audience)
  if (whole) {
    writeHeadPart(w, 'voters', topology)
    if (ring === undefined) writeRing(w, topology.ring)
    else w.raw(ring)
  }
  const nodes = whole ? NODES : CLIENT_NODES
  nodes.write(w, topology.nodes)
  GROUPS.write(w, whole ? topology.groups : topology.groups.map(({ nodes: _, ...group }) => group))
  writeRegions(w, topology, whole)
  w.varint(topology.partitions.length)
}

/** Writes the record's scalar fields, such as the cluster id, the epoch and the hash key. */
export function writeStart(w: ByteWriter, topology: Topology, audience: Audience = 'node'): void {
  w.text(topology.clusterId)
  w.text(topology.clusterName)
  w.varint(topology.epoch)
  const hashKey = audience === 'node' ? topology.hashKey : undefined
  const { recovery } = topology
  START.write(w, hashKey === undefined ? 'client' : recovery === undefined ? 'whole' : 'recovered')
  if (hashKey === undefined) return
  if (recovery !== undefined) w.text(recovery)
  w.uint32(hashKey.low)
  w.uint32(hashKey.high)
  w.varint(topology.nextRegionId)
}

/** The parts of the topology record other than its partitions. */
export type HeadPart = 'voters' | 'ring' | 'nodes' | 'groups' | 'regions' | 'jobs' | 'security' | 'alerts'

/** Writes one part of the topology record, in the full form that nodes use. */
export function writeHeadPart(w: ByteWriter, part: HeadPart, topology: Topology): void {
  switch (part) {
    case 'voters':
      VOTERS.write(w, topology.voters)
      return
    case 'ring':
      writeRing(w, topology.ring)
      return
    case 'nodes':
      NODES.write(w, topology.nodes)
      return
    case 'groups':
      GROUPS.write(w, topology.groups)
      return
    case 'regions':
      writeRegions(w, topology, true)
      return
    case 'jobs':
      writeJobsPart(w, topology)
      return
    case 'alerts':
      ALERT_RULES.write(w, topology.alerts ?? [])
      return
    case 'security':
      SECURITY.write(w, topology.security ?? NO_SECURITY)
  }
}

/**
 * Writes the regions. The form for clients differs in two ways:
 * - The `coherent` flag is omitted, because clients learn it from responses.
 * - Newer eviction policies are written as `lru`, because older clients can decode only two policies. This is harmless,
 *   since no client uses the policy.
 */
function writeRegions(w: ByteWriter, topology: Topology, whole: boolean): void {
  const hasFlags = whole && isSupported(topology, 'coherentRegions')
  w.varint(topology.regions.length)
  for (const region of topology.regions) {
    REGION.write(w, whole || isEarlyPolicy(region.policy) ? region : { ...region, policy: 'lru' })
    if (hasFlags) LATER_SETTINGS.write(w, region)
  }
}

/**
 * Writes the parts that follow the partitions in the full topology record, beginning with the jobs. At feature level 1,
 * nothing is written if there are no jobs. From level 2 on, a flag says whether jobs follow, so that further fields can
 * come after them.
 */
export function writeTail(w: ByteWriter, topology: Topology): void {
  writeJobsPart(w, topology)
  if (isSupported(topology, 'security')) SECURITY.write(w, topology.security ?? NO_SECURITY)
  // The last fields are omitted while they are absent. An empty list of alerts is written only if a field follows.
  const appliedRules = topology.security?.appliedRules
  if (topology.alerts !== undefined || appliedRules !== undefined) ALERT_RULES.write(w, topology.alerts ?? [])
  if (appliedRules !== undefined) APPLIED_RULES.write(w, appliedRules)
}

/**
 * Appends the region settings that newer releases added (`LaterSettings`) to a topology for clients. Nothing is written
 * unless a region writes to a database, is linked to other sites or has `keepAfterLoss`. The ids of the regions with
 * `keepAfterLoss` come last, because older clients refuse unknown flags but ignore further bytes.
 */
export function writeClientTail(w: ByteWriter, { regions }: Topology): void {
  if (!regions.some(needsClientTail)) return
  for (const region of regions) LATER_SETTINGS.write(w, forClients(region))
  const keepingIds = regions.flatMap(({ regionId, keepAfterLoss }) => (keepAfterLoss ? regionId : []))
  if (keepingIds.length > 0) REGION_IDS.write(w, keepingIds)
}

function needsClientTail({ write, sites, keepAfterLoss }: RegionRecord): boolean {
  return write !== undefined || sites !== undefined || keepAfterLoss === true
}

function readClientTail(r: ByteReader, regions: Topology['regions']): Partial<Topology> {
  if (r.remaining === 0) return {}
  const withFlags = regions.map((one) => ({ ...one, ...LATER_SETTINGS.read(r) }))
  const keepingIds = new Set(r.remaining > 0 ? REGION_IDS.read(r) : [])
  const whole = withFlags.map((one) => (keepingIds.has(one.regionId) ? { ...one, keepAfterLoss: true } : one))
  return whole.some(needsClientTail) ? { regions: whole } : {}
}

function writeJobsPart(w: ByteWriter, topology: Topology): void {
  const { jobs } = topology
  if (isSupported(topology, 'levelInRecord')) w.uint8(jobs === undefined ? 0 : 1)
  if (jobs !== undefined) JOBS.write(w, jobs)
}

function readTail(
  r: ByteReader,
  level: number,
): Pick<Topology, 'jobs' | 'security' | 'alerts' | 'featureLevel'> {
  const hasJobs = level > 1 ? flag.read(r) : r.remaining > 0
  const jobs = hasJobs ? { jobs: JOBS.read(r) } : {}
  let security = isInLevel(level, 'security') ? SECURITY.read(r) : NO_SECURITY
  const hasAlerts = isInLevel(level, 'alerts') && r.remaining > 0
  const alerts = hasAlerts ? ALERT_RULES.read(r) : undefined
  const hasApplied = isInLevel(level, 'appliedRules') && r.remaining > 0
  if (hasApplied) security = { ...security, appliedRules: APPLIED_RULES.read(r) }
  check(r.remaining === 0 && (hasApplied || alerts?.length !== 0), 'it has trailing bytes')
  return {
    ...jobs,
    ...(alerts?.length ? { alerts } : {}),
    ...(isEmpty(security) ? {} : { security }),
    ...(level > 1 ? { featureLevel: level } : {}),
  }
}

/** The flag bits of the encoded ring. If RING_FAILOVERS is set, a list of failovers follows. */
const RING_PAUSED = 1
const RING_FAILOVERS = 2

export function writeRing(w: ByteWriter, ring: RingRecord): void {
  RING_NODES.write(w, ring.nodes)
  writePlacement(w, ring.placement)
  RING_NODES.write(w, ring.previous)
  writePlacement(w, ring.previousPlacement)
  w.uint8((ring.paused ? RING_PAUSED : 0) | (ring.failovers === undefined ? 0 : RING_FAILOVERS))
  if (ring.failovers !== undefined) FAILOVERS.write(w, ring.failovers)
}

/**
 * Decodes and validates a topology record.
 * @param before an earlier record of the same cluster. A client's new record mostly repeats it, so the objects of
 * unchanged partitions are reused, which saves time and garbage.
 * @throws CacheError PROTOCOL_ERROR if the bytes are not a consistent topology of a known format, VERSION_MISMATCH if
 * its feature level is not supported
 */
export function decodeTopology(bytes: Uint8Array, before?: Topology): Topology {
  const r = new ByteReader(bytes, startOfRecord(bytes))
  const level = readLevel(r)
  const clusterId = r.text(64) as ClusterId
  const clusterName = r.text(256)
  const epoch = r.varint() as Epoch
  const start = START.read(r)
  const whole = start !== 'client'
  check(start !== 'recovered' || isInLevel(level, 'forcedRecovery'), `a forced recovery at level ${level}`)
  const inner = whole
    ? {
        ...(start === 'recovered' && { recovery: r.text(RECOVERY_BYTES_MAX) }),
        hashKey: { low: r.uint32(), high: r.uint32() },
        nextRegionId: r.varint(),
        voters: VOTERS.read(r),
        ring: readRing(r),
      }
    : { hashKey: undefined, nextRegionId: 0, voters: [], ring: NO_RING }
  const nodes = (whole ? NODES : CLIENT_NODES).read(r)
  const groups = GROUPS.read(r)
  const hasFlags = whole && isInLevel(level, 'coherentRegions')
  const regions = readList(r, REGIONS_MAX, 'regions', (reader) => ({
    ...REGION.read(reader),
    ...(hasFlags ? LATER_SETTINGS.read(reader) : {}),
  }))
  let at = 0
  const partitions = readList(r, PARTITIONS_MAX, 'partitions', (reader) =>
    whole
      ? readPartition(reader, nodes.length)
      : readClientPartition(reader, nodes.length, before?.partitions[at++]),
  )
  const tail = whole ? readTail(r, level) : readClientTail(r, regions)
  const topology = { clusterId, clusterName, epoch, ...inner, nodes, groups, regions, partitions, ...tail }
  checkWhole(topology, whole)
  return topology
}

function readLevel(r: ByteReader): number {
  const format = r.uint8()
  if (format === FORMAT) return 1
  if (format !== LEVELLED_FORMAT) {
    throw new CacheError(
      'PROTOCOL_ERROR',
      `unknown topology format ${format}: if a newer release wrote it, upgrade this node`,
    )
  }
  const level = r.varint()
  check(level > 1, `feature level ${level} in a format that requires level 2 or higher`)
  requireLevel(level, SUPPORTED_LEVELS, 'this node')
  return level
}

/** Runs the consistency checks that need the fully decoded record. */
function checkWhole(topology: Topology, whole: boolean): void {
  const { groups, partitions, regions, nodes, voters, nextRegionId, ring } = topology
  for (const group of groups) {
    check(
      group.firstPartition + group.partitionCount <= partitions.length,
      'a group reaches past the partitions',
    )
  }
  check(
    new Set(regions.map((region) => region.regionId)).size === regions.length,
    'two regions have the same id',
  )
  for (const region of regions) {
    check(
      groups.some((group) => group.name === region.group),
      `region ${region.name} names an unknown group`,
    )
    check(!whole || region.regionId < nextRegionId, `region ${region.name} has an id that was never assigned`)
  }
  for (const { nodeId, kept } of nodes) {
    if (kept === undefined) continue
    check(isSupported(topology, 'keptPartitions'), `kept partitions at level ${levelOf(topology)}`)
    check(
      kept.every((partition) => partition < partitions.length),
      `${nodeId} keeps an unknown partition`,
    )
  }
  check(
    isSupported(topology, 'abandonedRanges') || partitions.every(({ abandoned }) => abandoned === undefined),
    `abandoned ranges at level ${levelOf(topology)}`,
  )
  const present = nodes.filter((node) => node.state !== 'gone').map((node) => node.nodeId)
  check(new Set(present).size === present.length, 'two nodes have the same name')
  for (const placement of [ring.placement, ring.previousPlacement]) {
    check(!whole || placement.length === partitions.length, 'the ring does not place every partition')
  }
  check(new Set(voters.map((voter) => voter.nodeId)).size === voters.length, 'a voter is listed twice')
}

export function writePartition(w: ByteWriter, partition: PartitionRecord, whole: boolean): void {
  w.varint(partition.partitionEpoch)
  w.varint(partition.primary)
  writeIndexes(w, partition.inSync)
  if (!whole) return
  w.varint(partition.learners.length)
  for (const learner of partition.learners) {
    w.varint(learner.node)
    w.varint(learner.session)
  }
  if (partition.abandoned !== undefined) {
    w.uint8(HAS_ABANDONED)
    ABANDONED_RANGES.write(w, partition.abandoned)
  }
  w.varint(partition.unsettled.length)
  for (const set of partition.unsettled) {
    w.varint(set.primary)
    writeIndexes(w, set.members)
  }
  w.varint(partition.recoveredAt)
}

/** Reads a partition in the form for clients. Returns the object `before` if the partition is unchanged. */
export function readClientPartition(
  r: ByteReader,
  nodeCount: number,
  before: PartitionRecord | undefined,
): PartitionRecord {
  const partitionEpoch = r.varint() as PartitionEpoch
  const primary = readIndex(r, nodeCount)
  const inSync = readIndexesLike(r, nodeCount, before?.inSync ?? [])
  if (before !== undefined && inSync === before.inSync) {
    const isSame = before.partitionEpoch === partitionEpoch && before.primary === primary
    if (isSame && before.learners.length + before.unsettled.length + before.recoveredAt === 0) return before
  }
  checkInSync(primary, inSync)
  return { partitionEpoch, primary, inSync, learners: [], unsettled: [], recoveredAt: 0 }
}

function checkInSync(primary: number, inSync: readonly number[]): void {
  check(inSync[0] === primary, 'a primary is not the first of its in-sync set')
  check(new Set(inSync).size === inSync.length, 'an in-sync set names a node twice')
}

export function readPartition(r: ByteReader, nodeCount: number): PartitionRecord {
  const partitionEpoch = r.varint() as PartitionEpoch
  const primary = readIndex(r, nodeCount)
  const inSync = readIndexes(r, nodeCount)
  checkInSync(primary, inSync)
  const learners = readList(r, nodeCount, 'learners', (reader): LearnerRecord => {
    return { node: readIndex(reader, nodeCount), session: reader.varint() as Epoch }
  })
  const replicas = new Set([...inSync, ...learners.map((learner) => learner.node)])
  check(replicas.size === inSync.length + learners.length, 'a learner is named twice or is in sync')
  const start = r.at
  const abandoned = r.uint8() === HAS_ABANDONED ? ABANDONED_RANGES.read(r) : undefined
  if (abandoned === undefined) r.at = start
  const unsettled = readList(r, UNSETTLED_MAX, 'unsettled sets', (reader): UnsettledSet => {
    return { primary: readIndex(reader, nodeCount), members: readIndexes(reader, nodeCount) }
  })
  const recoveredAt = r.varint()
  check(recoveredAt <= partitionEpoch, 'a partition was reset in a future epoch')
  const record = { partitionEpoch, primary, inSync, learners, unsettled, recoveredAt }
  if (abandoned === undefined) return record
  check(
    abandoned.every(({ untilEpoch }) => untilEpoch <= recoveredAt),
    'an abandoned range ends after the last start-over',
  )
  return { ...record, abandoned }
}

function writePlacement(w: ByteWriter, placement: RingRecord['placement']): void {
  w.varint(placement.length)
  for (const places of placement) writeIndexes(w, places)
}

function readRing(r: ByteReader): RingRecord {
  const nodes = RING_NODES.read(r)
  const placement = readPlacement(r, nodes.length)
  const previous = RING_NODES.read(r)
  const previousPlacement = readPlacement(r, previous.length)
  const flags = r.uint8()
  check(flags <= (RING_PAUSED | RING_FAILOVERS), `the ring has the unknown flags ${flags}`)
  return {
    nodes,
    placement,
    previous,
    previousPlacement,
    paused: (flags & RING_PAUSED) !== 0,
    ...(flags & RING_FAILOVERS ? { failovers: FAILOVERS.read(r) } : {}),
  }
}

function readPlacement(r: ByteReader, nodeCount: number): number[][] {
  return readList(r, PARTITIONS_MAX, 'partitions on the ring', (reader) => readIndexes(reader, nodeCount))
}

function writeIndexes(w: ByteWriter, indexes: readonly number[]): void {
  w.varint(indexes.length)
  for (const index of indexes) w.varint(index)
}

function readIndexes(r: ByteReader, nodeCount: number): number[] {
  return readList(r, nodeCount, 'replicas', (reader) => readIndex(reader, nodeCount))
}

/** Reads a list of node indexes. Returns the array `before` if the list is unchanged. */
function readIndexesLike(r: ByteReader, nodeCount: number, before: readonly number[]): readonly number[] {
  const count = r.varint()
  if (count > nodeCount) check(false, `${count} replicas on ${nodeCount} nodes`)
  let indexes: number[] | undefined
  for (let i = 0; i < count; i++) {
    const index = readIndex(r, nodeCount)
    if (indexes === undefined && before[i] !== index) indexes = before.slice(0, i)
    indexes?.push(index)
  }
  return indexes ?? (count === before.length ? before : before.slice(0, count))
}

function readIndex(r: ByteReader, nodeCount: number): number {
  const index = r.varint()
  // This runs thousands of times for each record, so the message is built only when it is needed.
  if (index >= nodeCount) check(false, `node ${index} of ${nodeCount}`)
  return index
}
