/** Tests the admin API against a simulated cluster that consists only of its topology record. */

import { describe, expect, it } from 'vitest'
import { chooseStartOver } from '../../../src/control/coordinator-tasks.ts'
import { CopyPositions } from '../../../src/control/copy-positions.ts'
import { AdminRouter } from '../../../src/node/admin/admin-router.ts'
import { AdminService } from '../../../src/node/admin/admin-service.ts'
import { VirtualTime } from '../../../src/testing/virtual-time.ts'
import type { TopologyChange } from '../../../src/topology/changes.ts'
import type { Topology } from '../../../src/topology/topology.ts'
import { isUp } from '../../../src/topology/topology.ts'
import type { AdminApi, RebalanceReply, RebalanceRequest } from '../../../src/wire/services/admin.ts'
import { RebalanceCluster } from '../../support/clusters/rebalance-cluster.ts'

class AdminFixture {
  readonly cluster: RebalanceCluster
  readonly service: AdminApi
  /** A hook that runs just before a proposal is committed, so that a test can make a concurrent change. */
  before: (() => void) | undefined
  proposals = 0

  constructor(nodes: number, partitions = 60) {
    this.cluster = new RebalanceCluster({ nodes, partitions })
    const time = new VirtualTime()
    const service = new AdminService({
      control: {
        topology: () => this.cluster.topology,
        propose: async (transforms: readonly TopologyChange[]) => {
          this.proposals++
          this.before?.()
          this.cluster.commit(...transforms)
        },
        surveyCopies: async () => [],
        chooseStartOver: (topology: Topology, partition: number, primaries: readonly number[]) =>
          chooseStartOver(
            topology,
            partition,
            primaries,
            new CopyPositions({ call: () => Promise.reject() }),
          ),
        reachPrimaries: async () => {},
        hasMajority: () => true,
        members: () =>
          this.cluster.topology.nodes.map(({ nodeId, incarnation, address, state }) => {
            const liveness = isUp(state) ? 'alive' : 'dead'
            return { nodeId, incarnation, address, liveness, proven: false, sinceMs: 0 }
          }),
      },
      nodeId: 'n0',
      clock: time,
      scheduler: time,
    })
    const router = new AdminRouter()
    router.register(service)
    this.service = router.api
  }

  rebalance(action: RebalanceRequest['action'], includeDrained = false): Promise<RebalanceReply> {
    return this.service.rebalance({ action, includeDrained })
  }

  async reasons(): Promise<readonly string[]> {
    return (await this.service.clusterSafe({})).reasons
  }
}

const leave = (nodeId: string, more: { undo?: boolean; force?: boolean } = {}) => {
  return { nodeId, undo: false, force: false, ...more }
}

it('an admin call fails with UNSUPPORTED if no module has registered a handler for it', async () => {
  await expect(new AdminFixture(1).service.listJobs({})).rejects.toMatchObject({ code: 'UNSUPPORTED' })
})

describe('a cluster', () => {
  it('is reported as safe when it is stable, but not while a node is down or catching up', async () => {
    const desk = new AdminFixture(4)
    expect(await desk.service.clusterSafe({})).toEqual({ safe: true, reasons: [] })
    const { safe, findings } = await desk.service.clusterCheck({})
    expect(safe).toBe(true)
    expect(findings).toEqual([])
    desk.cluster.fail('n1')
    expect((await desk.reasons()).join()).toMatch(/failed: n1/)
    desk.cluster.run(2000)
    expect((await desk.reasons()).join()).toMatch(/\d+ of 60 partitions do not have all their copies/)
    desk.cluster.restart('n1')
    desk.cluster.stalled = true
    desk.cluster.run(1000)
    expect((await desk.reasons()).join()).toMatch(/30 of 60 partitions are being copied/)
    desk.cluster.stalled = false
    desk.cluster.run()
    expect(await desk.reasons()).toEqual([])
  })

  it('is reported as unsafe until a new primary has confirmed its takeover', async () => {
    const desk = new AdminFixture(3)
    const [first] = desk.cluster.topology.partitions
    const to = first?.inSync[1] as number
    desk.cluster.commit({
      kind: 'PrimaryMoved',
      moves: [{ partition: 0, partitionEpoch: first?.partitionEpoch as never, node: to }],
    })
    expect(await desk.reasons()).toEqual(['1 of 60 partitions are settling after a change'])
  })

  it.each([
    [1, 'a cluster of one node cannot fail over'],
    [2, 'two nodes cannot fail over'],
  ])('is never reported as safe if it has only %i nodes', async (nodes, said) => {
    expect((await new AdminFixture(nodes).reasons()).join()).toContain(said)
  })

  it('reports lost partitions, and makes them available again on `recover`', async () => {
    const desk = new AdminFixture(5)
    desk.cluster.fail('n1')
    desk.cluster.fail('n2')
    const { findings } = await desk.service.clusterCheck({})
    expect(findings[0]).toMatchObject({ severity: 'critical', code: 'partitions-lost' })
    const status = await desk.service.status({})
    expect(status).toMatchObject({ nodes: 5, nodesUp: 3, partitions: 60, safe: false })
    const { partitions } = await desk.service.recover({})
    expect(partitions).toBe(findings[0]?.count)
    expect((await desk.service.status({})).partitionsBlocked).toBe(0)
  })
})

