/**
 * Runs a local cluster until a signal stops it. On a terminal, a live table of the nodes is shown. Otherwise a line is
 * printed for each change of state.
 */

import { systemScheduler } from '../../adapters/system/scheduler.ts'
import { CacheError, toCacheError } from '../../kernel/errors.ts'
import { sleep } from '../../kernel/timing/sleep.ts'
import { report } from '../terminal/output.ts'
import { type LocalCluster, stateOf, stopCluster } from './local-cluster.ts'
import { runningIn } from './node-process.ts'
import { stateTable, welcomeText } from './reports.ts'
import type { LocalState } from './start-wait.ts'

export interface ForegroundOptions {
  /** The path of the configuration file, as the user gave it. */
  readonly file: string
  /** The command that stops the cluster from another terminal. */
  readonly down: string
  readonly hints?: readonly string[]
}

const REDRAW_MS = 1000

/**
 * Runs the cluster until a signal arrives or all nodes have exited.
 * @throws CacheError in the same cases as `LocalCluster.start` and `LocalCluster.stop`
 */
export async function runInForeground(cluster: LocalCluster, options: ForegroundOptions): Promise<void> {
  const running = runningIn(cluster.home).map((node) => `${node.id} (pid ${node.pid()})`)
  if (running.length > 0)
    throw new CacheError(
      'CONFIGURATION',
      `This cluster is already running: ${running.join(', ')}.\nUse it, or stop it with \`${options.down}\`.`,
    )
  const signal = stopSignal()
  console.log(`starting ${cluster.nodes.map(({ id }) => id).join(', ')} …`)
  try {
    if (await start(cluster, signal))
      console.log(`\n${welcomeText(cluster, [...(options.hints ?? []), 'stop: Ctrl-C'])}`)
    await watch(cluster, signal)
  } catch (error) {
    if (!signal.aborted || toCacheError(error).code !== 'ABORTED') throw error
  }
  // Stop the cluster only after a signal. Otherwise the nodes that this command started have already exited, and any
  // running nodes belong to another `ringcache up`.
  if (signal.aborted) await stopCluster(options.file)
  console.log('stopped')
}

/**
 * Returns an AbortSignal that fires on the first termination signal. Later signals are ignored, because npm forwards
 * Ctrl-C, which can therefore arrive twice.
 */
export function stopSignal(): AbortSignal {
  const controller = new AbortController()
  controller.signal.addEventListener('abort', () => console.log('\nstopping …'))
  for (const name of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(name, () => controller.abort())
  return controller.signal
}

/**
 * Starts the cluster. If the cluster cannot serve without `ringcache cluster recover`, the nodes keep running, and this
 * function waits until the operator has run that command in another terminal.
 * @returns false if all nodes have exited during that wait
 */
async function start(cluster: LocalCluster, signal: AbortSignal): Promise<boolean> {
  try {
    await cluster.start(true, signal)
    return true
  } catch (error) {
    const { code, message } = toCacheError(error)
    if (code !== 'NOT_READY') throw error
    report(`${message}\nwaiting for that recovery`)
  }
  for (; ; await sleep(systemScheduler, REDRAW_MS, signal)) {
    const states = (await Promise.all(cluster.nodes.map(stateOf))).filter((state) => state !== 'stopped')
    if (states.every((state) => state === 'serving')) return states.length > 0
  }
}

async function watch(cluster: LocalCluster, signal: AbortSignal): Promise<void> {
  let before: readonly LocalState[] = cluster.nodes.map(() => 'serving')
  let drawnLines = 0
  for (; ; await sleep(systemScheduler, REDRAW_MS, signal)) {
    const states = await Promise.all(cluster.nodes.map(stateOf))
    if (signal.aborted) return
    if (process.stdout.isTTY) {
      const text = stateTable(cluster, states)
      console.log(`${drawnLines > 0 ? `\u001b[${drawnLines}A` : ''}\u001b[J${text}`)
      drawnLines = text.split('\n').length
    } else {
      for (const [i, { id }] of cluster.nodes.entries())
        if (states[i] !== before[i]) console.log(`${id} is ${states[i]}`)
    }
    // Stop watching only if two consecutive polls find all nodes stopped. After one such poll, the nodes may just be
    // restarting.
    if ([...before, ...states].every((state) => state === 'stopped')) break
    before = states
  }
  if (cluster.nodes.some((node) => node.process.hasCrashed()))
    throw new CacheError('INTERNAL', `All nodes have ended. Their logs are in ${cluster.home.folder}.`)
}
