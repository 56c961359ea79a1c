/**
 * Keeps a cluster partly healed for minutes: nodes become unavailable and return, some stay unavailable, and one link
 * may stay cut.
 *
 * A partition's writes and reads must succeed within `SERVES_WITHIN_MS` whenever both of these conditions hold:
 *
 * - A majority of the voters are available and still have their disks.
 * - The partition has as many in-sync replicas as its region requires.
 *
 * No voter may lose its vote if fewer than three voters would be left. The applications have ended by then, because they
 * would make such a run four times as long. In runs with sites, the synchronizers keep running.
 */

import type { Cache } from '../../../src/client/cache.ts'
import { integerBetween, type SeededRandom, uniform } from '../../../src/kernel/random.ts'
import { sleep } from '../../../src/kernel/timing/sleep.ts'
import type { NodeCore } from '../../../src/node/node-core.ts'
import type { TestCluster, TestNode } from '../../../src/testing/test-cluster.ts'
import { groupOf, majorityOf, type Topology } from '../../../src/topology/topology.ts'
import { setsToHold, validInSync } from '../../../src/topology/validity.ts'
import { partitionOfKey } from './partition-history.ts'
import { mayLose } from './possible-losses.ts'
import type { RunLog } from './run-log.ts'
import type { Slowness } from './slowness.ts'

/**
 * How soon after the last fault or repair a partition must serve again. The limit applies even on the slowest machines,
 * and even if the partition has lost all its replicas.
 */
const SERVES_WITHIN_MS = 40_000
export const PARTLY_HEALED_MS_MAX = 600_000
/** The name of the machine whose client probes the partitions. */
export const PROBER = 'prober'
/**
 * The possible pauses between two faults or repairs. Some are shorter and some longer than the cluster's timeouts for a
 * failed node. The longest pause exceeds `SERVES_WITHIN_MS`, so it can reveal a partition that fails to recover in
 * time.
 */
const STEPS_MS = [300, 3000, 12_000, 45_000]
const EARLIER_FAULTS_MS = 6500
const LAST_STEP_MS = SERVES_WITHIN_MS + 10_000

export interface PartlyHealedParts {
  readonly cluster: TestCluster
  /** The nodes that have not left the cluster. */
  readonly nodes: readonly TestNode[]
  readonly cache: Cache
  readonly region: string
  readonly random: SeededRandom
  readonly slowness: Slowness
  readonly log: RunLog
}

export class PartlyHealed {
  /** The number of calls that succeeded while a node was unavailable. */
  served = 0
  /** The longest that a partition left a call unanswered. */
  #longestMs = 0
  readonly #parts: PartlyHealedParts
  /** The unavailable nodes, each with the function that brings it back. */
  readonly #away = new Map<TestNode, () => void>()
  /**
   * Maps each partition that should be serving but has not answered a probe to the time since which its answer has been
   * due.
   */
  readonly #owedSinceMs = new Map<number, number>()
  readonly #cuts = new Set<readonly (readonly [string, string])[]>()
  /** The cut link between two nodes, if there is one. The cluster is allowed to exclude either of the two nodes. */
  #link: { readonly ends: readonly TestNode[]; heal(): void } | undefined
  #known: Topology | undefined
  #isOver = false

  constructor(parts: PartlyHealedParts) {
    this.#parts = parts
  }

