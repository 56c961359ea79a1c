/**
 * Implements `ClusterControl` (cluster-control.ts), through which the administration uses the control plane.
 */

import type { Clock } from '../kernel/clock.ts'
import { CacheError } from '../kernel/errors.ts'
import type { Incarnation, NodeId } from '../kernel/ids.ts'
import type { Scheduler } from '../kernel/scheduler.ts'
import type { MemberView as GossipMember } from '../membership/events.ts'
import type { StartOver, TopologyChange } from '../topology/changes.ts'
import { majorityOf, type Topology } from '../topology/topology.ts'
import type { ClusterControl, MemberView } from './cluster-control.ts'
import type { ControlPlane } from './control-plane.ts'
import { chooseStartOver } from './coordinator-tasks.ts'
import { EpochSpread } from './epoch-spread.ts'

export interface AdminControlPorts {
  readonly clock: Clock
  readonly scheduler: Scheduler
  /** Waits for the decision on a change. @throws CacheError as soon as a decision is known to be impossible */
  decided<Result>(decision: Promise<Result>): Promise<Result>
}

export class AdminControl implements ClusterControl {
  readonly #control: ControlPlane
  readonly #members: () => readonly GossipMember[]
  readonly #adoptionWait: EpochSpread
  readonly #awaitDecision: AdminControlPorts['decided']

  constructor(
    control: ControlPlane,
    members: () => readonly GossipMember[],
    { clock, scheduler, decided }: AdminControlPorts,
  ) {
    this.#adoptionWait = new EpochSpread({
      clock,
      scheduler,
      calls: control.calls,
      topology: () => control.topology,
    })
    this.#control = control
    this.#awaitDecision = decided
    this.#members = members
  }

  topology(): Topology | undefined {
    return this.#control.topology
  }

  async propose(changes: readonly TopologyChange[]): Promise<void> {
    if (this.#control.topology === undefined)
      throw new CacheError('NOT_READY', 'the cluster is still starting: try again')
    if (this.#control.coordinator === undefined)
      throw new CacheError('UNAVAILABLE', 'no voter can be reached: see `ringcache status`')
    const results = await this.#awaitDecision(
      Promise.all(changes.map((change) => this.#control.submit(change))),
    )
    if (results.some((result) => result.kind === 'expired'))
      throw new CacheError(
        'OUTCOME_UNKNOWN',
        'no majority of the voters answered in time: the change may still be made; see `ringcache cluster check`',
      )
  }

  reachPrimaries(): Promise<void> {
    return this.#adoptionWait.reachPrimaries()
  }

  surveyCopies(topology: Topology): Promise<string[]> {
    return this.#control.copyPositions.survey(topology)
  }

  chooseStartOver(
    topology: Topology,
    partition: number,
    primaries: readonly number[],
  ): StartOver | undefined {
    return chooseStartOver(topology, partition, primaries, this.#control.copyPositions)
  }

  hasMajority(): boolean {
    const voters = this.#control.topology?.voters ?? []
    const members = this.members()
    // The time of the last contact is not enough, because it is still recent when voters have just died. A proof of
    // death cannot be required either, because a lone survivor never gets one. So a voter counts as absent if gossip
    // does not see it alive and no stream to it is open, in which case its `diskId` is undefined.
    const absentVoters = voters.filter((voter) => {
      const processes = members.filter(({ nodeId }) => nodeId === voter.nodeId)
      return (
        processes.length > 0 &&
        processes.every(({ liveness, diskId }) => liveness !== 'alive' && diskId === undefined)
      )
    })
    return this.#control.hasMajority && voters.length - absentVoters.length >= majorityOf(voters.length)
  }

  members(): readonly MemberView[] {
    return this.#members().map((member) => ({
      nodeId: member.nodeId as NodeId,
      incarnation: member.incarnation as Incarnation,
      address: member.address,
      diskId: this.#control.diskOf(member),
      liveness: member.verdict,
      proven: member.proven,
      sinceMs: member.sinceMs,
    }))
  }
}
