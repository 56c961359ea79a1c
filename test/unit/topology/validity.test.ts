/**
 * Tests the rule that decides which in-sync sets may take over a partition. A table of cases tests the rule directly.
 * The other tests cover the failure sequences that make the rule necessary.
 */

import { describe, expect, it } from 'vitest'
import { applyAll, applyChange, isRefused } from '../../../src/topology/apply-change.ts'
import type { TopologyChange } from '../../../src/topology/changes.ts'
import type { PartitionRecord, Topology, UnsettledSet } from '../../../src/topology/topology.ts'
import { isBlocked, lacksValidSet, validInSync } from '../../../src/topology/validity.ts'
import { SUPPORTED_LEVELS } from '../../../src/wire/feature-levels.ts'
import { makeTopology, withPartition } from '../../support/clusters/topologies.ts'

const [A, B, C, D, E] = [0, 1, 2, 3, 4]

const set = (...members: number[]): UnsettledSet => ({ primary: members[0] as number, members })

describe('validInSync', () => {
  it.each<[string, UnsettledSet[], number[], boolean]>([
    ['no members', [set(A)], [], false],
    ['only the old primary', [set(A, B, C)], [A], true],
    ['one of the two followers', [set(A, B, C)], [B], false],
    ['both followers', [set(A, B, C)], [B, C], true],
    ['the only follower', [set(A, B)], [B], true],
    ['two of the three followers', [set(A, B, C, D)], [B, C], true],
    ['one of the three followers', [set(A, B, C, D)], [B], false],
    ['two of the four followers', [set(A, B, C, D, E)], [B, C], false],
    ['three of the four followers', [set(A, B, C, D, E)], [B, C, D], true],
    ['only nodes that were not in sync', [set(A)], [B, C, D], false],
    [
      'enough members of the current in-sync set, but too few of the previous set',
      [set(A, B, C), set(A, B)],
      [B],
      false,
    ],
    [
      'enough members of both the current and the previous in-sync set',
      [set(A, B, C), set(A, B)],
      [B, C],
      true,
    ],
    ['the previous primary and the only current follower', [set(C, A, B), set(A, B)], [B, C], true],
  ])('decides whether a proposed in-sync set may take over if it has %s', (_, sets, members, valid) => {
    expect(validInSync(sets, members)).toBe(valid)
  })
})

/** A topology with five nodes and one partition, whose replicas are on A, B and C. A is the primary. */
const START = withPartition(makeTopology({ nodes: 5, partitions: 1 }), 0, { primary: A, inSync: [A, B, C] })

function partition(topology: Topology): PartitionRecord {
  return topology.partitions[0] as PartitionRecord
}

function commit(topology: Topology, ...transforms: TopologyChange[]): Topology {
  const applied = applyAll(topology, transforms)
  expect(applied.refused).toEqual(transforms.map(() => undefined))
  return applied.topology
}

const at = (topology: Topology, node: number) => ({
  partition: 0,
  partitionEpoch: partition(topology).partitionEpoch,
  node,
})
const process = (topology: Topology, node: number) => {
  const { nodeId, incarnation } = topology.nodes[node] as Topology['nodes'][number]
  return { nodeId, incarnation }
}
const failed = (topology: Topology, node: number): TopologyChange => {
  return { kind: 'NodeFailed', process: process(topology, node) }
}
const back = (topology: Topology, node: number): TopologyChange => {
  return {
    kind: 'NodeJoined',
    levelMax: SUPPORTED_LEVELS.max,
    node: topology.nodes[node] as Topology['nodes'][number],
  }
}

