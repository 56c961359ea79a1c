/** Golden samples of the topology record, its changes, and the values that consensus decides and stores. */

import { ConsensusStore } from '../../../src/consensus/consensus-store.ts'
import { decodeValue, encodeValue } from '../../../src/consensus/decided-value.ts'
import { RecordHasher } from '../../../src/consensus/record-hash.ts'
import type {
  ClusterId,
  Epoch,
  Incarnation,
  NodeId,
  PartitionEpoch,
  RegionId,
} from '../../../src/kernel/ids.ts'
import { MemoryStore } from '../../../src/kernel/storage/memory-store.ts'
import { applyAll } from '../../../src/topology/apply-change.ts'
import { decodeChanges, encodeChanges } from '../../../src/topology/change-codec.ts'
import type { TopologyChange } from '../../../src/topology/changes.ts'
import { decodeTopology, encodeTopology } from '../../../src/topology/codec.ts'
import type { EndedRun, JobDefinition, OpenRun, RunOutcome } from '../../../src/topology/jobs.ts'
import type { AccessRule } from '../../../src/topology/security-record.ts'
import type { RegionSites } from '../../../src/topology/sites.ts'
import { NO_RING, type NodeRecord, type RegionRecord, type Topology } from '../../../src/topology/topology.ts'
import type { Sample } from './golden-file.ts'

const AT_MS = 1_704_067_200_000
const owner = { nodeId: 'node-b' as NodeId, incarnation: '0123456789abcdef' as Incarnation }
const process = { nodeId: 'node-a' as NodeId, incarnation: 'fedcba9876543210' as Incarnation }

const node: NodeRecord = {
  ...process,
  diskId: 'disk-1',
  address: '10.0.0.1:7401',
  zone: 'züri',
  weight: 1.5,
  state: 'active',
}
const { state: _state, ...joining } = node
const region: RegionRecord = {
  regionId: 300 as RegionId,
  name: 'sessions',
  group: 'default',
  sizeBytes: 2 ** 33,
  maxEntries: 1000,
  ttlMs: 3_600_000,
  policy: 'lru',
  durability: 'quorum',
  read: 'primary',
  minInSync: 2,
}
const { regionId: _regionId, ...newRegion } = region
const job: JobDefinition = {
  name: 'nightly',
  kind: 'backup',
  schedule: '0 3 * * *',
  timeZone: 'Europe/Zurich',
  timeLimitMs: 3_600_000,
  startWithinMs: 600_000,
  spec: '{"place":"/backups"}',
}
const run = { job: 'nightly', atMs: AT_MS, isManual: false }
const begun = { kind: 'backup', spec: '{}', timeLimitMs: 3_600_000, owner, startedMs: AT_MS + 5 }
const openRun: OpenRun = { ...run, ...begun, isDryRun: false, attempt: 2, isCancelled: true }
const outcomes: Readonly<Record<RunOutcome, RunOutcome>> = {
  done: 'done',
  failed: 'failed',
  cancelled: 'cancelled',
  missed: 'missed',
}
const history = Object.values(outcomes).map(
  (outcome): EndedRun => ({
    ...run,
    kind: 'backup',
    isDryRun: true,
    outcome,
    nodeId: 'node-b',
    attempt: 1,
    startedMs: AT_MS + 5,
    endedMs: AT_MS + 900,
    count: 1,
    result: 'written',
  }),
)

