/** A server of another make, as a process with a temporary folder that outlasts its restarts. */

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
  /** Ends the server at once, as a crash does. */
  readonly killSignal: NodeJS.Signals
  /** Rejects until the server is ready. */
  probe(): Promise<void>
}

/** Cassandra takes minutes on a busy machine. */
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

  /** Ends the server as a crash does, and keeps its data. */
  async kill(): Promise<void> {
    await this.#process?.end(this.#options.killSignal)
  }

  /** Ends the server and deletes its data. */
  async stop(): Promise<void> {
    await this.kill()
    rmSync(this.#options.folder, { recursive: true, force: true })
  }
}

/** Looks in the PATH, then in `folders`. */
export function findProgram(name: string, folders: readonly string[] = []): string | undefined {
  return [...(process.env['PATH'] ?? '').split(delimiter), ...folders]
    .map((folder) => join(folder, name))
    .find((file) => existsSync(file))
}
