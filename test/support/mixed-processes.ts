/** Node processes of several releases in one cluster, on loopback and with data directories. */

import { type ChildProcess, execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { vi } from 'vitest'
import { stringify } from 'yaml'
import { PATIENT_COMMAND, WAIT_MS_MAX } from './patience.ts'

export const THIS_RELEASE: string = fileURLToPath(new URL('../..', import.meta.url))

interface Finding {
  readonly code: string
}

const execFileAsync: typeof execFile.__promisify__ = promisify(execFile)

export class MixedProcesses implements AsyncDisposable {
  readonly ids: readonly string[]
  readonly addresses: readonly string[]
  /** Lines that nodes logged as warnings or errors. */
  readonly complaints: string[] = []
  readonly #folder = mkdtempSync(join(tmpdir(), 'ringcache-releases-'))
  readonly #config: string
  readonly #children = new Map<string, ChildProcess>()

  /** @param more options of cluster.yaml besides name and nodes */
  constructor(firstPort: number, count: number, more: object) {
    this.ids = Array.from({ length: count }, (_, i) => `node${i + 1}`)
    this.addresses = this.ids.map((_, i) => `127.0.0.1:${firstPort + i}`)
    this.#config = join(this.#folder, 'cluster.yaml')
    this.configure(more)
  }

  /** For processes that start from now on, and for commands. */
  configure(more: object): void {
    const nodes = this.ids.map((id, i) => ({ id, address: this.addresses[i] }))
    writeFileSync(this.#config, stringify({ name: 'test', nodes, log: { level: 'warn' }, ...more }))
  }

  /** @param release the folder of a built checkout */
  start(id: string, release: string): ChildProcess {
    const child = spawn(
      process.execPath,
      [join(release, 'dist/cli/main.js'), 'start', '--config', this.#config, '--node', id],
      { stdio: ['ignore', 'pipe', 'pipe'] },
    )
    for (const stream of [child.stdout, child.stderr])
      stream.on('data', (text: Buffer) => this.complaints.push(...String(text).split('\n').filter(Boolean)))
    this.#children.set(id, child)
    return child
  }

  /** SIGTERM; resolves with the exit code. */
  async stop(id: string): Promise<number | null> {
    const child = this.#children.get(id)
    if (child === undefined) throw new Error(`there is no ${id}`)
    if (child.exitCode !== null) return child.exitCode
    const gone = once(child, 'exit')
    child.kill('SIGTERM')
    await gone
    return child.exitCode
  }

  /** Removes what the node keeps on disk. */
  wipe(id: string): void {
    rmSync(join(this.#folder, 'data', id), { recursive: true, force: true })
  }

  /** Runs `ringcache` of that release and returns what it prints as JSON. @throws Error when it fails */
  async command(release: string, ...words: string[]): Promise<unknown> {
    const args = [
      join(release, 'dist/cli/main.js'),
      ...words,
      '-o',
      'json',
      '-c',
      this.#config,
      ...PATIENT_COMMAND,
    ]
    const { stdout } = await execFileAsync(process.execPath, args)
    return JSON.parse(stdout)
  }

  /** Waits until any one node may stop. */
  async safe(): Promise<void> {
    await this.command(THIS_RELEASE, 'cluster', 'safe', '--wait')
  }

  /** Whether the nodes could do more than the cluster lets them. */
  async isHeldBack(): Promise<boolean> {
    const check = () => this.command(THIS_RELEASE, 'cluster', 'check') as Promise<{ findings: Finding[] }>
    // The warnings of a restart must pass.
    const { findings } = await vi.waitFor(check, { timeout: WAIT_MS_MAX, interval: 500 })
    return findings.some(({ code }) => code === 'feature-level')
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const child of this.#children.values()) {
      if (child.exitCode !== null || child.signalCode !== null) continue
      const gone = once(child, 'exit')
      child.kill('SIGKILL')
      await gone
    }
    rmSync(this.#folder, { recursive: true, force: true, maxRetries: 3 })
  }
}
