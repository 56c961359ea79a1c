/**
 * Sends this node's proposals to the coordinator: the reachable voter with the lowest id. Voters that have been silent
 * for a second are skipped.
 */

import { pauseMs } from '../consensus/commit-batching.ts'
import { PendingProposals, type ProposalEnd } from '../consensus/pending-proposals.ts'
import type { TopologyLog } from '../consensus/topology-log.ts'
import type { Clock } from '../kernel/clock.ts'
import type { Random } from '../kernel/random.ts'
import type { Scheduler } from '../kernel/scheduler.ts'
import type { Liveness } from '../membership/liveness.ts'
import { encodeChanges } from '../topology/change-codec.ts'
import type { TopologyChange } from '../topology/changes.ts'
import type { Topology } from '../topology/topology.ts'
import type { ControlLinks } from './links/control-links.ts'

export interface ProposalForwarderPorts {
  readonly clock: Clock
  readonly scheduler: Scheduler
  readonly random: Random
  readonly liveness: Liveness
  readonly topologyLog: TopologyLog
  readonly links: ControlLinks
  /** Whether the node has shown no sign of life for a second. */
  isHung(nodeId: string): boolean
  /** The id of this node's data directory. It is empty until the disk is open. */
  diskId(): string
  /** Starts consensus on the changes. It is called if this node is the coordinator. */
  decide(changes: readonly TopologyChange[]): void
}

export class ProposalForwarder {
  readonly #nodeId: string
  readonly #ports: ProposalForwarderPorts
  readonly #proposals: PendingProposals
  #isFlushScheduled = false
  #closed = false

  constructor(nodeId: string, ports: ProposalForwarderPorts) {
    this.#nodeId = nodeId
    this.#ports = ports
    this.#proposals = new PendingProposals(ports.random)
  }

  /** The voter that decides proposals, as this node sees it. */
  get coordinator(): string | undefined {
    return this.#coordinatorCandidates()[0]
  }

  /** Whether no proposal is pending. */
  get isEmpty(): boolean {
    return this.#proposals.size === 0
  }

  /** @returns false if too many proposals are pending. */
  propose(change: TopologyChange, onResult?: (end: ProposalEnd) => void): boolean {
    const { clock, topologyLog } = this.#ports
    const { topology } = topologyLog
    const batchingDelayMs = topology !== undefined ? pauseMs(topology, change) : 0
    const isQueued = this.#proposals.add(change, clock.monotonicMs(), onResult, batchingDelayMs)
    this.#flushSoon()
    return isQueued
  }

  /** Withdraws the proposals that are no longer wanted. */
  drop(isUnwanted: (change: TopologyChange) => boolean): void {
    this.#proposals.drop(isUnwanted)
  }

  onTopology(topology: Topology, committedChanges: readonly TopologyChange[] | undefined): void {
    this.#proposals.adopted(topology, committedChanges)
  }

  /** Sends the proposals that are due. A proposal that had no result goes to the next voter. */
  flush(): void {
    if (this.#closed || this.#proposals.size === 0 || this.#ports.topologyLog.topology === undefined) return
    const nowMs = this.#ports.clock.monotonicMs()
    if (this.#proposals.nextMs() > nowMs) return
    const candidates = this.#coordinatorCandidates()
    if (candidates.length === 0) return
    for (const [attempt, changes] of this.#proposals.due(nowMs)) {
      const nodeId = candidates[attempt % candidates.length] as string
      if (nodeId === this.#nodeId) this.#ports.decide(changes)
      else this.#ports.links.to(nodeId)?.send({ kind: 'propose', change: encodeChanges(changes) })
    }
  }

  close(): void {
    this.#closed = true
  }

  #flushSoon(): void {
    if (this.#isFlushScheduled || this.#closed) return
    this.#isFlushScheduled = true
    this.#ports.scheduler.endOfTurn(() => {
      this.#isFlushScheduled = false
      this.flush()
    })
  }

  /** The sorted ids of the reachable voters, including this node if it is a voter. */
  #coordinatorCandidates(): string[] {
    const { topologyLog, links, liveness } = this.#ports
    const reachable = (topologyLog.topology?.voters ?? []).filter(({ nodeId, diskId }) => {
      if (nodeId === this.#nodeId) return diskId === this.#ports.diskId()
      const peer = links.to(nodeId)?.peer
      return peer?.diskId === diskId && liveness.verdict(nodeId, peer.incarnation) === 'alive'
    })
    const candidates = reachable.map((voter) => voter.nodeId as string).sort()
    // Skip voters that hang, because they would delay the proposal. If all seem to hang, the fault is probably this
    // node's, so none is skipped.
    const responsive = candidates.filter((nodeId) => !this.#ports.isHung(nodeId))
    return responsive.length > 0 ? responsive : candidates
  }
}
