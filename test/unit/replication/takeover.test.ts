/**
 * Tests the state machine of a takeover, and the role changes that a new partition record causes, without a cluster.
 */

import { describe, expect, it } from 'vitest'
import type { Epoch, PartitionEpoch } from '../../../src/kernel/ids.ts'
import { type ReplicaRole, roleTransition } from '../../../src/replication/failover/role-transition.ts'
import { LearnerState } from '../../../src/replication/state/replicas/learner-state.ts'
import { BACKUP, changeRole, PRIMARY, type Role } from '../../../src/replication/state/replicas/role.ts'
import { Takeover, type TakeoverOptions } from '../../../src/replication/state/replicas/takeover.ts'
import type { PartitionRecord } from '../../../src/topology/topology.ts'

const NONE_PROVEN_DEAD = (): boolean => false
const NEVER = Number.NEGATIVE_INFINITY
const own = { epoch: 3, sequence: 10 }

function takeover(options: Partial<TakeoverOptions> = {}): Takeover {
  return new Takeover({
    members: [1, 2],
    ownLeaseUntilMs: NEVER,
    formerPrimaries: [0],
    recoveredUntilMs: undefined,
    ...options,
  })
}

function answer(epoch: number, sequence: number, leaseUntilMs = NEVER) {
  return { epoch, sequence, leaseUntilMs, digestLow: 0, digestHigh: 0 }
}

describe('a new primary that takes over a partition', () => {
  it('asks for log positions until all in-sync replicas have answered', () => {
    const one = takeover()
    expect(one.step(own, 0, NONE_PROVEN_DEAD)).toEqual({ kind: 'ask', nodes: [1, 2] })
    one.recordAnswer(2, answer(3, 10))
    one.recordAnswer(7, answer(9, 99))
    expect(one.step(own, 0, NONE_PROVEN_DEAD)).toEqual({ kind: 'ask', nodes: [1] })
    one.recordAnswer(1, answer(3, 9))
    expect(one.step(own, 0, NONE_PROVEN_DEAD)).toEqual({ kind: 'serve' })
    expect(one.state).toEqual({ kind: 'over' })
  })

  it('fetches the newest log among the replicas, comparing epochs first and then sequence numbers', () => {
    const one = takeover()
    one.recordAnswer(1, answer(3, 12))
    one.recordAnswer(2, answer(4, 11))
    expect(one.step(own, 0, NONE_PROVEN_DEAD)).toEqual({ kind: 'fetch', holder: 2 })
    expect(one.step({ epoch: 4, sequence: 11 }, 5, NONE_PROVEN_DEAD)).toEqual({ kind: 'serve' })
  })

  it('hands the partition over to the replica with the newest log if fetching that log fails', () => {
    const one = takeover({ fetchTimeoutMs: 100 })
    one.recordAnswer(1, answer(3, 12))
    one.recordAnswer(2, answer(3, 10))
    expect(one.step(own, 0, NONE_PROVEN_DEAD)).toEqual({ kind: 'fetch', holder: 1 })
    expect(one.step(own, 100, NONE_PROVEN_DEAD)).toEqual({ kind: 'fetch', holder: 1 })
    one.onFetchProgress(90)
    expect(one.step(own, 150, NONE_PROVEN_DEAD)).toEqual({ kind: 'fetch', holder: 1 })
    expect(one.step(own, 191, NONE_PROVEN_DEAD)).toEqual({ kind: 'hand-over', to: 1 })
    const other = takeover()
    other.recordAnswer(1, answer(3, 12))
    other.recordAnswer(2, answer(3, 10))
    other.step(own, 0, NONE_PROVEN_DEAD)
    other.onTailUnavailable(2)
    expect(other.step(own, 1, NONE_PROVEN_DEAD)).toEqual({ kind: 'fetch', holder: 1 })
    other.onTailUnavailable(1)
    expect(other.step(own, 1, NONE_PROVEN_DEAD)).toEqual({ kind: 'hand-over', to: 1 })
  })

  it('waits until the longest lease has expired, including the lease that this node granted', () => {
    const one = takeover({ ownLeaseUntilMs: 700 })
    one.recordAnswer(1, answer(3, 10, 500))
    one.recordAnswer(2, answer(3, 10))
    expect(one.step(own, 0, NONE_PROVEN_DEAD)).toEqual({ kind: 'wait', untilMs: 700 })
    expect(one.step(own, 699, NONE_PROVEN_DEAD)).toEqual({ kind: 'wait', untilMs: 700 })
    expect(one.step(own, 700, NONE_PROVEN_DEAD)).toEqual({ kind: 'serve' })
  })

  it('does not wait for leases once each former primary has answered or is proven dead', () => {
    const one = takeover({ members: [0, 1], formerPrimaries: [0, 4], ownLeaseUntilMs: 700 })
    one.recordAnswer(0, answer(3, 10))
    one.recordAnswer(1, answer(3, 10))
    expect(one.step(own, 0, NONE_PROVEN_DEAD)).toEqual({ kind: 'wait', untilMs: 700 })
    expect(one.step(own, 0, (node) => node === 4)).toEqual({ kind: 'serve' })
  })

  it('waits until the old primary must have stopped serving, after a recovery with data loss', () => {
    const one = takeover({ members: [], formerPrimaries: [-1], recoveredUntilMs: 3300 })
    expect(one.step(own, 0, NONE_PROVEN_DEAD)).toEqual({ kind: 'wait', untilMs: 3300 })
    expect(one.step(own, 3300, NONE_PROVEN_DEAD)).toEqual({ kind: 'serve' })
  })
})

