/**
 * Manages one node as a process on this machine. The pid file and the log are in the folder `.ringcache` next to the
 * configuration. Each run appends to the log, which preserves the reason for an earlier crash. Pids are reused, so a
 * process's command line is checked before a signal is sent to it.
 */

import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import * as fs from 'node:fs'
import { basename, dirname, join, resolve } from 'node:path'
import { fileURLToPath } from 'node:url'
import { systemClock } from '../../adapters/system/clock.ts'
import { systemScheduler } from '../../adapters/system/scheduler.ts'
import { CacheError, toCacheError } from '../../kernel/errors.ts'
import {
  LAUNCHED_VARIABLE,
  OBSTRUCTED,
  type StartObstacle,
  UNOBSTRUCTED,
} from '../../kernel/start-obstacle.ts'
import { sleep } from '../../kernel/timing/sleep.ts'
import { DEFAULT_CONFIG } from './command-line.ts'
import { cpuTimeOf, outputOf } from './work-signs.ts'

/** The paths under which the launcher keeps the files of one configuration. */
export interface Home {
  /** The folder that contains the configuration file, with symbolic links resolved. */
  readonly base: string
  /** The path of the configuration file inside `base`. */
  readonly file: string
  readonly folder: string
}

export interface StopLimits {
  /** The node is killed after this time, unless it is still writing its snapshot. */
  readonly limitMs: number
  /**
   * `saved` returns a string that changes while the node writes its shutdown snapshot. The snapshot counts as stalled
   * if that string stays the same for `stillMs`. Both fields are absent for a node without snapshots.
   */
  readonly stillMs?: number
  readonly saved?: () => string
}

const MAIN = fileURLToPath(new URL('../main.js', import.meta.url))
/**
 * Node.js flags that cap V8's young generation, which would otherwise take up to 128 MB of
 * `memory.limit`.
 */
const NODE_FLAGS = ['--max-semi-space-size=16']
/**
 * Matches the command line with which `start` launches a node, from any installation of ringcache. The optional quotes
 * are for Windows, which quotes paths with spaces.
 */
const STARTED = new RegExp(` ${NODE_FLAGS.join(' ')} .+main\\.js"? start --config "?(.+?)"? --node (\\S+)$`)
const POLL_MS = 20
const SAVED_POLL_MS = 1000
const LOG_END_BYTES = 64 * 1024

export function homeOf(configFile: string): Home {
  const given = dirname(resolve(configFile))
  const base = fs.existsSync(given) ? fs.realpathSync(given) : given
  const name = basename(configFile)
  const folder = join(base, '.ringcache', name === DEFAULT_CONFIG ? '' : `${name}.d`)
  return { base, file: join(base, name), folder }
}

/** Returns the running node processes, including nodes that the configuration does not list. */
export function runningIn(home: Home): NodeProcess[] {
  const names = fs.existsSync(home.folder) ? fs.readdirSync(home.folder) : []
  return names
    .filter((name) => name.endsWith('.pid'))
    .map((name) => new NodeProcess(home, basename(name, '.pid')))
    .filter((node) => node.pid() !== undefined)
}

export class NodeProcess {
  readonly id: string
  readonly logFile: string
  readonly #home: Home
  readonly #pidFile: string
  readonly #addressFile: string
  /** The child process, or undefined if this launcher did not start the node. */
  #child: ChildProcess | undefined
  /** The size of the log when this object started the node. Bytes before this offset belong to earlier runs. */
  #earlierLogBytes = 0

  constructor(home: Home, id: string) {
    this.id = id
    this.logFile = join(home.folder, `${id}.log`)
    this.#home = home
    this.#pidFile = join(home.folder, `${id}.pid`)
    this.#addressFile = join(home.folder, `${id}.address`)
  }