const topology: Topology = {
  clusterId: '00112233445566778899aabbccddeeff' as ClusterId,
  clusterName: 'shop',
  epoch: 300 as Epoch,
  hashKey: { low: 0x8000_0001, high: 2 },
  nodes: [
    node,
    { ...node, ...owner, state: 'leaving' },
    { ...node, nodeId: 'node-c' as NodeId, state: 'failed' },
    { ...node, nodeId: 'node-d' as NodeId, state: 'gone' },
  ],
  voters: [{ nodeId: 'node-a' as NodeId, diskId: 'disk-1', address: '10.0.0.1:7401' }],
  ring: {
    nodes: [
      { nodeId: 'node-a' as NodeId, weight: 1.5, zone: 'züri' },
      { nodeId: 'node-b' as NodeId, weight: 0, zone: '' },
    ],
    placement: [[0, 1], [1]],
    previous: [{ nodeId: 'node-a' as NodeId, weight: 1, zone: '' }],
    previousPlacement: [[0], [0]],
    paused: true,
  },
  groups: [{ name: 'default', replicationFactor: 3, firstPartition: 0, partitionCount: 2 }],
  regions: [
    region,
    { ...region, regionId: 1 as RegionId, policy: 'fifo', durability: 'one', read: 'replica' },
    { ...region, regionId: 2 as RegionId, durability: 'all', read: 'nearest' },
    { ...region, regionId: 3 as RegionId, read: 'majority' },
    { ...region, regionId: 4 as RegionId, read: 'linearizable' },
  ],
  nextRegionId: 301,
  partitions: [
    {
      partitionEpoch: 200 as PartitionEpoch,
      primary: 1,
      inSync: [1, 0],
      learners: [{ node: 2, session: 299 as Epoch }],
      unsettled: [{ primary: 3, members: [3, 0] }],
      recoveredAt: 130,
    },
    {
      partitionEpoch: 1 as PartitionEpoch,
      primary: 0,
      inSync: [0],
      learners: [],
      unsettled: [],
      recoveredAt: 0,
    },
  ],
}
const withJobs: Topology = {
  ...topology,
  jobs: {
    jobs: [
      {
        ...job,
        accountedMs: AT_MS,
        busyUntilMs: AT_MS + 900,
        doneCount: 200,
        failedCount: 1,
        missedCount: 2,
      },
    ],
    runs: [openRun],
    history,
  },
}

const rule: AccessRule = {
  pattern: 'cart:*',
  regions: ['sessions'],
  channels: ['orders'],
  permissions: ['read', 'write', 'delete', 'admin', 'monitor'],
  roles: ['shop'],
}
const atLevel2: Topology = { ...topology, featureLevel: 2 }
/** A topology at feature level 5, whose last region is `coherent`. */
const atLevel5: Topology = {
  ...topology,
  featureLevel: 5,
  regions: topology.regions.map((region, i, { length }) =>
    i === length - 1 ? { ...region, coherent: true } : region,
  ),
}
const atLevel6: Topology = {
  ...atLevel5,
  featureLevel: 6,
  security: {
    rules: [rule],
    revoked: [
      { id: 'token-1', untilMs: AT_MS },
      { id: 'alice', untilMs: 0 },
    ],
    callerKey: '0123456789abcdef'.repeat(4),
  },
}
const WRITES = { write: 'behind', maxPendingBytes: 1_000_000 } as const
/** A topology at feature level 7, whose first region writes to a database. */
const atLevel7: Topology = {
  ...atLevel6,
  featureLevel: 7,
  regions: atLevel6.regions.map((region, i) => (i === 0 ? { ...region, ...WRITES } : region)),
}

const ADMISSION = { policy: 'w-tinylfu', maxEntryBytes: 100_000 } as const
const withAdmission: Topology = {
  ...atLevel7,
  regions: atLevel7.regions.map((region, i) => ({
    ...region,
    ...(i === 0 ? ADMISSION : { policy: 's3-fifo' }),
  })),
}

/** A topology with two placement groups, the second of which is restricted to specific nodes. */
const withGroups: Topology = {
  ...atLevel7,
  groups: [
    { name: 'default', replicationFactor: 3, firstPartition: 0, partitionCount: 1 },
    { name: 'more', replicationFactor: 1, firstPartition: 1, partitionCount: 1, nodes: [owner.nodeId] },
  ],
  regions: atLevel7.regions.map((region, i) => (i === 0 ? { ...region, group: 'more' } : region)),
}

/** A topology which records that the first node kept its copy of partition 1 when it stopped gracefully. */
const withKept: Topology = {
  ...atLevel7,
  featureLevel: 9,
  nodes: atLevel7.nodes.map((one, i) => (i === 0 ? { ...one, kept: [1] } : one)),
}

/** The log position from which the first partition of `withAbandoned` was recovered. The rest of its log was lost. */
const from = { epoch: 3, sequence: 2 ** 40 }
const withAbandoned: Topology = {
  ...atLevel7,
  featureLevel: 9,
  partitions: atLevel7.partitions.map((one, i) =>
    i === 0 ? { ...one, abandoned: [{ after: from, untilEpoch: 130 }] } : one,
  ),
}
const recoveredFrom: TopologyChange = {
  kind: 'Recovered',
  partitions: atLevel7.partitions.map(({ partitionEpoch }, partition) => ({
    partition,
    partitionEpoch,
    node: 1,
    from: partition === 0 ? from : undefined,
  })),
}

type TransformOf = {
  readonly [Kind in TopologyChange['kind']]: Extract<TopologyChange, { readonly kind: Kind }>
}

