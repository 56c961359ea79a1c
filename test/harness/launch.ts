/**
 * Starts the built `ringcache` command as a process. Tests, scripts and benchmarks start all their nodes through this
 * module.
 */

import type { ChildProcess } from 'node:child_process'
import { join } from 'node:path'
import { Launched, type ProcessOptions, THIS_BUILD } from './processes.ts'

export { Launched, THIS_BUILD }

/**
 * Returns the path of the `ringcache` command in a build.
 * @param build the folder of a built checkout
 */
export function mainOf(build: string): string {
  return join(build, 'dist', 'cli', 'main.js')
}

export const MAIN: string = mainOf(THIS_BUILD)
/** The time after which a command is considered hung and is killed. */
const COMMAND_MS_MAX = 240_000

export interface LaunchOptions extends ProcessOptions {
  /** The path of the `ringcache` command to run. The default is `MAIN`. */
  readonly main?: string
  /** A wrapper command with its arguments, such as `unshare`, which is put in front of the command line. */
  readonly wrapper?: readonly string[]
}

export interface Printed {
  /** The exit code, or −1 if a signal ended the process. */
  readonly code: number
  readonly stdout: string
  readonly stderr: string
}

export interface Running {
  readonly child: ChildProcess
  readonly ended: Promise<Printed>
}

export function launch(words: readonly string[], options: LaunchOptions = {}): Launched {
  const { main = MAIN, wrapper = [], ...rest } = options
  const [program = '', ...args] = [...wrapper, process.execPath, main, ...words]
  return new Launched(program, args, rest)
}

export function launchNode(configFile: string, id: string, options?: LaunchOptions): Launched {
  return launch(['start', '--config', configFile, '--node', id], options)
}

/** Starts a command that ends by itself, and collects what it prints. */
export function launchCommand(words: readonly string[], options: Omit<LaunchOptions, 'stdio'> = {}): Running {
  const running = launchService(words, options)
  const limit = setTimeout(() => running.child.kill('SIGKILL'), COMMAND_MS_MAX)
  void running.ended.then(() => clearTimeout(limit))
  return running
}

/** Starts a command that runs until the caller stops it, and collects what it prints. */
export function launchService(words: readonly string[], options: Omit<LaunchOptions, 'stdio'> = {}): Running {
  const { child } = launch(words, options)
  const printed = { stdout: '', stderr: '' }
  for (const name of ['stdout', 'stderr'] as const)
    child[name]?.setEncoding('utf8').on('data', (text: string) => {
      printed[name] += text
    })
  return {
    child,
    ended: new Promise((resolve) => child.once('close', (code) => resolve({ code: code ?? -1, ...printed }))),
  }
}
