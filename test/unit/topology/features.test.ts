/**
 * Tests cluster feature levels. The encoding that nodes of an earlier release read must not change. The cluster's level
 * may rise only when all members support the new level.
 */

import { createHash } from 'node:crypto'
import { describe, expect, it } from 'vitest'
import { applyValue, decodeValue, draftValue } from '../../../src/consensus/decided-value.ts'
import { LevelWatch } from '../../../src/control/level-watch.ts'
import { canRead } from '../../../src/control/links/message-level.ts'
import { ByteReader } from '../../../src/kernel/bytes.ts'
import { applyAll, applyChange, isRefused } from '../../../src/topology/apply-change.ts'
import { decodeChanges, encodeChanges } from '../../../src/topology/change-codec.ts'
import type { TopologyChange } from '../../../src/topology/changes.ts'
import { decodeTopology, encodeTopology } from '../../../src/topology/codec.ts'
import { levelOf } from '../../../src/topology/feature-levels/features.ts'
import { NOTE_TO_OLDER_RELEASES } from '../../../src/topology/feature-levels/older-releases.ts'
import { NO_JOBS } from '../../../src/topology/jobs.ts'
import type { NodeState, Topology } from '../../../src/topology/topology.ts'
import { requireLevel, SUPPORTED_LEVELS } from '../../../src/wire/feature-levels.ts'
import { openFrame, PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN } from '../../../src/wire/frames.ts'
import {
  decodePeerHello,
  decodePeerWelcome,
  encodePeerHello,
  encodePeerWelcome,
} from '../../../src/wire/peers/peer-frames.ts'
import { makeTopology, nodeNamed } from '../../support/clusters/topologies.ts'

const { featureLevel: _level, ...FIRST } = makeTopology({ nodes: 3 })
const SECOND: Topology = { ...FIRST, featureLevel: 2 }
const { min: MIN } = SUPPORTED_LEVELS
const CURRENT: Topology = { ...FIRST, featureLevel: MIN }
/** The feature levels of version 1.5.0, and of a release that adds one. */
const PREVIOUS = { min: 1, max: MIN }
const NEXT = { min: MIN, max: MIN + 1 }
const MEMBERS = FIRST.nodes.map(({ nodeId, incarnation }) => ({ nodeId, incarnation }))
const RAISE: TopologyChange = { kind: 'LevelRaised', from: MIN, to: NEXT.max, members: MEMBERS }
const { state: _state, ...NEWCOMER } = nodeNamed('n3', 'i3.1')
const { state: _failed, ...FIRST_NODE } = nodeNamed('n0', 'i0.1')

const fingerprint = (bytes: Uint8Array): string =>
  createHash('sha256').update(bytes).digest('hex').slice(0, 16)

function refusal(topology: Topology, change: TopologyChange): string | undefined {
  const outcome = applyChange(topology, change)
  return isRefused(outcome) ? outcome.refused : undefined
}

function withState(state: NodeState): Topology {
  return { ...CURRENT, nodes: FIRST.nodes.map((node, i) => (i === 2 ? { ...node, state } : node)) }
}

describe('at feature level 1', () => {
  // The expected fingerprints come from the last release without feature levels.
  it('the topology and its changes are encoded exactly as in earlier releases', () => {
    expect(fingerprint(encodeTopology(FIRST, 'node'))).toBe('c9201d973d25fb38')
    expect(fingerprint(encodeTopology({ ...FIRST, jobs: NO_JOBS }, 'node'))).toBe('39ccfee20d736eb6')
    const changes: TopologyChange[] = [
      { kind: 'NodeJoined', node: FIRST_NODE },
      { kind: 'NodeRestarted', old: { ...MEMBERS[0], incarnation: 'i0.0' } as never, node: FIRST_NODE },
      { kind: 'RingPaused', paused: true },
      { kind: 'JobDropped', name: 'x' },
    ]
    expect(fingerprint(encodeChanges(changes))).toBe('f839e5640de6cb53')
  })

  it('a change that needs a later level is refused', () => {
    expect(refusal(FIRST, { kind: 'NodeJoined', node: NEWCOMER, levelMax: 2 })).toMatch(/waits for/)
  })
})

