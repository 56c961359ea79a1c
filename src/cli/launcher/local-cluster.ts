/** The nodes of a configuration as processes on this machine. `ringcache up` and `down` and the scripts of a clone use it. */

import { existsSync } from 'node:fs'
import { createServer } from 'node:net'
import { REPLICAS } from '../../adapters/grpc/health.ts'
import { checkHealth } from '../../adapters/grpc/health-check.ts'
import { systemClock } from '../../adapters/system/clock.ts'
import { listenError } from '../../adapters/system/listen-error.ts'
import { systemScheduler } from '../../adapters/system/scheduler.ts'
import type { ClusterConfig, NodeConfig } from '../../config/cluster-config.ts'
import type { NamedAddress } from '../../config/kinds.ts'
import { loadClusterConfig } from '../../config/load.ts'
import { CacheError } from '../../kernel/errors.ts'
import { sleep } from '../../kernel/sleep.ts'
import { type Home, homeOf, NodeProcess, runningIn } from './node-process.ts'
import { writeResized } from './resized-config.ts'

export interface LocalNode extends NodeConfig {
  readonly process: NodeProcess
}

/**
 * - `starting`: the process does not answer yet.
 * - `waiting`: it answers, but has no cluster or no majority.
 * - `joining`: it forwards calls, but the cluster has not admitted it yet.
 * - `foreign`: a node that the launcher has not started answers at the address.
 */
export type LocalState = 'starting' | 'waiting' | 'joining' | 'serving' | 'stopped' | 'foreign'

/** Includes the time to load snapshots. */
const START_MS_MAX = 120_000
/** What a stop may take besides its snapshot. */
const STOP_MARGIN_MS = 10_000
/** For a configuration that cannot be read. */
const SNAPSHOT_MS_USUAL = 60_000
const PROBE_MS_MAX = 2000
const POLL_MS = 100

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

  /** @param count runs this many nodes instead of those in the file @throws CacheError CONFIGURATION */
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
   * Starts the nodes that are stopped, and waits until all serve. If that fails, it stops those that it has started.
   * @param isTied whether the nodes stop when this process ends
   * @throws CacheError CONFIGURATION for a taken port; INTERNAL when a node does not come to serve; ABORTED
   */
  async start(
    isTied: boolean,
    signal?: AbortSignal,
    nodes: readonly LocalNode[] = this.nodes,
  ): Promise<void> {
    const stopped = nodes.filter((node) => node.process.pid() === undefined)
    for (const node of stopped) await this.#checkPorts(node)
    try {
      for (const node of stopped) await node.process.start(this.#file, isTied)
      await untilServing(nodes, signal)
    } catch (error) {
      await Promise.all(stopped.map((node) => node.process.stop(stopLimitMs(this.config))))
      throw error
    }
  }

  /** Stops gracefully. @throws CacheError INTERNAL after all have ended, if one failed to stop in order */
  stop(nodes: readonly LocalNode[] = this.nodes): Promise<void> {
    return stopAll(
      nodes.map((node) => node.process),
      this.config,
    )
  }

  /** A bind fails whatever holds the port. A health check would take the node of another cluster for this one. */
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
 * @returns how many were running
 */
export async function stopCluster(file: string): Promise<number> {
  const running = runningIn(homeOf(file))
  await stopAll(running, await loadClusterConfig(file).catch(() => undefined))
  return running.length
}

export async function stateOf({ address, process }: LocalNode): Promise<LocalState> {
  const isOwn = process.pid() !== undefined
  const member = await checkHealth(address, PROBE_MS_MAX, REPLICAS)
  if (process.pid() === undefined) return isOwn || member === 'unreachable' ? 'stopped' : 'foreign'
  if (member !== 'not serving') return member === 'serving' ? 'serving' : 'starting'
  return (await checkHealth(address, PROBE_MS_MAX)) === 'serving' ? 'joining' : 'waiting'
}

async function stopAll(nodes: readonly NodeProcess[], config: ClusterConfig | undefined): Promise<void> {
  const failures = (await Promise.all(nodes.map((node) => node.stop(stopLimitMs(config))))).filter(Boolean)
  if (failures.length > 0) throw new CacheError('INTERNAL', failures.join('\n'))
}

function stopLimitMs(config: ClusterConfig | undefined): number {
  return STOP_MARGIN_MS + (config === undefined ? SNAPSHOT_MS_USUAL : (config.snapshots?.stopTimeoutMs ?? 0))
}

async function untilServing(nodes: readonly LocalNode[], signal: AbortSignal | undefined): Promise<void> {
  const giveUpAtMs = systemClock.monotonicMs() + START_MS_MAX
  for (let waiting = nodes; ; await sleep(systemScheduler, POLL_MS, signal)) {
    const states = await Promise.all(waiting.map(stateOf))
    const ended = waiting.find(({ process }) => process.pid() === undefined)
    if (ended !== undefined)
      throw new CacheError('INTERNAL', `${ended.id} ended while it started:\n${ended.process.lastLines(5)}`)
    waiting = waiting.filter((_, i) => states[i] !== 'serving')
    if (waiting.length === 0) return
    if (systemClock.monotonicMs() > giveUpAtMs) {
      const logs = waiting.map(({ id, process }) => `${id}: ${process.logFile}`).join('\n')
      throw new CacheError(
        'INTERNAL',
        `These nodes do not serve after ${START_MS_MAX / 1000} s. Their logs:\n${logs}`,
      )
    }
  }
}

function bindError({ host, port }: NamedAddress): Promise<NodeJS.ErrnoException | undefined> {
  return new Promise((resolve) => {
    const probe = createServer((socket) => socket.destroy()).once('error', resolve)
    probe.listen({ host, port, exclusive: true }, () => probe.close(() => resolve(undefined)))
  })
}
