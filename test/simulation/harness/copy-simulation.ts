/**
 * Simulates routine events: nodes restart, crash, stall and join, and the whole cluster restarts from its snapshots.
 * Faults are timed to hit the network frames that these events cause. After every event, `WholeData` checks that no
 * stored data was lost.
 */

import { integerBetween, SeededRandom } from '../../../src/kernel/random.ts'
import { sleep } from '../../../src/kernel/timing/sleep.ts'
import { TestCluster, type TestNode } from '../../../src/testing/test-cluster.ts'
import { AimedFaults } from './aimed-faults.ts'
import { type Coverage, noCoverage } from './coverage.ts'
import { Invariants } from './invariants.ts'
import { RunLog } from './run-log.ts'
import type { RunOptions } from './scenario.ts'
import type { SimulationReport } from './simulation.ts'
import { TopologyWatch } from './topology-watch.ts'
import { COLD_REGIONS, WholeData } from './whole-data.ts'

const OPERATIONS = 5
const NODES_MAX = 6
const RUN_MS_MAX = 600_000

export function simulateCopies(seed: number, options: RunOptions = {}): Promise<SimulationReport> {
  return new CopyRun(seed, options).run()
}

class CopyRun {
  readonly #seed: number
  readonly #random: SeededRandom
  readonly #cluster: TestCluster
  readonly #log: RunLog
  readonly #coverage: Coverage = noCoverage()
  readonly #data: WholeData
  readonly #faults: AimedFaults
  readonly #hasSnapshots: boolean
  /** Whether the cold entries are in a region with `keepAfterLoss`. */
  readonly #keeps: boolean
  readonly #counts = new Map<string, number>()
  /**
   * The only node that may be killed during this operation. If undefined, the first node that a fault tries to kill
   * becomes the victim.
   */
  #victim: TestNode | undefined
  #mayKill = true

