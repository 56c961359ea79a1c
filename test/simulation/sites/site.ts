/**
 * Models one site of a simulation run: its cluster, the processes that synchronize it, and the faults that can hit its
 * nodes.
 */

import type { Cache } from '../../../src/client/cache.ts'
import { openLazyClient } from '../../../src/client/cache-client.ts'
import { type ConnectOptions, resolveSettings } from '../../../src/client/options/client-options.ts'
import { SeededRandom } from '../../../src/kernel/random.ts'
import { sleep } from '../../../src/kernel/timing/sleep.ts'
import { AdminService } from '../../../src/node/admin/admin-service.ts'
import type { SimulatedHost } from '../../../src/testing/simulated-host.ts'
import { TestCluster, type TestNode } from '../../../src/testing/test-cluster.ts'
import type { SiteEmptying } from '../../../src/wire/services/site-status.ts'
import { unhealed } from '../harness/healing.ts'
import { loweredLimits } from '../harness/lowered-limits.ts'
import { PartlyHealed, PROBER } from '../harness/partly-healed.ts'
import { drawSpeeds, Slowness, type Speeds } from '../harness/slowness.ts'
import { COLD_REGIONS, WholeData } from '../harness/whole-data.ts'
import type { Value } from './witness.ts'
import { REGION, REGION_TTL_MS, type World } from './world.ts'

const HEALING_MS_MAX = 150_000
const SNAPSHOTS = { intervalMs: 3000, onStop: true, keepFulls: 2, bytesPerSecond: 0 }

export class Site {
  readonly name: string
  readonly cluster: TestCluster
  /** Whether the site's nodes suffer no faults, so that no call has a reason to wait. */
  isSpared: boolean
  /**
   * Whether the backlog is so small that a follower can fall behind without any fault. Calls then wait while the
   * follower leaves the in-sync set.
   */
  readonly losesFollowers: boolean
  /**
   * Whether a node fault is in progress. A site has one such fault at a time, so that data is lost only when the whole
   * site fails.
   */
  isTroubled = false
  /**
   * The time since which the site has been sending its changes to other sites. It is undefined while the site does not
   * send, or while the operator changes its role.
   */
  sendsSinceMs: number | undefined
  isMember = false
  /** The time at which the site was last removed from the linked sites. */
  aloneSinceMs = 0
  readonly #world: World
  readonly #wallOffsetMs: number
  readonly #hasFollowers: boolean
  readonly #skewed = new Set<SimulatedHost>()
  readonly #slowness: Slowness
  readonly #speeds: Speeds
  /** The nodes that have not been decommissioned. */
  #nodes: TestNode[]
  /**
   * Writes reference entries to the regions that are not replicated to other sites, and later checks all data of the
   * site. This checker is discarded when the site is rebuilt.
   */
  #data: WholeData | undefined

