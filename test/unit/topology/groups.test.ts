/** Tests changes of placement groups on the topology record, without running nodes. */

import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { cancelledRing, ringChange } from '../../../src/control/rebalance/ring-change.ts'
import type { NodeId } from '../../../src/kernel/ids.ts'
import { applyAll } from '../../../src/topology/apply-change.ts'
import { decodeChanges, encodeChanges } from '../../../src/topology/change-codec.ts'
import type { TopologyChange } from '../../../src/topology/changes.ts'
import { decodeTopology, encodeTopology } from '../../../src/topology/codec.ts'
import { placingOf } from '../../../src/topology/placement/groups.ts'
import type { GroupRecord } from '../../../src/topology/topology.ts'
import { misplaced } from '../../simulation/harness/regrouping.ts'
import { RebalanceCluster } from '../../support/clusters/rebalance-cluster.ts'
import { makeTopology } from '../../support/clusters/topologies.ts'
import { sized } from '../../support/runner/test-size.ts'

const NAMES = ['n0', 'n1', 'n2', 'n3'] as NodeId[]
const placings = fc.record({ replicationFactor: fc.integer({ min: 1, max: 4 }), nodes: fc.subarray(NAMES) })
const created: TopologyChange = {
  kind: 'GroupCreated',
  group: { name: 'more', replicationFactor: 2, partitionCount: 5, nodes: NAMES.slice(2) },
}

it('each partition ends up on the nodes of its placement group, after any group changes or a cancelled join', async () => {
  const steps = fc.array(fc.tuple(fc.nat(1), placings, fc.nat(4)), { minLength: 1, maxLength: 4 })
  const property = fc.property(steps, fc.boolean(), (changes, cancels) => {
    const cluster = new RebalanceCluster({ nodes: 4, partitions: 6 })
    cluster.topology = { ...cluster.topology, featureLevel: 7 }
    cluster.join('n4')
    cluster.run(1500)
    cluster.commit(...decodeChanges(encodeChanges([created])))
    for (const [at, placing, pauses] of changes) {
      const group = cluster.topology.groups[at] as GroupRecord
      const change = { kind: 'GroupAltered', name: group.name, expected: placingOf(group), placing } as const
      cluster.commit(...decodeChanges(encodeChanges([change])))
      expect(placingOf(cluster.topology.groups[at] as GroupRecord)).toEqual(placing)
      cluster.run(100 * pauses)
    }
    const cancel = cancels ? ringChange(cluster.topology, cancelledRing(cluster.topology)) : undefined
    if (cancel !== undefined) cluster.commit(cancel)
    cluster.run()
    expect(misplaced(cluster.topology)).toEqual([])
    expect(decodeTopology(encodeTopology(cluster.topology, 'node'))).toEqual(cluster.topology)
    expect(decodeTopology(encodeTopology(cluster.topology, 'client')).groups.some((one) => one.nodes)).toBe(
      false,
    )
  })
  await fc.assert(property, { numRuns: sized(8, 25) })
})

it('a group change is refused if it is outdated or invalid, or the feature level is too low', () => {
  const topology = makeTopology({ nodes: 4 })
  const from = (before: number, after: number): TopologyChange => ({
    kind: 'GroupAltered',
    name: 'default',
    expected: { replicationFactor: before, nodes: [] },
    placing: { replicationFactor: after, nodes: [] },
  })
  const { refused } = applyAll({ ...topology, featureLevel: 7 }, [from(3, 4), from(3, 1), from(4, 0)])
  expect(refused).toEqual([
    undefined,
    expect.stringContaining('concurrently'),
    expect.stringContaining('empty'),
  ])
  expect(applyAll({ ...topology, featureLevel: 6 }, [from(3, 4), created]).applied).toBe(0)
})
