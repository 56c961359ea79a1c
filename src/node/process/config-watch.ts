/**
 * Compares this node's cluster.yaml with what the cluster uses, for `cluster check` and for the log.
 *
 * The file is read again for each comparison. It may have been edited since the node started, and a comparison with the
 * old text would advise the operator to undo a change that was just made.
 */

import { checkHealth } from '../../adapters/grpc/health-check.ts'
import type { ClusterConfig } from '../../config/cluster-config.ts'
import { type Difference, differences, edits } from '../../config/differences.ts'
import { loadClusterConfig, type Surroundings } from '../../config/load.ts'
import { type Finding, sortedBySeverity } from '../../control/rebalance/findings.ts'
import type { Timer } from '../../kernel/scheduler.ts'
import { within } from '../../kernel/timing/sleep.ts'
import type { Topology } from '../../topology/topology.ts'
import { isStray } from '../conditions/start-obstacle.ts'
import type { NodeContext } from '../node-context.ts'

/** Logging is delayed after a topology change, because the operator often goes on to edit the file or change more. */
const LOG_AFTER_MS = 2000
const READ_TIMEOUT_MS = 2000
const PROBE_TIMEOUT_MS = 500
const FINDINGS_MAX = 20
const COMPARED_FIELDS = ['groups', 'regions', 'ring', 'security', 'alerts', 'jobs'] as const

export class ConfigWatch {
  readonly #node: NodeContext
  readonly #configAtStart: ClusterConfig
  /** The last version of the file that could be read. */
  #config: ClusterConfig
  readonly #path: string
  /** Those of the start, so that a default which follows them does not look like an edit. */
  readonly #surroundings: Surroundings
  /** The running read of the file. Callers share it, so that a disk that hangs blocks only one thread. */
  #pendingRead: Promise<ClusterConfig | undefined> | undefined
  #lastTopology: Topology | undefined
  #loggedDifferences = new Set<string>()
  #timer: Timer | undefined

  constructor(node: NodeContext, configAtStart: ClusterConfig, path: string, surroundings: Surroundings) {
    this.#node = node
    this.#configAtStart = configAtStart
    this.#config = configAtStart
    this.#path = path
    this.#surroundings = surroundings
  }

  /** The names of the regions for which the file set `minInSync` when it was last compared. */
  get regionsWithMinInSync(): string[] {
    return this.#config.regions.flatMap(({ name, hasDefaultMinInSync }) => (hasDefaultMinInSync ? [] : name))
  }

  async findings(topology: Topology): Promise<Finding[]> {
    // The file of a stray node describes another cluster, so the advice would be wrong.
    if (isStray(this.#node)) return []
    const file = `the cluster.yaml of ${this.#node.options.nodeId}`
    return sortedBySeverity(await this.#compare(topology))
      .slice(0, FINDINGS_MAX)
      .map(({ severity, text }) => ({ severity, code: 'config-differs', count: 1, cause: `${file} ${text}` }))
  }

  adopted(topology: Topology): void {
    const previousTopology = this.#lastTopology
    this.#lastTopology = topology
    if (COMPARED_FIELDS.every((part) => previousTopology?.[part] === topology[part])) return
    this.#timer ??= this.#node.ports.scheduler.after(
      LOG_AFTER_MS,
      () => void this.#logDifferences(this.#lastTopology ?? topology),
    )
  }

  close(): void {
    this.#timer?.cancel()
  }

  /** Logs each difference once while it lasts. */
  async #logDifferences(topology: Topology): Promise<void> {
    this.#timer = undefined
    const findings = await this.findings(topology)
    const { log } = this.#node.ports
    for (const { severity, cause } of findings)
      if (!this.#loggedDifferences.has(cause)) log[severity === 'info' ? 'info' : 'warn'](cause)
    this.#loggedDifferences = new Set(findings.map(({ cause }) => cause))
  }

  async #compare(topology: Topology): Promise<Difference[]> {
    const { ports, options } = this.#node
    this.#pendingRead ??= loadClusterConfig(this.#path, this.#surroundings)
      // The error is dropped, because it may quote a secret and the caller may have only the permission `monitor`.
      .catch(() => undefined)
      .finally(() => {
        this.#pendingRead = undefined
      })
    const config = await within(ports.scheduler, READ_TIMEOUT_MS, this.#pendingRead, () => undefined)
    this.#config = config ?? this.#config
    if (config !== undefined)
      return [
        ...differences(config, topology, await runningOutsiders(config, topology)),
        ...edits(config, this.#configAtStart, options.nodeId),
      ]
    const text =
      'cannot be read or has mistakes, so the node could not start again: `ringcache status --config` with that file names them'
    return [{ severity: 'info', text }]
  }
}

/** The ids of the listed nodes that are no members, but answer. The advice to start them would fail. */
async function runningOutsiders(config: ClusterConfig, { nodes }: Topology): Promise<string[]> {
  const probes = config.nodes
    .filter(({ id }) => !nodes.some(({ nodeId, state }) => nodeId === id && state !== 'gone'))
    .map(async ({ id, address }) =>
      (await checkHealth(address, PROBE_TIMEOUT_MS)) === 'unreachable' ? [] : [id],
    )
  return (await Promise.all(probes)).flat()
}
