/**
 * Runs `ringcache` commands against the cluster under test, as an operator would. The commands reach the nodes through
 * the test network, in the same way as a client.
 */

import { launchCommand } from '../launch.ts'
import type { End } from '../network/network.ts'
import type { ProcessCluster } from './process-cluster.ts'

export interface CommandResult {
  readonly code: number
  /** The command's standard output followed by its standard error. */
  readonly output: string
}

export class CommandLine {
  readonly #cluster: ProcessCluster
  readonly #end: End

  constructor(cluster: ProcessCluster, end: End) {
    this.#cluster = cluster
    this.#end = end
  }

  /** Runs a command with `--address` set to the addresses of all running nodes. */
  ask(...words: readonly string[]): Promise<CommandResult> {
    const { running, network } = this.#cluster
    return this.run(...words, '--address', running.map(({ id }) => network.addressOf(id)).join())
  }

  async run(...words: readonly string[]): Promise<CommandResult> {
    const { main, network } = this.#cluster
    const { code, stdout, stderr } = await launchCommand(words, {
      main,
      through: (command, args) => network.launch(this.#end, command, args),
    }).ended
    return { code, output: `${stdout}${stderr}`.trim() }
  }
}
