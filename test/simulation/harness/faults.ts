/**
 * Injects random faults into a run. Besides single faults, it injects combinations that would rarely occur by chance:
 * the primary dies just after a slow follower has left its in-sync set, the new primary dies during its takeover, or
 * the primary is cut off from its peers while clients still reach it.
 *
 * A process is killed only if every partition keeps a set of replicas that holds all acknowledged writes. Losing an
 * acknowledged write is therefore always a violation.
 */

import { drainedRing, fullRing, ringChange } from '../../../src/control/rebalance/ring-change.ts'
import { integerBetween, type SeededRandom, uniform } from '../../../src/kernel/random.ts'
import type { TestCluster, TestNode } from '../../../src/testing/test-cluster.ts'
import type { PartitionRecord, RingNode, Topology } from '../../../src/topology/topology.ts'
import { AimedFaults } from './aimed-faults.ts'
import { answeredFromTable, type Coverage } from './coverage.ts'
import { mayLose } from './possible-losses.ts'
import type { TopologyWatch } from './topology-watch.ts'

const TEND_EVERY_MS = 200

type Fault = readonly [weight: number, name: string, strike: () => void]

export interface FaultPorts {
  readonly cluster: TestCluster
  readonly random: SeededRandom
  readonly watch: TopologyWatch
  readonly coverage: Coverage
  /** The names of the client machines. */
  readonly clients: readonly string[]
  readonly everyMs: number
  /** Returns the baseline factor by which disks are slowed down when no disk fault is active. The default is 1. */
  diskSlowness?(): number
  say(line: string): void
}

export class Faults {
  readonly #ports: FaultPorts
  readonly #faults: readonly Fault[]
  readonly #weights: number
  readonly #founders: number
  readonly #aimed: AimedFaults
  #over = false
  #isAside = false
  count = 0

