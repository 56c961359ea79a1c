/**
 * Keeps the child process for a backup folder running while it is needed. A call starts the process if it is not
 * running.
 *
 * Starting a process blocks the node for some milliseconds. A node with a configured folder therefore starts the
 * process early and keeps it (`idleMs: Infinity`).
 */

import { resolve } from 'node:path'
import { FolderProcess } from './folder-process.ts'

export interface FolderWorkerOptions {
  /** The process ends after this time without a call, in milliseconds. Default 60,000. */
  readonly idleMs?: number
}

const IDLE_MS = 60_000
/** Time for pending calls to clean up after `close`. */
const CLOSE_MS = 2000

export class FolderWorker {
  static readonly #shared: Map<string, FolderWorker> = new Map()
  /** The absolute path of the backup folder. */
  readonly folder: string
  readonly #idleMs: number
  readonly #users = new Set<object>()
  #process: FolderProcess | undefined
  #starting: Promise<FolderProcess> | undefined
  /** The number of calls in progress. */
  #calls = 0
  #idleTimer: NodeJS.Timeout | undefined
  #onIdle: (() => void) | undefined

  constructor(path: string, { idleMs = IDLE_MS }: FolderWorkerOptions = {}) {
    this.folder = resolve(path)
    this.#idleMs = idleMs
  }

  /**
   * Registers `user` and returns the folder's shared worker. Workers are shared because each worker's child process
   * takes 10 MB of `memory.limit`.
   */
  static share(path: string, user: object): FolderWorker {
    const worker = FolderWorker.#shared.get(resolve(path)) ?? new FolderWorker(path)
    FolderWorker.#shared.set(worker.folder, worker)
    worker.#users.add(user)
    return worker
  }

  /** Closes a shared worker once its last user has left. */
  async unshare(user: object): Promise<void> {
    this.#users.delete(user)
    if (this.#users.size > 0) return
    if (FolderWorker.#shared.get(this.folder) === this) FolderWorker.#shared.delete(this.folder)
    await this.close()
  }

  /**
   * Starts the process before it is needed, without accessing the folder.
   * @throws CacheError in the same cases as `begin`
   */
  async start(): Promise<void> {
    await this.begin()
    this.end()
  }

  /**
   * Begins a call, and returns the process to use. Call `end` afterwards, unless this method throws. All steps of a
   * call must use the same process, because that process has the files open.
   * @throws CacheError UNAVAILABLE or CONFIGURATION if no process can be started
   */
  async begin(): Promise<FolderProcess> {
    clearTimeout(this.#idleTimer)
    this.#calls++
    try {
      return await this.#running()
    } catch (error) {
      this.end()
      throw error
    }
  }

  end(): void {
    this.#calls--
    if (this.#calls > 0) return
    this.#onIdle?.()
    if (this.#idleMs === Number.POSITIVE_INFINITY) return
    this.#idleTimer = setTimeout(() => this.#process?.end(), this.#idleMs)
    this.#idleTimer.unref()
  }

  /** Ends the process. Pending calls get a short time to finish. */
  async close(): Promise<void> {
    if (this.#calls > 0)
      await new Promise<void>((settle) => {
        const timer = setTimeout(settle, CLOSE_MS)
        this.#onIdle = () => {
          clearTimeout(timer)
          settle()
        }
      })
    clearTimeout(this.#idleTimer)
    this.#starting?.then((process) => process.end()).catch(() => {})
    this.#process?.end()
  }

  async #running(): Promise<FolderProcess> {
    if (this.#process?.hasEnded === false) return this.#process
    this.#starting ??= FolderProcess.start(this.folder).finally(() => {
      this.#starting = undefined
    })
    this.#process = await this.#starting
    return this.#process
  }
}
