/**
 * Rehearses an operator's procedure. Node processes run in a folder with a cluster.yaml, the example shop runs on them
 * under load, and the commands of the user guide are executed exactly as written. The shop is started once and never
 * restarted.
 */

import { execFile } from 'node:child_process'
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { delimiter, join, resolve } from 'node:path'
import { parse, stringify } from 'yaml'
import { examples } from '../../cluster/repository/guide-examples.ts'
import { MAIN, mainOf, type Printed } from '../../harness/launch.ts'
import { Recorded } from '../../harness/processes.ts'
import { launchShop, urlOfShop } from '../../harness/shop-process.ts'
import { Customers } from '../databases/customers.ts'
import { PATIENT_COMMAND, until, WAIT_MS_MAX } from '../runner/patience.ts'

const ROOT = resolve(import.meta.dirname, '../../..')

/** Options of cluster.yaml. Each given section replaces that section of the example shop's cluster.yaml. */
export interface DrillConfig {
  /**
   * The number of nodes in cluster.yaml. The nodes are named `node1`, `node2` and so on, and keep their data in
   * `data/<name>`.
   */
  readonly nodes: number
  /** Regions to create in addition to the shop's own regions. */
  readonly moreRegions?: object
  readonly [option: string]: unknown
}

export class Drill implements AsyncDisposable {
  /** The folder that contains cluster.yaml, and in which commands run. */
  readonly folder: string = mkdtempSync(join(tmpdir(), 'ringcache-drill-'))
  readonly customers: Customers = new Customers()
  readonly #firstPort: number
  /** All processes started so far, keyed by node id or by `shop`. The current process is last in each list. */
  readonly #processes = new Map<string, readonly Recorded[]>()

  private constructor(firstPort: number) {
    this.#firstPort = firstPort
    mkdirSync(join(this.folder, 'bin'))
    // Give `group` and `region` commands a long timeout, because a command that creates something cannot be repeated
    // after a timeout.
    const patience = `case $1 in group|region) set -- "$@" ${PATIENT_COMMAND.join(' ')};; esac`
    const script = `#!/bin/sh\n${patience}\nexec "${process.execPath}" "${MAIN}" "$@"\n`
    writeFileSync(join(this.folder, 'bin/ringcache'), script, { mode: 0o755 })
  }

  /**
   * Starts the nodes and the shop, and resolves once customers are served. Each node takes one port.
   * @param release the path of the built checkout from which the nodes are initially run
   */
  static async start(firstPort: number, config: DrillConfig, release: string = ROOT): Promise<Drill> {
    const drill = new Drill(firstPort)
    try {
      const nodes = drill.configure(config)
      for (const { id } of nodes)
        drill.startNode(id, `"${process.execPath}" "${mainOf(release)}" start --node ${id}`)
      await drill.#whenServing()
      await drill.#openShop(nodes.map(({ address }) => address))
      await drill.customers.served()
      return drill
    } catch (error) {
      await drill[Symbol.asyncDispose]()
      throw error
    }
  }

  /** Writes cluster.yaml, and returns its nodes. */
  configure({ nodes: count, moreRegions, ...options }: DrillConfig): { id: string; address: string }[] {
    const nodes = Array.from({ length: count }, (_, i) => ({
      id: `node${i + 1}`,
      address: `127.0.0.1:${this.#firstPort + i}`,
    }))
    const shop = parse(readFileSync(join(ROOT, 'examples/shop/cluster.yaml'), 'utf8'))
    const file = {
      ...shop,
      nodes,
      regions: { ...shop.regions, ...moreRegions },
      replication: { partitions: 32 },
      ...options,
    }
    writeFileSync(join(this.folder, 'cluster.yaml'), stringify(file))
    return nodes
  }

  /**
   * Runs the commands of a shell example in the user guide, and returns their output. `block` is the name of the
   * example, such as `operation: Restarting nodes 1`. `ringcache start` runs in the background, as if on another
   * machine.
   * @throws Error if a command fails
   */
  async follow(block: string): Promise<string> {
    const code = examples('sh').find(({ name }) => name === block)?.code
    if (code === undefined) throw new Error(`the guide has no sh block "${block}"`)
    let printed = ''
    for (const line of code.replaceAll('\\\n', '').trim().split('\n')) {
      const nodeId = /^ringcache start .*--node (\S+)/.exec(line)?.[1]
      if (nodeId !== undefined) {
        this.startNode(nodeId, line)
        continue
      }
      printed += await this.succeed(line)
    }
    return printed
  }

  /**
   * Runs a shell command line, and returns its output.
   * @throws Error containing the output if the command fails
   */
  async succeed(line: string): Promise<string> {
    const { code, stdout, stderr } = await this.run(line)
    if (code !== 0) throw new Error(`${line} ended with ${code}:\n${stdout}${stderr}`)
    return stdout + stderr
  }

  /** Runs a shell command line to completion, with `ringcache` on the PATH. */
  run(line: string): Promise<Printed> {
    return new Promise((done) => {
      execFile('sh', ['-c', line], { ...this.#shell(), timeout: WAIT_MS_MAX }, (error, stdout, stderr) =>
        done({ code: error === null ? 0 : Number(error.code ?? -1), stdout, stderr }),
      )
    })
  }

  startNode(nodeId: string, line: string = `ringcache start --node ${nodeId}`): void {
    const earlier = this.#processes.get(nodeId) ?? []
    if (earlier.at(-1)?.isRunning) throw new Error(`${nodeId} is running`)
    this.#processes.set(nodeId, [...earlier, new Recorded('sh', ['-c', `exec ${line}`], this.#shell())])
  }

  /** Ends the process of a node, and resolves with its exit code. */
  async kill(nodeId: string, signal: NodeJS.Signals = 'SIGKILL'): Promise<number | null> {
    return (await this.#processes.get(nodeId)?.at(-1)?.end(signal))?.code ?? null
  }

  /** Kills a node and deletes its data directory. */
  async loseDisk(nodeId: string): Promise<void> {
    await this.kill(nodeId)
    rmSync(join(this.folder, 'data', nodeId), { recursive: true, force: true })
  }

  /** Returns the combined output of all processes of the node. */
  log(nodeId: string): string {
    return (this.#processes.get(nodeId) ?? []).map(({ output }) => output).join('')
  }

  async [Symbol.asyncDispose](): Promise<void> {
    const stopped = this.customers.stop()
    await Promise.all([...this.#processes.keys()].map((id) => this.kill(id)))
    await stopped
    rmSync(this.folder, { recursive: true, force: true })
  }

  #shell(): { cwd: string; env: NodeJS.ProcessEnv } {
    const PATH = `${join(this.folder, 'bin')}${delimiter}${process.env['PATH']}`
    return { cwd: this.folder, env: { ...process.env, PATH } }
  }

  /**
   * Waits until the cluster answers a health check. One answer does not prove that all nodes are up, so this also
   * throws if any node has exited, for example because its port was taken.
   */
  async #whenServing(): Promise<void> {
    await until(async () => {
      const { code } = await this.run('ringcache health --member')
      for (const [nodeId, [node]] of this.#processes)
        if (!node?.isRunning) throw new Error(`${nodeId} has ended:\n${this.log(nodeId)}`)
      return code === 0
    }, 100)
  }

  async #openShop(addresses: readonly string[]): Promise<void> {
    const shop = launchShop(join(this.folder, 'shop.db'), addresses, { stdio: ['ignore', 'pipe', 'pipe'] })
    this.#processes.set('shop', [shop])
    this.customers.start(await urlOfShop(shop))
  }
}