describe('a partition', () => {
  it('a follower cannot take over alone if it may lack an acknowledged write', () => {
    const shrunk = commit(START, { kind: 'InSyncShrunk', members: [at(START, C)] })
    expect(partition(shrunk)).toMatchObject({ inSync: [A, B], unsettled: [set(A, B, C)], partitionEpoch: 2 })
    // A and C fail. B cannot take over alone, because an acknowledged write may have reached only A and C.
    const dead = commit(shrunk, failed(shrunk, C), failed(shrunk, A))
    expect(partition(dead)).toEqual(partition(shrunk))
    expect(isBlocked(dead, partition(dead))).toBe(true)
    expect(lacksValidSet(dead, partition(dead))).toBe(true)
    // A returns with its data, and the partition is available again.
    const returned = commit(dead, back(dead, A))
    expect(isBlocked(returned, partition(returned))).toBe(false)
    expect(partition(returned)).toEqual(partition(shrunk))
  })

  it('a just-removed follower rejoins the in-sync set for the takeover if the primary dies', () => {
    const shrunk = commit(START, { kind: 'InSyncShrunk', members: [at(START, C)] })
    const dead = commit(shrunk, failed(shrunk, A))
    expect(partition(dead)).toMatchObject({
      primary: B,
      inSync: [B, C],
      unsettled: [set(A, B, C), set(A, B)],
      partitionEpoch: 3,
    })
    expect(isBlocked(dead, partition(dead))).toBe(false)
  })

  it('becomes available again when a failed member returns with its data and joins the takeover', () => {
    // A is declared dead, and then B dies. C alone may lack some writes, so no takeover is possible until A returns.
    const dead = commit(START, failed(START, A), failed(START, B))
    const { primary } = partition(dead)
    expect(lacksValidSet(dead, partition(dead))).toBe(true)
    const returned = commit(dead, back(dead, A))
    expect(lacksValidSet(returned, partition(returned))).toBe(false)
    expect([...partition(returned).inSync].sort()).toEqual([A, C])
    expect(isBlocked(returned, partition(returned))).toBe(false)
    // If C had already become the primary, C remains the primary.
    if (primary === C) expect(partition(returned).primary).toBe(C)
  })

  it('a removed replica cannot become a learner while a takeover may still need its data', () => {
    const shrunk = commit(START, { kind: 'InSyncShrunk', members: [at(START, C)] })
    const learner: TopologyChange = { kind: 'LearnerAdded', learners: [at(shrunk, C)] }
    expect(applyAll(shrunk, [learner]).applied).toBe(0)
    const settled = commit(shrunk, { kind: 'Settled', partitions: [at(shrunk, A)] })
    const learning = commit(settled, learner)
    // C is now a learner, so a takeover can no longer rely on C's data.
    const dead = commit(learning, failed(learning, A), failed(learning, B))
    expect(lacksValidSet(dead, partition(dead))).toBe(true)
  })

  it('the last follower can take over alone if the primary confirmed the smaller in-sync set before dying', () => {
    const shrunk = commit(START, { kind: 'InSyncShrunk', members: [at(START, C)] })
    const settled = commit(shrunk, { kind: 'Settled', partitions: [at(shrunk, A)] })
    expect(partition(settled)).toMatchObject({ unsettled: [], partitionEpoch: 2 })
    const dead = commit(settled, failed(settled, A))
    expect(partition(dead)).toMatchObject({
      primary: B,
      inSync: [B],
      unsettled: [set(A, B)],
      partitionEpoch: 3,
    })
  })

  it('stays available if a second replica fails before the new primary has confirmed its takeover', () => {
    const dead = commit(START, failed(START, A))
    const { primary, inSync, unsettled } = partition(dead)
    expect([...inSync].sort()).toEqual([B, C])
    expect(unsettled).toEqual([set(A, B, C)])
    const other = primary === B ? C : B
    // Marking a second node as failed must not shrink the in-sync set to a single node.
    const both = commit(dead, failed(dead, other))
    expect(partition(both)).toEqual(partition(dead))
    expect(isBlocked(both, partition(both))).toBe(false)
    expect(lacksValidSet(both, partition(both))).toBe(true)
    // The new primary itself may shrink the in-sync set, because the primary holds all writes of the previous members.
    const shrunk = commit(both, { kind: 'InSyncShrunk', members: [at(both, other)] })
    expect(partition(shrunk).inSync).toEqual([primary])
    expect(partition(shrunk).unsettled.map((one) => one.primary)).toEqual([primary, primary])
  })

  it('a failed replica leaves the in-sync set once another replica returns with the needed writes', () => {
    // D was an earlier primary. B and C are the remaining members of its in-sync set.
    const start = withPartition(START, 0, { unsettled: [{ primary: D, members: [D, B, C] }] })
    const dead = commit(start, failed(start, D), failed(start, A), failed(start, B))
    // Without A, only B and C together are sure to hold every write that D acknowledged. B therefore stays in the
    // in-sync set although B has failed.
    expect(partition(dead).inSync).toContain(B)
    const returned = commit(dead, back(dead, B))
    expect(partition(returned).inSync).not.toContain(A)
    expect(isBlocked(returned, partition(returned))).toBe(false)
  })

  it('can be recovered with data loss only if no safe takeover is possible', () => {
    const recover = (topology: Topology, node: number): TopologyChange => {
      return { kind: 'Recovered', partitions: [at(topology, node)] }
    }
    expect(applyAll(START, [recover(START, A)]).applied).toBe(0)
    const dead = commit(START, failed(START, A), failed(START, B))
    expect(isBlocked(dead, partition(dead)) || lacksValidSet(dead, partition(dead))).toBe(true)
    expect(applyAll(dead, [recover(dead, D)]).applied).toBe(0)
    expect(applyAll(dead, [recover(dead, A)]).applied).toBe(0)
    const recovered = commit(dead, recover(dead, C))
    const { partitionEpoch } = partition(dead)
    expect(partition(recovered)).toEqual({
      partitionEpoch: partitionEpoch + 1,
      primary: C,
      inSync: [C],
      learners: [],
      unsettled: [],
      recoveredAt: partitionEpoch + 1,
    })
    // If all members are down, the partition can be recovered on any node that is up.
    const all = commit(dead, failed(dead, C))
    expect(partition(commit(all, recover(all, D)))).toMatchObject({ primary: D, inSync: [D] })
  })
})