describe('at feature level 2', () => {
  it.each([SECOND, { ...SECOND, jobs: NO_JOBS }])(
    'the topology for nodes round-trips unchanged',
    (topology) => {
      expect(decodeTopology(encodeTopology(topology, 'node'))).toEqual(topology)
    },
  )

  it('clients get the same bytes as at level 1', () => {
    expect(encodeTopology(SECOND, 'client')).toEqual(encodeTopology(FIRST, 'client'))
  })

  it('an older release that cannot decode the topology reports an error that advises upgrading', () => {
    expect(encodeTopology(SECOND, 'node').subarray(0, NOTE_TO_OLDER_RELEASES.length)).toEqual(
      NOTE_TO_OLDER_RELEASES,
    )
    // Decoding only this prefix reproduces the error that the older release would report.
    expect(() => decodeTopology(NOTE_TO_OLDER_RELEASES)).toThrow(/upgrade ringcache on this node/)
  })

  it('only nodes that support the level can join', () => {
    expect(refusal(SECOND, { kind: 'NodeJoined', node: NEWCOMER })).toMatch(
      /supports feature level 1 at most/,
    )
    expect(refusal(SECOND, { kind: 'NodeJoined', node: NEWCOMER, levelMax: 2 })).toBeUndefined()
  })

  it('a topology of a future level is refused with the advice to upgrade', () => {
    const { max } = SUPPORTED_LEVELS
    const bytes = encodeTopology({ ...SECOND, featureLevel: max + 1 }, 'node')
    expect(() => decodeTopology(bytes)).toThrow(
      new RegExp(`feature level ${max + 1}, .* supports ${max} at most: upgrade`),
    )
  })
})

describe('the feature level', () => {
  it('rises when all members have announced support for the new level', () => {
    const { topology } = applyAll(CURRENT, decodeChanges(encodeChanges([RAISE])))
    expect(levelOf(topology)).toBe(NEXT.max)
    expect(refusal(topology, RAISE)).toMatch(`is ${NEXT.max}`)
  })

  it.each([
    ['a member has not reported its supported level', CURRENT, { ...RAISE, members: MEMBERS.slice(1) }],
    ['a member failed', withState('failed'), RAISE],
    ['a voter is gone', withState('gone'), RAISE],
    ['moves are paused', { ...CURRENT, ring: { ...CURRENT.ring, paused: true } }, RAISE],
    [
      'the proposed level is lower than the current level',
      { ...CURRENT, featureLevel: MIN + 2 },
      { ...RAISE, from: MIN + 2 },
    ],
  ])('does not change when %s', (_, topology, change) => {
    expect(refusal(topology, change as TopologyChange)).toBeDefined()
  })

  it('does not rise if a node of an older release joins earlier in the same commit', () => {
    const join: TopologyChange = { kind: 'NodeJoined', node: NEWCOMER, levelMax: MIN }
    expect(levelOf(applyAll(CURRENT, [join, RAISE]).topology)).toBe(MIN)
    const raised = applyAll(CURRENT, [RAISE, join]).topology
    expect([levelOf(raised), raised.nodes.length]).toEqual([NEXT.max, 3])
  })

  it('a node proposes a higher level once the announced levels have been stable for 5 s', () => {
    const announced = new Map(MEMBERS.map(({ incarnation }) => [incarnation, NEXT]))
    const watch = new LevelWatch(({ incarnation }) => announced.get(incarnation))
    expect(watch.dueChange(CURRENT, 0)).toBeUndefined()
    announced.set(MEMBERS[1]?.incarnation as never, PREVIOUS)
    expect(watch.dueChange(CURRENT, 4000)).toBeUndefined()
    announced.set(MEMBERS[1]?.incarnation as never, NEXT)
    expect(watch.dueChange(CURRENT, 5000)).toBeUndefined()
    expect(watch.dueChange(CURRENT, 9999)).toBeUndefined()
    expect(watch.dueChange(CURRENT, 10_000)).toEqual(RAISE)
  })
})

