/**
 * Starts the child processes of tests, scripts and benchmarks. The children are killed when this process exits, so an
 * interrupted run leaves no process behind.
 */

import { type ChildProcess, type SpawnOptions, spawn } from 'node:child_process'
import { createConnection } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import type { Launch } from './network/network.ts'

export const THIS_BUILD: string = fileURLToPath(new URL('../..', import.meta.url))

export interface ProcessOptions
  extends Pick<SpawnOptions, 'stdio' | 'cwd' | 'uid' | 'gid' | 'serialization'> {
  /** Environment variables to add to the environment inherited from this process. */
  readonly env?: NodeJS.ProcessEnv | undefined
  /** The signal that is sent to the child when this process exits. The default is SIGKILL. */
  readonly killSignal?: NodeJS.Signals
  /** Changes the command line, for example to run it in a network namespace. */
  through?(command: string, args: readonly string[]): Launch
}

export interface Exit {
  readonly code: number | null
  readonly signal: NodeJS.Signals | null
}

const running = new Map<ChildProcess, NodeJS.Signals>()
process.on('exit', () => {
  for (const [child, signal] of running) child.kill(signal)
})

export class Launched {
  readonly child: ChildProcess
  /** Resolves when the process is gone. */
  readonly ended: Promise<Exit>

  constructor(program: string, words: readonly string[], options: ProcessOptions = {}) {
    const { through, killSignal = 'SIGKILL', ...rest } = options
    const { command, args, env } = through?.(program, words) ?? { command: program, args: words, env: {} }
    const child = spawn(command, args, { ...rest, env: { ...process.env, ...env, ...options.env } })
    this.child = child
    running.set(child, killSignal)
    this.ended = new Promise((resolve) => {
      // Wait for 'close' if the program could not be started, because no 'exit' event is emitted in that case.
      child.once(child.pid === undefined ? 'close' : 'exit', (code, signal) => {
        running.delete(child)
        resolve({ code, signal })
      })
    })
  }

  get isRunning(): boolean {
    return running.has(this.child)
  }

  /** Sends the signal if the process is still running, and resolves once the process has exited. */
  end(signal: NodeJS.Signals): Promise<Exit> {
    if (this.child.pid !== undefined) this.child.kill(signal)
    return this.ended
  }

  /** Sends SIGTERM, and then SIGKILL if the process has not exited within `timeoutMs`. */
  stop(timeoutMs: number): Promise<Exit> {
    const late = setTimeout(() => this.child.kill('SIGKILL'), timeoutMs)
    return this.end('SIGTERM').finally(() => clearTimeout(late))
  }
}

/** A process whose output is collected. */
export class Recorded extends Launched {
  /** The combined standard output and standard error so far. A stream is included only if it is piped. */
  output = ''
  /** Resolves when the process has exited and all its output has been read. */
  readonly finished: Promise<{ readonly code: number | null; readonly output: string }>

  constructor(program: string, words: readonly string[], options: ProcessOptions = {}) {
    super(program, words, { stdio: ['ignore', 'pipe', 'pipe'], ...options })
    for (const stream of [this.child.stdout, this.child.stderr])
      stream?.setEncoding('utf8').on('data', (text: string) => {
        this.output += text
      })
    this.finished = new Promise((resolve) => {
      this.child.once('close', (code) => resolve({ code, output: this.output }))
    })
  }

  /**
   * Waits until the output matches `pattern`.
   * @throws Error that includes the output, if the process exits without a match
   */
  async printed(pattern: RegExp): Promise<RegExpExecArray> {
    while (this.isRunning && !pattern.test(this.output)) await sleep(20)
    const match = pattern.exec(this.output) ?? pattern.exec((await this.finished).output)
    if (match !== null) return match
    const { code, signal } = await this.ended
    throw new Error(`${this.child.spawnargs.join(' ')} ended with ${signal ?? code}:\n${this.output}`)
  }
}

/** Runs Node.js in the root of the checkout. */
export function launchScript(args: readonly string[], options?: ProcessOptions): Recorded {
  return new Recorded(process.execPath, args, { cwd: THIS_BUILD, ...options })
}

/** Resolves to whether a server accepts connections on the port. */
export function accepts(port: number, host = '127.0.0.1'): Promise<boolean> {
  return new Promise((resolve) => {
    const socket = createConnection({ host, port }, () => {
      socket.destroy()
      resolve(true)
    })
    socket.on('error', () => resolve(false))
  })
}
