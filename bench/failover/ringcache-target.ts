/** Three ringcache nodes that run from `dist`. */

import type { ClusterNode } from '../../test/harness/cluster/cluster-node.ts'
import { ProcessCluster } from '../../test/harness/cluster/process-cluster.ts'
import type { End, Network } from '../../test/harness/network/network.ts'
import { initialPartitions } from '../peers/partitions.ts'
import type { TopologyView } from './messages.ts'
import type { FailoverOptions } from './options.ts'
import type { FailoverTarget } from './target.ts'

const NODES = 3
/**
 * A node's memory limit is this many bytes times the number of entries. The entries then fill about half of the limit.
 */
const MEMORY_PER_ENTRY_BYTES = 430
const MEMORY_BYTES_MIN = 512 * 2 ** 20

export class RingcacheTarget implements FailoverTarget {
  readonly name = 'ringcache, 3 nodes'
  readonly driver = 'ringcache'
  readonly network: Network
  readonly #cluster: ProcessCluster
  readonly #view: () => Promise<TopologyView>

  private constructor(network: Network, cluster: ProcessCluster, view: () => Promise<TopologyView>) {
    this.network = network
    this.#cluster = cluster
    this.#view = view
  }

  /**
   * Starts the cluster.
   * @param view returns the topology as the load-generating client knows it
   */
  static async start(
    network: Network,
    folder: string,
    {
      build,
      entries,
      partitions = initialPartitions(build),
    }: Pick<FailoverOptions, 'build' | 'entries' | 'partitions'>,
    view: () => Promise<TopologyView>,
  ): Promise<RingcacheTarget> {
    const cluster = await ProcessCluster.start({
      ...{ nodes: NODES, spares: 0, network, build, folder, partitions },
      smallDisk: false,
      falseClock: false,
      memoryLimit: `${Math.ceil(Math.max(MEMORY_BYTES_MIN, entries * MEMORY_PER_ENTRY_BYTES) / 2 ** 20)}mb`,
    })
    return new RingcacheTarget(network, cluster, view)
  }

  get addresses(): readonly string[] {
    return this.#cluster.addresses
  }

  get ends(): readonly End[] {
    return this.#cluster.nodes.map(({ id }) => id)
  }

  async ownersOf(): Promise<readonly (End | undefined)[]> {
    return (await this.#view()).owners
  }

  async isWhole(): Promise<boolean> {
    return (await this.#view()).isWhole
  }

  kill(node: End): Promise<void> {
    return this.#node(node).kill()
  }

  stop(node: End): Promise<void> {
    return this.#node(node).stop()
  }

  restart(node: End): Promise<void> {
    return this.#node(node).start()
  }

  pause(node: End): void {
    this.#node(node).pause()
  }

  resume(node: End): void {
    this.#node(node).resume()
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#cluster[Symbol.asyncDispose]()
  }

  #node(id: End): ClusterNode {
    const node = this.#cluster.nodes.find((each) => each.id === id)
    if (node === undefined) throw new Error(`there is no node ${id}`)
    return node
  }
}
