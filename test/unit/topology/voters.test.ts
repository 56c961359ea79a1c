import { describe, expect, it } from 'vitest'
import { applyAll } from '../../../src/topology/apply-change.ts'
import type { NodeRecord, Topology } from '../../../src/topology/topology.ts'
import { nextVoterChange, votersWanted } from '../../../src/topology/voters.ts'
import { makeTopology, nodeNamed } from '../../support/clusters/topologies.ts'

const never = (): boolean => false
const always = (): boolean => true

const names = (topology: Topology): string[] => topology.voters.map(({ nodeId }) => nodeId).sort()

function withNodes(topology: Topology, change: (node: NodeRecord, i: number) => NodeRecord): Topology {
  return { ...topology, nodes: topology.nodes.map(change) }
}

/** Applies voter changes one at a time until no further change is due. */
function applyVoterChanges(topology: Topology, replaceable = never): { topology: Topology; steps: number } {
  let at = topology
  for (let steps = 0; steps < 10; steps++) {
    const change = nextVoterChange(at, replaceable)
    if (change === undefined) return { topology: at, steps }
    const next = applyAll(at, [change])
    expect(next.refused).toEqual([undefined])
    at = next.topology
  }
  throw new Error('voters never settle')
}

describe('the set of consensus voters', () => {
  it('spans as many zones as possible with up to three voters, or five in larger clusters', () => {
    const nodes = Array.from({ length: 7 }, (_, i) => nodeNamed(`n${i}`, `i${i}`, `z${Math.floor(i / 2)}`))
    expect([1, 2, 3, 4, 5, 7].map((count) => votersWanted(nodes.slice(0, count)).length)).toEqual([
      1, 2, 3, 3, 5, 5,
    ])
    expect(
      votersWanted(nodes.slice(0, 6))
        .slice(0, 3)
        .map(({ zone }) => zone),
    ).toEqual(['z0', 'z1', 'z2'])
  })

  it('grows to five when a fifth node joins, by one voter per epoch', () => {
    const { topology, steps } = applyVoterChanges(makeTopology({ nodes: 5 }))
    expect(names(topology)).toEqual(['n0', 'n1', 'n2', 'n3', 'n4'])
    expect(steps).toBe(2)
  })

  it('keeps a failed voter that may come back, and replaces a voter that stays down', () => {
    const away = withNodes(makeTopology({ nodes: 4 }), (node, i) =>
      i === 1 ? { ...node, state: 'failed' } : node,
    )
    expect(nextVoterChange(away, never)).toBeUndefined()
    const { topology } = applyVoterChanges(away, always)
    expect(names(topology)).toEqual(['n0', 'n2', 'n3'])
  })

  it('shrinks below three only if an operator removes or decommissions a node', () => {
    const withState = (state: NodeRecord['state']): Topology =>
      withNodes(makeTopology({ nodes: 3 }), (node, i) => (i === 1 ? { ...node, state } : node))
    expect(nextVoterChange(withState('failed'), always)).toBeUndefined()
    expect(names(applyVoterChanges(withState('leaving')).topology)).toEqual(['n0', 'n2'])
    expect(names(applyVoterChanges(withState('gone')).topology)).toEqual(['n0', 'n2'])
  })

  it('grows back to three if an earlier release has left only two voters', () => {
    const whole = makeTopology({ nodes: 3 })
    expect(names(applyVoterChanges({ ...whole, voters: whole.voters.slice(1) }).topology)).toEqual([
      'n0',
      'n1',
      'n2',
    ])
  })

  it('removes a voter whose disk was replaced, and then adds the node again with the new disk', () => {
    const before = makeTopology({ nodes: 3 })
    const anew = withNodes(before, (node, i) => (i === 1 ? { ...node, diskId: 'another' } : node))
    expect(nextVoterChange(anew, never)).toMatchObject({ kind: 'VoterRemoved', diskId: 'disk-n1' })
    const { topology, steps } = applyVoterChanges(anew)
    expect(steps).toBe(2)
    expect(topology.voters.find(({ nodeId }) => nodeId === 'n1')?.diskId).toBe('another')
  })

  it('keeps a lost voter if the remaining voters would have no live majority', () => {
    // Two of the three voters have lost their disks. After one removal, the third voter alone would not be a majority
    // of the remaining two.
    const lost = withNodes(makeTopology({ nodes: 3 }), (node, i) =>
      i > 0 ? { ...node, state: 'gone' } : node,
    )
    expect(nextVoterChange(lost, always)).toBeUndefined()
  })

  it('replaces a leaving node with a node that stays', () => {
    const leaving = withNodes(makeTopology({ nodes: 4 }), (node, i) =>
      i === 0 ? { ...node, state: 'leaving' } : node,
    )
    expect(names(applyVoterChanges(leaving).topology)).toEqual(['n1', 'n2', 'n3'])
  })
})
