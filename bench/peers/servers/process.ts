/**
 * Starts and stops the server processes of a benchmark. Each process runs in its own temporary folder, which is deleted
 * afterwards. If the benchmark exits early, the processes are killed.
 */

import { closeSync, mkdtempSync, openSync, readFileSync, rmSync } from 'node:fs'
import { createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { Launched } from '../../../test/harness/processes.ts'

const START_TIMEOUT_MS = 15_000
const STOP_TIMEOUT_MS = 5_000

const folders = new Set<string>()
process.on('exit', () => {
  for (const folder of folders) remove(folder)
})

export class ServerProcess {
  readonly pid: number
  readonly folder: string
  readonly #process: Launched
  readonly #command: string

  /**
   * Starts the server process in a new temporary folder, which is its writable working directory.
   * @param args returns the command-line arguments, given the path of that folder
   */
  constructor(command: string, args: (folder: string) => readonly string[], env: NodeJS.ProcessEnv = {}) {
    this.folder = mkdtempSync(join(tmpdir(), 'ringcache-bench-'))
    this.#command = command
    const log = openSync(join(this.folder, 'output.log'), 'w')
    this.#process = new Launched(command, args(this.folder), {
      cwd: this.folder,
      env,
      stdio: ['ignore', log, log],
    })
    closeSync(log)
    this.#process.child.on('error', () => {}) // waitFor reports the error
    this.pid = this.#process.child.pid ?? 0
    folders.add(this.folder)
  }

  /** The output of the process so far. */
  get output(): string {
    return readFileSync(join(this.folder, 'output.log'), 'utf8')
  }

  /**
   * Polls until the condition holds.
   * @param starting how many processes start at the same time; more processes get a longer timeout
   * @throws Error with the last output of the process, if the process exits or the wait times out
   */
  async waitFor(what: string, isTrue: () => Promise<boolean> | boolean, starting = 1): Promise<void> {
    const deadline = performance.now() + START_TIMEOUT_MS * Math.ceil(starting / 3)
    while (!(await isTrue())) {
      if (!this.#process.isRunning || performance.now() > deadline) {
        const state = this.#process.isRunning ? 'is still not there' : 'ended'
        throw new Error(`${this.#command}: ${what}: ${state}. Its last words: ${this.output.slice(-400)}`)
      }
      await sleep(50)
    }
  }

  async stop(): Promise<void> {
    await this.#process.stop(STOP_TIMEOUT_MS)
    remove(this.folder)
  }
}

function remove(folder: string): void {
  folders.delete(folder)
  rmSync(folder, { recursive: true, force: true, maxRetries: 3 })
}

/** Throws if any of the ports is in use, so that an unrelated server is not measured by mistake. */
export async function requireFreePorts(ports: readonly number[]): Promise<void> {
  for (const port of ports) {
    await new Promise<void>((resolve, reject) => {
      const probe = createServer()
      probe.once('error', () =>
        reject(new Error(`port ${port} is in use: stop what listens there, or give --port-base`)),
      )
      probe.listen(port, '127.0.0.1', () => probe.close(() => resolve()))
    })
  }
}