const at = { partition: 1, partitionEpoch: 1 as PartitionEpoch, node: 2 }
const learner = { ...at, session: 299 as Epoch }
const { attempt: _attempt, isCancelled: _isCancelled, isManual: _isManual, ...started } = openRun

const SITES: RegionSites = {
  mode: 'invalidate',
  source: 'eu',
  onGap: 'keep',
  site: 'us',
  members: [
    { name: 'eu', clusterId: 'e0', id: 1, address: 'ringcache://eu:7401' },
    { name: 'us', clusterId: 'a5', id: 2, address: '' },
  ],
  version: 2,
}

/** A topology whose last region is linked with another cluster. */
const withSites: Topology = {
  ...atLevel7,
  regions: atLevel7.regions.map((region, i, { length }) =>
    i === length - 1 ? { ...region, sites: SITES } : region,
  ),
}

/** One sample of each kind of topology change, ordered by the number that identifies the kind on the wire. */
const TRANSFORMS: TransformOf = {
  NodeJoined: { kind: 'NodeJoined', node: joining },
  NodeRestarted: { kind: 'NodeRestarted', old: owner, node: joining },
  NodeFailed: { kind: 'NodeFailed', process },
  NodeLeaving: { kind: 'NodeLeaving', process, leaving: true },
  NodeRemoved: { kind: 'NodeRemoved', process },
  LearnerAdded: { kind: 'LearnerAdded', learners: [at] },
  LearnerDropped: { kind: 'LearnerDropped', learners: [learner] },
  LearnerPromoted: { kind: 'LearnerPromoted', learners: [learner] },
  InSyncShrunk: { kind: 'InSyncShrunk', members: [at] },
  PrimaryMoved: { kind: 'PrimaryMoved', moves: [at] },
  ReplicaRemoved: { kind: 'ReplicaRemoved', replicas: [at] },
  Settled: { kind: 'Settled', partitions: [{ partition: 1, partitionEpoch: 1 as PartitionEpoch }] },
  VoterAdded: { kind: 'VoterAdded', voter: { nodeId: node.nodeId, diskId: 'disk-1', address: node.address } },
  VoterRemoved: { kind: 'VoterRemoved', nodeId: node.nodeId, diskId: 'disk-1' },
  Recovered: { kind: 'Recovered', partitions: [at] },
  RingChanged: { kind: 'RingChanged', expected: topology.ring.nodes, nodes: topology.ring.previous },
  RingPaused: { kind: 'RingPaused', paused: true },
  FailoverBegun: { kind: 'FailoverBegun', from: node.nodeId, to: owner.nodeId },
  FailoverEnded: { kind: 'FailoverEnded', from: node.nodeId },
  SitesChanged: {
    kind: 'SitesChanged',
    regionId: 300,
    expectedVersion: 1,
    sites: SITES,
  },
  RegionRenumbered: { kind: 'RegionRenumbered', regionId: 1, to: 300 },
  GroupCreated: { kind: 'GroupCreated', group: { name: 'more', replicationFactor: 2, partitionCount: 300 } },
  GroupAltered: {
    kind: 'GroupAltered',
    name: 'more',
    expected: { replicationFactor: 2, nodes: [] },
    placing: { replicationFactor: 1, nodes: [node.nodeId] },
  },
  RegionCreated: { kind: 'RegionCreated', region: newRegion },
  RegionAltered: { kind: 'RegionAltered', region },
  RegionDropped: { kind: 'RegionDropped', regionId: 300 },
  JobDefined: { kind: 'JobDefined', job, sinceMs: AT_MS },
  JobAltered: { kind: 'JobAltered', job, sinceMs: AT_MS },
  JobDropped: { kind: 'JobDropped', name: 'nightly' },
  JobClaimed: {
    kind: 'JobClaimed',
    job: 'nightly',
    after: AT_MS - 5,
    atMs: AT_MS,
    owner,
    startedMs: AT_MS + 5,
  },
  JobStarted: { kind: 'JobStarted', run: started },
  JobTaken: { kind: 'JobTaken', run, attempt: 3, owner, startedMs: AT_MS + 5 },
  JobCancelled: { kind: 'JobCancelled', run },
  JobEnded: {
    kind: 'JobEnded',
    run,
    attempt: 3,
    outcome: 'failed',
    result: 'the disk is full',
    endedMs: AT_MS + 9,
  },
  JobMissed: {
    kind: 'JobMissed',
    job: 'nightly',
    after: AT_MS - 5,
    fromMs: AT_MS,
    toMs: AT_MS + 9,
    count: 2,
    reason: 'no node was up',
  },
  LevelRaised: { kind: 'LevelRaised', from: 1, to: 2, members: [process, owner] },
  SilentRemoved: { kind: 'SilentRemoved', members: [at] },
  AccessRulesChanged: { kind: 'AccessRulesChanged', expected: [], rules: [rule] },
  CredentialRevoked: {
    kind: 'CredentialRevoked',
    revocation: { id: 'token-1', untilMs: AT_MS + 9 },
    nowMs: AT_MS,
  },
  CredentialRestored: { kind: 'CredentialRestored', id: 'token-1' },
  AlertSet: {
    kind: 'AlertSet',
    rule: {
      name: 'misses',
      metric: 'hitRatio',
      threshold: 0.5,
      forMs: 60_000,
      region: 'pages',
      isEnabled: true,
    },
  },
  PartitionsKept: { kind: 'PartitionsKept', process, partitions: [0, 300] },
  WaitEnded: { kind: 'WaitEnded', process },
  AlertDropped: { kind: 'AlertDropped', name: 'misses' },
  AppliedRulesRecorded: {
    kind: 'AppliedRulesRecorded',
    versions: [[{ pattern: '*', regions: [], channels: [], permissions: ['read'], roles: ['app'] }], []],
  },
  CallerKeyMade: { kind: 'CallerKeyMade', key: '0123456789abcdef'.repeat(4) },
}
/**
 * Variants of topology changes that need feature level 2 or later. Each variant has its own kind number on the wire.
 */
