/**
 * One node of a `ProcessCluster`: a process of `dist/cli/main.js start` that can be killed, stopped, paused and wiped.
 */

import { appendFileSync, closeSync, mkdirSync, openSync, readdirSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { type Launched, launchNode } from '../launch.ts'
import { nowMs } from '../monotonic.ts'
import type { Network } from '../network/network.ts'
import { accepts } from '../processes.ts'
import type { ShiftedClock } from './false-clock.ts'

/**
 * The time limit for a node to start listening. The limit only catches hangs, because even a slow and busy machine
 * needs far less time.
 */
const UP_TIMEOUT_MS = 120_000
const STOP_TIMEOUT_MS = 15_000
const POLL_MS = 10

export interface ClusterNodeOptions {
  readonly id: string
  readonly network: Pick<Network, 'kind' | 'addressOf' | 'launch' | 'nodeIsUp'>
  /** The path of `dist/cli/main.js` in the build under test. */
  readonly main: string
  readonly configFile: string
  readonly dataDir: string
  readonly logFile: string
  readonly clock: ShiftedClock | undefined
}

export class ClusterNode {
  readonly id: string
  readonly dataDir: string
  readonly clock: ShiftedClock | undefined
  readonly #options: ClusterNodeOptions
  #process: Launched | undefined
  /** Descriptions of the unexpected exits of this node's process. */
  readonly surprises: string[] = []
  #endExpected = false

  constructor(options: ClusterNodeOptions) {
    this.id = options.id
    this.dataDir = options.dataDir
    this.clock = options.clock
    this.#options = options
  }

  get isRunning(): boolean {
    return this.#process?.isRunning ?? false
  }

  /** The exit code of the process, or null if the process is still running or was ended by a signal. */
  get exitCode(): number | null {
    return this.#process?.child.exitCode ?? null
  }

  get pid(): number {
    return this.#process?.child.pid ?? 0
  }

  /** Starts the process; resolves once it listens. */
  async start(): Promise<void> {
    if (this.isRunning) throw new Error(`${this.id} runs already`)
    const { network, main, configFile, logFile, clock, id } = this.#options
    mkdirSync(this.dataDir, { recursive: true })
    appendFileSync(logFile, `--- started at ${new Date().toISOString()}\n`)
    const log = openSync(logFile, 'a')
    this.#process = launchNode(configFile, id, {
      main,
      env: clock?.env,
      stdio: ['ignore', log, log],
      // Use the same V8 flag as the launcher and the container image.
      through: (command, args) => network.launch(id, command, ['--max-semi-space-size=16', ...args]),
    })
    closeSync(log)
    this.#endExpected = false
    this.#process.child.once('exit', (code, signal) => {
      network.nodeIsUp(id, false)
      if (!this.#endExpected) this.surprises.push(`${id} ended by itself: ${signal ?? `exit code ${code}`}`)
    })
    await this.#listening()
    network.nodeIsUp(id, true)
  }

  /** Sends SIGKILL, and resolves once the process has exited. */
  async kill(): Promise<void> {
    if (!this.isRunning) return
    this.#endExpected = true
    await this.#process?.end('SIGKILL')
  }

  /** Stops the process gracefully with SIGTERM. */
  async stop(timeoutMs: number = STOP_TIMEOUT_MS): Promise<void> {
    if (!this.isRunning) return
    this.#endExpected = true
    const exit = await this.#process?.stop(timeoutMs)
    if (exit?.signal === 'SIGKILL')
      this.surprises.push(`${this.id} was killed, or did not end within ${timeoutMs} ms after SIGTERM`)
  }

  pause(): void {
    this.#process?.child.kill('SIGSTOP')
  }

  resume(): void {
    this.#process?.child.kill('SIGCONT')
  }

  /** Deletes the contents of the node's data directory. The node must not be running. */
  wipe(): void {
    if (this.isRunning) throw new Error(`${this.id} still runs`)
    mkdirSync(this.dataDir, { recursive: true })
    for (const name of readdirSync(this.dataDir)) rmSync(join(this.dataDir, name), { recursive: true })
  }

  async #listening(): Promise<void> {
    const { network, id } = this.#options
    // Skip the wait if the node runs in a network namespace, where this process cannot reach it. Skipping is safe,
    // because the wait only determines when to open the node's proxies, and a namespace network has no proxies.
    if (network.kind === 'namespaces') return
    const [host, port] = network.addressOf(id).split(':') as [string, string]
    const giveUpAt = nowMs() + UP_TIMEOUT_MS
    while (!(await accepts(Number(port), host))) {
      if (!this.isRunning) throw new Error(`${id} ended while it started; see ${this.#options.logFile}`)
      if (nowMs() > giveUpAt) throw new Error(`${id} does not listen after ${UP_TIMEOUT_MS} ms`)
      await sleep(POLL_MS)
    }
  }
}
