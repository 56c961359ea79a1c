/**
 * A partition that has lost all its in-sync replicas starts over from the newest copy that any node still holds
 * (docs/internals/replication/recovery.md, "Loss of a majority"). This class collects the log positions of those
 * copies, so that the coordinator can choose. It also informs each node which of its copies lack no write
 * (complete-logs.ts).
 *
 * The positions have two sources. Each node *announces* its positions when it has loaded its snapshots. Copies can
 * change afterwards, so the coordinator also *surveys* all nodes just before it chooses. If a node does not answer the
 * survey, its announcement is used.
 *
 * Memory is bounded: one announcement and one survey result for each node of the topology, and the announcements of at
 * most `NEWCOMERS_MAX` other nodes.
 */

import { toCacheError } from '../kernel/errors.ts'
import * as is from '../kernel/shapes.ts'
import type { LogEnd } from '../replication/state/replicas/log-end.ts'
import type { StoppedProcess } from '../replication/state/replicas/spare-copies.ts'
import { isAbandoned } from '../topology/abandoned-ranges.ts'
import { isReferenced } from '../topology/apply-nodes.ts'
import {
  isUp,
  type NodeIndex,
  type NodeRecord,
  type PartitionRecord,
  type Topology,
} from '../topology/topology.ts'
import type { LoadedPosition } from '../wire/peers/control-frames.ts'
import { unsavedPrimaries } from './complete-logs.ts'
import type { NodeCalls, Topic } from './node-calls.ts'

interface CopiesRequest {
  readonly from: number
  readonly to: number
  /** Asks a node of 1.5.0 to include `stoppedBy` in each copy. Later releases always include it. */
  readonly withStops?: boolean
}

interface Copy extends LoadedPosition {
  /** The process that saved this copy during an orderly stop. */
  readonly stoppedBy?: StoppedProcess
}

interface CompleteCopies {
  readonly copies: readonly (LoadedPosition & { readonly partitionEpoch: number })[]
}

const POSITION = { partition: is.count, epoch: is.number, sequence: is.number }
const isCopy = is.recordOf<Copy>({
  ...POSITION,
  stoppedBy: is.optional(
    is.recordOf({ incarnation: is.text, members: is.texts, resumedAt: is.optional(is.count) }),
  ),
})

/** The call between nodes that asks for the copies of the partitions `from` to `to`, exclusive. */
export const COPIES_TOPIC: Topic<CopiesRequest, { incarnation: string; copies: readonly Copy[] }> = {
  name: 'copies',
  request: { from: is.count, to: is.count, withStops: is.optional(is.flag) },
  reply: { incarnation: is.text, copies: is.listOf(isCopy) },
}

/** The call that tells a node which of its copies lack no write. */
export const COMPLETE_COPIES_TOPIC: Topic<CompleteCopies, object> = {
  name: 'copies.whole',
  request: { copies: is.listOf(is.recordOf({ ...POSITION, partitionEpoch: is.number })) },
  reply: {},
}

const PARTITIONS_PER_CALL = 512
/**
 * The timeout of the first attempt of a call. A call to a node that has loaded snapshots is retried with twice the
 * timeout, up to the maximum.
 */
const FIRST_TIMEOUT_MS = 1000
const TIMEOUT_MAX_MS = 8000

/** Time to wait for an absent node: the cluster can work without it. */
const ABSENT_NODE_WAIT_MS = 10_000
/**
 * How long to wait for the announcement of a connected node. The wait restarts while any node reports that it is still
 * loading (node-phases.ts).
 */
const LOADING_NODE_WAIT_MS = 30_000

/** The most nodes outside the topology whose announcements are remembered. */
const NEWCOMERS_MAX = 100

interface NodeCopies {
  readonly incarnation: string
  readonly ends: ReadonlyMap<number, Copy>
}

export class CopyPositions {
  /** The positions that each node announced after loading its snapshots, by node id. */
  readonly #announcedCopies = new Map<string, NodeCopies>()
  #surveyedCopies = new Map<string, NodeCopies>()
  readonly #calls: Pick<NodeCalls, 'call'>

  constructor(calls: Pick<NodeCalls, 'call'>) {
    this.#calls = calls
  }

