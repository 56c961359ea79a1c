/**
 * Simulates a run in which some nodes stop gracefully and return, while the other nodes keep running. The seed
 * determines the number of copies, whether the nodes are full and have snapshots, how the absence ends, and whether the
 * coordinator restarts meanwhile.
 *
 * Invariants:
 * - Every stop ends without an error.
 * - With snapshots, nodes that return within the documented time bring back every acknowledged write. Until then, a
 *   read returns either the correct value, or an error that names the stopped node and the command that ends the wait.
 * - Once that time has passed or the operator has run that command, the partitions resume without the stopped nodes'
 *   data, and every key is served. Without snapshots, they resume without waiting.
 * - A node that returns after that point changes no entry with its old data, not even at the next restart.
 * - If all nodes crash after that point, none of the lost entries reappears. Another crash then changes nothing.
 */

import type { Cache } from '../../../src/client/cache.ts'
import { toCacheError } from '../../../src/kernel/errors.ts'
import { integerBetween, SeededRandom } from '../../../src/kernel/random.ts'
import { TestCluster, type TestNode } from '../../../src/testing/test-cluster.ts'
import { adminOf, fill, SMALL_NODE } from '../../support/snapshots/full-nodes.ts'
import { noCoverage } from './coverage.ts'
import { unhealed } from './healing.ts'
import { RunLog } from './run-log.ts'
import type { RunOptions } from './scenario.ts'
import type { SimulationReport, simulate } from './simulation.ts'
import { StopLedger } from './stop-ledger.ts'

export interface RestartPlan {
  readonly nodes: number
  readonly replicationFactor: number
  readonly partitionCount: number
  readonly isFull: boolean
  readonly hasSnapshots: boolean
  /** The number of nodes to stop, preferably replicas of the same partition. A majority of the voters keeps running. */
  readonly stopping: number
  readonly stopsAtOnce: boolean
  readonly restartsCoordinator: boolean
  /** Whether one node restarts before the others, if several stopped nodes return in time. */
  readonly oneReturnsEarly: boolean
  readonly end: 'return' | 'time' | 'recover' | 'remove'
  /** The time from the first stop until the nodes return or the operator runs a command. */
  readonly awayMs: number
  /**
   * Whether the running nodes crash just before the stopped nodes return. By then, the partitions have resumed without
   * the stopped nodes' data.
   */
  readonly othersCrash: boolean
}

/** The restart simulation runs for one seed out of this many. */
const EVERY = 11
const REMAINDER = 5
/** How long partitions wait for a stopped node to return, as documented in docs/reference/storage.md. */
const WAIT_MS = 300_000
/**
 * The time allowed for a partition to resume without the data of its lost replicas. Even after the long wait for a
 * stopped node is over, the partition may wait another 10 s for absent replicas.
 */
const START_OVER_MS = 15_000
const HEAL_MS = 120_000
const KEYS = Array.from({ length: 200 }, (_, i) => `fixed:${i}`)

/** Wraps a simulation function so that some of the seeds run the restart simulation instead. */
export function withRestarts(others: typeof simulate): typeof simulate {
  return (seed, options) =>
    seed % EVERY === REMAINDER ? simulateRestart(seed, options) : others(seed, options)
}

/** @param fixed overrides parts of the plan that is generated from the seed */
export function simulateRestart(
  seed: number,
  options: RunOptions = {},
  fixed: Partial<RestartPlan> = {},
): Promise<SimulationReport> {
  return new RestartRun(seed, { ...drawPlan(seed), ...fixed }, options).run()
}

