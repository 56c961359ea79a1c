/** The cluster of the rebalance benchmark: starts and decommissions nodes, and waits until nothing is left to move. */

import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { AdminChannel } from '../../src/adapters/grpc/admin-channel.ts'
import { adminServiceOf, loadProtos } from '../../src/adapters/grpc/proto.ts'
import { adminClient } from '../../src/admin/admin-client.ts'
import type { AdminApi } from '../../src/wire/services/admin.ts'
import type { ClusterNode } from '../../test/harness/cluster/cluster-node.ts'
import { CommandLine } from '../../test/harness/cluster/command-line.ts'
import type { ProcessCluster } from '../../test/harness/cluster/process-cluster.ts'
import { nowMs, pollUntil } from '../../test/harness/monotonic.ts'
import { TopologyWatch } from '../../test/harness/topology-watch.ts'
import { Holdings, type Moved, type NodeLoad } from './holdings.ts'
import type { RebalanceBenchOptions } from './options.ts'
import { idealForJoin, idealForLeave, imbalanceOf, type MoveFigures } from './report.ts'

export const CLIENT = 'client1'
const COPIES = 3
const START_TIMEOUT_MS = 60_000
const REST_TIMEOUT_MS = 30_000
const OBSERVE_MS = 25
const ASK_MS = 250
const ADMIN_TIMEOUT_MS = 5_000
/** The message that a primary logs when it must restart copying a replica (src/replication/catch-up/sync-source.ts). */
const COPY_RESTARTED_MESSAGE = 'a learner is to be brought up anew'

/** The maximum duration and the minimum copy rate that a rebalance must meet. */
export type MoveLimits = Pick<MoveFigures, 'secondsMax' | 'megabytesPerSecondMin'>

/** Adds nodes to the benchmark's cluster or removes them, and measures the resulting rebalance. */
export class MovingCluster implements AsyncDisposable {
  readonly #cluster: ProcessCluster
  readonly #folder: string
  readonly #options: RebalanceBenchOptions
  readonly #watch: TopologyWatch
  readonly #holdings: Holdings
  readonly #channels: readonly AdminChannel[]
  readonly #admin: AdminApi
  readonly #timer: NodeJS.Timeout
  /** The ids of the newly joined nodes, which must be assigned replicas before the rebalance counts as finished. */
  #expected: ReadonlySet<string> = new Set()
  #startedMs = 0
  #begunAnew = 0

  private constructor(
    cluster: ProcessCluster,
    folder: string,
    options: RebalanceBenchOptions,
    watch: TopologyWatch,
  ) {
    this.#cluster = cluster
    this.#folder = folder
    this.#options = options
    this.#watch = watch
    this.#holdings = new Holdings(watch.topology, options.entries, options.valueBytes)
    const definition = adminServiceOf(loadProtos())
    this.#channels = cluster.addresses.map((address) => new AdminChannel(address, definition))
    this.#admin = adminClient(this.#channels, ADMIN_TIMEOUT_MS)
    this.#timer = setInterval(() => this.#holdings.observe(watch.topology, nowMs()), OBSERVE_MS)
  }

  static async open(
    cluster: ProcessCluster,
    folder: string,
    options: RebalanceBenchOptions,
  ): Promise<MovingCluster> {
    const watch = await TopologyWatch.open(cluster.addresses)
    return new MovingCluster(cluster, folder, options, watch)
  }

  /** Starts the nodes, and resolves once they are members. The duration of the rebalance is measured from this call. */
  async join(nodes: readonly ClusterNode[]): Promise<void> {
    this.#begin()
    await Promise.all(nodes.map((node) => node.start()))
    await pollUntil('the new nodes are members', START_TIMEOUT_MS, ASK_MS, async () => {
      const { topology } = this.#watch
      return nodes.every(({ id }) =>
        topology.nodes.some(({ nodeId, state }) => nodeId === id && state === 'active'),
      )
    })
    this.#expected = new Set(nodes.map(({ id }) => id))
  }