  recordReport(nodeId: string, incarnation: string, loaded: readonly LoadedPosition[]): void {
    this.#announcedCopies.set(nodeId, {
      incarnation,
      ends: new Map(loaded.map((end) => [end.partition, end])),
    })
  }

  /** Asks all nodes that are up. Never rejects. @returns the ids of those that did not answer */
  async survey(topology: Topology): Promise<string[]> {
    const { nodes, partitions } = topology
    const surveyed = new Map<string, NodeCopies>()
    const missing: string[] = []
    const ask = async ({ nodeId, incarnation }: NodeRecord): Promise<void> => {
      const ends = new Map<number, Copy>()
      try {
        for (let from = 0; from < partitions.length; from += PARTITIONS_PER_CALL) {
          const request = { from, to: from + PARTITIONS_PER_CALL, withStops: true }
          const reply = await this.#call(nodeId, COPIES_TOPIC, request)
          if (reply.incarnation === incarnation) for (const end of reply.copies) ends.set(end.partition, end)
        }
        surveyed.set(nodeId, { incarnation, ends })
      } catch {
        missing.push(nodeId)
      }
    }
    await Promise.all(nodes.filter(({ state }) => isUp(state)).map(ask))
    this.#surveyedCopies = surveyed
    return [...missing, ...(await this.#notifyCompleteHolders(topology, surveyed))]
  }

  /**
   * Drops the announcements of processes that have left the topology. Those of unknown nodes stay, because a new node
   * announces its positions only once, before it joins.
   */
  dropDeparted({ nodes }: Topology): void {
    const newcomers: string[] = []
    for (const [nodeId, { incarnation }] of this.#announcedCopies) {
      const records = nodes.filter((node) => node.nodeId === nodeId)
      if (records.some(({ state }) => state !== 'gone')) continue
      if (records.some((node) => node.incarnation === incarnation)) this.#announcedCopies.delete(nodeId)
      else newcomers.push(nodeId)
    }
    for (const nodeId of newcomers.slice(0, -NEWCOMERS_MAX)) this.#announcedCopies.delete(nodeId)
  }

  /** Where the node's copy ends, or undefined if it has no copy with which the partition may start over. */
  logEndOf({ nodes, partitions }: Topology, partition: number, index: NodeIndex): LogEnd | undefined {
    const node = nodes[index]
    const end = (copiesOf(this.#surveyedCopies, node) ?? copiesOf(this.#announcedCopies, node))?.ends.get(
      partition,
    )
    return end === undefined || isAbandoned(partitions[partition], end) ? undefined : end
  }

  /** Those of the nodes that have the newest content of a partition. Empty if none has any. */
  newestHolders(topology: Topology, partition: number, nodes: readonly NodeIndex[]): NodeIndex[] {
    let best: LogEnd & Pick<Copy, 'stoppedBy'> = { epoch: 0, sequence: 0 }
    let holders: NodeIndex[] = []
    for (const index of nodes) {
      const end = this.logEndOf(topology, partition, index)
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

  /** The primaries of a partition that, by the last survey, have left no copy in an orderly stop (R177). */
  unsavedPrimaries(topology: Topology, record: PartitionRecord, partition: number): NodeIndex[] {
    const { recoveredAt } = record
    const savers = [...this.#surveyedCopies.values()].flatMap(({ ends }) => {
      const { epoch = 0, stoppedBy } = ends.get(partition) ?? {}
      // A copy from before the last start-over lacks the record that cleared the partition. It counts only if that
      // start-over had nothing to clear.
      const counts = epoch >= recoveredAt || stoppedBy?.resumedAt === recoveredAt
      return stoppedBy !== undefined && counts ? stoppedBy.incarnation : []
    })
    return unsavedPrimaries(topology, record, savers)
  }

  /** Whether the last survey shows an orderly stop, and no crash of an ended process that is still named as a replica. */
  showsOrderlyStop({ nodes, partitions }: Topology): boolean {
    const savers = new Set<string>()
    for (const { ends } of this.#surveyedCopies.values())
      for (const { stoppedBy } of ends.values())
        if (stoppedBy !== undefined) savers.add(stoppedBy.incarnation)
    const hasCrashed = ({ state, incarnation }: NodeRecord, node: NodeIndex): boolean =>
      state === 'gone' && !savers.has(incarnation) && isReferenced(partitions, node)
    return savers.size > 0 && !nodes.some(hasCrashed)
  }

  /**
   * How long to wait for nodes that have not sent their positions, counted from when the positions were first needed.
   * It is 0 if all have sent them.
   */
  waitMs(topology: Topology, isLinked: (nodeId: string) => boolean): number {
    let waitMs = 0
    topology.nodes.forEach(({ nodeId, state }, index) => {
      if (
        state === 'gone' ||
        (isUp(state) && copiesOf(this.#announcedCopies, topology.nodes[index]) !== undefined)
      )
        return
      waitMs = Math.max(waitMs, isLinked(nodeId) ? LOADING_NODE_WAIT_MS : ABSENT_NODE_WAIT_MS)
    })
    return waitMs
  }

  async #call<Request extends object, Reply>(
    nodeId: string,
    topic: Topic<Request, Reply>,
    request: Request,
  ): Promise<Reply> {
    for (let timeoutMs = FIRST_TIMEOUT_MS; ; timeoutMs *= 2) {
      try {
        return await this.#calls.call(nodeId, topic, request, { timeoutMs })
      } catch (error) {
        const hasLoaded = (this.#announcedCopies.get(nodeId)?.ends.size ?? 0) > 0
        if (!hasLoaded || timeoutMs >= TIMEOUT_MAX_MS || toCacheError(error).code !== 'TIMEOUT') throw error
      }
    }
  }

  /** Informs each node which of its copies lack no write. @returns the ids of the nodes that did not answer */
  async #notifyCompleteHolders(
    topology: Topology,
    surveyed: ReadonlyMap<string, NodeCopies>,
  ): Promise<string[]> {
    const everyNode = topology.nodes.map((_, index) => index)
    const completeHolders = topology.partitions.map((record, partition) =>
      this.unsavedPrimaries(topology, record, partition).length === 0
        ? this.newestHolders(topology, partition, everyNode)
        : [],
    )
    const missing: string[] = []
    const notify = async ({ nodeId }: NodeRecord, index: NodeIndex): Promise<void> => {
      const copies = topology.partitions.flatMap(({ partitionEpoch }, partition) => {
        const end = completeHolders[partition]?.includes(index)
          ? surveyed.get(nodeId)?.ends.get(partition)
          : undefined
        return end === undefined
          ? []
          : { partition, partitionEpoch, epoch: end.epoch, sequence: end.sequence }
      })
      try {
        for (let from = 0; from < copies.length; from += PARTITIONS_PER_CALL)
          await this.#call(nodeId, COMPLETE_COPIES_TOPIC, {
            copies: copies.slice(from, from + PARTITIONS_PER_CALL),
          })
      } catch {
        missing.push(nodeId)
      }
    }
    await Promise.all(topology.nodes.map(notify))
    return missing
  }
}

function copiesOf(
  byNode: ReadonlyMap<string, NodeCopies>,
  node: NodeRecord | undefined,
): NodeCopies | undefined {
  const copies = node && byNode.get(node.nodeId)
  return copies?.incarnation === node?.incarnation ? copies : undefined
}
