/** Tests the topology changes that the coordinator proposes on its own initiative. */

import { describe, expect, it } from 'vitest'
import { CoordinatorTasks, chooseStartOver } from '../../../src/control/coordinator-tasks.ts'
import { CopyPositions } from '../../../src/control/copy-positions.ts'
import { SINGLE_NODE } from '../../../src/control/node-options.ts'
import type { Epoch, Incarnation } from '../../../src/kernel/ids.ts'
import type { Liveness } from '../../../src/membership/liveness.ts'
import { VirtualTime } from '../../../src/testing/virtual-time.ts'
import { makeTopology, withPartition } from '../../support/clusters/topologies.ts'

it('the coordinator assigns no new replicas to a hung node, even before that node is suspected', async () => {
  const time = new VirtualTime()
  const liveness: Liveness = { verdict: () => 'alive', isProvenDead: () => false }
  // Node 2 has left the in-sync set of the first partition, which now lacks a replica.
  const topology = withPartition(makeTopology({ nodes: 3 }), 0, { inSync: [0, 1] })
  let isHung = true
  const tasks = new CoordinatorTasks(
    SINGLE_NODE,
    time,
    liveness,
    new CopyPositions({ call: () => Promise.reject() }),
    { isLinked: () => true, isHung: (nodeId) => isHung && nodeId === 'n2' },
    () => undefined,
  )
  const copies = async (): Promise<unknown[]> => {
    await time.advance(2000)
    return tasks.changes(topology).filter(({ kind }) => kind === 'LearnerAdded')
  }
  await copies()
  expect(await copies()).toEqual([])
  isHung = false
  expect(await copies()).toEqual([{ kind: 'LearnerAdded', learners: [expect.objectContaining({ node: 2 })] }])
})

it('the coordinator recovers a lost partition only on a node known to be running, if snapshots are enabled', async () => {
  const time = new VirtualTime()
  const before = withPartition(makeTopology({ nodes: 3 }), 0, { primary: 0, inSync: [0, 1, 2] })
  const nodes = before.nodes.map((node, i) => (i < 2 ? { ...node, state: 'gone' as const } : node))
  let runs = false
  const tasks = new CoordinatorTasks(
    { ...SINGLE_NODE, snapshots: { intervalMs: 1000, onStop: true, keepFulls: 2, bytesPerSecond: 0 } },
    time,
    { verdict: () => 'alive', isProvenDead: () => false },
    new CopyPositions({ call: () => Promise.reject() }),
    { isLinked: () => true, isHung: () => false, runs: () => runs },
    () => undefined,
  )
  const startsOver = async (): Promise<boolean> => {
    await time.advance(1000)
    return tasks.changes({ ...before, nodes }).some(({ kind }) => kind === 'Recovered')
  }
  expect(await startsOver()).toBe(false)
  runs = true
  expect(await startsOver()).toBe(true)
})

it('the coordinator prefers a returned former primary to an empty node when recovering a lost partition', () => {
  // Node 0, the former primary, is back. Node 2 took over the partition from node 0, and has died since.
  const before = withPartition(makeTopology({ nodes: 3 }), 0, {
    primary: 2,
    inSync: [2],
    unsettled: [{ primary: 0, members: [0, 2] }],
  })
  const nodes = before.nodes.map((node, i) => (i === 2 ? { ...node, state: 'failed' as const } : node))
  expect(
    chooseStartOver({ ...before, nodes }, 0, [5, 0, 0], new CopyPositions({ call: () => Promise.reject() }))
      ?.node,
  ).toBe(0)
})

describe('after a restart of all nodes', () => {
  /** A coordinator of three nodes. The first partition has lost its only replica, a former process of the third node. */
  function restarted() {
    const time = new VirtualTime()
    const before = withPartition(makeTopology({ nodes: 3 }), 0, { primary: 2, inSync: [2] })
    const nodes = before.nodes.map((node, i) => (i === 2 ? { ...node, state: 'gone' as const } : node))
    const view = { hasMajority: true, topology: { ...before, nodes } }
    const tasks = new CoordinatorTasks(
      { ...SINGLE_NODE, snapshots: { intervalMs: 1000, onStop: true, keepFulls: 2, bytesPerSecond: 0 } },
      time,
      { verdict: () => 'alive', isProvenDead: () => false },
      new CopyPositions({ call: () => Promise.reject(new Error('the stream is not open')) }),
      { isLinked: () => false, isHung: () => false, hasMajority: () => view.hasMajority },
      () => undefined,
    )
    /** Lets the coordinator tick this often, half a second apart, and counts its proposals to start over. */
    const startOversIn = async (ticks: number): Promise<number> => {
      let count = 0
      for (let tick = 0; tick < ticks; tick++) {
        await time.advance(500)
        tasks.observe(view.topology)
        count += tasks.changes(view.topology).filter(({ kind }) => kind === 'Recovered').length
      }
      return count
    }
    return { view, startOversIn }
  }

  it('the wait for the snapshots of other nodes begins only when a majority of the voters runs', async () => {
    const { view, startOversIn } = restarted()
    view.hasMajority = false
    await startOversIn(60)
    view.hasMajority = true
    expect(await startOversIn(18)).toBe(0)
    expect(await startOversIn(10)).toBeGreaterThan(0)
  })

  it('a node that joins late gets its own time to report its copies', async () => {
    const { view, startOversIn } = restarted()
    await startOversIn(18)
    const { nodes } = view.topology
    const late = nodes
      .slice(2)
      .map((node) => ({ ...node, incarnation: 'late' as Incarnation, state: 'active' as const }))
    view.topology = {
      ...view.topology,
      epoch: (view.topology.epoch + 1) as Epoch,
      nodes: [...nodes, ...late],
    }
    expect(await startOversIn(18)).toBe(0)
    expect(await startOversIn(10)).toBeGreaterThan(0)
  })
})