  constructor(world: World, name: string, beside: Site | undefined) {
    this.#world = world
    this.name = name
    this.isSpared = !world.hasFaults || world.chance(0.3)
    this.#hasFollowers = world.chance(0.3)
    this.#wallOffsetMs = world.between(0, world.skewMs)
    const backlogBytes =
      world.hasFaults && world.chance(0.4) ? world.pick([512, 1024, 4096, 131_072]) : undefined
    this.losesFollowers = this.#hasFollowers && backlogBytes === 512
    world.log.say(
      `${name}: ${JSON.stringify({ hasBackups: this.#hasFollowers, backlogBytes, wallOffsetMs: this.#wallOffsetMs })}`,
    )
    const { brokenRules } = world.options
    const seed = world.newSeed()
    this.cluster = new TestCluster({
      site: name,
      ...(beside && { beside: beside.cluster }),
      seed,
      nodes: this.#hasFollowers ? 3 : 1,
      node: {
        partitionCount: world.partitionCount,
        replicationFactor: this.#hasFollowers ? world.pick([2, 3]) : 1,
        rebalance: { joinSettleMs: 100 },
        ...loweredLimits(seed),
        ...((world.upheaval === 'restart' || world.upheaval === 'loss') && { snapshots: SNAPSHOTS }),
        ...(backlogBytes !== undefined && { backlogBytes }),
      },
      regions: [{}, { name: REGION, ttlMs: REGION_TTL_MS }, ...COLD_REGIONS],
      log: (nodeId) => world.log.of(nodeId),
      ...(brokenRules && { brokenRules }),
    })
    const random = new SeededRandom(seed ^ 0x51_0e55)
    this.#speeds = drawSpeeds(random)
    this.#slowness = new Slowness(this.cluster, random, world.log)
    this.#nodes = [...this.cluster.nodes]
    for (const { host } of this.#nodes) this.#skew(host)
  }

  async start(): Promise<void> {
    await this.cluster.start()
    this.#data = new WholeData(this.cluster, 1000)
    await this.cluster.run(this.#data.write())
  }

  get addresses(): string[] {
    return this.#nodes.map(({ address }) => address)
  }

  /** Returns whether the site has been sending its changes continuously since `begunMs`. */
  hasSentSince(begunMs: number): boolean {
    return this.sendsSinceMs !== undefined && this.sendsSinceMs <= begunMs
  }

  host(name: string): SimulatedHost {
    return this.#skew(this.cluster.clientHost(name))
  }

  connect(host: SimulatedHost, options: ConnectOptions = {}): Cache<Value> {
    const { network } = this.cluster
    const random = new SeededRandom(this.#world.newSeed())
    const { brokenRules } = this.#world.options
    return openLazyClient<Value>(
      { clock: host, scheduler: host, random, dialer: network.dialer(host), brokenRules },
      resolveSettings({ nodes: this.addresses, region: REGION, compression: false, ...options }),
    )
  }

  /** Kills, pauses, cuts off, adds or removes a node. Resolves once the cluster has healed. */
  async injectNodeFault(): Promise<void> {
    const world = this.#world
    const { cluster } = this
    const node = world.pick(this.#nodes)
    const joined = this.#nodes.find((one) => cluster.nodes.indexOf(one) >= (this.#hasFollowers ? 3 : 1))
    await this.#runFaultAndHeal(async () => {
      if (this.#hasFollowers && world.chance(0.3)) await this.#cutOff(node)
      else if (this.#hasFollowers && world.chance(0.5)) {
        world.count('nodes killed', node.nodeId)
        cluster.killNode(node)
        await sleep(cluster.time, world.between(50, 1200))
        cluster.startNode(node)
      } else if (world.chance(0.3)) {
        world.count('nodes paused', node.nodeId)
        node.host.pause()
        await sleep(cluster.time, world.between(100, 2000))
        node.host.resume()
      } else if (joined !== undefined) await this.#leave(joined)
      else if (cluster.nodes.length === this.#nodes.length) await this.#join()
    })
  }

  /**
   * Slows down the site's disks and event loops for `forMs`. Connections stay fast, because all sites share one
   * simulated network.
   */
  slowDown(forMs: number): void {
    if (!this.isSpared) this.#slowness.begin({ ...this.#speeds, openingMs: 0 }, forMs)
  }

  get mayHealPartly(): boolean {
    return this.#hasFollowers && !this.isSpared && this.isMember
  }

  /** Keeps some of the site's nodes unavailable for minutes, and checks that the site serves without them. */
  healPartly(): Promise<void> {
    const { cluster } = this
    const world = this.#world
    const slowness = this.#slowness
    // Probe the linked region only in `active` mode, the only mode in which every site may write to it.
    const region = world.mode === 'active' ? REGION : 'default'
    const cache = this.connect(this.host(PROBER), { region, timeout: 5000 }) as Cache
    const random = new SeededRandom(world.newSeed())
    const partly = new PartlyHealed({
      cluster,
      nodes: this.#nodes,
      cache,
      region,
      random,
      slowness,
      log: world.log,
    })
    return this.#runFaultAndHeal(async () => {
      slowness.end()
      slowness.begin(this.#speeds)
      await partly.run()
      slowness.end()
      await cache.close()
      world.count('calls in a partly healed site', this.name, partly.served)
    })
  }

  /** Crashes and restarts all nodes. If `disk` is `empty`, the nodes form a new cluster. */
  lose(disk: 'kept' | 'empty'): Promise<void> {
    const { cluster } = this
    this.isSpared = false
    if (disk === 'empty') this.#data = undefined
    return this.#runFaultAndHeal(async () => {
      for (const node of this.#nodes) cluster.killNode(node)
      await sleep(cluster.time, this.#world.between(50, 800))
      for (const node of this.#nodes) cluster.startNode(node, { disk })
    })
  }

  /**
   * Stops all nodes gracefully, at once or one after the other, and starts them again. In a run with faults, one node
   * may crash instead.
   */
  restart(): Promise<void> {
    const world = this.#world
    const { cluster } = this
    const spreadMs = world.pick([0, 30, 1500])
    const crashing = world.hasFaults && world.chance(0.25) ? world.pick(this.#nodes) : undefined
    const each = (act: (node: TestNode) => unknown): Promise<unknown> =>
      Promise.all(
        this.#nodes.map((node) => sleep(cluster.time, world.between(0, spreadMs)).then(() => act(node))),
      )
    this.isSpared = false
    if (this.#hasFollowers && this.#isResuming) world.isResumptionCut = true
    const fault = async (): Promise<void> => {
      await each((node) => (node === crashing ? cluster.killNode(node) : cluster.stopNode(node)))
      await sleep(cluster.time, world.between(50, 1500))
      await each((node) => cluster.startNode(node))
    }
    return this.#runFaultAndHeal(fault, crashing !== undefined)
  }

  get #isResuming(): boolean {
    return this.#nodes.some(({ core }) => {
      const { replicator, topology, features } = core?.dataPlane ?? {}
      const replicas = topology?.partitions.flatMap((_, partition) => replicator?.replica(partition) ?? [])
      return replicas?.some((replica) => features?.links.mustStayPrimary(replica))
    })
  }

  /**
   * The occasions on which the running nodes have emptied partitions of the region that is replicated between sites.
   */
  get emptyings(): SiteEmptying[] {
    return this.#nodes.flatMap(({ core }) => core?.dataPlane?.features.links.emptyings() ?? [])
  }

  /** Checks all data of the site. In the linked region, the check only compares the replicas with each other. */
  async checkData(mayLose = true): Promise<void> {
    for (const problem of (await this.#data?.check(mayLose)) ?? []) this.#world.log.violation(problem)
  }

  /**
   * Resolves once every partition is on its preferred primary. The final checks must wait for this, because moving a
   * primary can lose a value: if the value is written before the synchronizer first asks the new primary for changes,
   * other sites may drop it (X12).
   */
  whenBalanced(): Promise<void> {
    return this.#until(() => {
      const topology = this.#nodes[0]?.core?.control.topology
      if (topology === undefined) return 'it has no topology'
      const { nodes, placement } = topology.ring
      const moving = topology.partitions.findIndex(
        ({ primary }, i) => topology.nodes[primary]?.nodeId !== nodes[placement[i]?.[0] ?? -1]?.nodeId,
      )
      return moving < 0 ? undefined : `the primary of partition ${moving} has yet to move`
    })
  }

  async #runFaultAndHeal(fault: () => Promise<void>, mayLose = true): Promise<void> {
    this.isTroubled = true
    this.#world.witness.troubled(this.name, false)
    await fault()
    await this.#until(() => unhealed({ nodes: this.#nodes })[0])
    await this.checkData(mayLose)
    this.isTroubled = false
    this.#world.witness.troubled(this.name, true)
  }

  /**
   * Cuts a node off from its peers for a while. Clients still reach the node, so it logs writes that will be rolled
   * back.
   */
  async #cutOff({ nodeId }: TestNode): Promise<void> {
    const { network, time } = this.cluster
    const peers = this.#nodes.map((node) => node.nodeId).filter((one) => one !== nodeId)
    this.#world.count('nodes cut off', nodeId)
    for (const peer of peers) network.cut(nodeId, peer)
    await sleep(time, this.#world.between(500, 2500))
    for (const peer of peers) network.heal(nodeId, peer)
  }

  async #join(): Promise<void> {
    const node = this.cluster.addNode()
    this.#world.count('nodes joined', node.nodeId)
    this.#skew(node.host)
    this.#nodes.push(node)
    this.cluster.startNode(node)
    await sleep(this.cluster.time, 400)
  }

  async #leave(node: TestNode): Promise<void> {
    const { nodeId } = node
    const admin = this.#nodes[0]?.core?.admin
    if (admin === undefined) throw new Error(`${this.name} is not whole`)
    this.#world.count('nodes left', nodeId)
    const find = () => admin.topology()?.nodes.find((one) => one.nodeId === nodeId && one.state !== 'gone')
    const { time } = this.cluster
    const service = new AdminService({ control: admin, nodeId, clock: time, scheduler: time })
    await service.decommissionNode({ nodeId, undo: false, force: false })
    await this.#until(() => (find() === undefined ? undefined : `${nodeId} has not left`))
    this.cluster.killNode(node)
    this.#nodes = this.#nodes.filter((one) => one !== node)
  }

  async #until(problem: () => string | undefined): Promise<void> {
    for (let waitedMs = 0; problem() !== undefined; waitedMs += 50) {
      if (waitedMs > HEALING_MS_MAX) throw new Error(`${this.name} does not heal: ${problem()}`)
      await sleep(this.cluster.time, 50)
    }
  }

  /** Applies the site's wall clock offset to a host once, so that all clocks within the site agree. */
  #skew(host: SimulatedHost): SimulatedHost {
    if (!this.#skewed.has(host)) host.jumpWallClock(this.#wallOffsetMs)
    this.#skewed.add(host)
    return host
  }
}