describe('a node', () => {
  it('can be drained, and the drain can be undone', async () => {
    const desk = new AdminFixture(4)
    expect((await desk.service.drainNode(leave('n3'))).node).toMatchObject({ drained: true, state: 'active' })
    desk.cluster.run()
    expect((await desk.service.getNode({ nodeId: 'n3' })).node).toMatchObject({ primaries: 0, backups: 0 })
    expect(await desk.reasons()).toEqual([])
    const before = desk.proposals
    await desk.service.drainNode(leave('n3'))
    expect(desk.proposals).toBe(before)
    await desk.service.drainNode(leave('n3', { undo: true }))
    desk.cluster.run()
    expect((await desk.service.getNode({ nodeId: 'n3' })).node.backups).toBeGreaterThan(20)
  })

  it('is decommissioned once its data has moved, unless the decommission is undone', async () => {
    const desk = new AdminFixture(4)
    const reply = await desk.service.decommissionNode(leave('n3'))
    expect(reply.node).toMatchObject({ state: 'leaving', drained: true })
    await desk.service.decommissionNode(leave('n3', { undo: true }))
    desk.cluster.run()
    expect(desk.cluster.held('n3')).toBeGreaterThan(40)
    await desk.service.decommissionNode(leave('n3'))
    desk.cluster.run()
    expect((await desk.service.listNodes({})).nodes.map(({ nodeId }) => nodeId)).toEqual(['n0', 'n1', 'n2'])
    await expect(desk.service.getNode({ nodeId: 'n3' })).rejects.toThrow(
      'there is no node n3; there are n0, n1, n2',
    )
  })

  it('draining or decommissioning must be forced if the other nodes cannot hold all replicas', async () => {
    const desk = new AdminFixture(3)
    await expect(desk.service.drainNode(leave('n1'))).rejects.toThrow('2 nodes for 3 copies')
    await expect(desk.service.decommissionNode(leave('n1'))).rejects.toThrow('2 nodes for 3 copies')
    await desk.service.decommissionNode(leave('n1', { force: true }))
    desk.cluster.run()
    // The decommissioned node holds no partitions. It is still a consensus voter, because the set of voters does not
    // depend on the hash ring.
    expect(desk.cluster.held('n1')).toBe(0)
  })

  it('can be removed only after it has failed', async () => {
    const desk = new AdminFixture(4)
    await expect(desk.service.removeNode({ nodeId: 'n1' })).rejects.toThrow('node decommission n1')
    desk.cluster.fail('n1')
    await expect(desk.service.decommissionNode(leave('n1'))).rejects.toThrow('node remove n1')
    await desk.service.removeNode({ nodeId: 'n1' })
    desk.cluster.run()
    expect(desk.cluster.topology.ring.nodes).toHaveLength(3)
    expect(desk.cluster.isDone).toBe(true)
  })
})

