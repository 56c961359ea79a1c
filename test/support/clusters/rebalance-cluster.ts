/**
 * Models a cluster by its topology alone, for tests of rebalancing. Every proposal is committed. The modelled primaries
 * confirm changes of their in-sync sets, promote newly copied replicas, and hand partitions over as the ring requires.
 * Time passes in steps of 100 ms.
 */

import { expect } from 'vitest'
import { wantedHandover } from '../../../src/control/rebalance/plan.ts'
import { RebalanceDriver, type RebalanceOptions } from '../../../src/control/rebalance/rebalance-driver.ts'
import type { Incarnation } from '../../../src/kernel/ids.ts'
import { applyAll } from '../../../src/topology/apply-change.ts'
import type { TopologyChange } from '../../../src/topology/changes.ts'
import { firstPartitions, firstRing, wantedPlacement } from '../../../src/topology/placement/placement.ts'
import { isUp, type NodeRecord, type Topology } from '../../../src/topology/topology.ts'
import { isBlocked } from '../../../src/topology/validity.ts'
import { SUPPORTED_LEVELS } from '../../../src/wire/feature-levels.ts'
import { makeTopology, nodeNamed, type TopologyShape } from './topologies.ts'

const STEP_MS = 100

export class RebalanceCluster {
  topology: Topology
  nowMs = 0
  driver: RebalanceDriver
  /** The number of new replicas that have finished copying and joined an in-sync set. */
  copies = 0
  /** Whether copying is stalled, so that no new replica joins an in-sync set. */
  stalled = false
  readonly #options: Partial<RebalanceOptions>
  #starts = 1

  constructor(shape: TopologyShape, options: Partial<RebalanceOptions> = {}) {
    const topology = makeTopology(shape)
    const ring = firstRing(topology.ring.nodes, topology.groups)
    this.topology = { ...topology, ring, partitions: firstPartitions(ring.placement) }
    // Use small limits, so that even a rebalance of few partitions takes several steps.
    this.#options = { movesPerNodeMax: 2, repairsPerNodeMax: (shape.partitions ?? 8) / 2, ...options }
    this.driver = new RebalanceDriver(this.#options)
  }

  /**
   * Replaces the rebalance driver with a new instance that knows only the topology, as after a crash of the
   * coordinator.
   */
  replaceDriver(): void {
    this.driver = new RebalanceDriver(this.#options)
  }

  step(): void {
    this.nowMs += STEP_MS
    const { nodes } = this.topology
    const isAlive = (nodeId: string, incarnation: string): boolean =>
      nodes.some((node) => node.nodeId === nodeId && node.incarnation === incarnation && isUp(node.state))
    this.commit(...this.driver.changes(this.topology, isAlive, this.nowMs))
    this.#settle()
    if (!this.stalled) this.#promote()
    this.#handOver()
  }

  /**
   * Runs steps for `forMs`, or by default until the topology has not changed for a while.
   * @returns the elapsed time in milliseconds
   */
  run(forMs?: number): number {
    const startMs = this.nowMs
    for (let quiet = 0; forMs === undefined ? quiet < 30 : this.nowMs < startMs + forMs;) {
      const before = this.topology.epoch
      this.step()
      quiet = this.topology.epoch === before ? quiet + 1 : 0
      expect(this.nowMs - startMs).toBeLessThan(3_600_000)
    }
    return this.nowMs - startMs
  }

  commit(...transforms: TopologyChange[]): void {
    if (transforms.length > 0) this.topology = applyAll(this.topology, transforms).topology
  }

  node(name: string): NodeRecord {
    const node = this.topology.nodes.find(({ nodeId, state }) => nodeId === name && state !== 'gone')
    if (node === undefined) throw new Error(`no node ${name}`)
    return node
  }

  process(name: string): Pick<NodeRecord, 'nodeId' | 'incarnation'> {
    const { nodeId, incarnation } = this.node(name)
    return { nodeId, incarnation }
  }

  join(name: string): void {
    this.commit({
      kind: 'NodeJoined',
      levelMax: SUPPORTED_LEVELS.max,
      node: nodeNamed(name, `${name}.${++this.#starts}`),
    })
  }

  fail(name: string): void {
    this.commit({ kind: 'NodeFailed', process: this.process(name) })
  }

  back(name: string): void {
    this.commit({ kind: 'NodeJoined', levelMax: SUPPORTED_LEVELS.max, node: this.node(name) })
  }

  restart(name: string): void {
    const node = { ...this.node(name), incarnation: `${name}.${++this.#starts}` as Incarnation }
    this.commit({ kind: 'NodeRestarted', levelMax: SUPPORTED_LEVELS.max, old: this.process(name), node })
  }

  /** Returns the number of in-sync copies on a node. */
  held(name: string): number {
    const at = this.topology.nodes.indexOf(this.node(name))
    return this.topology.partitions.filter(({ inSync }) => inSync.includes(at)).length
  }

  /** Whether every partition has exactly the primary and the replicas that the ring assigns to it. */
  get isDone(): boolean {
    const wanted = wantedPlacement(this.topology)
    return this.topology.partitions.every(
      ({ primary, inSync, learners }, p) =>
        learners.length === 0 &&
        primary === wanted[p]?.[0] &&
        inSync.length === wanted[p]?.length &&
        inSync.every((node) => wanted[p]?.includes(node)),
    )
  }

  #settle(): void {
    const partitions = this.topology.partitions.flatMap((record, partition) =>
      record.unsettled.length > 0 &&
      !isBlocked(this.topology, record) &&
      record.inSync.every((node) => isUp(this.topology.nodes[node]?.state))
        ? [{ partition, partitionEpoch: record.partitionEpoch }]
        : [],
    )
    if (partitions.length > 0) this.commit({ kind: 'Settled', partitions })
  }

  #promote(): void {
    const learners = this.topology.partitions.flatMap(({ partitionEpoch, learners }, partition) =>
      learners.slice(0, 1).map((learner) => ({ partition, partitionEpoch, ...learner })),
    )
    this.copies += learners.length
    if (learners.length > 0) this.commit({ kind: 'LearnerPromoted', learners })
  }

  #handOver(): void {
    const moves = this.topology.partitions.flatMap(({ partitionEpoch }, partition) => {
      const node = wantedHandover(this.topology, partition)
      return node === undefined ? [] : [{ partition, partitionEpoch, node }]
    })
    if (moves.length > 0) this.commit({ kind: 'PrimaryMoved', moves })
  }
}
