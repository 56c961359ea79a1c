/**
 * Encodes changes of the topology, for the disks and decisions of voters, and for proposals between nodes.
 *
 * Decoding is strict: it refuses unknown kinds, flags and weights, lists that are too long, and trailing bytes.
 * `applyChange` checks whether a change fits the record.
 */

import { ByteReader, ByteWriter } from '../kernel/bytes.ts'
import { CacheError } from '../kernel/errors.ts'
import type { Epoch, PartitionEpoch } from '../kernel/ids.ts'
import type { NodeAt, PartitionAt, TopologyChange } from './changes.ts'
import { readJobChange, writeJobChange } from './jobs-codec.ts'
import {
  check,
  NODES_MAX,
  PARTITIONS_MAX,
  readFlag,
  readList,
  readNode,
  readNodeId,
  readProcess,
  readRegion,
  readRegionId,
  readRingNodes,
  readVoter,
  writeNode,
  writeProcess,
  writeRegion,
  writeRingNodes,
  writeVoter,
} from './record-codec.ts'
import { readSecurityChange, writeSecurityChange } from './security-codec.ts'
import type { GroupRecord } from './topology.ts'

/** Maximum number of changes in one list. */
export const TRANSFORMS_MAX = 10_000
/** Maximum number of partitions in one change, counted once per node. */
const ITEMS_MAX = 4 * PARTITIONS_MAX

/** Numbers on the wire and on disk; never reused. A new one needs a feature level: see features.ts. */
const KINDS: readonly (
  | TopologyChange['kind']
  | 'NodeJoined+level'
  | 'NodeRestarted+level'
  | 'RegionCreated+coherent'
)[] = [
  'NodeJoined',
  'NodeRestarted',
  'NodeFailed',
  'NodeLeaving',
  'NodeRemoved',
  'LearnerAdded',
  'LearnerDropped',
  'LearnerPromoted',
  'InSyncShrunk',
  'PrimaryMoved',
  'ReplicaRemoved',
  'Settled',
  'VoterAdded',
  'VoterRemoved',
  'Recovered',
  'RingChanged',
  'RingPaused',
  'GroupCreated',
  'RegionCreated',
  'RegionAltered',
  'RegionDropped',
  'JobDefined',
  'JobAltered',
  'JobDropped',
  'JobClaimed',
  'JobStarted',
  'JobTaken',
  'JobCancelled',
  'JobEnded',
  'JobMissed',
  'LevelRaised',
  'NodeJoined+level',
  'NodeRestarted+level',
  'SilentRemoved',
  'RegionCreated+coherent',
  'AccessRulesChanged',
  'CredentialRevoked',
  'CredentialRestored',
  'CallerKeyMade',
]

export function encodeChanges(transforms: readonly TopologyChange[]): Uint8Array {
  const w = new ByteWriter(256)
  writeChanges(w, transforms)
  return w.toBytes()
}

/** @throws CacheError PROTOCOL_ERROR if the bytes are not exactly one list of changes */
export function decodeChanges(bytes: Uint8Array): TopologyChange[] {
  const r = new ByteReader(bytes)
  const transforms = readChanges(r)
  check(r.remaining === 0, 'a list of changes has trailing bytes')
  return transforms
}

export function writeChanges(w: ByteWriter, transforms: readonly TopologyChange[]): void {
  w.varint(transforms.length)
  for (const transform of transforms) writeTransform(w, transform)
}

/** @throws CacheError PROTOCOL_ERROR if no list of changes follows */
export function readChanges(r: ByteReader): TopologyChange[] {
  return readList(r, TRANSFORMS_MAX, 'changes', readTransform)
}

