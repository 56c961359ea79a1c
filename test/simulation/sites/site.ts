/** One site of a run: its cluster, the processes that synchronize it, and what can happen to its nodes. */

import type { Cache } from '../../../src/client/cache.ts'
import { openLazyClient } from '../../../src/client/cache-client.ts'
import { type ConnectOptions, resolveSettings } from '../../../src/client/options/client-options.ts'
import { SeededRandom } from '../../../src/kernel/random.ts'
import { sleep } from '../../../src/kernel/sleep.ts'
import { AdminService } from '../../../src/node/admin/admin-service.ts'
import type { SimulatedHost } from '../../../src/testing/simulated-host.ts'
import { TestCluster, type TestNode } from '../../../src/testing/test-cluster.ts'
import type { SiteEmptying } from '../../../src/wire/site-status.ts'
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
  /** Whether nothing ever happens to its nodes, so that no call has a reason to wait. */
  isSpared: boolean
  /** With a tiny backlog a follower falls behind by itself, and calls wait while it leaves the in-sync set. */
  readonly losesFollowers: boolean
  /** Whether a fault of its nodes is under way. There is one at a time, so that only a disaster loses data. */
  isTroubled = false
  /** Since when its changes travel. Undefined while they don't, and while the operator changes that. */
  sendsSinceMs: number | undefined
  isMember = false
  /** When it last ceased to be a member. */
  aloneSinceMs = 0
  readonly #world: World
  readonly #wallOffsetMs: number
  readonly #hasFollowers: boolean
  readonly #skewed = new Set<SimulatedHost>()
  readonly #slowness: Slowness
  readonly #speeds: Speeds
  /** The nodes that have not left. */
  #nodes: TestNode[]
  /** In regions that have no other site. Undefined once the site was rebuilt. */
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

  /** Whether its changes have travelled throughout the time since `begunMs`. */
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

  /** Kills, pauses or cuts off a node, or changes their number. Resolves once the cluster is whole again. */
  async trouble(): Promise<void> {
    const world = this.#world
    const { cluster } = this
    const node = world.pick(this.#nodes)
    const joined = this.#nodes.find((one) => cluster.nodes.indexOf(one) >= (this.#hasFollowers ? 3 : 1))
    await this.#inTrouble(async () => {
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

  /** Gives its disks and event loops their speeds for a while. Its connections share their network with other sites. */
  slowDown(forMs: number): void {
    if (!this.isSpared) this.#slowness.begin({ ...this.#speeds, openingMs: 0 }, forMs)
  }

  get mayHealPartly(): boolean {
    return this.#hasFollowers && !this.isSpared && this.isMember
  }

  /** Some of its nodes stay away for minutes, and it must serve without them. */
  healPartly(): Promise<void> {
    const { cluster } = this
    const world = this.#world
    const slowness = this.#slowness
    // Only in this mode may every site write to the linked region.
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
    return this.#inTrouble(async () => {
      slowness.end()
      slowness.begin(this.#speeds)
      await partly.run()
      slowness.end()
      await cache.close()
      world.count('calls in a partly healed site', this.name, partly.served)
    })
  }

  /** All nodes lose their memory. Without their disks they found a new cluster. */
  lose(disk: 'kept' | 'empty'): Promise<void> {
    const { cluster } = this
    this.isSpared = false
    if (disk === 'empty') this.#data = undefined
    return this.#inTrouble(async () => {
      for (const node of this.#nodes) cluster.killNode(node)
      await sleep(cluster.time, this.#world.between(50, 800))
      for (const node of this.#nodes) cluster.startNode(node, { disk })
    })
  }

  /** All nodes stop in order, at once or one after the other, and start again. Among other faults, one may crash instead. */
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
    return this.#inTrouble(fault, crashing !== undefined)
  }

  get #isResuming(): boolean {
    return this.#nodes.some(({ core }) => {
      const { replicator, topology } = core?.dataPlane ?? {}
      const replicas = topology?.partitions.flatMap((_, partition) => replicator?.replica(partition) ?? [])
      return replicas?.some((replica) => replicator?.sites.mustStayPrimary(replica))
    })
  }

  /** What its nodes have emptied of the linked region since they started. */
  get emptyings(): SiteEmptying[] {
    return this.#nodes.flatMap(({ core }) => core?.dataPlane?.replicator.sites.emptyings() ?? [])
  }

  /** The whole-data check. For the linked region it compares the replicas. */
  async checkData(mayLose = true): Promise<void> {
    for (const problem of (await this.#data?.check(mayLose)) ?? []) this.#world.log.violation(problem)
  }

  /**
   * Resolves once no primary has to move any more. A value that a new primary writes before the synchronizer has asked it for
   * changes may be dropped by another site (X12), so a site is not at rest until then.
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

  async #inTrouble(fault: () => Promise<void>, mayLose = true): Promise<void> {
    this.isTroubled = true
    this.#world.witness.troubled(this.name, false)
    await fault()
    await this.#until(() => unhealed({ nodes: this.#nodes })[0])
    await this.checkData(mayLose)
    this.isTroubled = false
    this.#world.witness.troubled(this.name, true)
  }

  /** Clients still reach the node, so it logs writes that will be rolled back. */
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

  /** The clocks within a site agree. */
  #skew(host: SimulatedHost): SimulatedHost {
    if (!this.#skewed.has(host)) host.jumpWallClock(this.#wallOffsetMs)
    this.#skewed.add(host)
    return host
  }
}
