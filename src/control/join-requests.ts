/**
 * Requests membership for this process: as a new node, as the next process of a known node, or as a process that was
 * declared dead and returns with its data. A node that was removed or has left does not ask again.
 */

import type { Incarnation, NodeId } from '../kernel/ids.ts'
import type { TopologyChange } from '../topology/changes.ts'
import { isUp, type NodeIndex, type NodeRecord, type Topology } from '../topology/topology.ts'
import { type NodeOptions, ownAddress, ownLevels } from './node-options.ts'

/** Interval between two requests. */
const RETRY_MS = 400

export class JoinRequests {
  readonly #options: NodeOptions
  readonly #incarnation: string
  #nextRequestMs = 0
  #wasMember = false
  #isMember = false
  #isLeaving = false

  constructor(options: NodeOptions, incarnation: string) {
    this.#options = options
    this.#incarnation = incarnation
  }

  /** Whether this process was a member and has been removed. */
  get isRemoved(): boolean {
    return this.#wasMember && !this.#isMember
  }

  /** Called when the node stops, so that it does not ask to be readmitted. */
  leave(): void {
    this.#isLeaving = true
  }

  /** @returns whether this process has just ceased to be a member */
  updateMembership(self: NodeIndex): boolean {
    const hasLeft = self < 0 && this.#isMember
    this.#isMember = self >= 0
    this.#wasMember ||= this.#isMember
    return hasLeft
  }

  /** The change to request now, if any. */
  request(topology: Topology, self: NodeIndex, diskId: string, nowMs: number): TopologyChange | undefined {
    const record = topology.nodes[self]
    const isRemoved = record === undefined && this.#wasMember
    if (isUp(record?.state) || isRemoved || this.#isLeaving || nowMs < this.#nextRequestMs) return undefined
    this.#nextRequestMs = nowMs + RETRY_MS
    const { nodeId } = this.#options
    const node = this.ownRecord(topology, diskId)
    const old = topology.nodes.find((member) => member.nodeId === nodeId && member.state !== 'gone')
    const levelMax = ownLevels(this.#options).max
    if (old === undefined || old.incarnation === this.#incarnation)
      return { kind: 'NodeJoined', node, levelMax }
    const process = { nodeId: old.nodeId, incarnation: old.incarnation }
    return { kind: 'NodeRestarted', old: process, node, levelMax }
  }

  /** The entry that this process would have among the nodes of the topology. */
  ownRecord(topology: Topology, diskId: string): Omit<NodeRecord, 'state'> {
    const { nodeId, nodes, zone } = this.#options
    const configuredNode = nodes.find((node) => node.nodeId === nodeId)
    const previousRecord = topology.nodes.find((node) => node.nodeId === nodeId)
    return {
      nodeId: nodeId as NodeId,
      incarnation: this.#incarnation as Incarnation,
      diskId,
      address: ownAddress(this.#options),
      zone: zone ?? configuredNode?.zone ?? previousRecord?.zone ?? '',
      weight: configuredNode?.weight ?? previousRecord?.weight ?? 1,
    }
  }
}
