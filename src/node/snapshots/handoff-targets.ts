/**
 * Finds the nodes that take the last copies of a node that stops (docs/internals/replication.md, "Orderly stops").
 *
 * The stopping node offers each such partition to a node that stays. That node takes it only if it has the room, so that a
 * hand-over evicts nothing. It keeps the room for the partition, because other nodes may be stopping at the same time.
 *
 * Bounded: each side has one entry for each partition, and the stopping node one for each other node.
 */

import type { NodeCalls } from '../../control/node-calls.ts'
import type { HandoffTarget } from '../../control/node-phases.ts'
import { toCacheError } from '../../kernel/errors.ts'
import type { DataPlane } from '../../server/data-plane.ts'
import { groupOfPartition, takersOf } from '../../topology/placement/groups.ts'
import { wantedPlacement } from '../../topology/placement/placement.ts'
import { isUp, type NodeIndex } from '../../topology/topology.ts'

export const OFFER: string = 'snapshots.offer'

export interface Offer {
  /** Of the process that stops. */
  readonly incarnation: string
  readonly partitions: readonly (readonly [partition: number, bytes: number])[]
}

interface OfferReply {
  readonly taken: readonly number[]
}

const CALL = { timeoutMs: 5000 }
/** Partitions that one call names. The others follow in later calls. */
const NAMED_MAX = 2048
/** A node takes partitions up to this share of its room. The rest is for the writes that arrive meanwhile. */
const ROOM_SHARE = 0.9

/** The side of the node that stops. */
export class HandoffTargets {
  readonly #plane: DataPlane
  readonly #calls: Pick<NodeCalls, 'call'>
  readonly #answered: () => void
  /** By partition. */
  readonly #heirs = new Map<number, NodeIndex>()
  readonly #asked = new Set<NodeIndex>()
  readonly #full = new Set<NodeIndex>()

  constructor(plane: DataPlane, calls: Pick<NodeCalls, 'call'>, answered: () => void) {
    this.#plane = plane
    this.#calls = calls
    this.#answered = answered
  }

  /**
   * Offers the partitions that have no heir yet.
   * @param partitions those that depend on this node
   * @param able the nodes that may take any
   * @returns the heirs that have agreed and are no learners yet, and the partitions that no node takes
   */
  seek(
    partitions: readonly number[],
    able: readonly NodeIndex[],
  ): { readonly heirs: readonly HandoffTarget[]; readonly kept: ReadonlySet<number> } {
    const heirs: HandoffTarget[] = []
    const kept = new Set<number>()
    const offers = new Map<NodeIndex, number[]>()
    const open = able.filter((node) => !this.#full.has(node))
    for (const partition of partitions) {
      const handoffTarget = this.#heirs.get(partition)
      if (handoffTarget !== undefined && able.includes(handoffTarget)) {
        if (!this.#holders(partition).includes(handoffTarget)) heirs.push([partition, handoffTarget])
        continue
      }
      const node = this.#choose(partition, open)
      if (node === undefined) kept.add(partition)
      else if (offers.get(node)?.push(partition) === undefined) offers.set(node, [partition])
    }
    for (const [node, offered] of offers) void this.#offer(node, offered.slice(0, NAMED_MAX))
    return { heirs: heirs.slice(0, NAMED_MAX), kept }
  }

  /** Whether a node that stays has the partition, or gets it without being its heir. */
  goesTo(partition: number, stays: (node: NodeIndex) => boolean): boolean {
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

  /** Prefers the partition's group. Two nodes that stop with the same partition choose alike. */
  #choose(partition: number, open: readonly NodeIndex[]): NodeIndex | undefined {
    const { topology } = this.#plane
    const group = groupOfPartition(topology, partition)
    const takers = group === undefined ? [] : takersOf(topology.ring.nodes, group)
    const own = open.filter((node) => takers.some(({ nodeId }) => nodeId === topology.nodes[node]?.nodeId))
    const choice = own.length > 0 ? own : open
    return choice[partition % choice.length]
  }

  async #offer(node: NodeIndex, offered: readonly number[]): Promise<void> {
    if (this.#asked.has(node)) return
    this.#asked.add(node)
    const { topology, replicator } = this.#plane
    const offer: Offer = {
      incarnation: topology.nodes[replicator.self]?.incarnation ?? '',
      partitions: offered.map((partition) => [partition, bytesOf(this.#plane, partition)]),
    }
    const taken = await this.#calls.call(topology.nodes[node]?.nodeId ?? '', OFFER, offer, CALL).then(
      // `HandoffReceiver` has answered.
      (reply) => (reply as OfferReply).taken,
      // It runs an earlier release, or takes no snapshots.
      (error: unknown) => (toCacheError(error).code === 'UNSUPPORTED' ? [] : undefined),
    )
    this.#asked.delete(node)
    if (taken === undefined) return
    for (const partition of taken) this.#heirs.set(partition, node)
    if (taken.length < offered.length) this.#full.add(node)
    this.#answered()
  }
}

/** The side of a node that stays. */
export class HandoffReceiver {
  /** By partition. */
  readonly #taken = new Map<number, { readonly incarnation: string; readonly bytes: number }>()

  answer({ incarnation, partitions }: Offer, plane: DataPlane | undefined): OfferReply {
    if (plane === undefined) return { taken: [] }
    const up = new Set<string>(
      plane.topology.nodes.flatMap((one) => (isUp(one.state) ? one.incarnation : [])),
    )
    const lacking = (partition: number, bytes: number): number =>
      Math.max(0, bytes - bytesOf(plane, partition))
    const { heldBytes, roomBytes } = plane.replicator.room.measure()
    let freeBytes = ROOM_SHARE * roomBytes - heldBytes
    for (const [partition, one] of this.#taken) {
      if (up.has(one.incarnation)) freeBytes -= lacking(partition, one.bytes)
      else this.#taken.delete(partition)
    }
    const taken: number[] = []
    for (const [partition, bytes] of partitions) {
      const moreBytes = lacking(partition, bytes) - lacking(partition, this.#taken.get(partition)?.bytes ?? 0)
      if (moreBytes > Math.max(0, freeBytes)) continue
      freeBytes -= moreBytes
      this.#taken.set(partition, { incarnation, bytes })
      taken.push(partition)
    }
    return { taken }
  }
}

function bytesOf({ engine, replicator }: DataPlane, partition: number): number {
  return replicator.replica(partition) === undefined ? 0 : engine.partitionBytes(partition)
}
