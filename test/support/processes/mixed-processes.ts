/** Node processes of several releases in one cluster, on loopback and with data directories. */

import type { ChildProcess, StdioOptions } from 'node:child_process'
import { vi } from 'vitest'
import { launchCommand, mainOf, THIS_BUILD } from '../../harness/launch.ts'
import { NodeProcesses } from '../../harness/node-processes.ts'
import { outputOf } from '../../harness/run-command.ts'
import { PATIENT_COMMAND, WAIT_MS_MAX } from '../runner/patience.ts'

interface Finding {
  readonly code: string
}

export class MixedProcesses extends NodeProcesses {
  readonly ids: readonly string[] = this.nodes.map(({ id }) => id)
  /** Lines that nodes logged as warnings or errors. */
  readonly complaints: string[] = []
  protected override readonly stdio: StdioOptions = 'pipe'

  override start(id: string, release?: string): ChildProcess {
    const child = super.start(id, release)
    for (const stream of [child.stdout, child.stderr])
      stream?.on('data', (text: Buffer) => this.complaints.push(...String(text).split('\n').filter(Boolean)))
    return child
  }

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

  /** Returns whether the nodes support a higher feature level than the cluster currently uses. */
  async isHeldBack(): Promise<boolean> {
    const check = () => this.command(THIS_BUILD, 'cluster', 'check') as Promise<{ findings: Finding[] }>
    // Retry the check until the temporary warnings after a restart have gone.
    const { findings } = await vi.waitFor(check, { timeout: WAIT_MS_MAX, interval: 500 })
    return findings.some(({ code }) => code === 'feature-level')
  }
}
