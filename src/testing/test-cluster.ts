/**
 * A whole cluster in one process, on virtual time and a simulated network. It runs the same node code as production.
 * The same seed repeats the same run, event by event.
 */

import type { Cache } from '../client/cache.ts'
import { openClient } from '../client/cache-client.ts'
import { decompress } from '../client/codecs/compression.ts'
import { type ConnectOptions, resolveSettings } from '../client/options/client-options.ts'
import { type BootstrapRegion, type NodeOptions, SINGLE_NODE } from '../control/node-options.ts'
import { ByteReader } from '../kernel/bytes.ts'
import { type CacheError, invalidArgument } from '../kernel/errors.ts'
import { NODES_MAX } from '../kernel/ids.ts'
import { type Log, silentLog } from '../kernel/log.ts'
import {
  checkAwaited,
  checkType,
  integerIn,
  isPromise,
  oneOf,
  refuseUnknown,
  timeLimitMs,
} from '../kernel/option-checks.ts'
import { SeededRandom } from '../kernel/random.ts'
import type { BrokenRules } from '../kernel/rule-switch.ts'
import type { DurableStore } from '../kernel/storage/durable-store.ts'
import { sleep } from '../kernel/timing/sleep.ts'
import type { PeerAccess } from '../membership/peer-access.ts'
import { NodeCore } from '../node/node-core.ts'
import { stopGracefully } from '../node/orderly-stop.ts'
import type { Authenticator } from '../security/authenticator.ts'
import { immediateCompression } from '../snapshot/compression.ts'
import { checkNodeOptions, checkRegions, NAMES } from './cluster-options.ts'
import { advanceSkippingIdleTime } from './idle-time.ts'
import { SimulatedDisk } from './simulated-disk.ts'
import { SimulatedHost } from './simulated-host.ts'
import { type NetworkOptions, SimulatedNetwork } from './simulated-network.ts'
import { simulatedSnapshotStore } from './simulated-snapshot-store.ts'
import { simulatedStore } from './simulated-store.ts'
import { acceptInTunnel } from './simulated-tunnel.ts'
import { resolveTestRegions, type TestRegion } from './test-regions.ts'
import { TraceHash } from './trace-hash.ts'
import { VirtualTime } from './virtual-time.ts'
import { WaitingCalls } from './waiting-calls.ts'

export interface TestClusterOptions {
  /** Number of nodes, 1..100. Default 3. */
  readonly nodes?: number
  /**
   * The seed for every random choice of the run. Default 1. If the option `beside` is set, the default is derived from
   * that other cluster's seed.
   */
  readonly seed?: number
  /**
   * The name of the cluster's site, which prefixes its machine names, as in `eu-node-1` and `eu-app`. By default, there
   * is no prefix.
   */
  readonly site?: string
  /** The test cluster of another site, with which this cluster shares its virtual time and network. Requires `site`. */
  readonly beside?: TestCluster
  /**
   * The regions to create besides `default`, such as `{ name: 'sessions', size: '64mb', ttl: '30m' }`. A region named
   * `default` replaces the built-in region.
   */
  readonly regions?: readonly TestRegion[]
  /** Option overrides that apply to every node. */
  readonly node?: Partial<NodeOptions>
  /** Returns option overrides for a single node, which are applied on top of `node`. */
  readonly eachNode?: (nodeId: string) => Partial<NodeOptions>
  readonly network?: NetworkOptions
  /** A log that all nodes share, or a function that returns the log for each node. By default, nothing is logged. */
  readonly log?: Log | ((nodeId: string) => Log)
  /**
   * Authenticates clients for the nodes. `remote.address` is the `host` name that was passed to `connect`. By default,
   * every client may do everything.
   */
  readonly authenticator?: Authenticator
  /** Protocol rules that the nodes violate on purpose, to verify that tests detect the violation. */
  readonly brokenRules?: BrokenRules
  /**
   * Opens a custom store for a node's consensus state. A test can use this to observe the store, or to run a node
   * without the usual protection against disk failures.
   */
  readonly openStore?: (disk: SimulatedDisk) => DurableStore
  /** Returns the means by which a starting node authenticates to its peers. By default, nodes do not authenticate. */
  readonly access?: (nodeId: string) => PeerAccess
}

