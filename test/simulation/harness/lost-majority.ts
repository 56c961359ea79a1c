/**
 * Simulates the permanent loss of a majority of the voters. An operator forces a recovery, and the lost nodes return
 * afterwards.
 *
 * Before the loss, the survivors may have been cut off, so that the other nodes continued without them. The lost nodes
 * die, lose power or hang, and some are replaced before the recovery. A survivor may restart.
 *
 * These invariants are checked in addition to the usual ones:
 * 1. A recovery is refused while a majority answers, and succeeds once no majority does.
 * 2. Each partition continues with the longest log that a survivor holds. In a region with `keepAfterLoss`, the entries
 *    of that log can be read.
 * 3. The regions are unchanged, and all epochs are higher than any epoch before the recovery.
 * 4. A former member never becomes a member or a voter again, and it stops when it returns.
 * 5. Writes that are acknowledged after the recovery are kept.
 */

import { isDeepStrictEqual } from 'node:util'
import type { Cache } from '../../../src/client/cache.ts'
import { toCacheError } from '../../../src/kernel/errors.ts'
import { integerBetween, type SeededRandom, uniform } from '../../../src/kernel/random.ts'
import { sleep } from '../../../src/kernel/timing/sleep.ts'
import type { TestCluster, TestNode } from '../../../src/testing/test-cluster.ts'
import { majorityOf, type Topology } from '../../../src/topology/topology.ts'
import type { Coverage } from './coverage.ts'
import type { Faults } from './faults.ts'
import { partitionOfKey } from './partition-history.ts'
import type { RunLog } from './run-log.ts'
import { KEPT } from './scenario.ts'
import type { TopologyWatch } from './topology-watch.ts'

export interface LostMajorityPorts {
  readonly cluster: TestCluster
  readonly cache: Cache
  readonly random: SeededRandom
  readonly watch: TopologyWatch
  readonly coverage: Coverage
  readonly log: RunLog
  readonly partitions: number
}

const KEYS = 16
/** How long to wait until all previously injected faults have ended. */
const CALM_MS = 6500
const WAIT_MS_MAX = 25_000

export class LostMajority {
  readonly #ports: LostMajorityPorts
  readonly #founders: number
  /**
   * The keys that must still exist at the end of the run, each with the time at which that requirement began. A key is
   * excused if its partition loses its in-sync replicas after that time.
   */
  readonly #kept = new Map<string, number>()
  /** The disks of the nodes that were lost. */
  readonly #formerDisks = new Set<string>()
  #checked: Topology | undefined
  isStriking = false
  isOver = false

  constructor(ports: LostMajorityPorts) {
    this.#ports = ports
    this.#founders = ports.cluster.nodes.length
  }

  /**
   * Writes the initial keys, and checks that a healthy cluster refuses a forced recovery. Call this before any fault.
   */
  async prepare(): Promise<void> {
    const { cluster, log } = this.#ports
    await this.#write('before')
    await this.#pause(500)
    const outcome = await cluster.nodes[0]?.core?.recovery
      .forceRecovery({ dryRun: false })
      .catch(toCacheError)
    if (!(outcome instanceof Error)) log.violation('a recovery was forced beside a majority')
  }

