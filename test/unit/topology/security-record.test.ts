/** Tests the access rules and revoked credentials in the topology record. */

import { describe, expect, it } from 'vitest'
import { RecordHasher } from '../../../src/consensus/record-hash.ts'
import { applyChange, isRefused } from '../../../src/topology/apply-change.ts'
import type { TopologyChange } from '../../../src/topology/changes.ts'
import { decodeTopology, encodeTopology } from '../../../src/topology/codec.ts'
import { changedPartitions } from '../../../src/topology/partition-changes.ts'
import { type AccessRule, REVOKED_MAX } from '../../../src/topology/security-record.ts'
import type { Topology } from '../../../src/topology/topology.ts'
import { makeTopology } from '../../support/clusters/topologies.ts'

const NOW_MS = 1_704_067_200_000
const FOUNDED: Topology = { ...makeTopology({ nodes: 3 }), featureLevel: 6 }
const RULE: AccessRule = {
  pattern: 'cart:*',
  regions: ['default'],
  channels: [],
  permissions: ['read'],
  roles: ['shop'],
}

function applied(topology: Topology, ...changes: readonly TopologyChange[]): Topology {
  return changes.reduce((at, change) => {
    const outcome = applyChange(at, change)
    if (isRefused(outcome)) throw new Error(outcome.refused)
    return outcome
  }, topology)
}

function revoke(id: string, untilMs = 0, nowMs = NOW_MS): TopologyChange {
  return { kind: 'CredentialRevoked', revocation: { id, untilMs }, nowMs }
}

describe('a credential revocation', () => {
  it('is kept until the credential expires, or forever if the credential never expires', () => {
    const revoked = applied(FOUNDED, revoke('token-1', NOW_MS + 10), revoke('alice'))
    const later = applied(revoked, revoke('token-2', NOW_MS + 99, NOW_MS + 10))
    expect(later.security?.revoked.map(({ id }) => id)).toEqual(['alice', 'token-2'])
  })

  it('replaces an earlier revocation of the same credential, and can be undone', () => {
    const twice = applied(FOUNDED, revoke('alice', NOW_MS + 1), revoke('alice', NOW_MS + 2))
    expect(twice.security?.revoked).toEqual([{ id: 'alice', untilMs: NOW_MS + 2 }])
    expect(applied(twice, { kind: 'CredentialRestored', id: 'alice' })).toEqual(FOUNDED)
    expect(() => applied(FOUNDED, { kind: 'CredentialRestored', id: 'alice' })).toThrow('not revoked')
  })

  it('is refused while the revocation list is full of unexpired entries', () => {
    const revoked = Array.from({ length: REVOKED_MAX }, (_, i) => ({ id: `t${i}`, untilMs: NOW_MS + 1 }))
    const full: Topology = { ...FOUNDED, security: { rules: [], revoked } }
    expect(() => applied(full, revoke('one more'))).toThrow('no more are allowed')
    expect(applied(full, revoke('t7')).security?.revoked.length).toBe(REVOKED_MAX)
    expect(applied(full, revoke('one more', 0, NOW_MS + 1)).security?.revoked.length).toBe(1)
  })

  it("leaves the cluster's `callerKey` unchanged", () => {
    const key = 'ab'.repeat(32)
    const made = applied(FOUNDED, { kind: 'CallerKeyMade', key })
    expect(made.security).toEqual({ rules: [], revoked: [], callerKey: key })
    const revoked = applied(made, revoke('alice'), { kind: 'CredentialRestored', id: 'alice' })
    expect(revoked).toEqual({ ...made, epoch: revoked.epoch })
    expect(() => applied(made, { kind: 'CallerKeyMade', key: 'cd'.repeat(32) })).toThrow('already')
  })

  it('is refused below feature level 6', () => {
    expect(() => applied({ ...FOUNDED, featureLevel: 5 }, revoke('alice'))).toThrow('feature level 6')
  })
})

it('a change of the access rules is refused if the rules were changed concurrently', () => {
  const change: TopologyChange = { kind: 'AccessRulesChanged', expected: [], rules: [RULE] }
  const ruled = applied(FOUNDED, change)
  expect(ruled.security).toEqual({ rules: [RULE], revoked: [] })
  expect(() => applied(ruled, change)).toThrow('changed concurrently')
  expect(applied(ruled, { kind: 'AccessRulesChanged', expected: [RULE], rules: [] })).toEqual(FOUNDED)
})

it('credential revocations are part of the topology that nodes share, but are never sent to clients', () => {
  const revoked = applied(FOUNDED, revoke('alice'))
  expect(decodeTopology(encodeTopology(revoked, 'node'))).toEqual(revoked)
  expect(encodeTopology(revoked, 'client')).toEqual(encodeTopology(FOUNDED, 'client'))
  expect(changedPartitions(FOUNDED, revoked, 'node')).toBeUndefined()
  expect(changedPartitions(FOUNDED, revoked, 'client')).toEqual([])
  const hasher = new RecordHasher()
  const before = hasher.hash(FOUNDED)
  expect(hasher.hash(revoked)).not.toBe(before)
  expect(hasher.hash(revoked)).toBe(new RecordHasher().hash(revoked))
  expect(hasher.hash(FOUNDED)).toBe(before)
})
