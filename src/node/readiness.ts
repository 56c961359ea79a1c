/**
 * Decides whether a node is ready, which means that calls succeed. The probes, `whenServing` and the launcher ask here.
 *
 * A process is starting until it has seen each partition serve: the primary is a process that it has a stream to, and
 * has the copies that writes need. The topology alone does not show that, because after a restart of the whole cluster
 * it still names the processes from before.
 *
 * - A partition that fails later does not count. Otherwise one failure would make all nodes unready at once.
 * - Nor does a partition that waits for an operator or for a stopped node, unless all do. The calls for the others
 *   succeed.
 */

import { waitingFor } from '../topology/kept-partitions.ts'
import { wantedPlacement } from '../topology/placement/placement.ts'
import { isUp, type NodeIndex, type Topology } from '../topology/topology.ts'
import { isBlocked, lacksValidSet } from '../topology/validity.ts'
import type { NodeContext } from './node-context.ts'

/** The least time between two log lines about the start. */
const LOG_MS = 5000

export class Readiness {
  readonly #node: NodeContext
  /** The partitions that this process has seen serve. */
  readonly #served = new Set<number>()
  #isStarted = false
  #logged: { readonly atMs: number; readonly partitions: number }

  constructor(node: NodeContext) {
    this.#node = node
    this.#logged = { atMs: node.ports.clock.monotonicMs(), partitions: 0 }
  }

  /** Whether the node still waits for a partition that will begin to serve without the help of an operator. */
  get isStarting(): boolean {
    if (this.#isStarted) return false
    const topology = this.#node.dataPlane?.topology
    if (topology === undefined) return true
    const lost = this.#lostPartitions(topology)
    const waiting = this.#unserved(topology).filter((partition) => !lost.has(partition)).length
    this.#isStarted = waiting === 0 && lost.size < topology.partitions.length
    this.#log(waiting)
    return waiting > 0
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
    if (!control.hasMajority) return 'no majority of the voters answers; run `ringcache cluster check`'
    if (this.isStarting) return 'some partitions do not serve yet'
    const { topology } = dataPlane
    if (this.#lostPartitions(topology).size < topology.partitions.length) return undefined
    return 'all partitions have lost their replicas; run `ringcache cluster check`'
  }

  #lostPartitions(topology: Topology): ReadonlySet<number> {
    if (this.#node.options.onMajorityLoss !== 'block') return this.#awaitingStart(topology)
    return new Set(
      topology.partitions.flatMap((record, partition) =>
        isBlocked(topology, record) && lacksValidSet(topology, record) ? partition : [],
      ),
    )
  }

  /** The partitions that wait for a node which has stopped in order, and has not been started again. */
  #awaitingStart(topology: Topology): ReadonlySet<number> {
    const { control } = this.#node
    if (control.self < 0) return new Set()
    const absent = topology.nodes.filter(({ nodeId, kept }) => kept && !control.linkTo(nodeId).linked)
    return new Set(absent.flatMap((node) => waitingFor(topology, node)))
  }

  #unserved(topology: Topology): number[] {
    const { control, dataPlane } = this.#node
    const runs = topology.nodes.map((node) => isUp(node.state) && control.diskOf(node) !== undefined)
    const running = (nodes: readonly NodeIndex[] = []): number => nodes.filter((node) => runs[node]).length
    const wanted = wantedPlacement(topology)
    const { self } = control
    const unserved: number[] = []
    for (const { name, firstPartition, partitionCount } of topology.groups) {
      const needed = topology.regions.flatMap(({ group, minInSync }) => (group === name ? minInSync : []))
      for (let partition = firstPartition; partition < firstPartition + partitionCount; partition++) {
        const record = topology.partitions[partition]
        if (record === undefined || this.#served.has(partition)) continue
        const { primary, inSync } = record
        const leads =
          primary === self ? dataPlane?.replicator.replica(partition)?.role === 'primary' : runs[primary]
        // Wait for missing copies only if enough nodes run to hold them.
        const lacksCopies = needed.some(
          (count) => running(inSync) < count && count <= running(wanted[partition]),
        )
        if (leads === true && !lacksCopies) this.#served.add(partition)
        else unserved.push(partition)
      }
    }
    return unserved
  }

  #log(partitions: number): void {
    const { clock, log } = this.#node.ports
    const atMs = clock.monotonicMs()
    if (this.#isStarted) log.info('ready')
    else if (partitions > 0 && partitions !== this.#logged.partitions && atMs - this.#logged.atMs >= LOG_MS) {
      this.#logged = { atMs, partitions }
      log.info('waiting for partitions to serve', { left: partitions })
    }
  }
}