const WITH_LEVELS: readonly TopologyChange[] = [
  { kind: 'NodeJoined', node: joining, levelMax: 2 },
  { kind: 'NodeRestarted', old: owner, node: joining, levelMax: 2 },
  { kind: 'RegionCreated', region: { ...newRegion, coherent: true } },
]
/** The variants of changes with additional settings, which need feature level 7 or later. */
const WITH_SETTINGS: readonly TopologyChange[] = [
  { kind: 'RegionCreated', region: { ...newRegion, coherent: true, ...WRITES } },
  { kind: 'RegionAltered', region: { ...region, ...WRITES } },
  {
    kind: 'GroupCreated',
    group: { name: 'more', replicationFactor: 1, partitionCount: 300, nodes: [node.nodeId] },
  },
  recoveredFrom,
]

export const TRANSFORM_COUNT: number =
  Object.keys(TRANSFORMS).length + WITH_LEVELS.length + WITH_SETTINGS.length

function forClients(record: Topology): Topology {
  const { jobs: _jobs, ...known } = record
  return {
    ...known,
    hashKey: undefined,
    voters: [],
    ring: NO_RING,
    nextRegionId: 0,
    nodes: record.nodes.map((one) => ({ ...one, diskId: '', weight: 1 })),
    partitions: record.partitions.map((one) => ({ ...one, learners: [], unsettled: [], recoveredAt: 0 })),
  }
}