describe('a proposal to recover a partition with data loss', () => {
  const recover = (topology: Topology, node: number): TopologyChange => {
    return { kind: 'Recovered', partitions: [at(topology, node)] }
  }

  it('is refused if it is in the same commit as the node failures that caused the loss', () => {
    const failures = [failed(START, A), failed(START, B)]
    // The recovery uses the partition epoch that results from the failures. This ensures that the recovery is not
    // refused merely for having an outdated epoch.
    const { topology, refused } = applyAll(START, [...failures, recover(commit(START, ...failures), C)])
    expect(refused[2]).toBeDefined()
    expect(partition(topology).recoveredAt).toBe(partition(START).recoveredAt)
    expect(applyAll(topology, [recover(topology, C)]).applied).toBe(1)
  })

  it('must choose the current primary if that node is up', () => {
    const start = withPartition(START, 0, { unsettled: [{ primary: D, members: [D, B, C] }] })
    const dead = commit(start, failed(start, D), failed(start, B))
    expect(lacksValidSet(dead, partition(dead))).toBe(true)
    expect(applyAll(dead, [recover(dead, C)]).applied).toBe(0)
    expect(applyAll(dead, [recover(dead, A)]).applied).toBe(1)
  })
})

describe('a topology change', () => {
  const shrunk = commit(START, { kind: 'InSyncShrunk', members: [at(START, C)] })
  const learning = commit(
    START,
    { kind: 'LearnerAdded', learners: [at(START, D)] },
    { kind: 'InSyncShrunk', members: [at(START, C)] },
  )
  const later = commit(START, {
    kind: 'NodeRestarted',
    levelMax: SUPPORTED_LEVELS.max,
    old: process(START, A),
    node: { ...(START.nodes[A] as Topology['nodes'][number]), incarnation: 'later' as never },
  })
  it.each<[string, Topology, TopologyChange]>([
    ['marking an old incarnation of a restarted node as failed', later, failed(START, A)],
    ['readmitting an old incarnation of a restarted node', later, back(START, A)],
    [
      'shrinking the in-sync set with an outdated partition epoch',
      shrunk,
      { kind: 'InSyncShrunk', members: [at(START, B)] },
    ],
    ['removing the primary from the in-sync set', START, { kind: 'InSyncShrunk', members: [at(START, A)] }],
    [
      'confirming the in-sync set of a partition that does not exist',
      START,
      { kind: 'Settled', partitions: [{ ...at(START, A), partition: 9 }] },
    ],
    [
      'confirming an in-sync set that is already confirmed',
      START,
      { kind: 'Settled', partitions: [at(START, A)] },
    ],
    [
      'promoting a learner before the primary has confirmed the current in-sync set',
      learning,
      { kind: 'LearnerPromoted', learners: [{ ...at(learning, D), session: 2 as never }] },
    ],
    [
      'removing a replica before the primary has confirmed the current in-sync set',
      shrunk,
      { kind: 'ReplicaRemoved', replicas: [at(shrunk, B)] },
    ],
    [
      'moving the primary role to a node that is not in sync',
      START,
      { kind: 'PrimaryMoved', moves: [at(START, D)] },
    ],
    ['adding an in-sync replica as a learner', START, { kind: 'LearnerAdded', learners: [at(START, B)] }],
    [
      'naming the wrong disk id when removing a voter',
      START,
      { kind: 'VoterRemoved', nodeId: 'n0' as never, diskId: 'x' },
    ],
    [
      'changing the hash ring based on an outdated node list',
      START,
      { kind: 'RingChanged', expected: [], nodes: START.ring.nodes.slice(1) },
    ],
  ])('is refused if it is outdated or invalid: %s', (_, topology, transform) => {
    expect(isRefused(applyChange(topology, transform))).toBe(true)
    expect(applyAll(topology, [transform])).toMatchObject({ topology, applied: 0 })
  })

  it('may move the primary role even before the primary has confirmed the current in-sync set', () => {
    const { topology } = applyAll(shrunk, [{ kind: 'PrimaryMoved', moves: [at(shrunk, B)] }])
    expect(topology.partitions[0]).toMatchObject({ primary: B, inSync: [B, A] })
    expect(topology.partitions[0]?.unsettled).toHaveLength(2)
  })

  it('is skipped if it is invalid, while the valid changes of the same commit still apply', () => {
    const { topology, applied, refused } = applyAll(START, [
      { kind: 'Settled', partitions: [at(START, A)] },
      { kind: 'PrimaryMoved', moves: [at(START, B)] },
    ])
    expect([applied, refused.map((one) => one === undefined)]).toEqual([1, [false, true]])
    expect(partition(topology)).toMatchObject({ primary: B, inSync: [B, A, C], partitionEpoch: 2 })
  })
})