function writeTransform(w: ByteWriter, transform: TopologyChange): void {
  switch (transform.kind) {
    case 'NodeJoined':
    case 'NodeRestarted': {
      const { kind, levelMax, node } = transform
      w.uint8(KINDS.indexOf(levelMax === undefined ? kind : `${kind}+level`))
      if (levelMax !== undefined) w.varint(levelMax)
      if (kind === 'NodeRestarted') writeProcess(w, transform.old)
      writeNode(w, node)
      return
    }
    case 'RegionCreated':
      w.uint8(KINDS.indexOf(transform.region.coherent === true ? 'RegionCreated+coherent' : 'RegionCreated'))
      writeRegion(w, transform.region)
      return
    default:
      w.uint8(KINDS.indexOf(transform.kind))
      writeBody(w, transform)
  }
}

function writeBody(
  w: ByteWriter,
  transform: Exclude<TopologyChange, { kind: 'NodeJoined' | 'NodeRestarted' | 'RegionCreated' }>,
): void {
  switch (transform.kind) {
    case 'NodeFailed':
    case 'NodeRemoved':
      writeProcess(w, transform.process)
      return
    case 'NodeLeaving':
      writeProcess(w, transform.process)
      w.uint8(transform.leaving ? 1 : 0)
      return
    case 'LearnerAdded':
      writeList(w, transform.learners, writeNodeAt)
      return
    case 'LearnerDropped':
    case 'LearnerPromoted':
      writeList(w, transform.learners, writeSessionAt)
      return
    case 'InSyncShrunk':
    case 'SilentRemoved':
      writeList(w, transform.members, writeNodeAt)
      return
    case 'PrimaryMoved':
      writeList(w, transform.moves, writeNodeAt)
      return
    case 'ReplicaRemoved':
      writeList(w, transform.replicas, writeNodeAt)
      return
    case 'Settled':
      writeList(w, transform.partitions, writePartitionAt)
      return
    case 'Recovered':
      writeList(w, transform.partitions, writeNodeAt)
      return
    case 'VoterAdded':
      writeVoter(w, transform.voter)
      return
    case 'VoterRemoved':
      w.text(transform.nodeId)
      w.text(transform.diskId)
      return
    case 'RingChanged':
      writeRingNodes(w, transform.expected)
      writeRingNodes(w, transform.nodes)
      return
    case 'RingPaused':
      w.uint8(transform.paused ? 1 : 0)
      return
    case 'LevelRaised':
      w.varint(transform.from)
      w.varint(transform.to)
      writeList(w, transform.members, writeProcess)
      return
    case 'GroupCreated':
      w.text(transform.group.name)
      w.varint(transform.group.replicationFactor)
      w.varint(transform.group.partitionCount)
      return
    case 'RegionAltered':
      w.varint(transform.region.regionId)
      writeRegion(w, transform.region)
      return
    case 'RegionDropped':
      w.varint(transform.regionId)
      return
    case 'AccessRulesChanged':
    case 'CredentialRevoked':
    case 'CredentialRestored':
    case 'CallerKeyMade':
      writeSecurityChange(w, transform)
      return
    default:
      writeJobChange(w, transform)
  }
}