  /** Returns the node's process id, or undefined if the node is not running. */
  pid(): number | undefined {
    if (this.#child?.exitCode === null && this.#child.signalCode === null) return this.#child.pid
    let pid: number
    try {
      pid = Number(fs.readFileSync(this.#pidFile, 'utf8'))
    } catch {
      return undefined
    }
    const command = (Number.isInteger(pid) && pid > 0 && commandOf(pid)) || ''
    const [, file = '', id] = STARTED.exec(command) ?? []
    // Check that the process was started with this node's id and configuration file. A file in the launcher's folder
    // also counts, because the launcher writes a copy of the configuration there when the user overrides the number of
    // nodes.
    const isOwn = id === this.id && (file === this.#home.file || dirname(file) === this.#home.folder)
    return isOwn ? pid : undefined
  }

  /** Returns the path of the configuration file with which the running node was started. */
  configFile(): string | undefined {
    const pid = this.pid()
    return pid === undefined ? undefined : STARTED.exec(commandOf(pid) ?? '')?.[1]
  }

  /** Returns the process's CPU time as text, which changes as long as the process is working. */
  cpuTime(): string {
    const pid = this.pid()
    return pid === undefined ? '' : cpuTimeOf(pid)
  }

  /** Returns the last `info` line of the node's log, which shows the latest progress that the node has made. */
  lastStep(): string {
    return this.#linesFrom(this.#earlierLogBytes).findLast((line) => line.includes('"level":"info"')) ?? ''
  }

  /** Returns the reason why the running node does not serve, if the node has logged a reason. */
  obstacle(): StartObstacle | undefined {
    const line = this.#linesFrom(this.#earlierLogBytes).findLast((one) =>
      [OBSTRUCTED, UNOBSTRUCTED, 'listening'].some((message) => one.endsWith(`"msg":"${message}"}`)),
    )
    try {
      const { msg, pid, kind, reason } = JSON.parse(line ?? '{}')
      return msg === OBSTRUCTED && pid === this.pid() ? { kind, reason } : undefined
    } catch {
      // Ignore a line that is not valid JSON. The line may be truncated, because only the end of the log is read.
      return undefined
    }
  }

  /** Whether the log shows that the running process has begun to listen. */
  hasListened(): boolean {
    const end = `"pid":${this.pid()},"msg":"listening"}`
    return this.#linesFrom(this.#earlierLogBytes).some((line) => line.endsWith(end))
  }

  /** The address that the configuration gave the node when it was started. */
  startAddress(): string | undefined {
    try {
      const [pid, address] = fs.readFileSync(this.#addressFile, 'utf8').trim().split(' ')
      return Number(pid) === this.pid() ? address : undefined
    } catch {
      return undefined
    }
  }

  /** Returns whether the node has exited without a clean shutdown and without being stopped by the launcher. */
  hasCrashed(): boolean {
    return this.#child?.exitCode !== 0 && this.pid() === undefined && fs.existsSync(this.#pidFile)
  }

  /**
   * @param isTied whether the node stops when this process ends, for whatever reason
   * @param nodeCount how many nodes share the memory of this machine
   */
  async start(configFile: string, address: string, isTied: boolean, nodeCount: number): Promise<void> {
    try {
      fs.mkdirSync(this.#home.folder, { recursive: true })
      this.#earlierLogBytes = this.#logBytes()
      const log = fs.openSync(this.logFile, 'a')
      const args = [...NODE_FLAGS, MAIN, 'start', '--config', configFile, '--node', this.id]
      const child = spawn(process.execPath, args, {
        cwd: this.#home.base,
        env: { ...process.env, [LAUNCHED_VARIABLE]: String(nodeCount) },
        // If the node must stop with this process (`isTied`), give it an IPC channel. The node stops when that channel
        // closes.
        stdio: ['ignore', log, log, ...(isTied ? (['ipc'] as const) : [])],
        // Put the node in its own process group, so that it does not get the terminal's Ctrl-C in addition to the
        // launcher's signal.
        detached: true,
        windowsHide: true,
      })
      fs.closeSync(log)
      await once(child, 'spawn')
      this.#child = child
      fs.writeFileSync(this.#pidFile, `${child.pid}\n`)
      fs.writeFileSync(this.#addressFile, `${child.pid} ${address}\n`)
      if (!isTied) child.unref()
    } catch (cause) {
      const message = `${this.id} could not be started: ${toCacheError(cause).message}`
      throw new CacheError('CONFIGURATION', message, { cause })
    }
  }

  /**
   * Stops the node gracefully, and kills it if it hangs.
   * @returns what went wrong, if anything
   */
  async stop(limits: StopLimits): Promise<string | undefined> {
    if (this.pid() === undefined) return undefined
    const logBytes = this.#logBytes()
    const { limitMs, stillMs } = limits
    const unsaved = `${stillMs === undefined ? '' : 'Its last changes may be in no snapshot. '}See ${this.logFile}.`
    if (!(await this.#end('SIGTERM', newOverdueCheck(limits)))) {
      await this.kill()
      const still = stillMs === undefined ? '' : `, saved nothing for ${stillMs / 1000} s,`
      return `${this.id} did not stop within ${limitMs / 1000} s${still} and was killed. ${unsaved}`
    }
    // Search the log for a shutdown failure. The exit code is not available, because this process may not be the node's
    // parent. A failing node prints the reason as plain text between its JSON lines.
    const lines = this.#linesFrom(logBytes)
    const reason = lines.find((line) => !/^\{|\}$/.test(line))
    if (reason !== undefined) return `${this.id} stopped with an error: ${reason}\nSee ${this.logFile}.`
    const has = (message: string): boolean => lines.some((line) => line.includes(`"msg":"${message}"`))
    return has('stopping') && !has('stopped') ? `${this.id} died while it stopped. ${unsaved}` : undefined
  }

  /** Kills the node with SIGKILL, which has the same effect as a crash. */
  async kill(): Promise<void> {
    await this.#end('SIGKILL', () => false)
  }

  lastLines(count: number): string {
    return this.#linesFrom(this.#earlierLogBytes).slice(-count).join('\n') || '(it has no log)'
  }

  /** @returns whether the process has ended in time */
  async #end(signal: NodeJS.Signals, isLate: () => boolean): Promise<boolean> {
    const pid = this.pid()
    if (pid === undefined) return true
    try {
      process.kill(pid, signal)
    } catch (cause) {
      if (commandOf(pid) !== undefined) {
        const message = `${this.id} (pid ${pid}) cannot be stopped: run the command as the user who started it`
        throw new CacheError('CONFIGURATION', message, { cause })
      }
    }
    while (commandOf(pid) !== undefined) {
      if (isLate()) return false
      await sleep(systemScheduler, POLL_MS)
    }
    this.#child = undefined
    for (const file of [this.#pidFile, this.#addressFile]) fs.rmSync(file, { force: true })
    return true
  }

  #logBytes(): number {
    return fs.statSync(this.logFile, { throwIfNoEntry: false })?.size ?? 0
  }

  /** Returns the log lines from the byte `offset` on, but at most the last LOG_END_BYTES of the log. */
  #linesFrom(offset: number): string[] {
    const size = this.#logBytes()
    if (size <= offset) return []
    const bytes = Buffer.alloc(Math.min(size - offset, LOG_END_BYTES))
    const file = fs.openSync(this.logFile, 'r')
    fs.readSync(file, bytes, 0, bytes.length, size - bytes.length)
    fs.closeSync(file)
    return bytes.toString().split('\n').filter(Boolean)
  }
}

/** Returns a function that reports whether a node's shutdown, timed from now, has taken too long. */
function newOverdueCheck({ limitMs, stillMs = 0, saved = () => '' }: StopLimits): () => boolean {
  const begunMs = systemClock.monotonicMs()
  let seen = { state: saved(), sinceMs: begunMs, atMs: begunMs }
  return () => {
    const atMs = systemClock.monotonicMs()
    if (atMs - seen.atMs < Math.min(SAVED_POLL_MS, stillMs)) return false
    const state = saved()
    seen = { state, sinceMs: state === seen.state ? seen.sinceMs : atMs, atMs }
    return atMs - begunMs > limitMs && atMs - seen.sinceMs > stillMs
  }
}

/** Returns the command line of a process, or undefined if the process has exited, even if it is still a zombie. */
function commandOf(pid: number): string | undefined {
  if (process.platform === 'win32') {
    const query = `(Get-CimInstance Win32_Process -Filter 'ProcessId = ${pid}').CommandLine`
    return outputOf('powershell', ['-NoProfile', '-Command', query]) || undefined
  }
  if (process.platform !== 'linux') {
    const line = outputOf('ps', ['-ww', '-o', 'stat=,command=', '-p', String(pid)])
    return line === '' || line.startsWith('Z') ? undefined : line
  }
  // On Linux, read /proc, because slim container images have no `ps`.
  try {
    if (/\) Z [^)]*$/.test(fs.readFileSync(`/proc/${pid}/stat`, 'utf8'))) return undefined
    return fs.readFileSync(`/proc/${pid}/cmdline`, 'utf8').replaceAll('\0', ' ').trim()
  } catch {
    return undefined
  }
}