  constructor(seed: number, { trace, brokenRules }: RunOptions) {
    this.#seed = seed
    this.#random = new SeededRandom(seed ^ 0xc0b1_e5ed)
    this.#log = new RunLog(() => this.#cluster?.time.monotonicMs() ?? 0, trace)
    this.#hasSnapshots = seed % 3 !== 0
    this.#keeps = seed % 2 === 0
    const snapshots = {
      intervalMs: this.#pick([1500, 300_000]),
      onStop: true,
      keepFulls: 2,
      bytesPerSecond: 0,
    }
    this.#cluster = new TestCluster({
      seed,
      nodes: this.#pick([3, 3, 4]),
      node: {
        partitionCount: this.#between(2, 8),
        backlogBytes: this.#pick([2 ** 18, 2 ** 24]),
        rebalance: { joinSettleMs: 100 },
        ...(this.#hasSnapshots && { snapshots }),
      },
      regions: [{}, ...COLD_REGIONS.map((one) => ({ ...one, keepAfterLoss: this.#keeps && !one.write }))],
      log: (nodeId) => this.#log.of(nodeId),
      ...(brokenRules && { brokenRules }),
    })
    this.#data = new WholeData(this.#cluster)
    this.#faults = new AimedFaults({
      cluster: this.#cluster,
      random: this.#random,
      coverage: this.#coverage,
      kill: (node) => this.#kill(node),
      say: (line) => this.#log.say(line),
    })
  }

  async run(): Promise<SimulationReport> {
    const cluster = this.#cluster
    const coverage = this.#coverage
    try {
      await cluster.start()
      await cluster.run(this.#data.write())
      const watch = new TopologyWatch(coverage, this.#log, () => cluster.time.monotonicMs())
      const invariants = new Invariants(cluster, watch, coverage, this.#log)
      cluster.time.afterEvent = () => invariants.check()
      for (let i = 0; i < OPERATIONS && this.#log.violations.length === 0; i++)
        await cluster.run(this.#operate(), RUN_MS_MAX)
    } catch (error) {
      this.#log.violation(error instanceof Error ? (error.stack ?? error.message) : String(error))
    }
    cluster.close()
    const { violations } = this.#log
    const traceHash = cluster.trace.digest
    return { seed: this.#seed, violations, coverage, errors: this.#counts, history: [], traceHash }
  }

  async #operate(): Promise<void> {
    const node = this.#pick(this.#cluster.nodes)
    const operations = {
      restart: () => this.#underWrites(node, () => this.#restart(node)),
      crash: () => this.#underWrites(node, async () => this.#kill(node)),
      stall: () => this.#underWrites(node, () => this.#stall(node)),
      ...(this.#cluster.nodes.length < NODES_MAX && {
        join: () => this.#underWrites(undefined, () => this.#join()),
      }),
      ...(this.#hasSnapshots && {
        'crash in a snapshot': () => this.#underWrites(node, () => this.#crashInSnapshot(node)),
        'two restarts of all nodes': () => this.#restartAllTwice(),
      }),
    }
    const [name, operate] = this.#pick(Object.entries(operations))
    this.#counts.set(name, (this.#counts.get(name) ?? 0) + 1)
    this.#log.say(`OPERATION ${name}, ${node.nodeId}`)
    await operate()
    this.#faults.end()
    while (this.#cluster.nodes.some(({ core }) => core === undefined)) await this.#sleep(50, 50)
    for (const problem of await this.#data.check(false)) this.#log.violation(`after ${name}: ${problem}`)
  }

  async #underWrites(victim: TestNode | undefined, operate: () => Promise<void>): Promise<void> {
    let isBusy = true
    this.#victim = victim
    const writing = this.#data.change(this.#pick([25, 100]), () => isBusy)
    this.#aim()
    await operate()
    await this.#sleep(800, 1500)
    isBusy = false
    await writing
  }

  #aim(): void {
    for (let left = this.#between(2, 6); left > 0; left--) this.#faults.aim()
  }

  async #restart(node: TestNode): Promise<void> {
    await this.#stop([node])
    await this.#sleep(0, 500)
    this.#cluster.startNode(node)
  }

  async #stop(nodes: readonly TestNode[]): Promise<void> {
    this.#mayKill = false
    await Promise.all(nodes.map((node) => this.#cluster.stopNode(node)))
    this.#mayKill = true
  }

  async #crashInSnapshot(node: TestNode): Promise<void> {
    void node.core?.snapshots?.save()
    await this.#sleep(0, 40)
    this.#kill(node)
  }

  async #stall({ host }: TestNode): Promise<void> {
    host.pause()
    await this.#sleep(1200, 2500)
    host.resume()
  }

  async #join(): Promise<void> {
    for (let left = this.#between(1, 2); left > 0; left--) this.#cluster.startNode(this.#cluster.addNode())
  }

  /**
   * Restarts all nodes twice. The second stop happens while the replicas are still comparing their copies. After the
   * last start, one node may crash.
   */
  async #restartAllTwice(): Promise<void> {
    const { nodes } = this.#cluster
    const restart = async (): Promise<void> => {
      await this.#stop(nodes)
      for (const node of nodes) this.#cluster.startNode(node)
    }
    await restart()
    let changes = this.#pick([0, 1, 3])
    // Allow a crash only if nothing is written between the restarts. A write made between the restarts has only one
    // copy, so a crash could lose it. The cluster cannot know that there was none, so the region must keep its entries.
    const mayKill = changes === 0 && this.#keeps
    await this.#data.change(0, () => changes-- > 0)
    await restart()
    this.#victim = undefined
    this.#mayKill = mayKill
    this.#aim()
    await this.#sleep(5000, 5000)
    this.#mayKill = true
  }

  #kill(node: TestNode): void {
    this.#victim ??= node
    if (!this.#mayKill || node !== this.#victim || node.core === undefined) return
    this.#log.say(`${node.nodeId} dies`)
    this.#coverage.kills++
    this.#cluster.killNode(node)
    void this.#sleep(5, 600).then(() => this.#cluster.startNode(node))
  }

  #sleep(minMs: number, maxMs: number): Promise<void> {
    return sleep(this.#cluster.time, this.#between(minMs, maxMs))
  }

  #pick<T>(items: readonly T[]): T {
    return items[this.#between(0, items.length - 1)] as T
  }

  #between(min: number, max: number): number {
    return integerBetween(this.#random, min, max)
  }
}
