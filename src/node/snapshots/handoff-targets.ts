/**
 * A node that stops may hold the last copy of a partition. This file finds a *handoff target*, another node that takes
 * the partition (docs/internals/replication/recovery.md, "Orderly stops").
 *
 * The stopping node offers the partition to a node that stays. The receiver accepts only if it has enough free memory,
 * so that a handoff evicts nothing. The receiver also reserves that memory, because other nodes may be stopping at the
 * same time.
 *
 * Memory is bounded: each side has one entry for each partition, and the stopping node one for each other node.
 */

import type { NodeCalls, Topic } from '../../control/node-calls.ts'
import type { HandoffTarget } from '../../control/node-phases.ts'
import { toCacheError } from '../../kernel/errors.ts'
import * as is from '../../kernel/shapes.ts'
import type { DataPlane } from '../../server/data-plane.ts'
import { dataNodesOf, groupOfPartition } from '../../topology/placement/groups.ts'
import { wantedPlacement } from '../../topology/placement/placement.ts'
import { isUp, type NodeIndex } from '../../topology/topology.ts'

export const OFFER_TOPIC: Topic<Offer, OfferReply> = {
  name: 'snapshots.offer',
  request: { incarnation: is.text, partitions: is.pairs },
  reply: { taken: is.listOf(is.count) },
}

interface Offer {
  /** Identifies the process that is stopping. */
  readonly incarnation: string
  readonly partitions: readonly (readonly [partition: number, bytes: number])[]
}

interface OfferReply {
  readonly taken: readonly number[]
}

const CALL_OPTIONS = { timeoutMs: 5000 }
/** The maximum number of partitions in one call. The remaining partitions follow in later calls. */
const PARTITIONS_PER_CALL_MAX = 2048
/**
 * A receiver fills at most this share of its memory for entries. The rest is for client writes during the handoff.
 */
const ROOM_SHARE = 0.9

/** Runs on the stopping node: makes the offers, and remembers who has accepted them. */
export class HandoffTargets {
  readonly #plane: DataPlane
  readonly #calls: Pick<NodeCalls, 'call'>
  readonly #onReply: () => void
  /** The node that has agreed to take each partition. */
  readonly #targets = new Map<number, NodeIndex>()
  readonly #awaitingReply = new Set<NodeIndex>()
  readonly #fullNodes = new Set<NodeIndex>()

  constructor(plane: DataPlane, calls: Pick<NodeCalls, 'call'>, onReply: () => void) {
    this.#plane = plane
    this.#calls = calls
    this.#onReply = onReply
  }

  /**
   * Offers the partitions that have no handoff target yet.
   * @param partitions the partitions that would be lost without this node
   * @param eligibleNodes the nodes that may become handoff targets
   * @returns in `targets` the targets that have agreed but do not receive a copy yet, and in `kept` the partitions that
   *   no node takes
   */
  findTargets(
    partitions: readonly number[],
    eligibleNodes: readonly NodeIndex[],
  ): { readonly targets: readonly HandoffTarget[]; readonly kept: ReadonlySet<number> } {
    const targets: HandoffTarget[] = []
    const kept = new Set<number>()
    const offers = new Map<NodeIndex, number[]>()
    const nodesWithRoom = eligibleNodes.filter((node) => !this.#fullNodes.has(node))
    for (const partition of partitions) {
      const handoffTarget = this.#targets.get(partition)
      if (handoffTarget !== undefined && eligibleNodes.includes(handoffTarget)) {
        if (!this.#holders(partition).includes(handoffTarget)) targets.push([partition, handoffTarget])
        continue
      }
      const node = this.#choose(partition, nodesWithRoom)
      if (node === undefined) kept.add(partition)
      else offers.getOrInsert(node, []).push(partition)
    }
    for (const [node, offered] of offers) void this.#offer(node, offered.slice(0, PARTITIONS_PER_CALL_MAX))
    return { targets: targets.slice(0, PARTITIONS_PER_CALL_MAX), kept }
  }

  /** Whether a node that stays has the partition, or will get it from the ordinary rebalance without a handoff. */
  reachesStayingNode(partition: number, stays: (node: NodeIndex) => boolean): boolean {
    const { topology } = this.#plane
    const wanted = wantedPlacement(topology)[partition] ?? []
    return (
      this.#holders(partition).some(stays) ||
      (!topology.ring.paused &&
        wanted.some((node) => topology.nodes[node]?.state === 'active' && stays(node)))
    )
  }

  #holders(partition: number): NodeIndex[] {
    const { inSync = [], learners = [] } = this.#plane.topology.partitions[partition] ?? {}
    return [...inSync, ...learners.map(({ node }) => node)]
  }

  /**
   * Chooses a target, preferably in the partition's placement group. The choice is deterministic, so two stopping nodes
   * that share a partition offer it to the same node.
   */
  #choose(partition: number, nodesWithRoom: readonly NodeIndex[]): NodeIndex | undefined {
    const { topology } = this.#plane
    const group = groupOfPartition(topology, partition)
    const groupNodes = group === undefined ? [] : dataNodesOf(topology.ring.nodes, group)
    const groupCandidates = nodesWithRoom.filter((node) =>
      groupNodes.some(({ nodeId }) => nodeId === topology.nodes[node]?.nodeId),
    )
    const candidates = groupCandidates.length > 0 ? groupCandidates : nodesWithRoom
    return candidates[partition % candidates.length]
  }