describe('a restarted node', () => {
  const node = {
    ...(START.nodes[A] as Topology['nodes'][number]),
    incarnation: 'later' as never,
    address: 'new:1',
  }
  const restarted = commit(START, {
    kind: 'NodeRestarted',
    levelMax: SUPPORTED_LEVELS.max,
    old: process(START, A),
    node,
  })

  it('gets a new index in the node list while a partition still refers to its old incarnation', () => {
    expect(restarted.nodes[A]?.state).toBe('gone')
    expect(restarted.nodes[5]).toMatchObject({ nodeId: 'n0', incarnation: 'later', state: 'active' })
    expect(partition(restarted).inSync).not.toContain(5)
    expect(restarted.voters[0]).toMatchObject({ nodeId: 'n0', address: 'new:1' })
  })

  it('reuses the index of an old incarnation once nothing refers to that index', () => {
    const settled = commit(restarted, { kind: 'Settled', partitions: [at(restarted, A)] })
    const again = commit(settled, {
      kind: 'NodeRestarted',
      levelMax: SUPPORTED_LEVELS.max,
      old: process(settled, 5),
      node: { ...node, incarnation: 'third' as never },
    })
    expect(again.nodes[A]).toMatchObject({ incarnation: 'third', state: 'active' })
  })
})

describe('failing over the partitions of a dead primary', () => {
  it('promotes the in-sync replicas whose nodes have the fewest primary roles', () => {
    const topology = makeTopology({ nodes: 4, partitions: 120 })
    const dead = commit(topology, failed(topology, B))
    const counts = [A, C, D].map((node) => dead.partitions.filter(({ primary }) => primary === node).length)
    // Node A takes over no partitions, because A holds no replica of the partitions whose primary was B.
    expect(counts).toEqual([30, 45, 45])
  })
})

describe('the cluster', () => {
  it('changes at most one voter per epoch', () => {
    const voter = { nodeId: START.nodes[3]?.nodeId as never, diskId: 'disk-n3', address: 'n3:7401' }
    const { refused, topology } = applyAll(START, [
      { kind: 'VoterAdded', voter },
      { kind: 'VoterRemoved', nodeId: 'n0' as never, diskId: 'disk-n0' },
    ])
    expect(refused).toEqual([undefined, expect.stringContaining('only one voter')])
    expect(topology.voters).toHaveLength(4)
  })

  it('never reuses a region id or a partition number', () => {
    const region = {
      name: 'r',
      group: 'default',
      sizeBytes: 0,
      maxEntries: 0,
      ttlMs: 0,
      policy: 'lru',
      durability: 'quorum',
      read: 'primary',
      minInSync: 1,
    } as const
    const one = commit(START, { kind: 'RegionCreated', region })
    const none = commit(one, { kind: 'RegionDropped', regionId: 0 })
    const two = commit(none, { kind: 'RegionCreated', region })
    expect(two.regions.map(({ regionId }) => regionId)).toEqual([1])
    const group = { name: 'more', replicationFactor: 2, partitionCount: 10 }
    const grown = commit(two, { kind: 'GroupCreated', group })
    expect(grown.groups[1]).toEqual({ ...group, firstPartition: 1 })
    expect(grown.partitions).toHaveLength(11)
    expect(grown.partitions.slice(1).every(({ inSync }) => inSync.length === 2)).toBe(true)
  })

  it('removes a leaving node only when it holds no partitions', () => {
    const leaving = commit(START, { kind: 'NodeLeaving', process: process(START, B), leaving: true })
    expect(applyAll(leaving, [{ kind: 'NodeRemoved', process: process(START, B) }]).applied).toBe(0)
    const away = commit(START, { kind: 'NodeLeaving', process: process(START, D), leaving: true })
    const removed = commit(away, { kind: 'NodeRemoved', process: process(START, D) })
    expect(removed.nodes[D]?.state).toBe('gone')
    expect(removed.ring.nodes.map(({ nodeId }) => nodeId)).not.toContain('n3')
    expect(applyAll(removed, [back(removed, D)]).applied).toBe(0)
  })
})
