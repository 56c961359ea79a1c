/**
 * Runs node processes of this checkout on loopback ports, with arbitrary options of cluster.yaml. Use `ProcessCluster`
 * to inject network, disk or clock faults.
 */

import type { ChildProcess, StdioOptions } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { stringify } from 'yaml'
import { connect } from '../../src/client/connect.ts'
import type { ConnectOptions } from '../../src/client/options/client-options.ts'
import { type Launched, launchNode, mainOf, THIS_BUILD } from './launch.ts'

/** These time limits only catch a startup that hangs. Even a slow and busy machine stays far below them. */
const START_MS_MAX = 120_000
const PROBE_TIMEOUTS = { timeout: 30_000, connectTimeout: 60_000 } as const

export interface NodeProcess {
  readonly id: string
  readonly address: string
  readonly child: ChildProcess
}

export class NodeProcesses implements AsyncDisposable {
  readonly nodes: readonly NodeProcess[]
  readonly addresses: readonly string[]
  /** The temporary folder that contains cluster.yaml and the data directories. */
  readonly folder: string = mkdtempSync(join(tmpdir(), 'ringcache-nodes-'))
  protected readonly configFile: string = join(this.folder, 'cluster.yaml')
  protected readonly stdio: StdioOptions = ['ignore', 'ignore', 'inherit']
  readonly #launched = new Map<string, Launched>()

  /**
   * Writes the configuration, but starts no node yet.
   * @param more options of cluster.yaml besides `name` and `nodes`
   */
  constructor(firstPort: number, count: number, more: object) {
    this.addresses = Array.from({ length: count }, (_, i) => `127.0.0.1:${firstPort + i}`)
    const childOf = (id: string): ChildProcess => this.#process(id).child
    this.nodes = this.addresses.map((address, i) => ({
      id: `node${i + 1}`,
      address,
      get child() {
        return childOf(`node${i + 1}`)
      },
    }))
    this.configure(more)
  }

  /**
   * Rewrites cluster.yaml with the options in `more`. The change applies to commands and to nodes that start from now
   * on.
   */
  configure(more: object): void {
    const nodes = this.nodes.map(({ id, address }) => ({ id, address }))
    writeFileSync(this.configFile, stringify({ name: 'test', nodes, log: { level: 'warn' }, ...more }))
  }

  /**
   * Starts a node, reusing its previous data directory.
   * @param build the folder of a built checkout
   */
  start(id: string, build: string = THIS_BUILD): ChildProcess {
    const node = launchNode(this.configFile, id, {
      main: mainOf(build),
      stdio: this.stdio,
      env: this.environment(),
    })
    this.#launched.set(id, node)
    return node.child
  }

  /** Sends SIGKILL to a node, and resolves once the process has exited. */
  async kill(id: string): Promise<void> {
    await this.#process(id).end('SIGKILL')
  }

  /** Sends SIGTERM to a node, and resolves to the exit code once the process has exited. */
  async stop(id: string): Promise<number | null> {
    return (await this.#process(id).end('SIGTERM')).code
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all([...this.#launched.keys()].map((id) => this.kill(id)))
    rmSync(this.folder, { recursive: true, force: true, maxRetries: 3 })
  }

  /** Returns further environment variables for the nodes. */
  protected environment(): NodeJS.ProcessEnv {
    return {}
  }

  #process(id: string): Launched {
    const found = this.#launched.get(id)
    if (found === undefined) throw new Error(`there is no ${id}`)
    return found
  }
}

/**
 * Starts `count` nodes and waits until they serve.
 * @param more options of cluster.yaml besides `name` and `nodes`
 * @param options `client` holds the options that a client needs besides the addresses. `build` selects another checkout
 * to start the nodes from.
 */
export async function startNodeProcesses(
  firstPort: number,
  count: number,
  more: object = {},
  { client = {}, build = THIS_BUILD }: { client?: ConnectOptions; build?: string } = {},
): Promise<NodeProcesses> {
  const processes = new NodeProcesses(firstPort, count, more)
  for (const { id } of processes.nodes) processes.start(id, build)
  try {
    await serving(processes.addresses, client)
  } catch (error) {
    await processes[Symbol.asyncDispose]()
    throw error
  }
  return processes
}

/** Waits until writes with `durability: 'all'` succeed on keys that are spread over the partitions of all nodes. */
export async function serving(addresses: readonly string[], client: ConnectOptions): Promise<void> {
  const giveUpMs = performance.now() + START_MS_MAX
  for (;;) {
    try {
      await using cache = await connect({ ...client, nodes: addresses, ...PROBE_TIMEOUTS, durability: 'all' })
      const probes = Array.from({ length: 32 }, (_, i) => [`probe-${i}`, i] as const)
      await cache.mset(probes, { ttl: 1000 })
      return
    } catch (error) {
      if (performance.now() > giveUpMs) throw error
      await sleep(200)
    }
  }
}
