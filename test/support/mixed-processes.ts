/** Node processes of several releases in one cluster, on loopback and with data directories. */

import type { ChildProcess, StdioOptions } from 'node:child_process'
import { vi } from 'vitest'
import { launchCommand, mainOf, THIS_BUILD } from '../../scripts/harness/launch.ts'
import { NodeProcesses } from '../../scripts/harness/node-processes.ts'
import { outputOf } from '../../scripts/harness/run-command.ts'
import { PATIENT_COMMAND, WAIT_MS_MAX } from './patience.ts'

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

  /** Runs `ringcache` of that release and returns what it prints as JSON. @throws Error when it fails */
  async command(release: string, ...words: string[]): Promise<unknown> {
    const args = [...words, '-o', 'json', '-c', this.configFile, ...PATIENT_COMMAND]
    return JSON.parse(outputOf(await launchCommand(args, { main: mainOf(release) }).ended))
  }

  /** Waits until any one node may stop. */
  async safe(): Promise<void> {
    await this.command(THIS_BUILD, 'cluster', 'safe', '--wait')
  }

  /** Whether the nodes could do more than the cluster lets them. */
  async isHeldBack(): Promise<boolean> {
    const check = () => this.command(THIS_BUILD, 'cluster', 'check') as Promise<{ findings: Finding[] }>
    // The warnings of a restart must pass.
    const { findings } = await vi.waitFor(check, { timeout: WAIT_MS_MAX, interval: 500 })
    return findings.some(({ code }) => code === 'feature-level')
  }
}