  async leave(nodes: readonly ClusterNode[]): Promise<void> {
    this.#begin()
    this.#expected = new Set()
    await Promise.all(
      nodes.map(({ id }) => this.#admin.decommissionNode({ nodeId: id, undo: false, force: false })),
    )
  }

  /**
   * Returns the minimum amount of data that must move when nodes join.
   * @param come the number of joining nodes
   * @param members the number of nodes in the cluster, including the joining nodes
   */
  idealForJoin(come: number, members: number): Moved {
    const { partitions, totalBytes } = this.#holdings
    const all = { copies: COPIES * partitions, bytes: COPIES * totalBytes }
    return idealForJoin(all, come, members)
  }

  idealForLeave(nodes: readonly ClusterNode[]): Moved {
    return idealForLeave(
      this.#loads,
      nodes.map(({ id }) => id),
    )
  }

  /**
   * Waits until the rebalance has finished, and returns its figures.
   * @param over called as soon as the rebalance has finished, before the cluster is checked
   */
  async moved(
    name: string,
    ideal: Moved,
    limits: MoveLimits,
    over?: () => Promise<void>,
  ): Promise<MoveFigures> {
    let copyingSinceMs = Number.POSITIVE_INFINITY
    await pollUntil('nothing is left to move', this.#options.moveTimeoutSeconds * 1000, ASK_MS, async () => {
      const { progress, loads } = await this.#admin.rebalance({ action: 'SHOW', includeDrained: false })
      if (progress.copiesRunning > 0) copyingSinceMs = Math.min(copyingSinceMs, nowMs())
      if (progress.state !== 'idle') return false
      // Keep waiting until the new nodes are on the hash ring, which happens only some time after they have joined.
      const placed = loads.filter(({ copiesWanted }) => copiesWanted > 0).map(({ nodeId }) => nodeId)
      if (![...this.#expected].every((id) => placed.includes(id))) return false
      const { nodes } = await this.#admin.listNodes({})
      return nodes.every((node) => node.state !== 'leaving')
    })
    const seconds = (nowMs() - this.#startedMs) / 1000
    await over?.()
    let check = { code: 1, output: '' }
    await pollUntil('all is well', REST_TIMEOUT_MS, ASK_MS, async () => {
      const { findings } = await this.#admin.clusterCheck({})
      return findings.every(({ severity }) => severity === 'info')
    }).catch((error: unknown) => console.error(String(error)))
    check = await new CommandLine(this.#cluster, CLIENT).run(
      ...['cluster', 'check', '--address', this.#cluster.addresses.join()],
    )
    this.#holdings.observe(this.#watch.topology, nowMs())
    const loads = this.#loads
    return {
      name,
      seconds,
      copyingSeconds: Math.max(0, this.#holdings.lastCopyMs - copyingSinceMs) / 1000,
      ...limits,
      moved: this.#holdings.moved,
      ideal,
      begunAnew: this.#countRestartedCopies() - this.#begunAnew,
      imbalance: imbalanceOf(loads),
      loads,
      check: check.output,
      isWell: check.code === 0,
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    clearInterval(this.#timer)
    for (const channel of this.#channels) channel.close()
    await this.#watch.close()
  }

  get #loads(): NodeLoad[] {
    return this.#holdings.loads(this.#watch.topology)
  }

  #begin(): void {
    this.#startedMs = nowMs()
    this.#holdings.restart()
    this.#begunAnew = this.#countRestartedCopies()
  }

  #countRestartedCopies(): number {
    const nodes = [...this.#cluster.nodes, ...this.#cluster.spares]
    return nodes.reduce((sum, { id }) => {
      const file = join(this.#folder, `${id}.log`)
      return (
        sum + (existsSync(file) ? readFileSync(file, 'utf8').split(COPY_RESTARTED_MESSAGE).length - 1 : 0)
      )
    }, 0)
  }
}
