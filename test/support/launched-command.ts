/** The `ringcache` command as a process whose output and signals are the test's. */

import { type ChildProcess, execFile, type StdioOptions, spawn } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { stringify } from 'yaml'

export const MAIN: string = resolve(import.meta.dirname, '../../dist/cli/main.js')

export interface Ended {
  readonly code: number | null
  readonly signal: NodeJS.Signals | null
}

export interface Launched {
  readonly child: ChildProcess
  /** Resolves when the process is gone. */
  readonly ended: Promise<Ended>
}

/** @param wrapper a command that runs the command behind it, such as `unshare` */
export function launch(
  args: readonly string[],
  stdio: StdioOptions,
  wrapper: readonly string[] = [],
): Launched {
  const [program = '', ...rest] = [...wrapper, process.execPath, MAIN, ...args]
  const child = spawn(program, rest, { stdio })
  const ended = new Promise<Ended>((done) => {
    child.once('exit', (code, signal) => done({ code, signal }))
  })
  return { child, ended }
}

export interface Printed {
  readonly code: number
  readonly stdout: string
  readonly stderr: string
}

/** Runs a command to its end. @param env further variables */
export function runCommand(args: readonly string[], env: NodeJS.ProcessEnv = {}): Promise<Printed> {
  return new Promise((done) => {
    execFile(
      process.execPath,
      [MAIN, ...args],
      { env: { ...process.env, ...env } },
      (error, stdout, stderr) =>
        done({ code: error === null ? 0 : Number(error.code ?? -1), stdout, stderr }),
    )
  })
}

export interface Configured extends Disposable {
  readonly folder: string
  readonly addresses: readonly string[]
  /** Arguments that start a node, counted from 1. */
  start(node: number): string[]
}

/** A configuration of nodes that keep nothing on the disk. */
export function configure(firstPort: number, count: number, more: object = {}): Configured {
  const folder = mkdtempSync(join(tmpdir(), 'ringcache-command-'))
  const file = join(folder, 'cluster.yaml')
  const nodes = Array.from({ length: count }, (_, i) => ({
    id: `node${i + 1}`,
    address: `127.0.0.1:${firstPort + i}`,
    dataDir: 'none',
  }))
  writeFileSync(file, stringify({ nodes, replication: { partitions: 8 }, ...more }))
  return {
    folder,
    addresses: nodes.map(({ address }) => address),
    start: (node) => ['start', '--config', file, '--node', `node${node}`],
    [Symbol.dispose]: () => rmSync(folder, { recursive: true, force: true }),
  }
}
