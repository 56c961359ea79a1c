/**
 * A cluster for tests that script a specific sequence of events, such as holding a frame back, killing a node, and then
 * delivering the frame. The invariants of the simulation are checked after every event. The test fails if an invariant
 * is violated or a node logs an internal error.
 */

import { expect, onTestFinished } from 'vitest'
import type { Cache } from '../../../src/client/cache.ts'
import type { SetOptions } from '../../../src/client/options/client-options.ts'
import type { FullDataPlane } from '../../../src/features/features.ts'
import type { SimulatedFrame } from '../../../src/testing/simulated-network.ts'
import { TestCluster, type TestClusterOptions, type TestNode } from '../../../src/testing/test-cluster.ts'
import type { TopologyChange } from '../../../src/topology/changes.ts'
import type { Topology } from '../../../src/topology/topology.ts'
import { contentOf } from '../../support/workloads/version-witness.ts'
import { noCoverage } from './coverage.ts'
import { unhealed } from './healing.ts'
import { Invariants } from './invariants.ts'
import { RunLog } from './run-log.ts'
import { TopologyWatch } from './topology-watch.ts'

export interface HeldFrame extends SimulatedFrame {
  release(): void
  /** Drops the frame by resetting its connection. */
  lose(): void
}

export function keysOf(count: number, prefix = 'key'): string[] {
  return Array.from({ length: count }, (_, i) => `${prefix}:${i}`)
}

export class ScriptedCluster extends TestCluster {
  /** A client with a long timeout, on the machine `app`. */
  cache!: Cache
  readonly #watch: TopologyWatch
  readonly #delivered: { readonly type: number | undefined; readonly from: string }[] = []

  /** @param expected violations that the test causes on purpose */
  static async start(options: TestClusterOptions = {}, expected?: RegExp): Promise<ScriptedCluster> {
    const log: RunLog = new RunLog(() => cluster.time.monotonicMs(), undefined)
    const cluster = new ScriptedCluster(options, log)
    onTestFinished(() => {
      cluster.close()
      expect(log.violations.filter((what) => expected?.test(what) !== true)).toEqual([])
    })
    await cluster.start()
    cluster.cache = await cluster.connect({ timeout: '30s', compression: false })
    return cluster
  }

  private constructor(options: TestClusterOptions, log: RunLog) {
    super({ network: { slowShare: 0 }, log: (nodeId) => log.of(nodeId), ...options })
    const coverage = noCoverage()
    this.#watch = new TopologyWatch(coverage, log, () => this.time.monotonicMs())
    const invariants = new Invariants(this, this.#watch, coverage, log)
    this.time.afterEvent = () => invariants.check()
    this.network.onDelivery = (from, _, body) => this.#delivered.push({ type: body[0], from })
  }

  /** The newest topology that any node knows. */
  get record(): Topology {
    return this.#watch.newest as Topology
  }

  node(at: number): TestNode {
    return this.nodes[at] as TestNode
  }

  plane(node: TestNode): FullDataPlane {
    return node.core?.dataPlane as FullDataPlane
  }

  /**
   * Returns the nodes of the partition's in-sync set, with the primary first. The return type assumes the usual three
   * replicas.
   */
  replicas(partition = 0): [TestNode, TestNode, TestNode] {
    const { nodes, partitions } = this.record
    const found = partitions[partition]?.inSync.map((at) =>
      this.nodes.find(({ nodeId }) => nodeId === nodes[at]?.nodeId),
    )
    return found as [TestNode, TestNode, TestNode]
  }

  content(node: TestNode, partition = 0): Map<string, string> {
    return contentOf(this.plane(node).engine, partition)
  }

  /** Returns how many frames of the given type have been delivered so far. */
  delivered(type: number, from?: TestNode): number {
    return this.#delivered.filter((one) => one.type === type && one.from === (from?.nodeId ?? one.from))
      .length
  }

  /**
   * Advances time until a matching frame is about to arrive, and holds back that frame and the later frames of its
   * stream.
   * @throws if no matching frame is sent
   */
  holdNext(type: number, matches: (frame: SimulatedFrame) => boolean = () => true): Promise<HeldFrame> {
    let held: SimulatedFrame | undefined
    const caught = new Promise<HeldFrame>((resolve) => {
      const release = this.network.hold((frame) => {
        if (held === undefined && frame.type === type && matches(frame)) {
          held = frame
          resolve({ ...frame, release, lose: () => this.network.reset(frame.from, frame.to, frame.lane) })
        }
        return frame.body === held?.body
      })
    })
    return this.run(caught)
  }

  /**
   * Intercepts all topology changes of the given kind that the running nodes try to propose.
   * @returns a function that proposes the intercepted changes through a given node
   */
  withhold(kind: TopologyChange['kind']): (through: TestNode) => void {
    const held: TopologyChange[] = []
    let isHolding = true
    for (const control of this.nodes.flatMap(({ core }) => core?.control ?? [])) {
      const propose = control.propose.bind(control)
      control.propose = (change) =>
        isHolding && change.kind === kind ? void held.push(change) : propose(change)
    }
    return (through) => {
      isHolding = false
      expect(held).not.toEqual([])
      for (const change of held) through.core?.control.propose(change)
    }
  }

  /**
   * Makes the replica on `to` the primary of the partition. Also pauses rebalancing, which would otherwise undo the
   * move.
   */
  async move(to: TestNode, partition = 0): Promise<void> {
    to.core?.control.propose({ kind: 'RingPaused', paused: true })
    await this.waitFor(() => this.record.ring.paused)
    const { replicator } = this.plane(to)
    await this.waitFor(() =>
      this.plane(this.replicas(partition)[0]).replicator.movePrimary(partition, replicator.self),
    )
    await this.waitFor(() => replicator.replica(partition)?.role === 'primary')
  }

  async fill(keys: readonly string[], value: unknown, options: SetOptions = {}): Promise<void> {
    for (let at = 0; at < keys.length; at += 1000)
      await this.run(Promise.all(keys.slice(at, at + 1000).map((key) => this.cache.set(key, value, options))))
  }

  read(keys: readonly string[]): Promise<unknown[]> {
    return this.run(this.cache.mget(keys, { read: 'linearizable' }))
  }

  healed(): Promise<void> {
    return this.waitFor(() => unhealed(this).length === 0, 60_000)
  }

  async stopAll(): Promise<void> {
    await this.run(Promise.all(this.nodes.map((node) => this.stopNode(node))))
  }

  startAll(): void {
    for (const node of this.nodes) this.startNode(node)
  }
}
