/**
 * Keeps single clients from reaching healthy nodes during planned operations: restarted nodes return at new addresses
 * while hosts cache the old ones, links are cut, and some clients know only one address. The last frames of a
 * client's broken connection may arrive seconds late.
 *
 * Each client can reach a serving node at all times, so no call may fail. A cut therefore spares one such node, and the
 * operator stops a node only once every client can reach another.
 *
 * Proxies always know all nodes. After a start, the operator waits until the nodes resolve each other. A load balancer
 * that chooses by source passes refused connections on. Some seeds have pings of up to 160 ms, and a timeout that is 30
 * pings longer.
 */

import { integerBetween, SeededRandom, uniform } from '../../../src/kernel/random.ts'
import { sleep } from '../../../src/kernel/timing/sleep.ts'
import type { TestCluster, TestNode } from '../../../src/testing/test-cluster.ts'
import { Addresses, UNREACHABLE } from '../harness/addresses.ts'
import { ClientCuts } from '../harness/client-cuts.ts'
import type { Coverage } from '../harness/coverage.ts'
import { RelayWatch } from '../harness/relay-watch.ts'
import type { RunLog } from '../harness/run-log.ts'
import { pick } from './draw.ts'
import type { ObstaclePlan } from './workload.ts'

/**
 * The shortest time between the beginnings of two cuts. It is longer than a switch to a relay, so that one call does
 * not meet several cuts in a row.
 */
const CUT_GAP_MS = 4000
/** Calls arrive for this long after the last cut, so that they meet the return to the clients' own connections. */
const RETURN_MS = 6000
const LINGER_MS_MAX = 3000
const POLL_MS = 50

export class Obstacles {
  readonly #cluster: TestCluster
  readonly #plan: ObstaclePlan
  readonly #coverage: Coverage
  readonly #random: SeededRandom
  readonly #addresses: Addresses
  readonly #cuts: ClientCuts
  readonly #relays: RelayWatch
  readonly #hosts: string[] = []
  /** The processes that the operator has begun to stop. */
  readonly #leaving = new Set<TestNode['core']>()
  /** The node whose port is forwarded to some clients. The operator must not stop it. */
  readonly forwarded: TestNode | undefined

  constructor(cluster: TestCluster, plan: ObstaclePlan, seed: number, coverage: Coverage, log: RunLog) {
    const random = new SeededRandom(seed ^ 0x0b57_ac1e)
    const say = (line: string): void => log.say(line)
    const { nodeTtlMsMax, entrances } = plan
    this.#cluster = cluster
    this.#plan = plan
    this.#coverage = coverage
    this.#random = random
    this.#addresses = new Addresses({
      cluster,
      random,
      nodeTtlMsMax,
      hasDirectIps: true,
      mayStrandClients: false,
      lookupMs: () => 0,
      moves: () => plan.movesNodes,
      say,
    })
    cluster.network.lingerMs = (from) => {
      if (!this.#hosts.includes(from) || uniform(random) < 0.5) return 0
      coverage.lingered++
      return integerBetween(random, 1, LINGER_MS_MAX)
    }
    this.#cuts = new ClientCuts(cluster, random, say)
    this.#relays = new RelayWatch(cluster, coverage, say)
    this.forwarded = entrances.includes('forwarded port') ? pick(random, cluster.nodes) : undefined
  }

  /**
   * Registers the next client.
   * @returns the client's option `nodes`, or undefined if the client knows all nodes
   */
  addClient(host: string): string[] | undefined {
    const entrance = this.#plan.entrances[this.#hosts.length] ?? 'all nodes'
    this.#hosts.push(host)
    if (entrance === 'all nodes') return undefined
    this.#coverage.confined++
    return this.#addresses.confine(host, {
      node: entrance === 'forwarded port' ? this.forwarded : undefined,
      advertised: pick(this.#random, [...UNREACHABLE, 'answer'] as const),
    })
  }

  /** Makes the planned cuts, and resolves some time after the last one has healed. */
  async cutLinks(): Promise<void> {
    const { time } = this.#cluster
    this.#relays.start()
    for (let i = 0; i < this.#plan.cuts; i++) {
      await sleep(time, (i === 0 ? 0 : CUT_GAP_MS) + integerBetween(this.#random, 0, 2000))
      // A load balancer has links of its own to the nodes, and a forwarded port is its client's only way.
      const hosts = this.#hosts.filter((host) => !this.#addresses.isConfined(host))
      if (hosts.length === 0) return
      const host = pick(this.#random, hosts)
      const spared = pick(this.#random, this.#reachable(host))
      const others = this.#cluster.nodes.filter((node) => node !== spared && !this.#cuts.isCut(host, node))
      this.#cuts.cut(host, others, true)
    }
    while (this.#cuts.isAnyCut) await sleep(time, POLL_MS)
    await sleep(time, RETURN_MS)
  }

  /** Waits until each client can reach a serving node other than `node`, and keeps it so while `node` leaves. */
  async beforeStop(node: TestNode): Promise<void> {
    const isNeeded = (host: string): boolean => this.#reachable(host).every((one) => one === node)
    while (this.#hosts.some(isNeeded)) await sleep(this.#cluster.time, POLL_MS)
    this.#leaving.add(node.core)
  }

  /** Waits until every node resolves the present addresses of the others, and the load balancer lists it. */
  async untilNodesResolve(): Promise<void> {
    const isNode = (host: string): boolean => this.#cluster.nodes.some(({ nodeId }) => nodeId === host)
    while (this.#addresses.staleHosts().some(isNode) || this.#addresses.isBalancerBehind)
      await sleep(this.#cluster.time, POLL_MS)
  }

  end(): void {
    this.#relays.end()
    this.#addresses.endStrangers()
    this.#coverage.moves = this.#addresses.moves
    this.#coverage.staleAnswers = this.#addresses.staleAnswers
    this.#coverage.clientCuts = this.#cuts.count
  }

  #reachable(host: string): TestNode[] {
    return this.#cluster.nodes.filter(
      (node) =>
        node.core?.state === 'serving' &&
        !this.#leaving.has(node.core) &&
        !this.#cuts.isCut(host, node) &&
        this.#addresses.leadsTo(host, node),
    )
  }
}