describe('a rebalance', () => {
  it('can be planned, paused, resumed and cancelled', async () => {
    const desk = new AdminFixture(3)
    desk.cluster.join('n3')
    const plan = await desk.rebalance('DRY_RUN')
    expect(plan.copiesToMove).toBeGreaterThan(40)
    expect(plan.loads.find(({ nodeId }) => nodeId === 'n3')).toMatchObject({ copies: 0 })
    expect(desk.proposals).toBe(0)
    await desk.rebalance('START')
    desk.cluster.run(500)
    expect((await desk.rebalance('PAUSE')).progress.state).toBe('paused')
    expect((await desk.rebalance('SHOW')).progress.copiesTotal).toBe(plan.copiesToMove)
    expect((await desk.rebalance('RESUME')).progress.state).toBe('running')
    await desk.rebalance('CANCEL')
    desk.cluster.run()
    expect(desk.cluster.held('n3')).toBe(0)
    // After the cancellation, n3 stays empty until a rebalance is started with `includeDrained`.
    await desk.rebalance('START')
    desk.cluster.run()
    expect(desk.cluster.held('n3')).toBe(0)
    await desk.rebalance('START', true)
    desk.cluster.run()
    expect(desk.cluster.held('n3')).toBe(plan.copiesToMove)
  })

  it('cannot be cancelled if none was started', async () => {
    await expect(new AdminFixture(3).rebalance('CANCEL')).rejects.toThrow('no rebalance to cancel')
  })
})

describe('a region', () => {
  const settings = { ttlMs: 60_000, durability: 'all' }

  it('can be created, altered and dropped', async () => {
    const { service } = new AdminFixture(3)
    const { region } = await service.createRegion({ name: 'sessions', group: '', settings })
    expect(region).toMatchObject({ name: 'sessions', ttlMs: 60_000, durability: 'all', read: 'primary' })
    const altered = await service.alterRegion({ name: 'sessions', settings: { read: 'nearest' } })
    expect(altered.region).toEqual({ ...region, read: 'nearest' })
    expect((await service.listRegions({})).regions).toEqual([altered.region])
    await service.dropRegion({ name: 'sessions' })
    expect((await service.listRegions({})).regions).toEqual([])
  })

  it.each<[string, (service: AdminApi) => Promise<unknown>, string]>([
    [
      'an invalid region name',
      (s) => s.createRegion({ name: 'a b', group: '', settings: null }),
      '1 to 64 letters',
    ],
    ['an unknown group', (s) => s.createRegion({ name: 'a', group: 'x', settings: null }), 'no group x'],
    [
      'an unknown read mode',
      (s) => s.createRegion({ name: 'a', group: '', settings: { read: 'x' } }),
      'use primary',
    ],
    [
      'a negative time to live',
      (s) => s.createRegion({ name: 'a', group: '', settings: { ttlMs: -1 } }),
      'ttl of region a is -1',
    ],
    ['an unknown region', (s) => s.alterRegion({ name: 'a', settings: null }), 'no region a'],
    ['default', (s) => s.dropRegion({ name: 'default' }), 'cannot be dropped'],
  ])('cannot be created, altered or dropped with an invalid argument: %s', async (_, call, said) => {
    await expect(call(new AdminFixture(3).service)).rejects.toThrow(said)
  })
})

describe('a topology change', () => {
  it('is proposed again if a concurrent change is committed first', async () => {
    const desk = new AdminFixture(4)
    desk.before = () => {
      desk.before = undefined
      desk.cluster.join('n4')
      desk.cluster.run(2000)
    }
    await desk.service.drainNode(leave('n3'))
    expect(desk.proposals).toBe(2)
    expect(desk.cluster.topology.ring.nodes.map(({ weight }) => weight)).toEqual([1, 1, 1, 0, 1])
  })

  it('fails if concurrent changes keep being committed first', async () => {
    const desk = new AdminFixture(4)
    let flip = false
    desk.before = () => {
      flip = !flip
      const { nodes } = desk.cluster.topology.ring
      const changed = nodes.map((node) => (node.nodeId === 'n0' ? { ...node, weight: flip ? 2 : 1 } : node))
      desk.cluster.commit({ kind: 'RingChanged', expected: nodes, nodes: changed })
    }
    await expect(desk.service.drainNode(leave('n3'))).rejects.toThrow('changed concurrently: try again')
  })
})