  /** Runs the faults and probes, and finally brings all nodes back. The caller must advance the virtual time. */
  async run(): Promise<void> {
    const { time } = this.#parts.cluster
    // Pause the nodes and cut the links a second time, once the random faults from earlier in the run have expired.
    // When such a fault expires, it may resume a node or heal a link that should stay down.
    time.after(EARLIER_FAULTS_MS, () => {
      for (const node of this.#parts.slowness.spared) node.host.pause()
      for (const route of [...this.#cuts].flat()) this.#parts.cluster.network.cut(...route)
      this.#owedSinceMs.clear()
    })
    // Wait briefly, because a node cannot be killed in the event-loop turn in which it was started.
    await sleep(time, 1)
    const probing = this.#keys().map((key, partition) => this.#probe(key, partition))
    for (let left = this.#between(3, 6); left > 0; left--) {
      await this.#change(left <= 2)
      this.#owedSinceMs.clear()
      await sleep(time, left === 1 ? LAST_STEP_MS : this.#pick(STEPS_MS))
    }
    this.#isOver = true
    this.#parts.log.say(`PARTLY HEALED: no partition waited for more than ${Math.round(this.#longestMs)} ms`)
    for (const node of this.#away.keys()) this.#bringBack(node)
    this.#link?.heal()
    await Promise.all(probing)
  }

  /**
   * Makes one random change: takes a node down, brings a node back, or cuts a link.
   * @param isLate whether the run is near its end. If so, nodes are brought back while the voters have no majority.
   */
  async #change(isLate: boolean): Promise<void> {
    const { nodes, random } = this.#parts
    const away = [...this.#away.keys()]
    const here = nodes.filter((node) => !this.#away.has(node))
    const returns = this.#hasMajority()
      ? away.length > 0 && uniform(random) < 0.25
      : isLate || here.length < 2
    if (away.length > 0 && returns) this.#bringBack(this.#pick(away))
    else if (this.#link === undefined && here.length > 2 && uniform(random) < 0.25) this.#cutLink(here)
    else if (here.length > 0) await this.#takeAway(this.#pick(here))
  }

  async #takeAway(node: TestNode): Promise<void> {
    const { cluster, nodes, slowness, log } = this.#parts
    const { nodeId, core, host } = node
    const mayDie = core !== undefined && mayLose(cluster, this.#topology, core.incarnation)
    const how = this.#pick([
      ...(['hangs', 'is cut off', 'is cut off from its peers'] as const),
      ...(mayDie ? (['dies', 'dies', 'loses power', 'stops'] as const) : []),
    ])
    log.say(`PARTLY HEALED: ${nodeId} ${how}`)
    if (how === 'hangs') {
      slowness.spared.add(node)
      host.pause()
      this.#away.set(node, () => {
        slowness.spared.delete(node)
        host.resume()
      })
    } else if (how === 'is cut off' || how === 'is cut off from its peers') {
      const others = nodes.map((one) => one.nodeId)
      if (how === 'is cut off') others.push(cluster.clientHost(PROBER).name)
      this.#away.set(node, this.#cut(nodeId, others))
    } else {
      this.#away.set(node, () => cluster.startNode(node))
      if (how === 'stops') await cluster.stopNode(node)
      else cluster.killNode(node, { what: how === 'dies' ? 'process' : 'power' })
    }
  }

  #cutLink(here: readonly TestNode[]): void {
    const a = this.#pick(here)
    const b = this.#pick(here.filter((node) => node !== a))
    this.#parts.log.say(`PARTLY HEALED: ${a.nodeId} and ${b.nodeId} do not reach each other`)
    this.#link = { ends: [a, b], heal: this.#cut(a.nodeId, [b.nodeId]) }
  }

  /** @returns a function that heals the routes, except for routes that another active fault also cuts */
  #cut(nodeId: string, others: readonly string[]): () => void {
    const { network } = this.#parts.cluster
    const routes = others.flatMap((other) => [[nodeId, other] as const, [other, nodeId] as const])
    this.#cuts.add(routes)
    for (const [from, to] of routes) network.cut(from, to)
    return () => {
      this.#cuts.delete(routes)
      const kept = [...this.#cuts].flat().map(String)
      for (const route of routes) if (!kept.includes(String(route))) network.heal(...route)
    }
  }

  #bringBack(node: TestNode): void {
    this.#parts.log.say(`PARTLY HEALED: ${node.nodeId} returns`)
    this.#away.get(node)?.()
    this.#away.delete(node)
  }

  async #probe(key: string, partition: number): Promise<void> {
    const { cluster, cache, log } = this.#parts
    const { time } = cluster
    // In half of the runs, the probe interval is long enough for a node to become idle between probes.
    const everyMs = cluster.nodes.length % 2 === 0 ? 6000 : 2000
    for (let count = 0; !this.#isOver; count++) {
      this.#supervise()
      if (!this.#mustServe(partition)) this.#owedSinceMs.delete(partition)
      else if (!this.#owedSinceMs.has(partition)) this.#owedSinceMs.set(partition, time.monotonicMs())
      const error = await cache
        .set(key, count)
        .then(() => cache.get(key, { read: 'majority' }))
        .then(
          () => undefined,
          (failure: Error) => failure,
        )
      const owedMs = time.monotonicMs() - (this.#owedSinceMs.get(partition) ?? time.monotonicMs())
      this.#longestMs = Math.max(this.#longestMs, owedMs)
      if (owedMs > SERVES_WITHIN_MS && this.#mustServe(partition)) {
        const away = [...this.#away.keys()].map(({ nodeId }) => nodeId).join()
        log.violation(
          `partition ${partition} does not serve without [${away}]: ${error?.message ?? 'too late'}`,
        )
        return
      }
      if (error === undefined) {
        this.#owedSinceMs.delete(partition)
        if (this.#away.size > 0) this.served++
      }
      // Sleep until the next multiple of the interval, so that all partitions are probed at the same moments.
      await sleep(time, error === undefined ? everyMs - (time.monotonicMs() % everyMs) : 1000)
    }
  }

  /** Restarts the nodes that have stopped with a fatal error. */
  #supervise(): void {
    const { cluster, nodes } = this.#parts
    for (const node of nodes) {
      if (this.#away.has(node) || node.core?.failure === undefined) continue
      cluster.killNode(node)
      cluster.startNode(node)
    }
  }

  /** The newest topology that any node has had. */
  get #topology(): Topology {
    for (const { core } of this.#parts.nodes) {
      const topology = core?.control.topology
      if (topology !== undefined && topology.epoch > (this.#known?.epoch ?? 0)) this.#known = topology
    }
    if (this.#known === undefined) throw new Error('no node has a topology')
    return this.#known
  }

  /**
   * Returns whether the list of available nodes passes `test`. If a link between two nodes is cut, `test` runs twice,
   * each time without one of these nodes, and must pass both times.
   */
  #suffice(test: (cores: readonly NodeCore[]) => boolean): boolean {
    const here = this.#parts.nodes.filter((node) => !this.#away.has(node))
    const isCut = this.#link?.ends.every((end) => here.includes(end)) === true
    const ends = isCut ? (this.#link?.ends ?? []) : [undefined]
    return ends.every((end) => test(here.flatMap((node) => (node === end ? [] : (node.core ?? [])))))
  }

  #hasMajority(): boolean {
    const { voters } = this.#topology
    return this.#suffice(
      (cores) =>
        voters.filter(({ diskId }) => cores.some(({ control }) => control.diskId === diskId)).length >=
        majorityOf(voters.length),
    )
  }

  /**
   * Returns whether the partition is required to serve now. A partition that has lost all its replicas counts as having
   * one replica, because the cluster recreates the partition on one node.
   */
  #mustServe(partition: number): boolean {
    const { nodes, partitions } = this.#topology
    const { minInSync, firstPartition } = this.#region()
    const members = partitions[firstPartition + partition]?.inSync.map(
      (node): unknown => nodes[node]?.incarnation,
    )
    const hasCopies = (cores: readonly NodeCore[]): boolean =>
      Math.max(1, cores.filter(({ incarnation }) => members?.includes(incarnation)).length) >= minInSync
    return (
      this.#hasMajority() &&
      this.#suffice(hasCopies) &&
      !this.#needsReplicaBehindCutLink(firstPartition + partition)
    )
  }

  /**
   * Returns whether the cut link separates the partition's new primary from a replica that it needs. A replica is
   * needed if it may hold the only copy of an acknowledged write.
   */
  #needsReplicaBehindCutLink(partition: number): boolean {
    const { nodes, partitions } = this.#topology
    const record = partitions[partition]
    const ends = this.#link?.ends.map(({ core }) =>
      nodes.findIndex((one) => one.incarnation === core?.incarnation),
    )
    if (record === undefined || ends?.includes(record.primary) !== true) return false
    const reached = record.inSync.filter((node) => node === record.primary || !ends.includes(node))
    return !validInSync(setsToHold(record), reached)
  }

  #region(): { regionId: number; minInSync: number; firstPartition: number; partitionCount: number } {
    const topology = this.#topology
    const region = topology.regions.find(({ name }) => name === this.#parts.region)
    const group = region && groupOf(topology, region)
    if (region === undefined || group === undefined)
      throw new Error(`there is no region ${this.#parts.region}`)
    return { ...group, ...region }
  }

  /** Returns one key for each partition. */
  #keys(): string[] {
    const { regionId, partitionCount } = this.#region()
    return Array.from({ length: partitionCount }, (_, partition) => {
      for (let i = 0; ; i++)
        if (partitionOfKey(`probe:${i}`, partitionCount, regionId) === partition) return `probe:${i}`
    })
  }

  #pick<T>(list: readonly T[]): T {
    return list[this.#between(0, list.length - 1)] as T
  }

  #between(min: number, max: number): number {
    return integerBetween(this.#parts.random, min, max)
  }
}
