/** Runs a third-party server as a child process, with a temporary folder that survives restarts of the server. */

import type { SpawnOptions } from 'node:child_process'
import { once } from 'node:events'
import { closeSync, existsSync, openSync, readFileSync, rmSync } from 'node:fs'
import { delimiter, join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { Launched } from '../processes.ts'

export interface ServerOptions {
  readonly program: string
  readonly args: readonly string[]
  /** The working folder, which `stop` deletes. */
  readonly folder: string
  readonly env?: NodeJS.ProcessEnv
  readonly user?: Pick<SpawnOptions, 'uid' | 'gid'>
  /** The signal that ends the server immediately, to simulate a crash. */
  readonly killSignal: NodeJS.Signals
  /** Checks whether the server is ready, and rejects if it is not. */
  probe(): Promise<void>
}

/** The time limit for a server to start. Cassandra takes minutes on a busy machine. */
const START_MS_MAX = 400_000

export class ServerProcess {
  readonly #options: ServerOptions
  #process: Launched | undefined

  constructor(options: ServerOptions) {
    this.#options = options
  }

  /** Starts the server, or starts it again with its data after `kill`. Resolves when it answers. */
  async start(): Promise<void> {
    if (this.#process?.isRunning) return
    const { program, args, folder, env, user, killSignal, probe } = this.#options
    const log = join(folder, 'server.log')
    const output = openSync(log, 'a')
    const server = new Launched(program, args, {
      cwd: folder,
      env,
      stdio: ['ignore', output, output],
      killSignal,
      ...user,
    })
    this.#process = server
    closeSync(output)
    await once(server.child, 'spawn')
    for (const deadlineMs = performance.now() + START_MS_MAX; ; await sleep(100)) {
      try {
        return await probe()
      } catch (cause) {
        if (server.isRunning && performance.now() < deadlineMs) continue
        const end = readFileSync(log, 'utf8').slice(-2_000)
        await this.stop()
        throw new Error(`${program} did not start:\n${end}`, { cause })
      }
    }
  }

  /** Kills the server to simulate a crash, and keeps its data. */
  async kill(): Promise<void> {
    await this.#process?.end(this.#options.killSignal)
  }

  /** Ends the server and deletes its data. */
  async stop(): Promise<void> {
    await this.kill()
    rmSync(this.#options.folder, { recursive: true, force: true })
  }
}

/** Returns the path of the program `name`, searching the PATH first and then `folders`. */
export function findProgram(name: string, folders: readonly string[] = []): string | undefined {
  return [...(process.env['PATH'] ?? '').split(delimiter), ...folders]
    .map((folder) => join(folder, name))
    .find((file) => existsSync(file))
}