describe('roles', () => {
  const taking: Role = { kind: 'taking-over', takeover: takeover() }
  const learning: Role = { kind: 'learner', learner: new LearnerState(4) }

  it('a replica can become the primary only through a takeover', () => {
    expect(changeRole(taking, PRIMARY)).toBe(PRIMARY)
    for (const from of [BACKUP, learning]) expect(() => changeRole(from, PRIMARY)).toThrow('turned from')
  })

  it('a learner accepts frames only for the current, uninterrupted attempt to copy the partition', () => {
    const state = new LearnerState(4)
    expect(state.isCurrentAttempt(4, 0)).toBe(false)
    state.begin(7, 4, 0, 0, 0)
    expect([
      state.isCurrentAttempt(4, 7),
      state.isCurrentAttempt(4, 6),
      state.isCurrentAttempt(3, 7),
    ]).toEqual([true, false, false])
    state.interrupt()
    expect(state.isCurrentAttempt(4, 7)).toBe(false)
  })
})

describe('roleTransition', () => {
  const SELF = 1
  const base: PartitionRecord = {
    partitionEpoch: 5 as PartitionEpoch,
    primary: 0,
    inSync: [0, 1, 2],
    learners: [],
    unsettled: [],
    recoveredAt: 0,
  }
  const at = (partitionEpoch: number): PartitionEpoch => partitionEpoch as PartitionEpoch
  const held = (partitionEpoch: number, state: Role): ReplicaRole => ({ partitionEpoch, state })
  const led = { ...base, primary: SELF, inSync: [1, 0, 2] }

  it.each<[string, Partial<PartitionRecord>, ReplicaRole | undefined, string]>([
    ['this node is the primary of a new partition', { ...led, partitionEpoch: at(1) }, undefined, 'begin'],
    ['this node is a follower of a new partition', { partitionEpoch: at(1) }, undefined, 'begin'],
    ['this node is the primary but missed the first epoch of the partition', led, undefined, 'take-over'],
    ['the primary becomes a follower', {}, held(4, PRIMARY), 'follow'],
    ['the epoch and the role are unchanged', {}, held(5, BACKUP), 'keep'],
    ['the topology has an older partition epoch than the replica', {}, held(6, BACKUP), 'ignore'],
    ['the topology names a follower as the primary without a new epoch', led, held(5, BACKUP), 'ignore'],
    ['this node is no longer a replica of the partition', { inSync: [0, 2] }, held(4, BACKUP), 'drop'],
    ['this node was never a replica of the partition', { inSync: [0, 2] }, undefined, 'none'],
    ['a follower becomes the primary', led, held(4, BACKUP), 'take-over'],
    [
      'the primary missed an epoch and cannot prove that it kept its role',
      led,
      held(3, PRIMARY),
      'take-over',
    ],
    [
      'the primary keeps its role in the next epoch',
      { ...led, unsettled: [{ primary: 1, members: [1, 0] }] },
      held(4, PRIMARY),
      'lead-on',
    ],
    [
      'the primary keeps its role through two changes of the in-sync set',
      {
        ...led,
        unsettled: [
          { primary: 1, members: [1, 0] },
          { primary: 1, members: [1, 2] },
        ],
      },
      held(3, PRIMARY),
      'lead-on',
    ],
    [
      'an earlier primary may have returned during an epoch that this node missed',
      {
        ...led,
        unsettled: [
          { primary: 0, members: [0, 1] },
          { primary: 1, members: [1, 0] },
          { primary: 1, members: [1, 2] },
        ],
      },
      held(3, PRIMARY),
      'take-over',
    ],
    [
      'the primary role moved to another node and back',
      {
        ...led,
        unsettled: [
          { primary: 1, members: [1, 0] },
          { primary: 0, members: [1, 0] },
        ],
      },
      held(3, PRIMARY),
      'take-over',
    ],
    [
      'the partition was recovered with data loss since the last known epoch',
      { ...led, unsettled: [{ primary: 1, members: [1] }], recoveredAt: 5 },
      held(4, PRIMARY),
      'take-over',
    ],
  ])('chooses the correct role change when %s', (_, record, replica, kind) => {
    expect(roleTransition({ ...base, ...record }, SELF, replica).kind).toBe(kind)
  })

  it('restarts copying a partition only if the node was added as a learner again', () => {
    const learners = [{ node: SELF, session: 9 as Epoch }]
    const record = { ...base, inSync: [0, 2], learners }
    const nine: Role = { kind: 'learner', learner: new LearnerState(9) }
    const eight: Role = { kind: 'learner', learner: new LearnerState(8) }
    expect(roleTransition(record, SELF, undefined)).toEqual({ kind: 'learn', session: 9 })
    expect(roleTransition(record, SELF, held(4, BACKUP))).toEqual({ kind: 'learn', session: 9 })
    expect(roleTransition(record, SELF, held(5, eight))).toEqual({ kind: 'learn', session: 9 })
    expect(roleTransition(record, SELF, held(4, nine)).kind).toBe('learn-on')
    expect(roleTransition(record, SELF, held(5, nine)).kind).toBe('keep')
    expect(roleTransition(base, SELF, held(4, nine)).kind).toBe('follow')
  })

  it('gives no role to a process that is not in the topology', () => {
    expect(roleTransition(led, -1, undefined).kind).toBe('none')
    expect(roleTransition(led, -1, held(5, PRIMARY)).kind).toBe('drop')
  })
})
