/**
 * Reports replicas whose entries differ, through a metric, an event and a finding of `cluster check`. It also serves
 * `cluster verify`, which compares a partition in steps, each covering a range of key hashes. Any node accepts a step
 * and forwards it to the partition's primary.
 */

import { type Finding, findingIfAny } from '../../control/rebalance/findings.ts'
import { CacheError, invalidArgument } from '../../kernel/errors.ts'
import * as is from '../../kernel/shapes.ts'
import { HASH_SPACE_SIZE } from '../../replication/catch-up/content-check.ts'
import type { Difference } from '../../replication/state/replicas/replica-faults.ts'
import { isUp, type Topology } from '../../topology/topology.ts'
import type { VerifyReplicasReply, VerifyReplicasRequest } from '../../wire/services/admin.ts'
import { REPAIR_ADVICE } from '../../wire/services/admin-inspection.ts'
import type { NodeContext } from '../node-context.ts'
import type { NodeModule } from '../node-module.ts'
import { requireTopology } from './topology-changes.ts'

interface RecordedDifference extends Difference {
  readonly atMs: number
  readonly incarnations: readonly string[]
}

const VERIFY_TOPIC = {
  name: 'replicas.verify',
  request: { partition: is.count, fromHash: is.number },
  reply: { nextHash: is.number, entries: is.number, replicas: is.count, differing: is.texts },
}
const DIFFERENCE = {
  partition: is.count,
  nodeIds: is.texts,
  foundBy: is.text,
  keptNodeId: is.optional(is.text),
}
const DIFFERENCES_TOPIC = {
  name: 'replicas.differences',
  request: {},
  reply: { differences: is.listOf(is.recordOf(DIFFERENCE)) },
}
/** After this time, a step of `cluster verify` replies instead of comparing another range of keys. */
const STEP_MS = 200
const VERIFY_OPTIONS = { timeoutMs: 4000 }
const DIFFERENCES_OPTIONS = { timeoutMs: 1000 }
/** How long `cluster check` shows a difference that the cluster has repaired. */
const SHOW_REPAIRED_MS = 3_600_000
const DIFFERENCES_MAX = 1024

export class ReplicaChecks implements NodeModule {
  readonly #node: NodeContext
  /** The differences that this node has found, keyed by partition and by the check that found them. */
  readonly #differences = new Map<string, RecordedDifference>()

  constructor(node: NodeContext) {
    this.#node = node
  }

  start(): void {
    const { calls } = this.#node.control
    calls.serve(VERIFY_TOPIC, (request) => this.#verifyAsPrimary(request))
    calls.serve(DIFFERENCES_TOPIC, async () => ({ differences: this.#currentDifferences() }))
  }

  /** Reports and remembers a difference that this node has found as primary. */
  recordDifference(difference: Difference): void {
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
    const differingNodes = control.topology?.nodes.filter(({ nodeId }) => nodeIds.includes(nodeId)) ?? []
    const incarnations = differingNodes.map(({ incarnation }) => incarnation)
    if (this.#currentDifferences().length < DIFFERENCES_MAX)
      this.#differences.set(`${partition} ${foundBy}`, {
        ...difference,
        incarnations,
        atMs: ports.clock.monotonicMs(),
      })
  }

  /** Gathers the differences from all nodes that answer. Other checks report the nodes that do not answer. */
  async findings(topology: Topology): Promise<Finding[]> {
    const fetchDifferences = (nodeId: string) =>
      this.#node.control.calls.call(nodeId, DIFFERENCES_TOPIC, {}, DIFFERENCES_OPTIONS).then(
        (reply) => reply.differences,
        () => [],
      )
    const replies = topology.nodes
      .filter(({ state }) => isUp(state))
      .map(({ nodeId }) => fetchDifferences(nodeId))
    const allDifferences = (await Promise.all(replies)).flat()
    return [true, false].flatMap((isUnrepaired): Finding[] => {
      const differences = allDifferences.filter(({ foundBy }) => (foundBy === 'verify') === isUnrepaired)
      const count = new Set(differences.map(({ partition }) => partition)).size
      const nodes = [...new Set(differences.flatMap(({ nodeIds }) => nodeIds))].sort().join(', ')
      const where = `${count} of ${topology.partitions.length} partitions`
      const verifyCommand = 'ringcache cluster verify'
      const tieCount = differences.filter(({ keptNodeId }) => keptNodeId !== undefined).length
      const tieWarning =
        tieCount === 0
          ? ''
          : `. In ${tieCount} of them no majority showed which replica was right, so entries may be missing or outdated`
      const cause = isUnrepaired
        ? `\`${verifyCommand}\` found other entries on ${nodes} in ${where}`
        : `within the last hour, ${nodes} had other entries in ${where}, which were copied again${tieWarning}`
      const advice = isUnrepaired ? REPAIR_ADVICE : `run \`${verifyCommand}\`, and please report it`
      return findingIfAny(isUnrepaired ? 'replicas-differ' : 'replicas-repaired', count, cause, advice, [
        verifyCommand,
      ])
    })
  }

  async verifyReplicas(request: VerifyReplicasRequest): Promise<VerifyReplicasReply> {
    const topology = requireTopology(this.#node.admin)
    const primary = topology.nodes[topology.partitions[request.partition]?.primary ?? -1]
    if (primary === undefined)
      throw invalidArgument(`partition is ${request.partition}; give 0 to ${topology.partitions.length - 1}`)
    return this.#node.control.calls.call(primary.nodeId, VERIFY_TOPIC, request, VERIFY_OPTIONS)
  }

  async #verifyAsPrimary({ partition, fromHash }: VerifyReplicasRequest): Promise<VerifyReplicasReply> {
    const { dataPlane, ports } = this.#node
    if (dataPlane === undefined) throw new CacheError('NOT_READY', 'the node is still starting')
    const { contentCheck } = dataPlane.replicator.catchUp
    const untilMs = ports.clock.monotonicMs() + STEP_MS
    let comparison = await contentCheck.compare(partition, fromHash)
    let { entries } = comparison
    while (
      comparison.nextHash < HASH_SPACE_SIZE &&
      comparison.differing.length === 0 &&
      ports.clock.monotonicMs() < untilMs
    ) {
      await ports.work.turn('inspection')
      // After an error, reply with the progress so far. If the error persists, the next step reports it.
      const next = await contentCheck.compare(partition, comparison.nextHash).catch(() => undefined)
      if (next === undefined) break
      comparison = next
      entries += next.entries
    }
    return {
      nextHash: comparison.nextHash % HASH_SPACE_SIZE,
      entries,
      replicas: comparison.replicas,
      differing: comparison.differing,
    }
  }

  /**
   * Returns the differences that are still relevant, and forgets the others. A difference found by `cluster verify` is
   * not repaired automatically, so it stays as long as the differing process is in the in-sync set.
   */
  #currentDifferences(): is.Shaped<typeof DIFFERENCE>[] {
    const { ports, control } = this.#node
    const { nodes = [], partitions = [] } = control.topology ?? {}
    for (const [name, { foundBy, atMs, partition, incarnations }] of this.#differences) {
      const isShown =
        foundBy === 'verify'
          ? partitions[partition]?.inSync.some((node) =>
              incarnations.includes(nodes[node]?.incarnation ?? ''),
            )
          : ports.clock.monotonicMs() - atMs < SHOW_REPAIRED_MS
      if (!isShown) this.#differences.delete(name)
    }
    return [...this.#differences.values()].map(({ partition, nodeIds, foundBy, keptNodeId }) => ({
      partition,
      nodeIds,
      foundBy,
      keptNodeId,
    }))
  }
}