describe('a record below the lowest feature level', () => {
  it('is raised by the next commit, even while a node is down and the rebalance is paused', () => {
    const old: Topology = { ...withState('failed'), featureLevel: 1, ring: { ...FIRST.ring, paused: true } }
    const { value } = draftValue(old, [{ kind: 'NodeJoined', node: NEWCOMER, levelMax: MIN }])
    const next = applyValue(old, decodeValue(value ?? expect.fail('nothing applies')))
    expect([levelOf(next), next.nodes.length]).toEqual([MIN, 4])
  })

  it('is refused to a node of version 1.5.0, with the upgrade step', () => {
    expect(() => requireLevel(MIN - 1, PREVIOUS, 'n1')).toThrow('stop all nodes and upgrade them together')
    expect(() => requireLevel(MIN - 1, SUPPORTED_LEVELS, 'n1')).not.toThrow()
    expect(() => requireLevel(MIN, PREVIOUS, 'n1')).not.toThrow()
  })
})

describe('compatibility between nodes of different releases', () => {
  const HELLO = {
    versionMin: PROTOCOL_VERSION_MIN,
    versionMax: PROTOCOL_VERSION_MAX,
    clusterName: 'test',
    clusterId: '',
    nodeId: 'n0',
    incarnation: 'i0',
    diskId: 'd',
    address: 'n0:1',
    targetNodeId: '',
    targetIncarnation: '',
    streamNumber: 1,
    lane: 'control',
  } as const
  const WELCOME = { version: 1, nodeId: 'n0', incarnation: 'i0', diskId: 'd', clusterId: '', epoch: 0 }
  const reader = (message: Uint8Array, more: readonly number[] = []): ByteReader =>
    new ByteReader(Uint8Array.of(...openFrame(message).slice(1), ...more))

  it('a later release can append handshake fields and offer more versions', () => {
    const hello = encodePeerHello({ ...HELLO, versionMax: 90, levels: { min: 1, max: 99 } })
    // The three zeros are an empty nonce and two empty lists of IP addresses.
    expect(decodePeerHello(reader(hello, [0, 0, 0, 1, 2, 3])).levels).toEqual({ min: 1, max: 99 })
    expect(decodePeerWelcome(reader(encodePeerWelcome(WELCOME), [0, 1, 2, 3])).levels).toEqual(
      SUPPORTED_LEVELS,
    )
  })

  it('a handshake without a common version fails with an error that states both version ranges', () => {
    const hello = Uint8Array.of(90, 0, 99, 0, 255)
    expect(() => decodePeerHello(new ByteReader(hello))).toThrow(
      `versions ${PROTOCOL_VERSION_MIN} to ${PROTOCOL_VERSION_MAX}, the other side 90 to 99`,
    )
  })

  it('a node sends a message only if the peer supports the required feature level', () => {
    const earlier = { min: 1, max: MIN - 1 }
    const suggest = (change: TopologyChange) =>
      ({ kind: 'propose', change: encodeChanges([change]) }) as const
    expect(canRead(earlier, suggest({ kind: 'RingPaused', paused: true }))).toBe(true)
    expect(canRead(earlier, suggest(RAISE))).toBe(false)
    expect(canRead(NEXT, suggest(RAISE))).toBe(true)
    const found = { kind: 'found', topology: encodeTopology(CURRENT, 'node') } as const
    expect(canRead(earlier, found)).toBe(false)
  })

  it('a change of an unknown kind fails with the advice to upgrade this node', () => {
    expect(() => decodeChanges(Uint8Array.of(1, 250))).toThrow(
      /unknown kind of topology change 250: .* upgrade this node/,
    )
  })
})
