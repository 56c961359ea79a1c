/** Tests the run-time invariant checks of replication. Each test misuses a component in a way that only a bug would. */

import { describe, expect, it } from 'vitest'
import { LogFollower, type LogFollowerParts } from '../../../src/replication/log/log-follower.ts'
import { ReplicationLog, type ReplicationLogParts } from '../../../src/replication/log/replication-log.ts'
import { Backlog, NO_RECORD } from '../../../src/replication/state/replicas/backlog.ts'
import { Replica } from '../../../src/replication/state/replicas/replica.ts'
import { BACKUP, KEPT, NO_NODE, PRIMARY } from '../../../src/replication/state/replicas/role.ts'
import { Takeover } from '../../../src/replication/state/replicas/takeover.ts'

const NODES = [0, 1, 2]
const EFFECT = new Uint8Array(10)

/** Helpers that create node 0's replica of partition 7 in epoch 5, as the primary or as a follower. */
const primary = (): Replica => new Replica(7, 5, 0, 0, NODES)
const follower = (): Replica => new Replica(7, 5, 0, 1, NODES)

describe('a replica', () => {
  it('refuses to enter an earlier epoch, unless it is being dropped', () => {
    const replica = follower()
    expect(() => replica.enter(4, BACKUP, 2, NODES)).toThrow('the epoch fell from 5 to 4 in partition 7')
    expect(replica.primary).toBe(1)
    replica.enter(4, BACKUP, NO_NODE, [])
    expect(replica.primary).toBe(NO_NODE)
  })

  it('refuses to become the primary in an epoch that has another primary', () => {
    expect(() => primary().enter(6, PRIMARY, 1, NODES)).toThrow('although node 1 is the primary')
  })

  it('cannot serve as the primary until its takeover is complete', () => {
    const replica = follower()
    const takeover = new Takeover({
      members: [],
      formerPrimaries: [1],
      ownLeaseUntilMs: 100,
      recoveredUntilMs: undefined,
    })
    replica.enter(6, { kind: 'taking-over', takeover }, 0, [0])
    takeover.step({ epoch: 0, sequence: 0 }, 99, () => false)
    expect(() => replica.become(PRIMARY)).toThrow('before its takeover was over')
    takeover.step({ epoch: 0, sequence: 0 }, 100, () => false)
    replica.become(PRIMARY)
    expect(replica.role).toBe('primary')
  })

  it('accepts learners only if it is the primary', () => {
    expect(() => follower().setLearners([{ node: 3, session: 9 }])).toThrow('got learners')
  })

  it('commits nothing beyond the end of its log', () => {
    const replica = primary()
    replica.recordAppend(5)
    for (const member of replica.members) member.acked = 2
    expect(() => replica.advance()).toThrow('a quorum holds 2 records of 1')
    expect(replica.commitSequence).toBe(0)
  })
})

// The checks below run before the log uses its dependencies, so the tests omit the dependencies.
describe('the log', () => {
  it('accepts new records only on a primary', () => {
    const log = new ReplicationLog({ backlogBytes: 1000, memory: {} } as ReplicationLogParts)
    expect(() => log.append(follower(), undefined, 0, undefined)).toThrow('ordered a record')
  })

  it('refuses replicated records if this node is the primary or has left the in-sync set', () => {
    const log = new LogFollower({} as LogFollowerParts)
    const kept = follower()
    kept.become(KEPT)
    for (const replica of [primary(), kept])
      expect(() => log.apply(replica, 1, EFFECT, 0, EFFECT.length, 5, 1, 0)).toThrow('followed another log')
  })
})

describe('the backlog', () => {
  const ignore = (): void => {}

  it('does not let the log of a partition fork', () => {
    const backlog = new Backlog(1000, ignore, ignore)
    const first = backlog.append(7, 5, 1, EFFECT, EFFECT.length, NO_RECORD, undefined)
    const second = backlog.append(7, 5, 2, EFFECT, EFFECT.length, first, undefined)
    expect(() => backlog.append(7, 5, 2, EFFECT, EFFECT.length, first, undefined)).toThrow('second successor')
    expect(backlog.next(first)).toBe(second)
  })

  it('throws on close if its byte count is not zero after all records were dropped', () => {
    const backlog = new Backlog(1000, ignore, ignore)
    const pinned = { byteLength: 100, release: ignore }
    backlog.append(7, 5, 1, EFFECT, EFFECT.length, NO_RECORD, pinned)
    pinned.byteLength = 60
    expect(() => backlog.close()).toThrow('an empty backlog counts 40 bytes')
  })
})
