/**
 * Runs the nodes of a configuration as processes on this machine. This module is used by `ringcache up`, `ringcache
 * down` and the repository's scripts.
 */

import { existsSync } from 'node:fs'
import { createServer } from 'node:net'
import { join } from 'node:path'
import { checkHealth, type Health } from '../../adapters/grpc/health-check.ts'
import { INTACT, MAJORITY, READINESS, REPLICAS } from '../../adapters/grpc/server/health.ts'
import { listenError } from '../../adapters/process/listen-error.ts'
import { systemClock } from '../../adapters/system/clock.ts'
import { systemScheduler } from '../../adapters/system/scheduler.ts'
import type { ClusterConfig, NodeConfig } from '../../config/cluster-config.ts'
import type { NamedAddress } from '../../config/kinds.ts'
import { loadClusterConfig } from '../../config/load.ts'
import { CacheError, toCacheError } from '../../kernel/errors.ts'
import type { StartObstacle } from '../../kernel/start-obstacle.ts'
import { progressReporter, withProgress } from '../terminal/progress.ts'
import { withConfig } from './command-line.ts'
import { type Home, homeOf, NodeProcess, runningIn, type StopLimits } from './node-process.ts'
import { writeResized } from './resized-config.ts'
import { type LocalState, type Obstructed, PROBE_MS, type StartingNode, untilStarted } from './start-wait.ts'
import { folderState } from './work-signs.ts'

export interface LocalNode extends NodeConfig {
  readonly process: NodeProcess
}

/** The time limit for stopping a node that takes no snapshots. */
const STOP_MS = 10_000
/**
 * The extra time that a node gets to shut down, on top of the time limit for its final snapshot. An overdue node is
 * killed only once its snapshot has also made no progress for STOP_MARGIN_MS.
 */
const STOP_MARGIN_MS = 30_000
/** The snapshot time limit that is assumed if the configuration cannot be read. */
const SNAPSHOT_MS_USUAL = 60_000
const TEXT = { output: 'text' } as const

export class LocalCluster {
  readonly config: ClusterConfig
  readonly home: Home
  readonly nodes: readonly LocalNode[]
  readonly #file: string

  private constructor(file: string, config: ClusterConfig, home: Home) {
    this.#file = file
    this.config = config
    this.home = home
    this.nodes = config.nodes.map((node) => ({ ...node, process: new NodeProcess(home, node.id) }))
  }

  /**
   * @param count the number of nodes to run instead of the nodes listed in the file
   * @throws CacheError CONFIGURATION
   */
  static async load(file: string, count?: number): Promise<LocalCluster> {
    if (!existsSync(file))
      throw new CacheError(
        'CONFIGURATION',
        `${file} cannot be read, because it does not exist: \`ringcache init\` writes a configuration`,
      )
    const home = homeOf(file)
    const original = home.file
    const config = await loadClusterConfig(original)
    if (count === undefined || count === config.nodes.length) return new LocalCluster(original, config, home)
    const resized = writeResized(original, config, home, count)
    return new LocalCluster(resized, await loadClusterConfig(resized), home)
  }

