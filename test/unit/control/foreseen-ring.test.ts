/** Tests that nodes precompute the placement of partitions for an upcoming change of the hash ring. */

import { expect, it } from 'vitest'
import { ForeseenRing } from '../../../src/control/foreseen-ring.ts'
import { fullRing } from '../../../src/control/rebalance/ring-change.ts'
import { VirtualTime } from '../../../src/testing/virtual-time.ts'
import { nextPlacement, placeOnRing } from '../../../src/topology/placement/placement.ts'
import type { RingNode, Topology } from '../../../src/topology/topology.ts'
import { makeTopology } from '../../support/clusters/topologies.ts'

/** Returns a topology in which a fourth node has joined but is not on the ring yet. */
function joined(): Topology {
  const { ring, ...topology } = makeTopology({ nodes: 4, partitions: 60 })
  const nodes = ring.nodes.slice(0, 3)
  const placement = placeOnRing(nodes, topology.groups)
  return { ...topology, ring: { ...ring, nodes, placement, previous: nodes, previousPlacement: placement } }
}

function computed({ ring, groups }: Topology, nodes: readonly RingNode[]): number[][] {
  return placeOnRing(nodes, groups, { nodes: ring.nodes, placement: ring.placement })
}

it('every node precomputes the same partition placement that the later hash ring change produces', async () => {
  for (const self of [0, 1, 2, 3]) {
    const time = new VirtualTime()
    const topology = joined()
    const foreseen = new ForeseenRing(time)
    foreseen.onTopology(topology, self)
    await time.advance(1000)
    const nodes = fullRing(topology, 'keep')
    const placement = nextPlacement(topology, nodes)
    expect(placement).toEqual(computed(topology, nodes))
    expect(nextPlacement(topology, [...nodes])).toBe(placement)
    foreseen.close()
  }
})

it('a precomputed partition placement is not used if the nodes, weights or groups turn out to be different', () => {
  const topology = joined()
  const nodes = fullRing(topology, 'keep')
  nextPlacement(topology, nodes)
  const heavier = nodes.map((node, i) => (i === 3 ? { ...node, weight: 2 } : node))
  expect(nextPlacement(topology, heavier)).toEqual(computed(topology, heavier))
  expect(computed(topology, heavier)).not.toEqual(computed(topology, nodes))
  const groups = topology.groups.map((group) => ({ ...group, replicationFactor: 2 }))
  expect(nextPlacement({ ring: topology.ring, groups }, nodes)).toEqual(
    computed({ ...topology, groups }, nodes),
  )
})