  constructor(ports: FaultPorts) {
    this.#ports = ports
    this.#founders = ports.cluster.nodes.length
    this.#aimed = new AimedFaults({ ...ports, kill: (node) => this.#over || this.#kill(node) })
    this.#faults = [
      [10, 'streams reset', () => this.#reset()],
      [10, 'client stream reset', () => this.#resetClient()],
      [10, 'one way cut', () => this.#cutOneWay()],
      [8, 'pair cut', () => this.#cutPair()],
      [8, 'node cut off', () => this.#isolate(this.#anyNode(), uniform(ports.random) < 0.5)],
      [5, 'nodes split', () => this.#split()],
      [5, 'client cut off', () => this.#cutClient()],
      [8, 'slow route', () => this.#slow()],
      [10, 'process stands still', () => this.#pause(this.#anyNode())],
      [4, 'event loop stalls', () => this.#pause(this.#anyNode(), this.#between(300, 2500))],
      [18, 'process killed', () => this.#kill(this.#anyNode())],
      [5, 'machine loses power', () => this.#kill(this.#anyNode(), 'power')],
      [3, 'node joins', () => this.#join()],
      [3, 'node drained, or taken back', () => this.#drain()],
      [3, 'wall clock set', () => this.#jump()],
      [3, 'disk slow', () => this.#slowDisk()],
      [2, 'disk full', () => this.#fullDisk()],
      [4, 'a write to a disk fails', () => this.#anyNode().disk.failWrite()],
      [4, 'a sync fails', () => this.#anyNode().disk.failSync()],
      [3, 'disk hangs', () => this.#hangDisk()],
      [10, 'slow backup, then its primary dies', () => this.#slowFollowerThenCrash()],
      [8, 'primary dies, and then its successor', () => this.#successorDies()],
      [8, 'primary cut off from its peers, clients reach it', () => this.#isolatePrimary()],
      [6, 'two of a set cut off', () => this.#cutTwoOfSet()],
      [6, 'primary stands still', () => this.#pausePrimary()],
      [4, 'two of a set stand still', () => this.#pauseTwoOfSet()],
      [5, 'coordinator stands still', () => this.#pauseCoordinator()],
      [5, 'nodes and clients in two halves', () => this.#halve()],
      [14, 'primary cut off, held dead too early', () => this.#isolateDeclaredDead()],
      [10, 'primary stands still, held dead too early', () => this.#pauseDeclaredDead()],
      [4, 'machine suspended', () => this.#suspend(this.#anyNode())],
      [10, 'primary suspended and cut off, held dead too early', () => this.#suspendDeclaredDead()],
    ]
    this.#weights = this.#faults.reduce((sum, [weight]) => sum + weight, 0)
  }

  /** Injects faults at random intervals until `end` is called. */
  start(): void {
    const { cluster, random, everyMs } = this.#ports
    cluster.time.after(everyMs * (0.2 + 1.6 * uniform(random)), () => {
      if (this.#over && !this.#isAside) return
      if (!this.#isAside) this.#strike()
      this.start()
    })
  }

  /** Resumes injecting faults after `end`. Call this only once the earlier faults have expired. */
  again(): void {
    this.#over = false
    this.start()
  }

  /** Periodically restarts the nodes that have stopped with a fatal error, as a process supervisor would. */
  superviseNodes(): void {
    const { cluster } = this.#ports
    cluster.time.after(TEND_EVERY_MS, () => {
      if (this.#isAside) return this.superviseNodes()
      for (const node of cluster.nodes) {
        if (node.core?.failure === undefined || node.host.paused) continue
        cluster.killNode(node)
        cluster.time.after(TEND_EVERY_MS, () => {
          if (node.core === undefined) this.#restart(node)
        })
      }
      this.superviseNodes()
    })
  }

  /** Undoes all faults: heals the links, resumes paused processes and restarts dead ones. */
  end(): void {
    this.#over = true
    this.#aimed.end()
    const { cluster } = this.#ports
    cluster.network.healAll()
    for (const node of cluster.nodes) {
      node.disk.full = false
      node.disk.hangs = false
      node.disk.slowness = this.#ports.diskSlowness?.() ?? 1
      if (node.host.paused) node.host.resume()
      if (node.core === undefined) this.#restart(node)
    }
  }

  /**
   * Runs a scripted, multi-step fault, and suspends the random faults meanwhile. The scripted fault has sole control
   * over which processes run, and may wipe any number of disks.
   */
  async runExclusiveFault(fault: () => Promise<void>): Promise<void> {
    this.end()
    this.#isAside = true
    this.#diskLost = true
    await fault()
    this.#isAside = false
    this.#over = false
  }

  #strike(): void {
    if (uniform(this.#ports.random) < 0.5) this.#aimed.aim()
    let dice = uniform(this.#ports.random) * this.#weights
    for (const [weight, name, strike] of this.#faults) {
      dice -= weight
      if (dice >= 0) continue
      this.count++
      this.#ports.coverage.faults++
      this.#ports.say(`FAULT ${name}`)
      strike()
      return
    }
  }

  #reset(): void {
    const [a, b] = this.#twoNodes()
    this.#ports.cluster.network.reset(a.nodeId, b.nodeId)
  }

  #resetClient(): void {
    this.#ports.cluster.network.reset(this.#anyClient(), this.#anyNode().nodeId)
  }

  #cutOneWay(): void {
    const [a, b] = this.#twoNodes()
    this.#cut([[a.nodeId, b.nodeId]], this.#randomDurationMs())
  }

  #cutPair(): void {
    const [a, b] = this.#twoNodes()
    this.#cut(bothWays([a.nodeId], [b.nodeId]), this.#randomDurationMs())
  }

  #isolate(node: TestNode, fromClients: boolean, ms: number = this.#randomDurationMs()): void {
    const others = this.#names().filter((name) => name !== node.nodeId)
    this.#cut(bothWays([node.nodeId], fromClients ? [...others, ...this.#ports.clients] : others), ms)
  }

  #split(): void {
    const names = this.#names()
    const left = names.filter(() => uniform(this.#ports.random) < 0.5)
    const right = names.filter((name) => !left.includes(name))
    this.#cut(bothWays(left, right), this.#randomDurationMs())
  }

  #cutClient(): void {
    this.#cut(bothWays([this.#anyClient()], [this.#anyNode().nodeId]), this.#randomDurationMs())
  }

  #slow(): void {
    const { cluster } = this.#ports
    const [a, b] = this.#twoNodes()
    const extraMs = this.#between(15, 400)
    cluster.network.delay(a.nodeId, b.nodeId, extraMs)
    cluster.time.after(this.#randomDurationMs(), () => cluster.network.delay(a.nodeId, b.nodeId, 0))
  }

  #pause(node: TestNode, ms: number = this.#randomDurationMs()): void {
    if (node.host.paused || node.core === undefined) return
    this.#ports.say(`${node.nodeId} stands still for ${ms} ms`)
    node.host.pause()
    this.#ports.cluster.time.after(ms, () => {
      if (node.host.paused) node.host.resume()
    })
  }

  #kill(node: TestNode, what: 'process' | 'power' = 'process', restart = true): boolean {
    const { cluster, coverage, say, random } = this.#ports
    const { core } = node
    if (core === undefined || !this.#mayLose(core.incarnation)) return false
    say(`${node.nodeId} dies (${what})`)
    coverage.kills++
    coverage.answeredFromTable += answeredFromTable(core)
    cluster.killNode(node, { what })
    const backMs = uniform(random) < 0.3 ? this.#between(5, 200) : this.#between(200, 6000)
    if (restart) {
      cluster.time.after(backMs, () => {
        if (node.core === undefined) this.#restart(node)
      })
    }
    return true
  }

  #restart(node: TestNode): void {
    if (this.#isAside) return
    const { cluster, coverage, say } = this.#ports
    // At most one disk is wiped per run, because the topology is lost if a majority of the voters lose their disks.
    const emptied = !this.#diskLost && uniform(this.#ports.random) < 0.2
    if (emptied) this.#diskLost = true
    say(`${node.nodeId} starts again${emptied ? ' with an empty disk' : ''}`)
    coverage.restarts++
    cluster.startNode(node, { disk: emptied ? 'empty' : 'kept' })
  }

  #diskLost = false

  /** Adds a node to the cluster. A while later, proposes a rebalance that gives the new node its share of the data. */
  #join(): void {
    const { cluster, say } = this.#ports
    if (cluster.nodes.length > this.#founders + 1) return
    const added = cluster.addNode()
    say(`${added.nodeId} joins`)
    cluster.startNode(added)
    cluster.time.after(this.#between(800, 4000), () =>
      this.#changeRing((topology) => fullRing(topology, 'keep')),
    )
  }

  /**
   * Drains a node if enough other nodes remain to hold its data. If a node is already drained, undoes that drain
   * instead.
   */
  #drain(): void {
    this.#changeRing((topology) => {
      const { nodes } = topology.ring
      const drained = nodes.find(({ weight }) => weight === 0)
      const chosen = drained ?? nodes[this.#between(0, nodes.length - 1)]
      const record = topology.nodes.find(
        ({ nodeId, state }) => nodeId === chosen?.nodeId && state === 'active',
      )
      const spare =
        nodes.filter(({ weight }) => weight > 0).length - (topology.groups[0]?.replicationFactor ?? 0)
      if (record === undefined || (drained === undefined && spare < 1)) return topology.ring.nodes
      this.#ports.say(`${record.nodeId} is ${drained === undefined ? 'drained' : 'taken back'}`)
      return drainedRing(topology, record, drained === undefined)
    })
  }

  #changeRing(next: (topology: Topology) => readonly RingNode[]): void {
    const driver = this.#ports.cluster.nodes.find(
      ({ core, host }) => core !== undefined && !host.paused,
    )?.core
    const topology = driver?.control.topology
    if (topology === undefined) return
    const change = ringChange(topology, next(topology))
    if (change !== undefined) driver?.control.propose(change)
  }

  #jump(): void {
    this.#anyNode().host.jumpWallClock(this.#between(-5000, 5000))
  }

  #slowDisk(): void {
    const { disk } = this.#anyNode()
    disk.slowness = this.#between(5, 60)
    this.#ports.cluster.time.after(this.#randomDurationMs(), () => {
      disk.slowness = this.#ports.diskSlowness?.() ?? 1
    })
  }

  #fullDisk(): void {
    const { disk, core } = this.#anyNode()
    // Do not fill the disk if the node's death could lose acknowledged writes. A full disk can kill the node, because a
    // node exits if it cannot save its Paxos promises.
    if (core !== undefined && !this.#mayLose(core.incarnation)) return
    disk.full = true
    this.#ports.cluster.time.after(this.#randomDurationMs(), () => {
      disk.full = false
    })
  }

  /** Makes a disk hang, often for longer than the node waits for a write. The write still completes in the end. */
  #hangDisk(): void {
    const { disk } = this.#anyNode()
    disk.hangs = true
    this.#ports.cluster.time.after(this.#between(50, 5000), () => {
      disk.hangs = false
    })
  }

  #slowFollowerThenCrash(): void {
    const { cluster } = this.#ports
    const partition = this.#anyPartition()
    const [primary, follower] = [this.#nodeAt(partition?.primary), this.#nodeAt(partition?.inSync[1])]
    if (primary === undefined || follower === undefined) return
    this.#cut(bothWays([primary.nodeId], [follower.nodeId]), this.#between(900, 2200))
    cluster.time.after(this.#between(900, 2600), () => {
      if (!this.#over) this.#kill(primary)
    })
  }

  #successorDies(): void {
    const { cluster } = this.#ports
    const partition = this.#anyPartition()
    const [primary, next] = [this.#nodeAt(partition?.primary), this.#nodeAt(partition?.inSync[1])]
    if (primary === undefined || next === undefined || !this.#kill(primary)) return
    cluster.time.after(this.#between(5, 900), () => {
      if (!this.#over) this.#kill(next)
    })
  }

  #isolatePrimary(): void {
    const primary = this.#nodeAt(this.#anyPartition()?.primary)
    if (primary !== undefined) this.#isolate(primary, false, this.#between(500, 6000))
  }

  #cutTwoOfSet(): void {
    const partition = this.#anyPartition()
    const [a, b] = [this.#nodeAt(partition?.inSync[0]), this.#nodeAt(partition?.inSync[1])]
    if (a === undefined || b === undefined) return
    const others = this.#names().filter((name) => name !== a.nodeId && name !== b.nodeId)
    this.#cut(bothWays([a.nodeId, b.nodeId], others), this.#between(1000, 6000))
  }

  #pausePrimary(): void {
    const primary = this.#nodeAt(this.#anyPartition()?.primary)
    if (primary !== undefined) this.#pause(primary, this.#between(300, 5000))
  }

  #pauseTwoOfSet(): void {
    const partition = this.#anyPartition()
    for (const index of partition?.inSync.slice(0, 2) ?? []) {
      const node = this.#nodeAt(index)
      if (node !== undefined) this.#pause(node, this.#between(1000, 5000))
    }
  }

  /** Pauses the coordinator, so that requests to replace a primary have to go to another voter. */
  #pauseCoordinator(): void {
    const [first] = (this.#ports.watch.newest?.voters ?? []).map(({ nodeId }) => nodeId as string).sort()
    const node = this.#ports.cluster.nodes.find(({ nodeId }) => nodeId === first)
    if (node !== undefined) this.#pause(node, this.#between(1000, 6000))
  }

  /** Splits the nodes and clients into two halves, so that each client reaches only the nodes in its own half. */
  #halve(): void {
    const isLeft = (): boolean => uniform(this.#ports.random) < 0.5
    const all = [...this.#names(), ...this.#ports.clients]
    const left = all.filter(isLeft)
    this.#cut(
      bothWays(
        left,
        all.filter((name) => !left.includes(name)),
      ),
      this.#between(1000, 6000),
    )
  }

  /**
   * Cuts a primary off from the other nodes, and declares it dead while it is still running. The old primary may still
   * hold a valid lease, have frames in flight, and be the only node that some clients can reach. The failover must be
   * safe nevertheless.
   */
  #isolateDeclaredDead(): void {
    const primary = this.#nodeAt(this.#anyPartition()?.primary)
    if (primary === undefined || !this.#declareDead(primary)) return
    const others = this.#names().filter((name) => name !== primary.nodeId)
    const faithful = this.#ports.clients.filter(() => uniform(this.#ports.random) < 0.4)
    this.#cut(bothWays([primary.nodeId, ...faithful], others), this.#brief())
  }

  #pauseDeclaredDead(): void {
    const primary = this.#nodeAt(this.#anyPartition()?.primary)
    if (primary !== undefined && this.#declareDead(primary)) this.#pause(primary, this.#brief())
  }

  /**
   * Suspends a machine, which also stops its clocks. In half of the cases, its wall clock is corrected when it resumes.
   */
  #suspend(node: TestNode, ms: number = this.#randomDurationMs()): void {
    const { cluster, random, say } = this.#ports
    if (node.host.paused || node.core === undefined) return
    say(`the machine of ${node.nodeId} is suspended for ${ms} ms`)
    node.host.suspend()
    const setsWallClock = uniform(random) < 0.5
    cluster.time.after(ms, () => {
      if (!node.host.paused) return
      node.host.resume()
      if (setsWallClock) node.host.jumpWallClock(ms)
    })
  }

  /**
   * Suspends a primary's machine and declares the primary dead. When the machine resumes, clients reach the old primary
   * before the other nodes do. The old primary still considers its lease valid, because its clock stopped during the
   * suspension.
   */
  #suspendDeclaredDead(): void {
    const primary = this.#nodeAt(this.#anyPartition()?.primary)
    if (primary === undefined || !this.#declareDead(primary)) return
    const ms = this.#between(300, 5000)
    this.#suspend(primary, ms)
    this.#isolate(primary, false, ms + this.#between(50, 1000))
  }

  /**
   * Makes other nodes falsely declare `node` dead, by proposing `NodeFailed` several times while the node still runs.
   */
  #declareDead(node: TestNode): boolean {
    const { cluster, say, watch } = this.#ports
    const { nodeId, core } = node
    const record = watch.newest?.nodes.find(({ incarnation }) => incarnation === core?.incarnation)
    if (core === undefined || record === undefined || !this.#mayLose(core.incarnation)) return false
    const { incarnation } = record
    say(`${nodeId} is held dead`)
    let delayMs = this.#between(30, 900)
    for (let i = 0; i < 4; i++) {
      cluster.time.after(delayMs, () => {
        const proposer = this.#over ? undefined : this.#otherThan(node)
        proposer?.core?.control.propose({
          kind: 'NodeFailed',
          process: { nodeId: record.nodeId, incarnation },
        })
      })
      delayMs += this.#between(50, 200)
    }
    return true
  }

  #otherThan(node: TestNode): TestNode | undefined {
    const others = this.#ports.cluster.nodes.filter(
      (other) => other !== node && other.core !== undefined && !other.host.paused,
    )
    return others[this.#between(0, others.length - 1)]
  }

  /** Returns a random duration that is usually too short for peers to consider a node unresponsive. */
  #brief(): number {
    return uniform(this.#ports.random) < 0.6 ? this.#between(200, 1000) : this.#between(1000, 3500)
  }

  #cut(routes: readonly (readonly [string, string])[], ms: number): void {
    const { cluster, random, say } = this.#ports
    say(`cut for ${ms} ms: ${routes.map(([from, to]) => `${from}>${to}`).join(' ')}`)
    for (const [from, to] of routes) cluster.network.cut(from, to)
    const resets = uniform(random) < 0.4
    cluster.time.after(ms, () => {
      for (const [from, to] of routes) {
        if (resets) cluster.network.reset(from, to)
        cluster.network.heal(from, to)
      }
    })
  }

  #mayLose(incarnation: string): boolean {
    return mayLose(this.#ports.cluster, this.#ports.watch.newest, incarnation)
  }

  #anyPartition(): PartitionRecord | undefined {
    const partitions = this.#ports.watch.newest?.partitions
    return partitions?.[this.#between(0, partitions.length - 1)]
  }

  #nodeAt(index: number | undefined): TestNode | undefined {
    const record = index === undefined ? undefined : this.#ports.watch.newest?.nodes[index]
    return this.#ports.cluster.nodes.find(
      ({ core }) => core !== undefined && core.incarnation === record?.incarnation,
    )
  }

  #names(): string[] {
    return this.#ports.cluster.nodes.map((node) => node.nodeId)
  }

  #anyNode(): TestNode {
    const { nodes } = this.#ports.cluster
    return nodes[this.#between(0, nodes.length - 1)] as TestNode
  }

  #twoNodes(): [TestNode, TestNode] {
    const a = this.#anyNode()
    const others = this.#ports.cluster.nodes.filter((node) => node !== a)
    return [a, others[this.#between(0, others.length - 1)] as TestNode]
  }

  #anyClient(): string {
    const { clients } = this.#ports
    return clients[this.#between(0, clients.length - 1)] as string
  }

  #randomDurationMs(): number {
    return this.#between(20, 3000)
  }

  #between(min: number, max: number): number {
    return integerBetween(this.#ports.random, min, max)
  }
}

function bothWays(left: readonly string[], right: readonly string[]): [string, string][] {
  return left.flatMap((a) =>
    right.flatMap((b): [string, string][] => [
      [a, b],
      [b, a],
    ]),
  )
}
