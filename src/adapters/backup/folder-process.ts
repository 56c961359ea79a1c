/**
 * The node's handle for the child process that performs the file operations of one backup folder.
 *
 * A hanging file server blocks a thread in the system call, even after the caller has timed out. libuv has few threads
 * for files, and the node needs them for its own store and for name lookups. The operations therefore run in a child
 * process, which can be killed.
 *
 * The child process keeps the node alive only while a call waits for it, and ends with the node.
 */

import { type ChildProcess, spawn } from 'node:child_process'
import { existsSync } from 'node:fs'
import type { Socket } from 'node:net'
import { dirname } from 'node:path'
import { fileURLToPath } from 'node:url'
import { CacheError } from '../../kernel/errors.ts'
import { countChild } from '../process/resident-memory.ts'
import { IS_NODE } from '../system/runtime.ts'
import type { FolderFiles } from './folder-files.ts'
import {
  type FolderAnswer,
  type FolderCall,
  type FolderRequest,
  FrameReader,
  PIPE_FD,
  writeFrame,
} from './folder-frames.ts'

const PROGRAM = new URL('./folder-program.js', import.meta.url)
/**
 * Node.js flags that keep the child process small, because its memory counts towards `memory.limit`. The process
 * garbage-collects its buffers early, and needs no optimizing compiler.
 */
const SMALL_PROCESS = [
  '--expose-gc',
  '--max-semi-space-size=1',
  '--single-threaded',
  '--no-opt',
  '--no-maglev',
]
/** The time limit for starting the process, in milliseconds. The limit allows for a busy machine. */
const START_MS = 30_000
/** The number of characters that are kept from the end of the process's stderr output. */
const STDERR_TAIL_CHARS = 2000
/**
 * The maximum number of processes that were killed but have not exited. A killed process can linger, because some
 * system calls cannot be interrupted.
 */
const STUCK_MAX = 8

type MethodResult<Call extends FolderCall> = Awaited<ReturnType<FolderFiles[Call]>>
/** The result type of a call. Binary results are returned as the list of pieces in which they arrived. */
export type Answered<Call extends FolderCall> =
  MethodResult<Call> extends Uint8Array ? readonly Uint8Array[] : MethodResult<Call>

interface Waiting {
  readonly timer: NodeJS.Timeout
  resolve(value: unknown): void
  reject(error: Error): void
}

export class FolderProcess {
  static readonly #stuck: Set<ChildProcess> = new Set()
  readonly #folder: string
  readonly #child: ChildProcess
  /** The pipe to the child process, or undefined if the process could not be started. */
  readonly #pipe: Socket | undefined
  readonly #waiting = new Map<number, Waiting>()
  #lastId = 0
  #lastFile = 0
  #lastWords = ''
  #failure: CacheError | undefined