function readTransform(r: ByteReader): TopologyChange {
  const number = r.uint8()
  const kind = KINDS[number]
  switch (kind) {
    case 'NodeJoined':
      return { kind, node: readNode(r) }
    case 'NodeJoined+level':
      return { kind: 'NodeJoined', levelMax: r.varint(), node: readNode(r) }
    case 'NodeRestarted':
      return { kind, old: readProcess(r), node: readNode(r) }
    case 'NodeRestarted+level':
      return { kind: 'NodeRestarted', levelMax: r.varint(), old: readProcess(r), node: readNode(r) }
    case 'NodeFailed':
    case 'NodeRemoved':
      return { kind, process: readProcess(r) }
    case 'NodeLeaving':
      return { kind, process: readProcess(r), leaving: readFlag(r) }
    case 'LearnerAdded':
      return { kind, learners: readItems(r, readNodeAt) }
    case 'LearnerDropped':
    case 'LearnerPromoted':
      return { kind, learners: readItems(r, readSessionAt) }
    case 'InSyncShrunk':
    case 'SilentRemoved':
      return { kind, members: readItems(r, readNodeAt) }
    case 'PrimaryMoved':
      return { kind, moves: readItems(r, readNodeAt) }
    case 'ReplicaRemoved':
      return { kind, replicas: readItems(r, readNodeAt) }
    case 'Settled':
      return { kind, partitions: readItems(r, readPartitionAt) }
    case 'Recovered':
      return { kind, partitions: readItems(r, readNodeAt) }
    case 'VoterAdded':
      return { kind, voter: readVoter(r) }
    case 'VoterRemoved':
      return { kind, nodeId: readNodeId(r), diskId: r.text(64) }
    case 'RingChanged':
      return { kind, expected: readRingNodes(r), nodes: readRingNodes(r) }
    case 'RingPaused':
      return { kind, paused: readFlag(r) }
    case 'LevelRaised':
      return {
        kind,
        from: r.varint(),
        to: r.varint(),
        members: readList(r, NODES_MAX, 'members', readProcess),
      }
    case 'GroupCreated':
      return { kind, group: readGroup(r) }
    case 'RegionCreated':
      return { kind, region: readRegion(r) }
    case 'RegionCreated+coherent':
      return { kind: 'RegionCreated', region: { ...readRegion(r), coherent: true } }
    case 'RegionAltered':
      return { kind, region: { regionId: readRegionId(r), ...readRegion(r) } }
    case 'RegionDropped':
      return { kind, regionId: readRegionId(r) }
    case 'JobDefined':
    case 'JobAltered':
    case 'JobDropped':
    case 'JobClaimed':
    case 'JobStarted':
    case 'JobTaken':
    case 'JobCancelled':
    case 'JobEnded':
    case 'JobMissed':
      return readJobChange(r, kind)
    case 'AccessRulesChanged':
    case 'CredentialRevoked':
    case 'CredentialRestored':
    case 'CallerKeyMade':
      return readSecurityChange(r, kind)
    default:
      throw new CacheError(
        'PROTOCOL_ERROR',
        `unknown kind of topology change ${number}: if a newer release sent it, upgrade this node`,
      )
  }
}

function readGroup(r: ByteReader): Omit<GroupRecord, 'firstPartition'> {
  return { name: r.text(256), replicationFactor: r.varint(), partitionCount: r.varint() }
}

function writePartitionAt(w: ByteWriter, at: PartitionAt): void {
  w.varint(at.partition)
  w.varint(at.partitionEpoch)
}

function readPartitionAt(r: ByteReader): PartitionAt {
  const partition = r.varint()
  check(partition < PARTITIONS_MAX, `a change names partition ${partition}`)
  return { partition, partitionEpoch: r.varint() as PartitionEpoch }
}

function writeNodeAt(w: ByteWriter, at: NodeAt): void {
  writePartitionAt(w, at)
  w.varint(at.node)
}

function readNodeAt(r: ByteReader): NodeAt {
  const at = readPartitionAt(r)
  const node = r.varint()
  check(node < NODES_MAX, `a change names node ${node}`)
  return { ...at, node }
}

function writeSessionAt(w: ByteWriter, at: NodeAt & { readonly session: Epoch }): void {
  writeNodeAt(w, at)
  w.varint(at.session)
}

function readSessionAt(r: ByteReader): NodeAt & { readonly session: Epoch } {
  return { ...readNodeAt(r), session: r.varint() as Epoch }
}

function writeList<T>(w: ByteWriter, items: readonly T[], writeOne: (w: ByteWriter, item: T) => void): void {
  w.varint(items.length)
  for (const item of items) writeOne(w, item)
}

function readItems<T>(r: ByteReader, readOne: (r: ByteReader) => T): T[] {
  return readList(r, ITEMS_MAX, 'partitions in a change', readOne)
}
