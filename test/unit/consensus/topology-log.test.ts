import { describe, expect, it } from 'vitest'
import { draftValue } from '../../../src/consensus/decided-value.ts'
import { TopologyLog } from '../../../src/consensus/topology-log.ts'
import { encodeTopology } from '../../../src/topology/codec.ts'
import type { Topology } from '../../../src/topology/topology.ts'
import { makeTopology } from '../../support/clusters/topologies.ts'

/** Returns a consensus value that pauses or resumes rebalancing, based on the newest topology in `chain`. */
function draftNextValue(chain: TopologyLog, paused: boolean): Uint8Array {
  const { value } = draftValue(chain.topology as Topology, [{ kind: 'RingPaused', paused }])
  if (value === undefined) throw new Error('nothing applies')
  return value
}

function started(): TopologyLog {
  const chain = new TopologyLog()
  chain.replace(makeTopology({ nodes: 3 }))
  return chain
}

describe('TopologyLog', () => {
  it('reaches the same topology on all nodes, by applying decided values or by copying the whole topology', () => {
    const [proposer, learner, late] = [started(), started(), started()]
    for (let epoch = 2; epoch < 10; epoch++) {
      const value = draftNextValue(proposer, epoch % 2 === 0)
      expect(proposer.learn(epoch, value)).toBe('learned')
      expect(learner.learn(epoch, value)).toBe('learned')
      expect(learner.learn(epoch, value)).toBe('known')
    }
    expect(learner.hash).toBe(proposer.hash)
    expect(learner.encoded).toEqual(proposer.encoded)
    expect(late.learn(9, new Uint8Array(0))).toBe('gap')
    for (const { slot, value } of proposer.since(1) ?? []) expect(late.learn(slot, value)).toBe('learned')
    expect(late.hash).toBe(proposer.hash)
    const whole = new TopologyLog()
    expect(whole.replace(proposer.topology as Topology)).toBe(true)
    expect(whole.hash).toBe(proposer.hash)
    expect(whole.since(3)).toBeUndefined()
  })

  it('rejects a decided value if applying it gives a different topology than the proposer computed', () => {
    const chain = started()
    const other = new TopologyLog()
    const topology = makeTopology({ nodes: 3 })
    other.replace({ ...topology, clusterName: 'another' })
    expect(chain.learn(2, draftNextValue(other, true))).toBe('contradiction')
    expect(chain.epoch).toBe(1)
    expect(chain.encoded).toEqual(encodeTopology(topology, 'node'))
  })
})
