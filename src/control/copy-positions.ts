/**
 * Log positions of the complete copies that nodes hold. They decide where a partition without a surviving in-sync member
 * starts over (docs/internals/replication.md, "Loss of a majority"): at the node whose log ends last, as in a takeover.
 * A copy that lacks no write is named to its node before the choice (whole-logs.ts).
 *
 * Each node announces what it has loaded from its snapshots, which shows that its loading has ended. Copies change afterwards,
 * so all nodes are surveyed before the choice. The announcement stands in for a node that does not answer.
 *
 * Bounded: two lists for each node of the topology, from one process each, and one for each of `NEWCOMERS_MAX` other nodes.
 */

import { toCacheError } from '../kernel/errors.ts'
import type { LogEnd } from '../replication/state/replicas/log-end.ts'
import type { StoppedBy } from '../replication/state/replicas/spare-copies.ts'
import { isAbandoned } from '../topology/abandoned-ranges.ts'
import { isUp, type NodeIndex, type NodeRecord, type Topology } from '../topology/topology.ts'
import type { LoadedPosition } from '../wire/control-frames.ts'
import type { NodeCalls } from './node-calls.ts'
import { isLogWhole } from './whole-logs.ts'

/** The call between nodes that asks for the copies of the partitions `from` to `to`, exclusive. */
export const COPIES: string = 'copies'

/** The call that tells a node which of its copies lack no write. */
export const WHOLE_COPIES: string = 'copies.whole'

export interface CopiesRequest {
  readonly from: number
  readonly to: number
  /** Earlier releases ask for pages that would be too large with them. */
  readonly withStops?: true
}

interface Copy extends LoadedPosition {
  readonly stoppedBy?: StoppedBy
}

export interface WholeCopies {
  readonly copies: readonly (LoadedPosition & { readonly partitionEpoch: number })[]
}

export interface CopiesReply {
  readonly incarnation: string
  readonly copies: readonly Copy[]
}

const PAGE = 512
/** A call has twice the time after each one that timed out, while loaded snapshots depend on the answer. */
const CALL_MS = 1000
const CALL_MS_MAX = 8000

/** Time to wait for an absent node: the cluster can work without it. */
const AWAY_MS = 10_000
/** Time to wait for a connected node that is loading, unless it says that it goes on (node-phases.ts). */
const LOADING_MS = 30_000

/** Nodes that have announced their positions, and that the topology does not name yet. */
const NEWCOMERS_MAX = 100

interface Memory {
  readonly incarnation: string
  readonly ends: ReadonlyMap<number, Copy>
}

export class CopyPositions {
  /** By node. */
  readonly #heard = new Map<string, Memory>()
  #surveyed = new Map<string, Memory>()
  readonly #calls: Pick<NodeCalls, 'call'>

  constructor(calls: Pick<NodeCalls, 'call'>) {
    this.#calls = calls
  }

  heard(nodeId: string, incarnation: string, loaded: readonly LoadedPosition[]): void {
    this.#heard.set(nodeId, { incarnation, ends: new Map(loaded.map((end) => [end.partition, end])) })
  }

