/** A server of another make, as a process with a temporary folder that outlasts its restarts. */

import { type ChildProcess, type SpawnOptions, spawn } from 'node:child_process'
import { once } from 'node:events'
import { closeSync, existsSync, openSync, readFileSync, rmSync } from 'node:fs'
import { delimiter, join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'

export interface ServerOptions {
  readonly program: string
  readonly args: readonly string[]
  /** The working folder, which `stop` deletes. */
  readonly folder: string
  readonly user?: Pick<SpawnOptions, 'uid' | 'gid'>
  /** Ends the server at once, as a crash does. */
  readonly killSignal: NodeJS.Signals
  /** Rejects until the server is ready. */
  probe(): Promise<void>
}

/** Cassandra takes minutes on a busy machine. */
const START_MS_MAX = 400_000

export class ServerProcess {
  readonly #options: ServerOptions
  #child: ChildProcess | undefined
  readonly #signal = (): void => void this.#child?.kill(this.#options.killSignal)

  constructor(options: ServerOptions) {
    this.#options = options
  }

  /** Starts the server, or starts it again with its data after `kill`. Resolves when it answers. */
  async start(): Promise<void> {
    if (this.#isRunning()) return
    const { program, args, folder, user, probe } = this.#options
    const log = join(folder, 'server.log')
    const output = openSync(log, 'a')
    this.#child = spawn(program, args, { cwd: folder, stdio: ['ignore', output, output], ...user })
    closeSync(output)
    await once(this.#child, 'spawn')
    process.once('exit', this.#signal)
    for (const deadlineMs = performance.now() + START_MS_MAX; ; await sleep(100)) {
      try {
        return await probe()
      } catch (cause) {
        if (this.#isRunning() && performance.now() < deadlineMs) continue
        const end = readFileSync(log, 'utf8').slice(-2_000)
        await this.stop()
        throw new Error(`${program} did not start:\n${end}`, { cause })
      }
    }
  }

  /** Ends the server as a crash does, and keeps its data. */
  async kill(): Promise<void> {
    process.off('exit', this.#signal)
    if (this.#child === undefined || !this.#isRunning()) return
    const ended = once(this.#child, 'exit')
    this.#signal()
    await ended
  }

  /** Ends the server and deletes its data. */
  async stop(): Promise<void> {
    await this.kill()
    rmSync(this.#options.folder, { recursive: true, force: true })
  }

  #isRunning(): boolean {
    return this.#child?.exitCode === null && this.#child.signalCode === null
  }
}

/** Looks in the PATH, then in `folders`. */
export function findProgram(name: string, folders: readonly string[] = []): string | undefined {
  return [...(process.env['PATH'] ?? '').split(delimiter), ...folders]
    .map((folder) => join(folder, name))
    .find((file) => existsSync(file))
}
