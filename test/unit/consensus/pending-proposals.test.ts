import { describe, expect, it } from 'vitest'
import { PendingProposals, type ProposalEnd } from '../../../src/consensus/pending-proposals.ts'
import { SeededRandom } from '../../../src/kernel/random.ts'
import { applyAll } from '../../../src/topology/apply-change.ts'
import type { TopologyChange } from '../../../src/topology/changes.ts'
import { makeTopology } from '../../support/clusters/topologies.ts'

const pause: TopologyChange = { kind: 'RingPaused', paused: true }

describe('proposed topology changes', () => {
  it('are sent at once, and resent to one voter after another until the outcome is known', () => {
    const proposals = new PendingProposals(new SeededRandom(1))
    proposals.add(pause, 0)
    proposals.add({ kind: 'RingPaused', paused: true }, 0)
    expect(proposals.size).toBe(1)
    expect([...proposals.due(0)]).toEqual([[0, [pause]]])
    expect([...proposals.due(100)]).toEqual([])
    expect([...proposals.due(310)]).toEqual([[1, [pause]]])
    expect([...proposals.due(310 + 610)]).toEqual([[2, [pause]]])
  })

  it('are resent later than usual if they were added with an extra delay', () => {
    const proposals = new PendingProposals(new SeededRandom(1))
    proposals.add(pause, 0, undefined, 400)
    expect([...proposals.due(0)]).toEqual([[0, [pause]]])
    expect([...proposals.due(540)]).toEqual([])
    expect([...proposals.due(710)]).toEqual([[1, [pause]]])
  })

  it('stop being pending once they are committed, obsolete, dropped or expired', () => {
    const topology = makeTopology({ nodes: 3 })
    const next = applyAll(topology, [pause]).topology
    const ends: ProposalEnd[] = []
    const proposals = new PendingProposals(new SeededRandom(1))
    const add = (nowMs = 0): void => {
      proposals.add(pause, nowMs, (end) => ends.push(end))
    }
    add()
    proposals.adopted(topology, [])
    expect(ends).toEqual([])
    proposals.adopted(next, [pause])
    add()
    // Another node has made the same change, in a commit that this node did not see.
    proposals.adopted(next, undefined)
    add()
    proposals.drop((change) => change.kind === 'RingPaused')
    add(1000)
    proposals.due(16_000)
    expect(ends.map(({ kind }) => kind)).toEqual(['committed', 'refused', 'refused', 'expired'])
    expect(proposals.size).toBe(0)
  })

  it('are limited to 4,096 at a time', () => {
    const proposals = new PendingProposals(new SeededRandom(1))
    let taken = 0
    for (let regionId = 0; regionId < 5000; regionId++)
      if (proposals.add({ kind: 'RegionDropped', regionId }, 0)) taken++
    expect(taken).toBe(4096)
  })
})