function drawPlan(seed: number): RestartPlan {
  const random = new SeededRandom(seed ^ 0x2e57_a275)
  const pick = <T>(...list: readonly T[]): T => list[integerBetween(random, 0, list.length - 1)] as T
  const [nodes, replicationFactor, stopping] = pick<readonly [number, number, number]>(
    [3, 1, 1],
    [3, 1, 1],
    [5, 1, 1],
    [5, 1, 2],
    [3, 2, 1],
    [5, 2, 2],
    [5, 2, 2],
    [3, 3, 1],
    [5, 3, 2],
    [7, 3, 3],
  )
  const end = pick<RestartPlan['end']>('return', 'return', 'return', 'time', 'recover', 'remove')
  return {
    nodes,
    replicationFactor,
    stopping,
    isFull: pick(true, true, true, false),
    hasSnapshots: pick(true, true, true, true, false),
    stopsAtOnce: pick(true, false),
    restartsCoordinator: pick(true, false, false),
    end,
    awayMs: end === 'return' ? pick(1000, 12_000, 45_000, 100_000, WAIT_MS - 2000) : pick(12_000, 45_000),
    partitionCount: pick(20, 60),
    oneReturnsEarly: pick(true, false),
    othersCrash: pick(true, false),
  }
}

class RestartRun {
  readonly #seed: number
  readonly #plan: RestartPlan
  readonly #random: SeededRandom
  readonly #log: RunLog
  readonly #cluster: TestCluster
  readonly #counts = new Map([['orderly restarts', 1]])

