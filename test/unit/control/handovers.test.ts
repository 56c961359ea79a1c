/** Tests when a primary hands over the partitions for which the hash ring chooses another primary. */

import { expect, it } from 'vitest'
import { Handovers } from '../../../src/control/handovers.ts'
import { VirtualTime } from '../../../src/testing/virtual-time.ts'
import { applyAll } from '../../../src/topology/apply-change.ts'
import { wantedPlacement } from '../../../src/topology/placement/placement.ts'
import type { PartitionRecord, Topology } from '../../../src/topology/topology.ts'
import { makeTopology, withPartition } from '../../support/clusters/topologies.ts'

/** A topology in which node 0 is the primary of all 60 partitions, although the ring assigns 20 to each node. */
const LED_BY_ONE: Topology = (() => {
  const topology = makeTopology({ nodes: 3, partitions: 60 })
  return {
    ...topology,
    partitions: topology.partitions.map((one) => ({ ...one, primary: 0, inSync: [0, 1, 2] })),
  }
})()

async function run(
  start: Topology,
  forMs: number,
  self = 0,
  lateMs = 0,
  isServing = true,
): Promise<{ moved: number[]; topology: Topology; most: number }> {
  const time = new VirtualTime()
  const moved: number[] = []
  let topology = start
  let most = 0
  let now = 0
  let skewMs = 0
  const handovers = new Handovers({
    clock: { wallMs: () => time.wallMs(), monotonicMs: () => time.monotonicMs() + skewMs },
    scheduler: time,
    calls: undefined,
    reaches: () => true,
    topology: () => topology,
    self: () => self,
    isServing: () => isServing,
    move(partition, node) {
      now++
      moved.push(partition)
      const { partitionEpoch } = topology.partitions[partition] as PartitionRecord
      time.after(20, () => {
        const move = { partition, partitionEpoch, node }
        topology = applyAll(topology, [{ kind: 'PrimaryMoved', moves: [move] }]).topology
      })
      return true
    },
  })
  for (let atMs = 0; atMs < forMs; atMs += 100) {
    now = 0
    skewMs += lateMs
    await time.advance(100)
    most = Math.max(most, now)
  }
  handovers.close()
  return { moved, topology, most }
}

it('a primary hands over 8 partitions at a time, and finishes within 1.5 s', async () => {
  const { moved, topology, most } = await run(LED_BY_ONE, 1500)
  expect(new Set(moved).size).toBe(40)
  expect(most).toBe(8)
  expect(topology.partitions.map(({ primary }) => primary)).toEqual(
    wantedPlacement(topology).map(([first]) => first),
  )
})

it('a primary hands over its other partitions even while one partition lacks a replica', async () => {
  const lacking = withPartition(LED_BY_ONE, 11, { inSync: [0, 1] })
  expect((await run(lacking, 1500)).moved.length).toBeGreaterThanOrEqual(39)
})

it('a primary hands over one partition at a time while its event loop is busy', async () => {
  const { moved } = await run(LED_BY_ONE, 2000, 0, 20)
  expect(moved.length).toBeGreaterThan(8 + 3)
  expect(moved.length).toBeLessThanOrEqual(8 + 7)
})

it('a node hands over nothing if it is not the primary of any partition, or is not in the topology', async () => {
  expect((await run(LED_BY_ONE, 5000, 1)).moved).toEqual([])
  expect((await run(LED_BY_ONE, 5000, -1)).moved).toEqual([])
})

it('a primary hands over 32 partitions at a time while it serves no clients', async () => {
  const { moved, most } = await run(LED_BY_ONE, 500, 0, 0, false)
  expect(most).toBe(32)
  expect(new Set(moved).size).toBe(40)
})