export async function topologySamples(): Promise<Sample[]> {
  // Uses the simplest topology change, so that the sample does not depend on the placement algorithm. The sample is a
  // consensus value, which contains the hash of the resulting topology.
  const changes: TopologyChange[] = [{ kind: 'RingPaused', paused: false }]
  const admitting: TopologyChange = { kind: 'RegionAltered', region: { ...region, ...ADMISSION } }
  const failovers = [{ from: node.nodeId, to: owner.nodeId }]
  const failedOver = { ...atLevel7, ring: { ...atLevel7.ring, failovers } }
  const value = encodeValue({ hash: new RecordHasher().hash(applyAll(topology, changes).topology), changes })
  return [
    {
      name: 'record for nodes',
      bytes: encodeTopology(topology, 'node'),
      read: decodeTopology,
      value: topology,
    },
    {
      name: 'record at level 7',
      bytes: encodeTopology(atLevel7, 'node'),
      read: decodeTopology,
      value: atLevel7,
    },
    {
      name: 'record with a failover',
      bytes: encodeTopology(failedOver, 'node'),
      read: decodeTopology,
      value: failedOver,
    },
    {
      name: 'record with sites',
      bytes: encodeTopology(withSites, 'node'),
      read: decodeTopology,
      value: withSites,
    },
    {
      name: 'record with sites for clients',
      bytes: encodeTopology(withSites, 'client'),
      read: decodeTopology,
      value: { ...forClients(topology), regions: withSites.regions },
    },
    {
      name: 'record with kept partitions',
      bytes: encodeTopology(withKept, 'node'),
      read: decodeTopology,
      value: withKept,
    },
    {
      name: 'record with abandoned ranges',
      bytes: encodeTopology(withAbandoned, 'node'),
      read: decodeTopology,
      value: withAbandoned,
    },
    {
      name: 'record with groups',
      bytes: encodeTopology(withGroups, 'node'),
      read: decodeTopology,
      value: withGroups,
    },
    {
      name: 'groups for clients',
      bytes: encodeTopology(withGroups, 'client'),
      read: (bytes) => decodeTopology(bytes).groups,
      value: withGroups.groups.map(({ nodes: _, ...group }) => group),
    },
    {
      name: 'regions for clients at level 7',
      bytes: encodeTopology(atLevel7, 'client'),
      read: (bytes) => decodeTopology(bytes).regions,
      value: atLevel7.regions,
    },
    {
      name: 'record with admission',
      bytes: encodeTopology(withAdmission, 'node'),
      read: decodeTopology,
      value: withAdmission,
    },
    {
      name: 'changes of admission',
      bytes: encodeChanges([admitting]),
      read: decodeChanges,
      value: [admitting],
    },
    ...WITH_SETTINGS.map((change) => ({
      name: `change ${change.kind} with settings`,
      bytes: encodeChanges([change]),
      read: decodeChanges,
      value: [change],
    })),
    {
      name: 'record with jobs',
      bytes: encodeTopology(withJobs, 'node'),
      read: decodeTopology,
      value: withJobs,
    },
    {
      name: 'record at level 2',
      bytes: encodeTopology(atLevel2, 'node'),
      read: decodeTopology,
      value: atLevel2,
    },
    {
      name: 'record with jobs at level 2',
      bytes: encodeTopology({ ...withJobs, featureLevel: 2 }, 'node'),
      read: decodeTopology,
      value: { ...withJobs, featureLevel: 2 },
    },
    {
      name: 'record at level 5',
      bytes: encodeTopology(atLevel5, 'node'),
      read: decodeTopology,
      value: atLevel5,
    },
    {
      name: 'record at level 6',
      bytes: encodeTopology(atLevel6, 'node'),
      read: decodeTopology,
      value: atLevel6,
    },
    {
      name: 'record for clients',
      bytes: encodeTopology(withJobs, 'client'),
      read: decodeTopology,
      value: forClients(topology),
    },
    ...Object.values(TRANSFORMS).map((transform) => ({
      name: `change ${transform.kind}`,
      bytes: encodeChanges([transform]),
      read: decodeChanges,
      value: [transform],
    })),
    ...WITH_LEVELS.map((transform) => ({
      name: `change ${transform.kind} with level`,
      bytes: encodeChanges([transform]),
      read: decodeChanges,
      value: [transform],
    })),
    { name: 'decided value', bytes: value, read: (bytes) => decodeValue(bytes).changes, value: changes },
    ...(await consensusStoreSamples(value)),
  ]
}

/** Returns samples of the keys that `ConsensusStore` writes to disk, for each state of the acceptor. */
async function consensusStoreSamples(value: Uint8Array): Promise<Sample[]> {
  const samples: Sample[] = []
  const promised = { round: 300, proposer: 'node-a/disk-1' }
  const accepted = { ballot: { round: 2, proposer: 'node-b/disk-2' }, value }
  const slots = {
    'nothing promised': { slot: 301, promised: undefined, accepted: undefined },
    promised: { slot: 301, promised, accepted: undefined },
    accepted: { slot: 301, promised, accepted },
  }
  const random = { uint32: () => 0x0102_0304 }
  for (const [name, slot] of Object.entries(slots)) {
    const disk = new MemoryStore()
    const store = await ConsensusStore.open(disk, random)
    await store.saveRecord(topology, () => encodeTopology(topology, 'node'), { sync: true })
    await store.saveSlot(slot)
    for (const [key, bytes] of await disk.entries('')) {
      const isSlot = key.endsWith('slot')
      if (!isSlot && name !== 'accepted') continue
      samples.push({
        name: `register ${key}${isSlot ? ` ${name}` : ''}`,
        bytes,
        read: (old) => reopened(key, old),
        value: isSlot ? slot : key.endsWith('record') ? topology : store.diskId,
      })
    }
  }
  return samples
}

/**
 * Opens a `ConsensusStore` on a disk with only the given key, and returns the value that the store restores from it.
 */
async function reopened(key: string, bytes: Uint8Array): Promise<unknown> {
  const disk = new MemoryStore()
  await disk.write([{ key, value: bytes }])
  const { kept, diskId } = await ConsensusStore.open(disk, { uint32: () => 7 })
  return kept.acceptor ?? kept.topology ?? diskId
}
