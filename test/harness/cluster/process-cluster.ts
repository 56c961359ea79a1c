/** A cluster of node processes on a `Network`, with their configuration files and folders. */

import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { stringify } from 'yaml'
import type { Network } from '../network/network.ts'
import { ClusterNode } from './cluster-node.ts'
import { COHERENT_REGION } from './coherent-region.ts'
import { ShiftedClock } from './false-clock.ts'
import { SmallDisk } from './small-disk.ts'

export interface ProcessClusterOptions {
  readonly nodes: number
  /** The number of additional nodes that exist in the network and can join the cluster later. */
  readonly spares: number
  readonly network: Network
  /** The folder that contains the `dist` folder of the build to run. */
  readonly build: string
  readonly folder: string
  readonly partitions: number
  /** Additional entries for the `regions` section of cluster.yaml. */
  readonly regions?: object
  /** Whether the last node gets a small file system of its own, which a test can fill. */
  readonly smallDisk: boolean
  /** Whether the first node gets a wall clock of its own, which a test can shift. */
  readonly falseClock: boolean
  /** The `memory.limit` of each node. The default is 512mb. */
  readonly memoryLimit?: string
  /** The `snapshots` section of each node's configuration. By default, nodes take no snapshots. */
  readonly snapshots?: {
    readonly interval: string
    readonly keep?: number
    readonly bytesPerSecond?: string
  }
  /** The schedule of the cluster's backups, the number of backups to keep, and their destination folder. */
  readonly backup?: { readonly schedule: string; readonly keep: number; readonly folder: string }
}

const DISK_MEBIBYTES = 24

export class ProcessCluster implements AsyncDisposable {
  readonly nodes: readonly ClusterNode[]
  readonly spares: readonly ClusterNode[]
  readonly network: Network
  readonly disk: { readonly node: ClusterNode; readonly disk: SmallDisk } | undefined
  readonly #build: string

  private constructor(parts: {
    nodes: readonly ClusterNode[]
    spares: readonly ClusterNode[]
    network: Network
    disk: ProcessCluster['disk']
    build: string
  }) {
    this.nodes = parts.nodes
    this.spares = parts.spares
    this.network = parts.network
    this.disk = parts.disk
    this.#build = parts.build
  }

  /**
   * Adds all nodes to the network and starts them, except for the spares. Clients must have been added to the network
   * already.
   */
  static async start(options: ProcessClusterOptions): Promise<ProcessCluster> {
    const { network, folder, build } = options
    mkdirSync(folder, { recursive: true })
    const ids = Array.from({ length: options.nodes + options.spares }, (_, at) => `node${at + 1}`)
    for (const id of ids) await network.addNode(id)
    const disk = options.smallDisk
      ? await SmallDisk.mount(join(folder, 'small-disk'), DISK_MEBIBYTES)
      : undefined
    const library = options.falseClock ? ShiftedClock.library() : undefined
    const diskAt = options.nodes - 1
    const dataDirs = ids.map((id, at) =>
      disk !== undefined && at === diskAt ? disk.dataDir : join(folder, 'data', id),
    )
    const members = ids.slice(0, options.nodes)
    const make = (id: string, at: number): ClusterNode => {
      const configFile = join(folder, `${id}.yaml`)
      // The configuration file of a spare node lists the initial members, followed by the spare itself.
      const listed = members.includes(id) ? members : [...members, id]
      const config = clusterFile(listed, ids, dataDirs, options)
      writeFileSync(configFile, stringify(config))
      return new ClusterNode({
        id,
        network,
        main: join(build, 'dist', 'cli', 'main.js'),
        configFile,
        dataDir: dataDirs[at] as string,
        logFile: join(folder, `${id}.log`),
        clock:
          library !== undefined && at === 0
            ? new ShiftedClock(library, join(folder, `${id}.clock`))
            : undefined,
      })
    }
    const all = ids.map(make)
    const nodes = all.slice(0, options.nodes)
    const cluster = new ProcessCluster({
      nodes,
      spares: all.slice(options.nodes),
      network,
      disk: disk === undefined ? undefined : { node: nodes[diskAt] as ClusterNode, disk },
      build,
    })
    try {
      await Promise.all(nodes.map((node) => node.start()))
    } catch (error) {
      await cluster[Symbol.asyncDispose]()
      throw error
    }
    return cluster
  }

  /** The addresses of the cluster's initial nodes, without the spares. */
  get addresses(): readonly string[] {
    return this.nodes.map((node) => this.network.addressOf(node.id))
  }

  get running(): readonly ClusterNode[] {
    return [...this.nodes, ...this.spares].filter((node) => node.isRunning)
  }

  /** The path of `dist/cli/main.js` in the build under test. */
  get main(): string {
    return join(this.#build, 'dist', 'cli', 'main.js')
  }

  /** Descriptions of the unexpected process exits of all nodes. */
  get surprises(): string[] {
    return [...this.nodes, ...this.spares].flatMap((node) => node.surprises)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all([...this.nodes, ...this.spares].map((node) => node.kill()))
    await this.disk?.disk[Symbol.asyncDispose]()
  }
}

function clusterFile(
  listed: readonly string[],
  ids: readonly string[],
  dataDirs: readonly string[],
  { network, partitions, regions, memoryLimit = '512mb', snapshots, backup }: ProcessClusterOptions,
): object {
  return {
    name: 'harness',
    ...(network.kind === 'namespaces' ? { insecure: true } : {}),
    nodes: listed.map((id) => ({
      id,
      address: network.addressOf(id),
      zone: id,
      dataDir: dataDirs[ids.indexOf(id)],
    })),
    replication: { partitions, backlog: '16mb' },
    memory: { limit: memoryLimit },
    regions: { [COHERENT_REGION]: { coherent: true }, ...regions },
    ...(snapshots === undefined ? {} : { snapshots }),
    ...(backup === undefined ? {} : { backup: backupSection(backup) }),
    log: { level: 'info' },
  }
}

function backupSection({ schedule, keep, folder }: NonNullable<ProcessClusterOptions['backup']>): object {
  return { schedule, keep, storage: { type: 'directory', path: folder } }
}
