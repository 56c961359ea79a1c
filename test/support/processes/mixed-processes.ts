/** Node processes of several releases in one cluster, on loopback and with data directories. */

import type { StdioOptions } from 'node:child_process'
import { launchCommand, mainOf, THIS_BUILD } from '../../harness/launch.ts'
import { NodeProcesses } from '../../harness/node-processes.ts'
import { outputOf } from '../../harness/run-command.ts'
import { PATIENT_COMMAND } from '../runner/patience.ts'

export class MixedProcesses extends NodeProcesses {
  readonly ids: readonly string[] = this.nodes.map(({ id }) => id)
  protected override readonly stdio: StdioOptions = 'ignore'

  /**
   * Runs a `ringcache` command of the given release, and returns its parsed JSON output.
   * @throws Error if the command fails
   */
  async command(release: string, ...words: string[]): Promise<unknown> {
    const args = [...words, '-o', 'json', '-c', this.configFile, ...PATIENT_COMMAND]
    return JSON.parse(outputOf(await launchCommand(args, { main: mainOf(release) }).ended))
  }

  /** Waits until the cluster can safely lose any single node. */
  async safe(): Promise<void> {
    await this.command(THIS_BUILD, 'cluster', 'safe', '--wait')
  }
}