  /**
   * Starts the stopped nodes, and waits until all nodes serve. If the start fails, the newly started nodes are stopped
   * again, except as noted below.
   * @param isTied whether the nodes stop when this process ends
   * @throws CacheError CONFIGURATION if a port is in use, INTERNAL if a node never begins to serve, or ABORTED
   * @throws CacheError NOT_READY if the cluster needs a recovery. The nodes keep running.
   * @throws CacheError CLOSED if the cluster has removed a node. The nodes keep running unless `isTied` is true.
   */
  async start(
    isTied: boolean,
    signal?: AbortSignal,
    nodes: readonly LocalNode[] = this.nodes,
  ): Promise<void> {
    const stopped = nodes.filter((node) => node.process.pid() === undefined)
    for (const node of stopped) await this.#checkPorts(node)
    const ports = {
      clock: systemClock,
      scheduler: systemScheduler,
      say: progressReporter<string>(TEXT, String),
    }
    let end: 'serving' | 'blocked' | Obstructed
    try {
      for (const node of stopped)
        await node.process.start(this.#file, node.address, isTied, this.nodes.length)
      end = await untilStarted(nodes.map(startingNode), ports, signal)
      if (typeof end === 'object' && (end.kind === 'refused' || (isTied && end.kind === 'removed')))
        throw this.#obstructionError(end, isTied)
    } catch (error) {
      await this.stop(stopped).catch((failure: Error) => {
        throw new CacheError('INTERNAL', `${toCacheError(error).message}\n${failure.message}`, {
          cause: error,
        })
      })
      throw error
    }
    if (end === 'serving') return
    if (end !== 'blocked') throw this.#obstructionError(end, isTied)
    const recover = withConfig('ringcache cluster recover --accept-loss', this.#file)
    throw new CacheError(
      'NOT_READY',
      `The nodes run, but calls fail: partitions have lost their replicas, and \`replication.onMajorityLoss\` is \`block\`.\nTo continue from the remaining data, run \`${recover}\`.`,
    )
  }

  /**
   * Stops the nodes gracefully.
   * @throws CacheError INTERNAL if any node did not stop cleanly. The error is thrown after all nodes have exited.
   */
  stop(nodes: readonly LocalNode[] = this.nodes): Promise<void> {
    return stopAll(nodes.map((node) => node.process))
  }

  #obstructionError({ id, kind, reason }: Obstructed, isTied: boolean): CacheError {
    const head = `${id} cannot serve: ${reason}.`
    if (kind === 'votes-lost') {
      const recover = withConfig('ringcache cluster recover --force --dry-run', this.#file)
      const advice = `The nodes keep running. Restart them with their data directories. If those are lost, see \`${recover}\`.`
      return new CacheError('NOT_READY', `${head}\n${advice}`)
    }
    if (kind === 'refused') {
      const down = withConfig('ringcache down', this.#file)
      const advice = `Running nodes keep the settings with which they were started. Correct ${this.#file} or the data directory, or run \`${down}\` first.`
      return new CacheError('CONFIGURATION', `${head}\n${advice}`)
    }
    const pid = this.nodes.find((node) => node.id === id)?.process.pid()
    const stop = isTied
      ? 'Remove'
      : `The other nodes keep running. Stop ${id} with \`kill ${pid}\`. Then remove`
    const advice = `${stop} it from ${this.#file}, or run this command again to let it join.`
    return new CacheError('CLOSED', `${head}\n${advice}`)
  }

  /**
   * Checks that the node's ports are free by binding them, which detects any process that holds a port. A health check
   * is not used for this, because it could mistake another cluster's node for this node.
   */
  async #checkPorts({ id, address, host, port, listen, http }: LocalNode): Promise<void> {
    const main = listen ?? { host, port, text: address }
    for (const socket of http === undefined ? [main] : [main, http]) {
      const cause = await bindError(socket)
      if (cause === undefined) continue
      const message =
        cause.code === 'EADDRINUSE'
          ? `Port ${socket.port} for ${id} is already in use by another process.\nStop that process (\`lsof -i :${socket.port}\` names it), or give ${id} another ${socket === http ? '`http` ' : ''}address in ${this.#file}.`
          : `${id} cannot run on this machine: ${listenError(cause, socket.text, socket.port).message}`
      throw new CacheError('CONFIGURATION', message, { cause })
    }
  }
}

/**
 * Stops every node that was started for this file, even if the file has since been changed, damaged or deleted.
 * @returns the number of nodes that were running
 */
export async function stopCluster(file: string): Promise<number> {
  const running = runningIn(homeOf(file))
  await stopAll(running)
  return running.length
}

export function stateOf(node: LocalNode): Promise<LocalState> {
  return probe(node, PROBE_MS)
}

async function probe({ address, process }: LocalNode, timeoutMs: number): Promise<LocalState> {
  const ask = (service: string): Promise<Health> => checkHealth(address, timeoutMs, service)
  const isOwn = process.pid() !== undefined
  const member = await ask(REPLICAS)
  if (process.pid() === undefined) return isOwn || member === 'unreachable' ? 'stopped' : 'foreign'
  if (member === 'unreachable') return 'starting'
  if (member === 'not serving') return (await ask(MAJORITY)) === 'serving' ? 'joining' : 'waiting'
  const isReady = (await ask(READINESS)) === 'serving'
  if ((await ask(INTACT)) === 'not serving') return 'blocked'
  return isReady ? 'serving' : 'warming'
}

function startingNode(node: LocalNode): StartingNode {
  const { id, process } = node
  return {
    id,
    logFile: process.logFile,
    async state(probeMs) {
      const state = await probe(node, probeMs)
      if (process.pid() !== undefined) return state
      throw new CacheError('INTERNAL', `${id} ended while it started:\n${process.lastLines(5)}`)
    },
    // Until the process listens, treat growing CPU time as progress. The process has no timers yet, so all its CPU time
    // goes into starting up.
    progress: (state) =>
      state === 'starting' && !process.hasListened() ? process.cpuTime() : process.lastStep(),
    obstacle: (state) => (state === 'starting' ? silenceOf(node) : process.obstacle()),
  }
}

/** Returns the reason why a running node process does not answer, if a reason is known. */
function silenceOf({ address, process }: LocalNode): StartObstacle | undefined {
  const before = process.startAddress()
  if (before !== undefined && before !== address)
    return { kind: 'refused', reason: `it was started at ${before}, and its address is now ${address}` }
  if (!process.hasListened()) return undefined
  return { kind: 'passing', reason: `it runs as pid ${process.pid()}, but does not answer at ${address}` }
}

/** @param config the node's configuration, or undefined if the file cannot be read */
export function stopLimitsOf(config: ClusterConfig | undefined, nodeId: string): StopLimits {
  if (config !== undefined && config.snapshots === undefined) return { limitMs: STOP_MS }
  const snapshotMs = config?.snapshots?.stopTimeoutMs ?? SNAPSHOT_MS_USUAL
  const dataDir = config?.nodes.find(({ id }) => id === nodeId)?.dataDir
  const saved = (): string => (dataDir === undefined ? '' : folderState(join(dataDir, 'snapshots')))
  return { limitMs: STOP_MARGIN_MS + snapshotMs, stillMs: STOP_MARGIN_MS, saved }
}

async function stopAll(nodes: readonly NodeProcess[]): Promise<void> {
  /** Maps the id of each node that is still running to whether the node takes a snapshot when it stops. */
  const left = new Map<string, boolean>()
  const stop = async (node: NodeProcess): Promise<string | undefined> => {
    const config = await loadClusterConfig(node.configFile() ?? '').catch(() => undefined)
    left.set(node.id, config?.snapshots?.onStop === true)
    return node.stop(stopLimitsOf(config, node.id)).finally(() => left.delete(node.id))
  }
  const line = (): string =>
    `waiting for ${[...left.keys()].join(', ')} to ${[...left.values()].includes(true) ? 'save a snapshot and ' : ''}stop`
  const failures = (await withProgress(TEXT, line, () => Promise.all(nodes.map(stop)))).filter(Boolean)
  if (failures.length > 0) throw new CacheError('INTERNAL', failures.join('\n'))
}

function bindError({ host, port }: NamedAddress): Promise<NodeJS.ErrnoException | undefined> {
  return new Promise((resolve) => {
    const server = createServer((socket) => socket.destroy()).once('error', resolve)
    server.listen({ host, port, exclusive: true }, () => server.close(() => resolve(undefined)))
  })
}