  /** Asks all nodes that are up. Never rejects. @returns the ids of those that did not answer */
  async survey(topology: Topology): Promise<string[]> {
    const { nodes, partitions } = topology
    const surveyed = new Map<string, Memory>()
    const missing: string[] = []
    const ask = async ({ nodeId, incarnation }: NodeRecord): Promise<void> => {
      const ends = new Map<number, Copy>()
      try {
        for (let from = 0; from < partitions.length; from += PAGE) {
          // The cast holds because nodes answer this topic only with a `CopiesReply`.
          const reply = (await this.#call(nodeId, COPIES, {
            from,
            to: from + PAGE,
            withStops: true,
          } satisfies CopiesRequest)) as CopiesReply
          if (reply.incarnation === incarnation) for (const end of reply.copies) ends.set(end.partition, end)
        }
        surveyed.set(nodeId, { incarnation, ends })
      } catch (error) {
        // An earlier release would start over only with what it has announced.
        if (toCacheError(error).code !== 'UNSUPPORTED') missing.push(nodeId)
      }
    }
    await Promise.all(nodes.filter(({ state }) => isUp(state)).map(ask))
    this.#surveyed = surveyed
    return [...missing, ...(await this.#confirm(topology, surveyed))]
  }

  /** Drops the processes that have left the topology. A new node announces its positions once, before it joins. */
  keep({ nodes }: Topology): void {
    const newcomers: string[] = []
    for (const [nodeId, { incarnation }] of this.#heard) {
      const records = nodes.filter((node) => node.nodeId === nodeId)
      if (records.some(({ state }) => state !== 'gone')) continue
      if (records.some((node) => node.incarnation === incarnation)) this.#heard.delete(nodeId)
      else newcomers.push(nodeId)
    }
    for (const nodeId of newcomers.slice(0, -NEWCOMERS_MAX)) this.#heard.delete(nodeId)
  }

  /** Where the node's copy ends. Undefined: it has none that the partition may start over with. */
  endAt({ nodes, partitions }: Topology, partition: number, index: NodeIndex): LogEnd | undefined {
    const node = nodes[index]
    const end = (memoryOf(this.#surveyed, node) ?? memoryOf(this.#heard, node))?.ends.get(partition)
    return end === undefined || isAbandoned(partitions[partition], end) ? undefined : end
  }

  /** Those of the nodes that have the newest content of a partition. Empty if none has any. */
  newest(topology: Topology, partition: number, nodes: readonly NodeIndex[]): NodeIndex[] {
    let best: LogEnd & Pick<Copy, 'stoppedBy'> = { epoch: 0, sequence: 0 }
    let holders: NodeIndex[] = []
    for (const index of nodes) {
      const end = this.endAt(topology, partition, index)
      if (end === undefined) continue
      const order =
        end.epoch - best.epoch ||
        end.sequence - best.sequence ||
        Number('stoppedBy' in end) - Number('stoppedBy' in best)
      if (order > 0) holders = []
      if (order >= 0) {
        best = end
        holders.push(index)
      }
    }
    return holders
  }

  /**
   * How long to wait for nodes that have not sent their positions, counted from when the positions were first needed.
   * 0: all have sent them.
   */
  waitMs(topology: Topology, isLinked: (nodeId: string) => boolean): number {
    let waitMs = 0
    topology.nodes.forEach(({ nodeId, state }, index) => {
      if (state === 'gone' || (isUp(state) && memoryOf(this.#heard, topology.nodes[index]) !== undefined))
        return
      waitMs = Math.max(waitMs, isLinked(nodeId) ? LOADING_MS : AWAY_MS)
    })
    return waitMs
  }

  async #call(nodeId: string, topic: string, request: object): Promise<object> {
    for (let timeoutMs = CALL_MS; ; timeoutMs *= 2) {
      try {
        return await this.#calls.call(nodeId, topic, request, { timeoutMs })
      } catch (error) {
        const hasLoaded = (this.#heard.get(nodeId)?.ends.size ?? 0) > 0
        if (!hasLoaded || timeoutMs >= CALL_MS_MAX || toCacheError(error).code !== 'TIMEOUT') throw error
      }
    }
  }

  /** Tells the holders of whole logs. @returns the ids of those that did not answer */
  async #confirm(topology: Topology, surveyed: ReadonlyMap<string, Memory>): Promise<string[]> {
    const all = [...surveyed.values()]
    const stopped = new Set(
      all.flatMap(({ ends }) => [...ends.values()].flatMap(({ stoppedBy }) => stoppedBy?.incarnation ?? [])),
    )
    if (stopped.size === 0) return []
    const everyNode = topology.nodes.map((_, index) => index)
    const whole = topology.partitions.map(({ recoveredAt }, partition) => {
      const stops = all.flatMap(({ ends }) => {
        const copy = ends.get(partition)
        // An earlier one lacks the record that cleared the partition, or that resumed it.
        return copy?.stoppedBy !== undefined && copy.epoch >= recoveredAt ? copy.stoppedBy : []
      })
      return isLogWhole(topology, partition, stops, stopped)
        ? this.newest(topology, partition, everyNode)
        : []
    })
    const missing: string[] = []
    const tell = async ({ nodeId }: NodeRecord, index: NodeIndex): Promise<void> => {
      const copies = topology.partitions.flatMap(({ partitionEpoch }, partition) => {
        const end = whole[partition]?.includes(index) ? surveyed.get(nodeId)?.ends.get(partition) : undefined
        return end === undefined
          ? []
          : { partition, partitionEpoch, epoch: end.epoch, sequence: end.sequence }
      })
      try {
        for (let from = 0; from < copies.length; from += PAGE)
          await this.#call(nodeId, WHOLE_COPIES, {
            copies: copies.slice(from, from + PAGE),
          } satisfies WholeCopies)
      } catch {
        missing.push(nodeId)
      }
    }
    await Promise.all(topology.nodes.map(tell))
    return missing
  }
}

function memoryOf(byNode: ReadonlyMap<string, Memory>, node: NodeRecord | undefined): Memory | undefined {
  const memory = node && byNode.get(node.nodeId)
  return memory?.incarnation === node?.incarnation ? memory : undefined
}
