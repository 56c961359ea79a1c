/**
 * Tells operators of replicas that differ: as a metric, an event and a finding of `cluster check`. It also serves the
 * steps of `cluster verify`, which any node passes on to the primary.
 */

import { type Finding, found } from '../../control/rebalance/findings.ts'
import { CacheError, invalidArgument } from '../../kernel/errors.ts'
import { nextTurn } from '../../kernel/sleep.ts'
import { HASHES } from '../../replication/catch-up/content-check.ts'
import type { Difference } from '../../replication/state/replicas/replica-faults.ts'
import { isSupported } from '../../topology/feature-levels/features.ts'
import { isUp, type Topology } from '../../topology/topology.ts'
import type { VerifyReplicasReply, VerifyReplicasRequest } from '../../wire/admin.ts'
import { REPAIR_ADVICE } from '../../wire/admin-inspection.ts'
import type { NodeContext } from '../node-context.ts'
import type { NodeModule } from '../node-module.ts'
import { requireTopology } from './topology-changes.ts'

interface RecordedDifference extends Difference {
  readonly atMs: number
  readonly incarnations: readonly string[]
}

/** Topics of calls between nodes. */
const VERIFY = 'replicas.verify'
const DIFFERENCES = 'replicas.differences'
/** After this time, a step of `cluster verify` replies instead of comparing another range of keys. */
const STEP_MS = 200
const VERIFY_CALL = { timeoutMs: 4000 }
const DIFFERENCES_CALL = { timeoutMs: 1000 }
/** How long `cluster check` shows a difference that the cluster has repaired. */
const SHOWN_MS = 3_600_000
const RECORDED_MAX = 1024

export class ReplicaChecks implements NodeModule {
  readonly #node: NodeContext
  /** The differences that this node has found, keyed by partition and by the check that found them. */
  readonly #recorded = new Map<string, RecordedDifference>()

  constructor(node: NodeContext) {
    this.#node = node
  }