/** How long a gracefully stopping node waits for its streams to end. */
const LAST_FRAMES_MS = 100

/** One machine of the test cluster. `core` is the node process, or undefined while no process is running. */
export interface TestNode {
  readonly nodeId: string
  readonly address: string
  readonly host: SimulatedHost
  /** The node's data directory. It outlives the process. */
  readonly disk: SimulatedDisk
  /** The disk with the node's snapshots, if it makes any. */
  readonly snapshotDisk: SimulatedDisk | undefined
  core: NodeCore | undefined
}

export interface KillOptions {
  /**
   * The kind of failure. `process` (the default) acts like kill -9: connections are reset, and the machine refuses new
   * connections. With `power`, the whole machine disappears without closing its connections, until a process is started
   * on it again.
   */
  readonly what?: 'process' | 'power'
}

export interface StartOptions {
  /** Use `empty` to simulate the loss of the node's data directory. Default `kept`. */
  readonly disk?: 'kept' | 'empty'
}

/**
 * Starts a cluster and waits until it serves. Always call `close` at the end.
 *
 * ```ts
 * const cluster = await createTestCluster({ nodes: 3, seed: 7 })
 * const cache = await cluster.connect()
 * await cluster.run(cache.set('user:1', { name: 'Ada' }))
 * cluster.killNode(cluster.nodes[2])
 * await cluster.run(cache.get('user:1'))
 * cluster.close()
 * ```
 */
export async function createTestCluster(options: TestClusterOptions = {}): Promise<TestCluster> {
  const cluster = new TestCluster(options)
  await cluster.start()
  return cluster
}

export class TestCluster {
  readonly time: VirtualTime
  readonly network: SimulatedNetwork
  readonly random: SeededRandom
  /** Hash of everything that nodes and clients have sent so far. Two runs with the same seed have the same hash. */
  readonly trace: TraceHash
  readonly #waitingCalls = new WaitingCalls()
  readonly #nodes: TestNode[] = []
  readonly #bootstrapCount: number
  readonly #options: TestClusterOptions
  readonly #replicationFactor: number
  readonly #regions: readonly BootstrapRegion[]
  readonly #prefix: string
  readonly #hosts = new Map<string, SimulatedHost>()

