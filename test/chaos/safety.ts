/**
 * Checks whether the cluster has fully recovered: every node runs, every partition has all its replicas in sync, and
 * writes with `durability: 'all'` succeed. If the build has the command `cluster safe`, that command must succeed too.
 */

import { setTimeout as sleep } from 'node:timers/promises'
import type { CommandLine } from '../harness/cluster/command-line.ts'
import type { ProcessCluster } from '../harness/cluster/process-cluster.ts'
import { nowMs } from '../harness/monotonic.ts'
import type { RemoteProcess } from '../harness/remote-process.ts'
import type { ClientMethods } from './client/messages.ts'

const POLL_MS = 100
const PROBE_TIMEOUT_MS = 2_000

export class Safety {
  readonly #cluster: ProcessCluster
  readonly #client: RemoteProcess<ClientMethods>
  readonly #commandLine: CommandLine
  readonly #healMs: number
  #hasCommand = false

  constructor(
    cluster: ProcessCluster,
    client: RemoteProcess<ClientMethods>,
    commandLine: CommandLine,
    healMs: number,
  ) {
    this.#cluster = cluster
    this.#client = client
    this.#commandLine = commandLine
    this.#healMs = healMs
  }

  /** A description of the recovery checks in use, for the report. */
  get how(): string {
    return this.#hasCommand
      ? '`ringcache cluster safe`, all copies in sync, writes to all of them'
      : 'all copies in sync, writes to all of them'
  }

  /** Detects whether the build under test has the command `cluster safe`. */
  async detect(): Promise<void> {
    // Look for `safe` in the list of subcommands. Trying `cluster safe --help` would prove nothing, because an unknown
    // command prints the general help instead of failing.
    const { output } = await this.#commandLine.run('cluster', '--help')
    this.#hasCommand = /^\s+safe\b/m.test(output)
  }

  /**
   * Waits until the cluster has fully recovered.
   * @throws Error that describes the remaining problem, if recovery takes longer than `healMs`
   */
  async wait(): Promise<void> {
    const giveUpAt = nowMs() + this.#healMs
    for (;;) {
      const problem = await this.problem()
      if (problem === undefined) return
      if (nowMs() > giveUpAt)
        throw new Error(`the cluster is not whole ${this.#healMs / 1000} s after the fault ended: ${problem}`)
      await sleep(POLL_MS)
    }
  }

  async problem(): Promise<string | undefined> {
    const down = this.#cluster.nodes.filter((node) => !node.isRunning).map(({ id }) => id)
    if (down.length > 0) return `${down.join(', ')} not running`
    const { problem } = await this.#client.call('probe', { timeoutMs: PROBE_TIMEOUT_MS })
    if (problem !== undefined) return problem
    if (!this.#hasCommand) return undefined
    const { code, output } = await this.#commandLine.ask('cluster', 'safe')
    return code === 0 ? undefined : `cluster safe says ${code}: ${output.trim().slice(0, 300)}`
  }
}
