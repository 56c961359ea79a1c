/**
 * Runs the shop's ringcache cluster, which has three initial nodes and a fourth node that joins later. The nodes use
 * the cache regions of the example shop, and default settings apart from the memory limit.
 */

import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { parse, stringify } from 'yaml'
import { ClusterNode } from '../../test/harness/cluster/cluster-node.ts'
import { launchCommand, mainOf } from '../../test/harness/launch.ts'
import { DirectNetwork } from '../../test/harness/network/direct-network.ts'
import { THIS_BUILD } from '../peers/build.ts'
import { initialPartitions } from '../peers/partitions.ts'

const FOUNDERS = 3
const SETTLE_TIMEOUT_MS = 600_000
const POLL_MS = 2000

export class ShopCluster implements AsyncDisposable {
  readonly nodes: readonly [ClusterNode, ClusterNode, ClusterNode, ClusterNode]
  /** The addresses of the three initial nodes. */
  readonly addresses: readonly string[]

  constructor(
    ports: readonly number[],
    memoryBytes: number,
    folder: string,
    build: string = THIS_BUILD,
    partitions: number = initialPartitions(build),
  ) {
    const example = parse(readFileSync(join(THIS_BUILD, 'examples/shop/cluster.yaml'), 'utf8')) as object
    const network = new DirectNetwork(ports[0] as number)
    const listed = ports.map((port, at) => {
      const id = `node${at + 1}`
      return { id, address: `127.0.0.1:${port}`, zone: id, dataDir: join(folder, id) }
    })
    const node = (at: number): ClusterNode => {
      const { id, dataDir } = listed[at] as (typeof listed)[number]
      const configFile = `${dataDir}.yaml`
      const nodes = listed.slice(0, Math.max(FOUNDERS, at + 1))
      writeFileSync(
        configFile,
        stringify({ ...example, nodes, replication: { partitions }, memory: { limit: memoryBytes } }),
      )
      void network.addNode(id)
      return new ClusterNode({
        id,
        network,
        main: mainOf(build),
        configFile,
        dataDir,
        logFile: `${dataDir}.log`,
        clock: undefined,
      })
    }
    this.nodes = [node(0), node(1), node(2), node(3)]
    this.addresses = listed.slice(0, FOUNDERS).map(({ address }) => address)
  }

  async start(): Promise<void> {
    await Promise.all(this.nodes.slice(0, FOUNDERS).map((node) => node.start()))
    await this.#until('cluster', 'safe')
  }

  kill(): Promise<void> {
    return this.nodes[1].kill()
  }

  /** Restarts the killed node, and resolves when the node has all its replicas again. */
  async restart(): Promise<void> {
    await this.nodes[1].start()
    await this.#until('cluster', 'safe')
  }

  /** Starts the fourth node, and resolves when the node has received its share of the partitions. */
  async join(): Promise<void> {
    await this.nodes[3].start()
    await this.#until('node', 'info', this.nodes[3].id)
    await this.#until('cluster', 'rebalance', '--wait')
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.nodes.map((node) => node.kill()))
  }

  /** Repeats a `ringcache` command until it succeeds. */
  async #until(...words: readonly string[]): Promise<void> {
    const giveUpMs = performance.now() + SETTLE_TIMEOUT_MS
    for (;;) {
      const { code, stdout, stderr } = await launchCommand([...words, '--address', this.addresses.join()])
        .ended
      if (code === 0) return
      const [surprise] = this.nodes.flatMap(({ surprises }) => surprises)
      if (surprise !== undefined) throw new Error(surprise)
      if (performance.now() > giveUpMs)
        throw new Error(`ringcache ${words.join(' ')} fails: ${stdout}${stderr}`)
      await sleep(POLL_MS)
    }
  }
}