  constructor(options: TestClusterOptions = {}) {
    options ??= {}
    const { site, beside, seed } = options
    checkAwaited({ site, beside, seed })
    if (beside !== undefined && !(beside instanceof TestCluster))
      throw invalidArgument('beside must be a test cluster')
    if (beside !== undefined && (site === undefined || site === beside.#options.site))
      throw invalidArgument("a cluster beside another needs a site of its own, such as { site: 'us' }")
    if (typeof seed === 'bigint' || typeof seed === 'symbol') throw invalidArgument('seed must be a number')
    const { nodes = 3 } = options
    integerIn(nodes, 'nodes', 1, NODES_MAX)
    refuseUnknown(options, NAMES.cluster, 'a test cluster')
    refuseUnknown(options.network, NAMES.network, 'network')
    checkRegions(options.regions, ['size', 'ttl'])
    checkNodeOptions(options.node)
    this.#options = options
    this.#replicationFactor = options.node?.replicationFactor ?? Math.min(3, nodes)
    this.#regions = resolveTestRegions(options.regions ?? [], this.#replicationFactor, options.node?.groups)
    this.#prefix = site === undefined ? '' : `${String(site)}-`
    this.time = beside?.time ?? new VirtualTime()
    this.time.longAdvance ??= (durationMs) => advanceSkippingIdleTime(this, this.#hosts, durationMs)
    this.trace = beside?.trace ?? new TraceHash()
    this.random = new SeededRandom(seed ?? beside?.random.uint32() ?? 1)
    this.network =
      beside?.network ??
      new SimulatedNetwork(this.time, new SeededRandom(this.random.uint32()), options.network)
    this.network.onDelivery = (from, to, body) => this.trace.add(this.time.monotonicMs(), from, to, body)
    this.#bootstrapCount = nodes
    for (let i = 0; i < this.#bootstrapCount; i++) this.addNode()
  }

  get nodes(): readonly TestNode[] {
    return this.#nodes
  }

  /** Adds a machine. Call `startNode` to start a node on it, which joins the cluster. */
  addNode(): TestNode {
    const number = this.#nodes.length + 1
    const nodeId = `${this.#prefix}node-${number}`
    const host = new SimulatedHost(nodeId, this.time)
    const node: TestNode = {
      nodeId,
      address: this.#prefix === '' ? `10.0.0.${number}:7401` : `${nodeId}:7401`,
      host,
      disk: new SimulatedDisk(host, new SeededRandom(this.random.uint32())),
      snapshotDisk:
        this.#options.node?.snapshots === undefined
          ? undefined
          : new SimulatedDisk(host, new SeededRandom(this.random.uint32())),
      core: undefined,
    }
    this.#nodes.push(node)
    return node
  }

  /** Starts every node and waits until each serves. @throws Error after 10 s of virtual time. */
  async start(): Promise<void> {
    for (const node of this.nodes) this.startNode(node)
    await this.waitFor(() => this.isServing(), 10_000)
  }

  isServing(): boolean {
    return this.nodes.every((node) => {
      const status = node.core?.status()
      return status?.state === 'serving' && status.peers.every((peer) => peer.following)
    })
  }

  /** Starts a process on the node's machine. A restarted node is a new incarnation. */
  startNode(node: TestNode, options: StartOptions = {}): void {
    checkNode(node, 'startNode')
    refuseUnknown(options, ['disk'], 'startNode')
    oneOf(options?.disk ?? 'kept', 'disk', ['kept', 'empty'])
    const { host, snapshotDisk } = node
    if (options?.disk === 'empty') {
      node.disk.wipe()
      snapshotDisk?.wipe()
    }
    this.network.powerOn(host)
    const { log = silentLog, brokenRules, access, authenticator } = this.#options
    const core: NodeCore = new NodeCore(this.#nodeOptions(node), {
      clock: host,
      scheduler: host,
      random: new SeededRandom(this.random.uint32()),
      log: typeof log === 'function' ? log(node.nodeId) : log,
      dialer: this.network.dialer(host),
      // The name of a machine stands for its IP address, which matters only if the network resolves names.
      ipAddresses: this.network.resolve && [host.name],
      acceptTunnel: (tunnel, caller) => acceptInTunnel(tunnel, caller, core.accept),
      store: (this.#options.openStore ?? simulatedStore)(node.disk),
      ...(snapshotDisk === undefined
        ? {}
        : {
            snapshots: {
              compression: immediateCompression,
              open: async () => simulatedSnapshotStore(snapshotDisk),
            },
          }),
      uncompress: (stored) => decompress(new ByteReader(stored), SINGLE_NODE.valueBytesMax),
      ...(brokenRules === undefined ? {} : { brokenRules }),
      ...(authenticator === undefined ? {} : { authenticator }),
      ...(access === undefined ? {} : { access: access(node.nodeId) }),
    })
    node.core = core
    this.network.listen(node.address, host, core.accept)
    core.start()
  }

  /**
   * Kills the node's process, which loses its in-memory data. Returns the dead `NodeCore`, so that a test can inspect
   * the data that it held.
   */
  killNode(node: TestNode, options: KillOptions = {}): NodeCore | undefined {
    checkNode(node, 'killNode')
    refuseUnknown(options, ['what'], 'killNode')
    oneOf(options?.what ?? 'process', 'what', ['process', 'power'])
    const { core } = node
    node.core = undefined
    node.disk.crash()
    node.snapshotDisk?.crash()
    node.host.crash()
    if (options?.what === 'power') this.network.powerOff(node.host)
    else this.network.crash(node.host)
    return core
  }

  /**
   * Stops the node's process gracefully, as on SIGTERM.
   * @returns the exit error if the node could not save its data, and otherwise undefined
   */
  async stopNode(node: TestNode): Promise<CacheError | undefined> {
    checkNode(node, 'stopNode')
    const { core, host } = node
    if (core === undefined) return undefined
    const unsaved = await stopGracefully(core, host, host)
    core.close()
    // Wait until the last frames that the node has sent have arrived.
    await sleep(host, LAST_FRAMES_MS)
    if (node.core === core) this.killNode(node)
    return unsaved
  }

  /** Returns the simulated client machine with this name, and creates it on first use. */
  clientHost(name: string): SimulatedHost {
    checkAwaited({ name })
    return this.#hosts.getOrInsertComputed(
      name,
      () => new SimulatedHost(this.#prefix + String(name), this.time),
    )
  }

  /**
   * Connects a client, which runs on the simulated machine named `host`. Wrap each call of the client in `cluster.run`,
   * because virtual time advances only inside methods such as `run` and `waitFor`.
   */
  connect<V = unknown>(options: ConnectOptions = {}, host = 'app'): Promise<Cache<V>> {
    checkAwaited({ options })
    if (options?.tls)
      throw invalidArgument('the network of a test cluster has no TLS: leave out the option tls')
    const machine = this.clientHost(host)
    const nodes = options?.nodes ?? this.nodes.map((node) => node.address)
    const ports = {
      clock: machine,
      scheduler: machine,
      random: new SeededRandom(this.random.uint32()),
      dialer: this.network.dialer(machine),
      brokenRules: this.#options.brokenRules,
      processHold: this.#waitingCalls,
      workWatcher: this.time.realIo,
    }
    return this.run(openClient<V>(ports, resolveSettings({ ...options, nodes })))
  }

  /**
   * Advances time until `promise` settles, and returns its value. The promise may also be that of a real HTTP request
   * to your application. @throws Error after `limitMs` (default 60 s) of virtual time.
   */
  run<T>(promise: Promise<T>, limitMs = 60_000): Promise<T> {
    return this.time.until(promise, limitMs, () => this.#waitingCalls.isEmpty)
  }

  /** Advances time until `condition` holds. @throws Error after `limitMs` (default 10 s) of virtual time. */
  async waitFor(condition: () => boolean, limitMs = 10_000): Promise<void> {
    checkType(condition, 'the condition of waitFor', 'function')
    limitMs = timeLimitMs(limitMs)
    const untilMs = this.time.monotonicMs() + limitMs
    for (;;) {
      const holds = condition()
      if (isPromise(holds))
        throw invalidArgument('the condition of waitFor must not be async: use cluster.run')
      if (holds) return
      if (this.time.monotonicMs() >= untilMs)
        throw new Error(`the condition did not hold within ${limitMs} ms`)
      await this.time.advance(5)
    }
  }

  /** Stops every node at once, without a graceful shutdown. */
  close(): void {
    this.#waitingCalls.close()
    for (const node of this.nodes) node.core?.close()
  }

  #nodeOptions(node: TestNode): NodeOptions {
    const founders = this.#nodes.slice(0, this.#bootstrapCount)
    const own = this.#options.eachNode?.(node.nodeId)
    checkNodeOptions(own)
    return {
      ...SINGLE_NODE,
      clusterName: this.#options.site ?? 'test',
      nodeId: node.nodeId,
      address: node.address,
      nodes: founders.map(({ nodeId, address }) => ({ nodeId, address, zone: '' })),
      ...(founders.includes(node) ? {} : { join: founders.map(({ address }) => address) }),
      regions: this.#regions,
      partitionCount: 8,
      replicationFactor: this.#replicationFactor,
      ...this.#options.node,
      ...own,
    }
  }
}

function checkNode(node: TestNode, method: string): void {
  if (node?.host === undefined) throw invalidArgument(`${method} needs a node, such as cluster.nodes[0]`)
}