  async #offer(node: NodeIndex, offered: readonly number[]): Promise<void> {
    if (this.#awaitingReply.has(node)) return
    this.#awaitingReply.add(node)
    const { topology, replicator } = this.#plane
    const offer: Offer = {
      incarnation: topology.nodes[replicator.self]?.incarnation ?? '',
      partitions: offered.map((partition) => [partition, bytesOf(this.#plane, partition)]),
    }
    const taken = await this.#calls
      .call(topology.nodes[node]?.nodeId ?? '', OFFER_TOPIC, offer, CALL_OPTIONS)
      .then(
        (reply) => reply.taken,
        // UNSUPPORTED counts as a refusal: that node has snapshots disabled.
        (error: unknown) => (toCacheError(error).code === 'UNSUPPORTED' ? [] : undefined),
      )
    this.#awaitingReply.delete(node)
    if (taken === undefined) return
    for (const partition of taken) this.#targets.set(partition, node)
    if (taken.length < offered.length) this.#fullNodes.add(node)
    this.#onReply()
  }
}

/** Runs on a node that stays: accepts the offered partitions that fit into its memory. */
export class HandoffReceiver {
  /** The memory reserved for each accepted partition, with the process that offered it. */
  readonly #reservations = new Map<number, { readonly incarnation: string; readonly bytes: number }>()

  answer({ incarnation, partitions }: Offer, plane: DataPlane | undefined): OfferReply {
    if (plane === undefined) return { taken: [] }
    const runningIncarnations = new Set<string>(
      plane.topology.nodes.flatMap((entry) => (isUp(entry.state) ? entry.incarnation : [])),
    )
    const bytesStillNeeded = (partition: number, bytes: number): number =>
      Math.max(0, bytes - bytesOf(plane, partition))
    const { heldBytes, roomBytes } = plane.replicator.room.measure()
    let freeBytes = ROOM_SHARE * roomBytes - heldBytes
    for (const [partition, entry] of this.#reservations) {
      if (runningIncarnations.has(entry.incarnation)) freeBytes -= bytesStillNeeded(partition, entry.bytes)
      else this.#reservations.delete(partition)
    }
    const taken: number[] = []
    for (const [partition, bytes] of partitions) {
      const moreBytes =
        bytesStillNeeded(partition, bytes) -
        bytesStillNeeded(partition, this.#reservations.get(partition)?.bytes ?? 0)
      if (moreBytes > Math.max(0, freeBytes)) continue
      freeBytes -= moreBytes
      this.#reservations.set(partition, { incarnation, bytes })
      taken.push(partition)
    }
    return { taken }
  }
}

function bytesOf({ engine, replicator }: DataPlane, partition: number): number {
  return replicator.replica(partition) === undefined ? 0 : engine.partitionBytes(partition)
}
