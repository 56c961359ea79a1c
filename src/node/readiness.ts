/**
 * Decides whether a node is ready, which means that calls succeed. The probes, `whenServing` and the launcher use this.
 *
 * A node counts as starting until it has seen each partition serve. A partition serves if this node is connected to its
 * primary, and enough replicas run to accept writes. The topology alone does not show that, because after a restart of
 * the whole cluster it still names the old processes.
 *
 * A partition that fails after the start is ignored, because one failure would otherwise make all nodes unready.
 * Partitions that wait for an operator or for a stopped node are ignored too, as long as some other partition can
 * serve.
 */

import { waitingFor } from '../topology/kept-partitions.ts'
import { wantedPlacement } from '../topology/placement/placement.ts'
import { isUp, type NodeIndex, type Topology } from '../topology/topology.ts'
import { isBlocked, lacksValidSet } from '../topology/validity.ts'
import { isStray } from './conditions/start-obstacle.ts'
import type { NodeContext } from './node-context.ts'

/** The least time between two log lines about the start. */
const LOG_INTERVAL_MS = 5000

export class Readiness {
  readonly #node: NodeContext
  /** The partitions that this process has seen serve. */
  readonly #servedPartitions = new Set<number>()
  #isStarted = false
  #lastLog: { readonly atMs: number; readonly partitions: number }

  constructor(node: NodeContext) {
    this.#node = node
    this.#lastLog = { atMs: node.ports.clock.monotonicMs(), partitions: 0 }
  }

  /** Whether the node still waits for a partition that will begin to serve without the help of an operator. */
  get isStarting(): boolean {
    if (this.#isStarted) return false
    const topology = this.#node.dataPlane?.topology
    if (topology === undefined) return true
    const lostPartitions = this.#lostPartitions(topology)
    const waitingCount = this.#findUnservedPartitions(topology).filter(
      (partition) => !lostPartitions.has(partition),
    ).length
    this.#isStarted =
      waitingCount === 0 && lostPartitions.size < topology.partitions.length && !isStray(this.#node)
    this.#logProgress(waitingCount)
    return waitingCount > 0
  }

  /** Whether some partitions serve again only after `ringcache cluster recover`, or when a node returns with them. */
  get needsRecovery(): boolean {
    const topology = this.#node.dataPlane?.topology
    return topology !== undefined && this.#lostPartitions(topology).size > 0
  }

  /** Why the node is not ready, or undefined if it is. The text names no node, because probes need no credentials. */
  get obstacle(): string | undefined {
    const { dataPlane, control } = this.#node
    if (dataPlane === undefined) return 'the node is waiting for its cluster'
    if (control.isRemoved) return 'the node was removed from its cluster'
    if (isStray(this.#node)) return 'the node has formed a cluster of its own; see its log'
    if (!control.hasMajority) return 'no majority of the voters answers; run `ringcache cluster check`'
    if (this.isStarting) return 'some partitions do not serve yet'
    const { topology } = dataPlane
    if (this.#lostPartitions(topology).size < topology.partitions.length) return undefined
    return 'all partitions have lost their replicas; run `ringcache cluster check`'
  }

  #lostPartitions(topology: Topology): ReadonlySet<number> {
    if (this.#node.options.onMajorityLoss !== 'block') return this.#partitionsOfStoppedNodes(topology)
    return new Set(
      topology.partitions.flatMap((record, partition) =>
        isBlocked(topology, record) && lacksValidSet(topology, record) ? partition : [],
      ),
    )
  }

  /** The partitions that wait for a node which has stopped gracefully and has not been started again. */
  #partitionsOfStoppedNodes(topology: Topology): ReadonlySet<number> {
    const { control } = this.#node
    if (control.self < 0) return new Set()
    const stoppedNodes = topology.nodes.filter(({ nodeId, kept }) => kept && !control.linkTo(nodeId).linked)
    return new Set(stoppedNodes.flatMap((node) => waitingFor(topology, node)))
  }

  #findUnservedPartitions(topology: Topology): number[] {
    const { control, dataPlane } = this.#node
    const isRunningByNode = topology.nodes.map(
      (node) => isUp(node.state) && control.diskOf(node) !== undefined,
    )
    const countRunning = (nodes: readonly NodeIndex[] = []): number =>
      nodes.filter((node) => isRunningByNode[node]).length
    const placement = wantedPlacement(topology)
    const { self } = control
    const unserved: number[] = []
    for (const { name, firstPartition, partitionCount } of topology.groups) {
      const minInSyncValues = topology.regions.flatMap(({ group, minInSync }) =>
        group === name ? minInSync : [],
      )
      for (let partition = firstPartition; partition < firstPartition + partitionCount; partition++) {
        const record = topology.partitions[partition]
        if (record === undefined || this.#servedPartitions.has(partition)) continue
        const { primary, inSync } = record
        const hasPrimary =
          primary === self
            ? dataPlane?.replicator.replica(partition)?.role === 'primary'
            : isRunningByNode[primary]
        // Wait for missing copies only if enough nodes run to hold them.
        const lacksCopies = minInSyncValues.some(
          (count) => countRunning(inSync) < count && count <= countRunning(placement[partition]),
        )
        if (hasPrimary === true && !lacksCopies) this.#servedPartitions.add(partition)
        else unserved.push(partition)
      }
    }
    return unserved
  }

  #logProgress(partitions: number): void {
    const { clock, log } = this.#node.ports
    const atMs = clock.monotonicMs()
    if (this.#isStarted) log.info('ready')
    else if (
      partitions > 0 &&
      partitions !== this.#lastLog.partitions &&
      atMs - this.#lastLog.atMs >= LOG_INTERVAL_MS
    ) {
      this.#lastLog = { atMs, partitions }
      log.info('waiting for partitions to serve', { left: partitions })
    }
  }
}