  async run(faults: Faults): Promise<void> {
    await this.#pause(this.#between(0, 3000))
    this.isStriking = true
    await faults.runExclusiveFault(() => this.#strike())
    this.isStriking = false
    await Promise.all([this.#write('after'), this.#pause(this.#between(1000, 4000))])
    this.isOver = true
  }

  /** Checks that no former member has rejoined after the recovery. Call this after each event. */
  check(): void {
    const { newest } = this.#ports.watch
    if (newest?.recovery === undefined || newest === this.#checked) return
    this.#checked = newest
    for (const { nodeId, diskId } of [
      ...newest.voters,
      ...newest.nodes.filter(({ state }) => state !== 'gone'),
    ])
      if (this.#formerDisks.has(diskId)) this.#ports.log.violation(`the former member ${nodeId} is back`)
  }

  /** Checks that the expected keys have survived the recovery. Call this once the cluster has healed. */
  async finish(): Promise<void> {
    const { cache, watch, log } = this.#ports
    for (const [key, sinceMs] of this.#kept) {
      const value = await cache.get(key, { timeout: 20_000 })
      const isExcused = (watch.lastRecovered.get(this.#partitionOf(key)) ?? -1) > sinceMs
      if (value !== key && !isExcused) log.violation(`${key} did not outlive the forced recovery`)
    }
  }

  async #strike(): Promise<void> {
    const { cluster, watch, log } = this.#ports
    // First let the cluster recover from earlier faults, so that all survivors know the current topology. Waiting also
    // ensures that no timer of an earlier fault resumes a node that is meant to stay lost.
    await this.#pause(CALM_MS)
    for (const node of cluster.nodes.filter(({ core }) => core === undefined || core.failure !== undefined)) {
      cluster.killNode(node)
      cluster.startNode(node)
    }
    await this.#until('the cluster is whole', () => this.#isClusterHealthy())
    const lost = this.#chooseLost(watch.newest as Topology)
    const survivors = cluster.nodes.filter((node) => !lost.includes(node))
    log.say(`FAULT the majority is lost: ${lost.map(({ nodeId }) => nodeId).join(', ')}`)
    const isCutOff = this.#chance(0.4)
    if (isCutOff) {
      for (const { nodeId: a } of survivors)
        for (const { nodeId: b } of lost) {
          cluster.network.cut(a, b)
          cluster.network.cut(b, a)
        }
      await this.#pause(this.#between(200, 6000))
    }
    for (const node of lost) {
      this.#formerDisks.add(node.core?.control.diskId ?? '')
      if (this.#chance(0.25)) node.host.pause()
      else cluster.killNode(node, { what: this.#chance(0.4) ? 'power' : 'process' })
    }
    cluster.network.healAll()
    const replaced = lost.filter(({ core }) => core === undefined && this.#chance(0.3))
    for (const node of replaced) cluster.startNode(node, { disk: 'empty' })
    const restarted = survivors.find(() => this.#chance(0.15))
    if (restarted !== undefined) {
      cluster.killNode(restarted)
      cluster.startNode(restarted)
    }
    await this.#pause(this.#between(3500, 5000))
    await this.#force(survivors)
    for (const node of lost) if (!replaced.includes(node)) await this.#bringBack(node)
    await this.#until('the lost nodes are replaced', () => {
      for (const node of cluster.nodes) if (node.core?.failure !== undefined) this.#replace(node)
      return this.#isClusterHealthy()
    })
  }

  /** Chooses the nodes to lose: enough voters that no majority is left, and sometimes further nodes. */
  #chooseLost({ voters }: Topology): TestNode[] {
    const left = [...this.#ports.cluster.nodes]
    const lost: TestNode[] = []
    const votersLeft = (): number =>
      left.filter((node) => voters.some((v) => v.nodeId === node.nodeId)).length
    while (left.length > 1 && (votersLeft() >= majorityOf(voters.length) || this.#chance(0.2)))
      lost.push(...left.splice(this.#between(0, left.length - 1), 1))
    // Make sure that one of the cluster's original nodes survives, because replacement nodes know only the addresses of
    // the original nodes.
    const isFounder = (node: TestNode): boolean => this.#ports.cluster.nodes.indexOf(node) < this.#founders
    if (!left.some(isFounder)) lost.splice(lost.findIndex(isFounder), 1, ...left)
    return lost
  }

  async #force(survivors: readonly TestNode[]): Promise<void> {
    const { watch, log, coverage, cluster } = this.#ports
    const asked = survivors[this.#between(0, survivors.length - 1)] as TestNode
    const before = watch.newest as Topology
    const longest = before.partitions.map((_, p) => Math.max(...survivors.map((node) => logEnd(node, p))))
    const whole = [...this.#kept.keys()].filter((key) => {
      const p = this.#partitionOf(key)
      return (longest[p] ?? -1) > 0 && !watch.recovered.has(p)
    })
    // Retry the forced recovery as an operator would, until its dry run lists all running nodes and the real command
    // succeeds.
    const running = cluster.nodes.filter(
      // Exclude nodes that have stopped with a fatal error. A replacement node can stop in this way if an earlier disk
      // fault is still active.
      ({ core, host }) => core !== undefined && core.failure === undefined && !host.paused,
    )
    for (let attempt = 0; ; attempt++) {
      try {
        const plan = await asked.core?.recovery.forceRecovery({ dryRun: true })
        if (plan?.survivors.length !== running.length) throw new Error(`only ${plan?.survivors} answer`)
        await asked.core?.recovery.forceRecovery({ dryRun: false })
        break
      } catch (error) {
        if (attempt === 20) throw error
        log.say(`the recovery is refused: ${String(error)}`)
        await this.#pause(1000)
      }
    }
    coverage.forced++
    const after = asked.core?.control.topology as Topology
    log.say(`${asked.nodeId} has forced a recovery`)
    if (!isDeepStrictEqual(after.regions, before.regions)) log.violation('regions have changed')
    if (after.epoch <= before.epoch) log.violation(`the epoch ${after.epoch} is not new`)
    after.partitions.forEach(({ partitionEpoch, primary }, p) => {
      if (partitionEpoch <= (before.partitions[p]?.partitionEpoch ?? 0) + 1)
        log.violation(`partition ${p}: the epoch ${partitionEpoch} is not new`)
      const newPrimary = cluster.nodes.find(
        ({ nodeId }) => nodeId === after.nodes[primary]?.nodeId,
      ) as TestNode
      if (logEnd(newPrimary, p) < (longest[p] ?? -1))
        log.violation(`partition ${p} does not keep its longest log`)
    })
    await this.#until('the survivors follow', () =>
      running.every(({ core }) => core?.control.topology?.recovery === after.recovery),
    )
    this.#kept.clear()
    for (const key of whole) this.#kept.set(key, cluster.time.monotonicMs())
  }

  /**
   * Brings one lost node back. Lost nodes must return one at a time. If a majority of the old voters returned together,
   * they would act as a separate cluster until they contacted a surviving node.
   */
  async #bringBack(node: TestNode): Promise<void> {
    const { cluster, coverage, log } = this.#ports
    await this.#pause(this.#between(0, 2500))
    if (node.host.paused || this.#chance(0.6)) {
      log.say(`the former member ${node.nodeId} returns`)
      if (node.host.paused) node.host.resume()
      else cluster.startNode(node)
      await this.#until(`${node.nodeId} stops`, () => node.core?.failure !== undefined)
      coverage.shutOut++
    }
    this.#replace(node)
  }

  #replace(node: TestNode): void {
    const { cluster, log } = this.#ports
    log.say(`${node.nodeId} starts with an empty disk`)
    cluster.killNode(node)
    cluster.startNode(node, { disk: 'empty' })
  }

  /** Returns whether every node is a serving member, and every voter still has its disk. */
  #isClusterHealthy(): boolean {
    const { cluster, watch } = this.#ports
    const { voters = [], epoch } = watch.newest ?? {}
    return (
      cluster.nodes.every(({ core }) => core?.status().state === 'serving' && core.control.epoch === epoch) &&
      voters.length >= Math.min(3, cluster.nodes.length) &&
      voters.every(({ diskId }) => cluster.nodes.some(({ core }) => core?.control.diskId === diskId))
    )
  }

  async #write(prefix: string): Promise<void> {
    const { cache, cluster } = this.#ports
    const write = async (key: string): Promise<void> => {
      const begunMs = cluster.time.monotonicMs()
      await cache.set(key, key)
      this.#kept.set(key, begunMs)
    }
    await Promise.allSettled(Array.from({ length: KEYS }, (_, i) => write(`${prefix}-${i}`)))
  }

  #partitionOf(key: string): number {
    const { partitions, watch } = this.#ports
    return partitionOfKey(key, partitions, watch.newest?.regions.find(({ name }) => name === KEPT)?.regionId)
  }

  async #until(what: string, holds: () => boolean): Promise<void> {
    for (let waitedMs = 0; !holds(); waitedMs += 20) {
      if (waitedMs > WAIT_MS_MAX) throw new Error(`it did not come about that ${what}`)
      await this.#pause(20)
    }
  }

  #pause(ms: number): Promise<void> {
    return sleep(this.#ports.cluster.time, ms)
  }

  #between(min: number, max: number): number {
    return integerBetween(this.#ports.random, min, max)
  }

  #chance(share: number): boolean {
    return uniform(this.#ports.random) < share
  }
}

/**
 * Returns the position at which the node's log of the partition ends, encoded as a single number. Returns −1 if the
 * node has no complete copy of the partition. A new replica's copy counts as complete once the replica has caught up
 * (R46).
 */
function logEnd({ core }: TestNode, partition: number): number {
  const replica = core?.dataPlane?.replicator.replica(partition)
  if (replica === undefined || (replica.state.kind === 'learner' && !replica.state.learner.isCaughtUp))
    return -1
  return replica.lastEpoch * 2 ** 30 + replica.lastSequence
}