  constructor(seed: number, plan: RestartPlan, { brokenRules, trace }: RunOptions) {
    this.#seed = seed
    this.#plan = plan
    this.#random = new SeededRandom(seed)
    this.#log = new RunLog(() => this.#cluster?.time.monotonicMs() ?? 0, trace)
    const { nodes, replicationFactor, hasSnapshots } = plan
    const snapshots = {
      intervalMs: seed % 2 ? 20_000 : 600_000,
      onStop: true,
      keepFulls: 2,
      bytesPerSecond: 0,
    }
    this.#cluster = new TestCluster({
      ...SMALL_NODE,
      seed,
      nodes,
      node: {
        ...SMALL_NODE.node,
        replicationFactor,
        partitionCount: this.#plan.partitionCount,
        ...(hasSnapshots && { snapshots }),
      },
      log: (nodeId) => this.#log.of(nodeId),
      ...(brokenRules && { brokenRules }),
    })
    this.#log.say(JSON.stringify(plan))
  }

  async run(): Promise<SimulationReport> {
    const { time, trace } = this.#cluster
    try {
      await this.#play()
    } catch (error) {
      this.#log.violation(error instanceof Error ? error.stack || error.message : String(error))
    }
    this.#cluster.close()
    return {
      seed: this.#seed,
      violations: this.#log.violations,
      coverage: { ...noCoverage(), events: time.events, virtualMs: Math.round(time.monotonicMs()) },
      errors: this.#counts,
      history: [],
      traceHash: trace.digest,
    }
  }

  async #play(): Promise<void> {
    const cluster = this.#cluster
    const { isFull, hasSnapshots, restartsCoordinator, end, awayMs } = this.#plan
    await cluster.start()
    const cache = await cluster.connect({ timeout: 2000 })
    await cluster.run(cache.mset(KEYS.map((key) => [key, 1] as const)))
    if (isFull) await fill(cluster)
    const ledger = new StopLedger(cache, 'written', this.#random)
    const stopped = this.#chooseNodes()
    const begunMs = cluster.time.monotonicMs()
    await this.#whileWriting(ledger, this.#stop(stopped))
    const stoppedMs = cluster.time.monotonicMs()
    if (hasSnapshots) await this.#checkWait(cache, stopped)
    if (restartsCoordinator) await this.#restartCoordinator()
    if (end === 'return' && this.#plan.oneReturnsEarly) await this.#startOne(stopped)
    await this.#advanceTo(begunMs + awayMs)
    if (end === 'return' && hasSnapshots) {
      await this.#checkWait(cache, stopped)
      await this.#start(stopped)
      // If no node was running, the client refuses calls at once until it has reconnected.
      await cluster.waitFor(() => cache.status !== 'disconnected')
      if ((await this.#read(cache)).some((value) => value !== 1)) this.#log.violation('entries are lost')
      const [loss] = await cluster.run(ledger.losses(cache))
      if (loss !== undefined) this.#log.violation(`a write is lost: ${loss}`)
      return
    }
    if (hasSnapshots && end === 'time') await this.#advanceTo(stoppedMs + WAIT_MS)
    else if (hasSnapshots) await this.#command(stopped)
    await cluster.time.advance(START_OVER_MS)
    if (hasSnapshots && this.#plan.othersCrash) await this.#checkSecondLoss(cache)
    else await this.#checkLateReturn(cache, stopped)
  }

  /**
   * Chooses the nodes to stop, preferring the replicas of one partition. At most two chosen nodes are voters, or one if
   * there are only three voters.
   */
  #chooseNodes(): TestNode[] {
    const { nodes } = this.#cluster
    const { partitions = [], voters = [], nodes: records = [] } = nodes[0]?.core?.control.topology ?? {}
    const first = integerBetween(this.#random, 0, partitions.length - 1)
    for (const { inSync } of [...partitions.slice(first), ...partitions]) {
      const holders = inSync.flatMap((index) =>
        nodes.filter(({ nodeId }) => nodeId === records[index]?.nodeId),
      )
      const chosen = [...new Set([...holders, ...nodes])].slice(0, this.#plan.stopping)
      const votes = chosen.filter(({ nodeId }) => voters.some((voter) => voter.nodeId === nodeId))
      if (2 * votes.length < voters.length) return chosen
    }
    throw new Error('no nodes can stop while a majority stays')
  }

  async #stop(nodes: readonly TestNode[]): Promise<void> {
    const stop = async (node: TestNode): Promise<void> => {
      this.#log.say(`STOP ${node.nodeId}`)
      const error = await this.#cluster.stopNode(node)
      if (error !== undefined) this.#log.violation(`${node.nodeId} exits with: ${error.message}`)
    }
    if (this.#plan.stopsAtOnce) await Promise.all(nodes.map(stop))
    else for (const node of nodes) await stop(node)
  }

  async #whileWriting(ledger: StopLedger, work: Promise<void>): Promise<void> {
    let isOver = false
    const writes = [work.finally(() => (isOver = true))]
    while (!isOver) {
      writes.push(ledger.write())
      await this.#cluster.time.advance(integerBetween(this.#random, 1, 20))
    }
    await this.#cluster.run(Promise.all(writes))
  }

  async #start(nodes: readonly TestNode[]): Promise<void> {
    const cluster = this.#cluster
    this.#log.say('START')
    for (const node of nodes) if (node.core === undefined) cluster.startNode(node)
    await cluster.waitFor(() => unhealed(cluster).length === 0, HEAL_MS)
  }

  async #startOne(stopped: readonly TestNode[]): Promise<void> {
    const node = stopped[integerBetween(this.#random, 0, stopped.length - 1)]
    if (node === undefined || stopped.length === 1) return
    this.#log.say(`START ${node.nodeId}`)
    this.#cluster.startNode(node)
    await this.#cluster.time.advance(START_OVER_MS)
  }

  /**
   * Restarts the coordinator, to discard its in-memory knowledge of the stopped nodes. Whichever node coordinates next
   * must learn about these nodes from the topology.
   */
  async #restartCoordinator(): Promise<void> {
    const cluster = this.#cluster
    const running = cluster.nodes.filter(({ core }) => core !== undefined)
    const node = running.find(({ nodeId, core }) => core?.control.coordinator === nodeId)
    if (node === undefined) throw new Error('no node coordinates')
    await cluster.run(this.#stop([node]))
    await cluster.time.advance(12_000)
    cluster.startNode(node)
    await cluster.waitFor(() => node.core?.state === 'serving', HEAL_MS)
    await cluster.time.advance(START_OVER_MS)
  }

  async #checkWait(cache: Cache, stopped: readonly TestNode[]): Promise<void> {
    const isAdvice = (message: string): boolean =>
      message.includes('ringcache cluster recover --accept-loss') &&
      stopped.some(({ nodeId, core }) => core === undefined && message.includes(nodeId))
    const read = (key: string): Promise<string[]> =>
      cache.get(key, { timeout: 1000 }).then(
        (value) => (value === 1 ? [] : [`${key} is ${value} while its node is away`]),
        (error: unknown) => {
          const { code, message } = toCacheError(error)
          this.#counts.set('restarts that partitions wait for', 1)
          const isRefusal = code === 'UNAVAILABLE' || code === 'NO_ROLE'
          return isRefusal && isAdvice(message) ? [] : [`no advice in ${code}: ${message}`]
        },
      )
    const [problem] = (await this.#cluster.run(Promise.all(KEYS.map(read)))).flat()
    if (problem !== undefined) this.#log.violation(problem)
  }

  async #command(stopped: readonly TestNode[]): Promise<void> {
    const cluster = this.#cluster
    const admin = adminOf(cluster)
    this.#log.say(this.#plan.end.toUpperCase())
    if (this.#plan.end === 'recover') await cluster.run(admin.recover())
    else for (const { nodeId } of stopped) await cluster.run(admin.removeNode({ nodeId }))
  }

  async #checkLateReturn(cache: Cache, stopped: readonly TestNode[]): Promise<void> {
    const cluster = this.#cluster
    // Change only a few keys, so that some partitions get no write after resuming without the stopped nodes' data.
    const changed = KEYS.filter(() => integerBetween(this.#random, 0, 9) === 0)
    await cluster.run(Promise.all(changed.map((key, i) => (i % 3 ? cache.delete(key) : cache.set(key, 2)))))
    const expected = await this.#read(cache)
    const compare = async (when: string): Promise<void> => {
      const values = await this.#read(cache)
      const at = values.findIndex((value, i) => value !== expected[i])
      if (at >= 0) this.#log.violation(`${KEYS[at]} is ${values[at]} ${when}, not ${expected[at]}`)
    }
    if (this.#plan.hasSnapshots && integerBetween(this.#random, 0, 1) === 0) {
      // Restart the whole cluster, so that it has to choose between the stopped nodes' outdated snapshots and the newer
      // snapshots of the other nodes.
      await cluster.run(this.#stop(cluster.nodes.filter(({ core }) => core !== undefined)), HEAL_MS)
      await this.#start(cluster.nodes)
    } else await this.#start(stopped)
    await compare('after the return')
    await cluster.time.advance(5000)
    await compare('after the rebalance')
  }

  /**
   * Crashes all nodes and checks that no lost entry reappears, even though an outdated snapshot may be the only
   * snapshot of its partition.
   */
  async #checkSecondLoss(cache: Cache): Promise<void> {
    const cluster = this.#cluster
    const crash = async (): Promise<unknown[]> => {
      this.#log.say('CRASH')
      for (const node of cluster.nodes) if (node.core !== undefined) cluster.killNode(node)
      await this.#start(cluster.nodes)
      return this.#read(cache)
    }
    const before = await this.#read(cache)
    if (before.includes(undefined)) this.#counts.set('second losses of a partition', 1)
    const after = await crash()
    const back = KEYS.find((_, i) => before[i] === undefined && after[i] !== undefined)
    if (back !== undefined) this.#log.violation(`${back} has returned from an outdated snapshot`)
    const at = (await crash()).findIndex((value, i) => value !== after[i])
    if (at >= 0) this.#log.violation(`${KEYS[at]} differs after another crash, with no write in between`)
  }

  #read(cache: Cache): Promise<unknown[]> {
    return this.#cluster.run(cache.mget(KEYS))
  }

  #advanceTo(atMs: number): Promise<void> {
    const { time } = this.#cluster
    return time.advance(Math.max(0, atMs - time.monotonicMs()))
  }
}