  start(): void {
    const { calls } = this.#node.control
    calls.serve(VERIFY, (request) => this.#verifyHere(request as VerifyReplicasRequest))
    calls.serve(DIFFERENCES, async () => ({ differences: this.#currentDifferences() }))
  }

  /** Reports and remembers a difference that this node has found as primary. */
  differed(difference: Difference): void {
    const { ports, control } = this.#node
    const { partition, nodeIds, foundBy, keptNodeId: kept } = difference
    const nodes = nodeIds.join(', ')
    ports.observer.count('ringcache_replica_differences_total', { check: foundBy })
    ports.observer.raise('replicas.differed', {
      message:
        kept === undefined
          ? `partition ${partition} has other entries on ${nodes} than on its other replicas`
          : `partition ${partition} differs between ${nodes}, and no majority shows which is right. The entries of ${kept} are kept: some may be missing or outdated`,
      subject: nodes,
      details: { partition, nodes, check: foundBy, ...(kept && { kept }) },
    })
    const named = control.topology?.nodes.filter(({ nodeId }) => nodeIds.includes(nodeId)) ?? []
    const incarnations = named.map(({ incarnation }) => incarnation)
    if (this.#currentDifferences().length < RECORDED_MAX)
      this.#recorded.set(`${partition} ${foundBy}`, {
        ...difference,
        incarnations,
        atMs: ports.clock.monotonicMs(),
      })
  }

  /** Gathers the differences from all nodes that answer. Other checks report the nodes that do not answer. */
  async findings(topology: Topology): Promise<Finding[]> {
    const ask = (nodeId: string): Promise<Difference[]> =>
      this.#node.control.calls.call(nodeId, DIFFERENCES, {}, DIFFERENCES_CALL).then(
        (reply) => (reply as { differences: Difference[] }).differences,
        () => [],
      )
    const asked = topology.nodes.filter(({ state }) => isUp(state)).map(({ nodeId }) => ask(nodeId))
    const all = (await Promise.all(asked)).flat()
    return [true, false].flatMap((isUnrepaired): Finding[] => {
      const some = all.filter(({ foundBy }) => (foundBy === 'verify') === isUnrepaired)
      const count = new Set(some.map(({ partition }) => partition)).size
      const nodes = [...new Set(some.flatMap(({ nodeIds }) => nodeIds))].sort().join(', ')
      const where = `${count} of ${topology.partitions.length} partitions`
      const verify = 'ringcache cluster verify'
      const tied = some.filter(({ keptNodeId }) => keptNodeId !== undefined).length
      const doubt =
        tied === 0
          ? ''
          : `. In ${tied} of them no majority showed which replica was right, so entries may be missing or outdated`
      const cause = isUnrepaired
        ? `\`${verify}\` found other entries on ${nodes} in ${where}`
        : `within the last hour, ${nodes} had other entries in ${where}, which were copied again${doubt}`
      const advice = isUnrepaired ? REPAIR_ADVICE : `run \`${verify}\`, and please report it`
      return found(isUnrepaired ? 'replicas-differ' : 'replicas-repaired', count, cause, advice, [verify])
    })
  }

  async verifyReplicas(request: VerifyReplicasRequest): Promise<VerifyReplicasReply> {
    const topology = requireTopology(this.#node.admin)
    if (!isSupported(topology, 'contentCheck'))
      throw new CacheError(
        'UNSUPPORTED',
        'replicas can be compared once all nodes run this release: finish the upgrade',
      )
    const primary = topology.nodes[topology.partitions[request.partition]?.primary ?? -1]
    if (primary === undefined)
      throw invalidArgument(`partition is ${request.partition}; give 0 to ${topology.partitions.length - 1}`)
    return (await this.#node.control.calls.call(
      primary.nodeId,
      VERIFY,
      request,
      VERIFY_CALL,
    )) as VerifyReplicasReply
  }

  async #verifyHere({ partition, fromHash }: VerifyReplicasRequest): Promise<VerifyReplicasReply> {
    const { dataPlane, ports } = this.#node
    if (dataPlane === undefined) throw new CacheError('NOT_READY', 'the node is still starting')
    const { contentCheck } = dataPlane.replicator
    const untilMs = ports.clock.monotonicMs() + STEP_MS
    let slice = await contentCheck.compare(partition, fromHash)
    let { entries } = slice
    while (slice.nextHash < HASHES && slice.differing.length === 0 && ports.clock.monotonicMs() < untilMs) {
      await nextTurn(ports.scheduler)
      // After an error, reply with the progress so far. If the error persists, the next step reports it.
      const next = await contentCheck.compare(partition, slice.nextHash).catch(() => undefined)
      if (next === undefined) break
      slice = next
      entries += next.entries
    }
    return {
      nextHash: slice.nextHash % HASHES,
      entries,
      replicas: slice.replicas,
      differing: slice.differing,
    }
  }

  /**
   * Returns the differences that are still relevant, and forgets the others. A difference found by `cluster verify` is
   * not repaired automatically, so it stays as long as the differing process is in the in-sync set.
   */
  #currentDifferences(): Difference[] {
    const { ports, control } = this.#node
    const { nodes = [], partitions = [] } = control.topology ?? {}
    for (const [name, { foundBy, atMs, partition, incarnations }] of this.#recorded) {
      const isShown =
        foundBy === 'verify'
          ? partitions[partition]?.inSync.some((node) =>
              incarnations.includes(nodes[node]?.incarnation ?? ''),
            )
          : ports.clock.monotonicMs() - atMs < SHOWN_MS
      if (!isShown) this.#recorded.delete(name)
    }
    return [...this.#recorded.values()].map(({ partition, nodeIds, foundBy, keptNodeId }) => ({
      partition,
      nodeIds,
      foundBy,
      keptNodeId,
    }))
  }
}