  private constructor(folder: string) {
    this.#folder = folder
    const program = programOf()
    this.#child = spawn(process.execPath, [...(IS_NODE ? SMALL_PROCESS : []), program, folder], {
      // Run in the program's folder, because the node's current directory may have been deleted.
      cwd: dirname(program),
      env: childEnvironment(),
      stdio: ['ignore', 'ignore', 'pipe', 'pipe'],
      windowsHide: true,
    })
    countChild(this.#child)
    this.#child.on('error', (error) => this.#fail(notStarted(folder, error)))
    this.#child.on('exit', () => FolderProcess.#stuck.delete(this.#child))
    this.#child.on('close', (code, signal) => this.#ended(`ended (${signal ?? `exit code ${code}`})`))
    this.#child.stderr?.on('data', (text: Buffer) => {
      this.#lastWords = (this.#lastWords + text.toString()).slice(-STDERR_TAIL_CHARS)
    })
    this.#pipe = this.#child.stdio?.[PIPE_FD] as Socket | undefined
    const reader = new FrameReader((head, body) => this.#answered(head as FolderAnswer, body))
    this.#pipe?.on('data', (chunk: Buffer) => reader.push(chunk))
    // Ignore errors of the pipe. The failure is reported once the process has exited.
    this.#pipe?.on('error', () => {})
    // Unref the child and its pipes, so that only the timers of pending calls keep the node alive.
    this.#child.unref()
    this.#pipe?.unref()
    ;(this.#child.stderr as Socket | null)?.unref()
  }

  /** @throws CacheError UNAVAILABLE when the process cannot be started, CONFIGURATION when its program is missing */
  static async start(folder: string): Promise<FolderProcess> {
    if (FolderProcess.#stuck.size >= STUCK_MAX)
      throw new CacheError(
        'UNAVAILABLE',
        `the backup folder ${folder} can't be opened: ${STUCK_MAX} processes still hang in backup folders and can't be killed; repair or unmount the disk or file server`,
      )
    const started = FolderProcess.#spawn(folder)
    await started.#answerTo(0, START_MS, `starting the process for the backup folder ${folder}`)
    return started
  }

  static #spawn(folder: string): FolderProcess {
    try {
      return new FolderProcess(folder)
    } catch (error) {
      // Convert the errors that `spawn` throws synchronously. Its other errors arrive as `error` events.
      throw error instanceof CacheError ? error : notStarted(folder, error)
    }
  }

  get hasEnded(): boolean {
    return this.#failure !== undefined
  }

  /** Returns an unused file number. */
  newFile(): number {
    return ++this.#lastFile
  }

  /**
   * Runs one file operation. If the operation exceeds `timeoutMs`, the process is killed, and the other pending calls
   * fail with an error that advises a retry.
   * @param what a description of the operation for error messages, such as `reading the backup folder /x`
   * @throws the file system's error, or CacheError UNAVAILABLE
   */
  call<Call extends FolderCall>(
    call: Call,
    args: Parameters<FolderFiles[Call]>,
    timeoutMs: number,
    what: string,
  ): Promise<Answered<Call>> {
    if (this.#failure !== undefined || this.#pipe === undefined) return Promise.reject(this.#failure)
    const id = ++this.#lastId
    const answer = this.#answerTo(id, timeoutMs, what)
    const bytes = bytesOf(args.at(-1))
    const rest = bytes === undefined ? args : args.slice(0, -1)
    writeFrame(this.#pipe, { id, call, args: rest } satisfies FolderRequest, bytes)
    return answer as Promise<Answered<Call>>
  }

  /** Kills the process. Pending calls fail. */
  end(): void {
    this.#fail(new CacheError('CLOSED', `the backup folder ${this.#folder} was closed`))
  }

  #answerTo(id: number, timeoutMs: number, what: string): Promise<unknown> {
    return new Promise((resolve, reject) => {
      // Defer the timeout with `setImmediate`, so that pending input is read first. The child's answer may have arrived
      // while the event loop was blocked.
      const timer = setTimeout(() => setImmediate(() => this.#onTimeout(id, timeoutMs, what)), timeoutMs)
      this.#waiting.set(id, { timer, resolve, reject })
    })
  }

  #answered({ id, value, error }: FolderAnswer, body: readonly Uint8Array[]): void {
    const waiting = this.#take(id)
    if (error === undefined) waiting?.resolve(value ?? body)
    else waiting?.reject(Object.assign(new Error(error.message), error))
  }

  #onTimeout(id: number, timeoutMs: number, what: string): void {
    const waiting = this.#take(id)
    if (waiting === undefined) return
    waiting.reject(
      new CacheError('UNAVAILABLE', `${what} took over ${timeoutMs} ms: is its disk or file server healthy?`),
    )
    this.#fail(
      new CacheError(
        'UNAVAILABLE',
        `the backup folder ${this.#folder} did not respond in time, so all its pending operations were cancelled: try again once its disk or file server is healthy`,
      ),
    )
  }

  #take(id: number): Waiting | undefined {
    const waiting = this.#waiting.get(id)
    clearTimeout(waiting?.timer)
    this.#waiting.delete(id)
    return waiting
  }

  #ended(how: string): void {
    const cause = this.#lastWords === '' ? {} : { cause: new Error(this.#lastWords) }
    this.#fail(
      new CacheError(
        'UNAVAILABLE',
        `the process for the backup folder ${this.#folder} ${how}: try again; if it keeps happening, check whether the machine is out of memory`,
        cause,
      ),
    )
  }

  #fail(error: CacheError): void {
    if (this.#failure !== undefined) return
    this.#failure = error
    for (const id of [...this.#waiting.keys()]) this.#take(id)?.reject(error)
    this.#pipe?.destroy()
    this.#child.stderr?.destroy()
    const { pid, exitCode, signalCode } = this.#child
    if (pid === undefined || exitCode !== null || signalCode !== null) return
    FolderProcess.#stuck.add(this.#child)
    this.#child.kill('SIGKILL')
  }
}

function notStarted(folder: string, cause: unknown): CacheError {
  return new CacheError(
    'UNAVAILABLE',
    `the process for the backup folder ${folder} can't be started (${(cause as Error).message}): check the machine's free memory and process limit`,
    { cause },
  )
}

function programOf(): string {
  const program = fileURLToPath(PROGRAM)
  if (existsSync(program)) return program
  // When ringcache runs from source, start the TypeScript file.
  const source = program.replace(/js$/, 'ts')
  if (existsSync(source)) return source
  throw new CacheError(
    'CONFIGURATION',
    `backups in a folder need the file ${program}: install ringcache as a package, not as part of a bundle`,
  )
}

/**
 * Returns the child's environment. Settings meant only for the parent, such as an inspector port or a small thread
 * pool, are left out.
 */
function childEnvironment(): NodeJS.ProcessEnv {
  const isOwn = ([name]: [string, unknown]): boolean => !/^(NODE_|UV_THREADPOOL_SIZE$)/i.test(name)
  return Object.fromEntries(Object.entries(process.env).filter(isOwn))
}

/** Returns a call's last argument if it is binary data, and otherwise undefined. */
function bytesOf(argument: unknown): readonly Uint8Array[] | undefined {
  return Array.isArray(argument) && argument[0] instanceof Uint8Array ? argument : undefined
}
