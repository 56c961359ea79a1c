/**
 * Creates, changes and drops this node's replicas, as a new topology record or the primary of a later epoch requires.
 *
 * - Data from an earlier role never passes as current data. A learner keeps it as unverified; every other role starts
 *   empty.
 * - The next ACK notifies the former primary that this node has left its epoch. That primary's lease may still
 *   run; its end is stored here.
 * - The data of a role that ends becomes a spare copy (state/replicas/spare-copies.ts). A new primary starts with such
 *   a copy only if it is complete, and the partition has lost its in-sync set (the topology change Recovered).
 */

import { CacheError } from '../../kernel/errors.ts'
import { isRuleEnabled } from '../../kernel/rule-switch.ts'
import { groupOfPartition } from '../../topology/placement/groups.ts'
import type { NodeIndex, PartitionRecord } from '../../topology/topology.ts'
import type { LogReceiver } from '../followers/log-receiver.ts'
import type { LogShipping } from '../followers/log-shipping.ts'
import type { LinearizableReads } from '../primary/linearizable-reads.ts'
import type { LeaseGrants } from '../state/cluster/lease-grants.ts'
import type { NodeState } from '../state/node-state.ts'
import { LearnerState } from '../state/replicas/learner-state.ts'
import { Replica } from '../state/replicas/replica.ts'
import { BACKUP, KEPT, NO_NODE, PRIMARY, type Role } from '../state/replicas/role.ts'
import type { CompleteCopy, SpareCopies } from '../state/replicas/spare-copies.ts'
import type { Failover } from './failover.ts'
import type { PrimaryMoves } from './primary-moves.ts'
import { roleTransition } from './role-transition.ts'
import type { StartOvers } from './start-overs.ts'

export interface RolesParts extends NodeState {
  readonly shipping: LogShipping
  readonly reads: LinearizableReads
  readonly failover: Failover
  readonly moves: PrimaryMoves
  readonly grants: LeaseGrants
  readonly spares: SpareCopies
  readonly startOvers: StartOvers
  /** The receiver of each peer's log. */
  readonly receivers: ReadonlyMap<NodeIndex, LogReceiver>
}

function isLeading(role: Role['kind']): boolean {
  return role === 'primary' || role === 'taking-over'
}

export class Roles {
  readonly #parts: RolesParts
  /** For each dropped replica: where its log ended, and when the last lease that it granted ends at the latest. */
  readonly #droppedReplicas = new Map<
    number,
    { leaseUntilMs: number; lastEpoch: number; lastSequence: number }
  >()
  #self: NodeIndex = NO_NODE
  // The remaining fields have fixed values in production. Tests change them to break one safety rule each.
  readonly #countsOldEpochAcks: boolean
  readonly #reportsUnknownOutcome: boolean
  readonly #recoversOnlyCompleteCopies: boolean
  readonly #trustsUnverifiedData: boolean
  readonly #countsLearners: boolean
  readonly #quorumReduction: number
  readonly #trustsTopologyOverPeer: boolean

  constructor(parts: RolesParts) {
    this.#parts = parts
    const { brokenRules } = parts
    this.#countsOldEpochAcks = !isRuleEnabled(brokenRules, 'acks-per-epoch')
    this.#reportsUnknownOutcome = isRuleEnabled(brokenRules, 'applied-is-unknown')
    this.#recoversOnlyCompleteCopies = isRuleEnabled(brokenRules, 'recovered-whole')
    this.#trustsUnverifiedData = !isRuleEnabled(brokenRules, 'unverified-touch-drops')
    this.#countsLearners = !isRuleEnabled(brokenRules, 'learner-not-counted')
    this.#quorumReduction = isRuleEnabled(brokenRules, 'set-majority') ? 0 : 1
    this.#trustsTopologyOverPeer = isRuleEnabled(brokenRules, 'record-overrules-claim')
  }

  /**
   * Applies the record of one partition.
   * @param previousRecord the partition's record in this node's previous topology
   * @param hasNewIndex whether this process had another node index in the previous topology
   * @param mustAskMembers true if the partition may be newer than the connections. The members have then not
   * reported their positions in it, and must be asked.
   */
  adopt(
    record: PartitionRecord,
    previousRecord: PartitionRecord | undefined,
    partition: number,
    self: NodeIndex,
    hasNewIndex: boolean,
    isUnderReplicated: boolean,
    mustAskMembers: boolean,
  ): void {
    this.#self = self
    const { engine, failover, spares, topology } = this.#parts
    let replica = this.#parts.replicas.get(partition)
    const { partitionEpoch, primary, inSync } = record
    if (replica !== undefined && hasNewIndex) {
      // The replica belongs to this node's former index, which the topology treats as another process (R4).
      this.#drop(replica, partitionEpoch)
      replica = undefined
    }
    const transition = roleTransition(
      record,
      self,
      replica,
      this.#trustsTopologyOverPeer && replica?.primary !== primary,
    )
    switch (transition.kind) {
      case 'none':
      case 'ignore':
        return
      case 'keep':
        break
      case 'begin':
        replica = this.#createReplica(partition, partitionEpoch, primary, inSync)
        if (replica.role === 'primary') engine.setPrimary(partition, true)
        if (mustAskMembers) this.#askMembers(replica)
        break
      case 'lead-on':
        replica = replica as Replica
        if (inSync.length === 1) this.#failUnreplicatedWrites(replica)
        this.enter(replica, partitionEpoch, PRIMARY, self, inSync)
        break
      case 'take-over': {
        const spare = this.#recoveryCopy(record, partition)
        if (replica?.hasAllEntries === false && spare === undefined && this.#recoversOnlyCompleteCopies) {
          // A learner without a complete copy starts with nothing (R46).
          this.#drop(replica, partitionEpoch)
          replica = undefined
        }
        replica ??= this.#createReplica(partition, 0, NO_NODE, [], spare !== undefined)
        if (record.recoveredAt === partitionEpoch)
          this.#parts.startOvers.begin(replica, record, previousRecord, spare)
        if (spare !== undefined) replica.restart(spare.epoch, spare.sequence)
        if (spare?.stop !== undefined && spare.completeUntilEpoch === partitionEpoch - 1)
          this.#parts.features.logExport.resume(replica, spare.stop.log, partitionEpoch)
        spares.markIncomplete(partition)
        if (replica.primary !== self) this.#recordLeaseEnd(replica)
        const takeover = failover.createTakeover(replica, record, previousRecord)
        this.enter(replica, partitionEpoch, { kind: 'taking-over', takeover }, self, inSync)
        replica.isLoneSurvivor = topology.current?.nodes.filter(({ state }) => state !== 'gone').length === 1
        failover.startTakeover(replica, record)
        return
      }
      case 'follow':
        replica ??= this.#createReplica(partition, partitionEpoch, primary, inSync)
        this.enter(replica, partitionEpoch, BACKUP, primary, inSync)
        break
      case 'learn-on':
        replica = replica as Replica
        this.enter(replica, partitionEpoch, replica.state, primary, inSync)
        break
      case 'learn':
        if (replica !== undefined) spares.recordCompleteCopy(replica)
        replica ??= this.#createReplica(partition, partitionEpoch, primary, inSync, true)
        this.enter(
          replica,
          partitionEpoch,
          { kind: 'learner', learner: new LearnerState(transition.session, this.#trustsUnverifiedData) },
          primary,
          inSync,
        )
        break
      case 'set-aside':
        replica = replica as Replica
        this.enter(replica, partitionEpoch, KEPT, primary, inSync)
        break
      case 'drop':
        // A stopping node has yet to save the entries and the log, which a spare copy would not have (R167).
        if (spares.retainsAll && replica?.hasAllEntries === true && replica.role !== 'learner') {
          if (replica.role !== 'kept') this.enter(replica, partitionEpoch, KEPT, primary, inSync)
        } else if (replica !== undefined) this.#drop(replica, partitionEpoch, isUnderReplicated)
        return
    }
    if (replica === undefined) return
    if (replica.role === 'primary') {
      replica.setLearners(record.learners)
      for (const learner of replica.learners)
        if (learner.state === 'probing') this.#parts.shipping.peer(learner.node)?.ask(replica)
      if (transition.kind === 'lead-on') failover.continueAsPrimary(replica, record)
    }
    failover.updateRecord(replica, record)
  }

  /**
   * Fails the writes that still wait for a follower when the primary is left alone, if a region needs more than one copy
   * (R182). The primary would otherwise acknowledge them by itself. The clients retry, and `minInSync` then decides.
   */
  #failUnreplicatedWrites(replica: Replica): void {
    const { topology, brokenRules } = this.#parts
    if (topology.current === undefined || replica.waiting === 0) return
    const group = groupOfPartition(topology.current, replica.partition)?.name
    const needsCopies = topology.current.regions.some((one) => one.group === group && one.minInSync > 1)
    if (!needsCopies || !isRuleEnabled(brokenRules, 'last-copy-acknowledges-nothing')) return
    replica.failWaiters(
      new CacheError(
        'OUTCOME_UNKNOWN',
        'the write was applied, then the last follower left before it had the write: read the key to find out whether it took effect',
      ),
      new CacheError('UNAVAILABLE', 'the last follower of the partition has left: try again'),
    )
  }

  /**
   * Asks the members of a new partition for their positions. A member may not know the partition yet, or may have left
   * its first epoch. So its ACKs grant no lease and confirm no read until it has answered (R20).
   */
  #askMembers(replica: Replica): void {
    for (const member of replica.members) {
      member.state = 'probing'
      this.#parts.shipping.peer(member.node)?.ask(replica)
    }
  }

  /**
   * The spare copy from which this node restarts a partition that has lost its in-sync set. The copy must be from an
   * earlier epoch, so that new entry versions are higher than all versions in the copy.
   */
  #recoveryCopy(
    { recoveredAt, partitionEpoch }: PartitionRecord,
    partition: number,
  ): CompleteCopy | undefined {
    const spare = this.#parts.spares.usableCopy(partition)
    return recoveredAt === partitionEpoch && spare !== undefined && spare.epoch < partitionEpoch
      ? spare
      : undefined
  }

  /**
   * Creates the replica. A learner keeps data of an earlier role as unverified, and a primary that starts over
   * keeps its spare copy. All others start empty.
   */
  #createReplica(
    partition: number,
    partitionEpoch: number,
    primary: NodeIndex,
    inSync: readonly NodeIndex[],
    keepsData = false,
  ): Replica {
    const { engine, clock } = this.#parts
    this.#parts.spares.claim(partition, keepsData)
    const nowMs = clock.monotonicMs()
    if (!engine.hasPartition(partition)) {
      engine.addPartition(partition)
      engine.clock(partition).guess(clock.wallMs(), nowMs)
    }
    const replica = new Replica(
      partition,
      partitionEpoch,
      this.#self,
      primary,
      inSync,
      engine.clock(partition),
    )
    replica.enteredMs = nowMs
    replica.countsLearners = this.#countsLearners
    replica.quorumReduction = this.#quorumReduction
    const droppedReplica = this.#droppedReplicas.get(partition)
    if (droppedReplica !== undefined) {
      this.#droppedReplicas.delete(partition)
      replica.leaseUntilMs = droppedReplica.leaseUntilMs
      if (!keepsData) this.#parts.operations.forget(partition)
      if (keepsData) replica.restart(droppedReplica.lastEpoch, droppedReplica.lastSequence)
    }
    this.#parts.replicas.set(partition, replica)
    return replica
  }

  /** Puts the replica under an epoch, in this role, and notifies the former primary. */
  enter(
    replica: Replica,
    partitionEpoch: number,
    role: Role,
    primary: NodeIndex,
    inSync: readonly NodeIndex[],
  ): void {
    const formerPrimary = replica.primary
    const wasPrimary = replica.role === 'primary'
    if (formerPrimary !== primary) this.#recordLeaseEnd(replica)
    this.#parts.moves.end(replica)
    const keepsRole = replica.role === role.kind
    if (isLeading(replica.role) && !keepsRole) this.#parts.features.roles.leadEnds(replica)
    replica.enter(partitionEpoch, role, primary, inSync, this.#countsOldEpochAcks)
    if (isLeading(role.kind) && !keepsRole) this.#parts.features.roles.leadBegan(replica, formerPrimary)
    replica.enteredMs = this.#parts.clock.monotonicMs()
    if (wasPrimary) replica.clock.lead(replica.enteredMs)
    if (wasPrimary && role.kind !== 'primary') this.#stopServing(replica)
    else if (wasPrimary) this.#parts.features.roles.epochChanged(replica)
    if (role.kind !== 'taking-over' && role.kind !== 'primary') this.#parts.failover.forget(replica)
    this.#parts.receivers.get(primary)?.admit(replica.partition)
    if (formerPrimary !== primary)
      this.#parts.receivers
        .get(formerPrimary)
        ?.reportEpochLeft(replica.partition, partitionEpoch, replica.lastSequence)
  }

  /**
   * Stores when the lease granted to the replica's present primary ends at the latest, so that a takeover can wait for
   * it (R32, R33). Every role needs this: a primary may not know yet that a retained replica has left the in-sync set,
   * and that replica is asked in takeovers if it returns.
   */
  #recordLeaseEnd(replica: Replica): void {
    replica.leaseUntilMs = Math.max(replica.leaseUntilMs, this.#parts.grants.untilMs(replica.primary))
  }

  /**
   * Ends the work of a primary. Waiting writes that were applied here fail with OUTCOME_UNKNOWN, because only the next
   * primary knows whether they survive (R14).
   */
  #stopServing(replica: Replica): void {
    this.#parts.moves.end(replica)
    const notPrimary = new CacheError(
      'NOT_PRIMARY',
      'another node became primary: send the request to that node',
    )
    replica.failWaiters(
      this.#reportsUnknownOutcome
        ? new CacheError(
            'OUTCOME_UNKNOWN',
            'the write was applied, then another node became primary: read the key to find out whether it took effect',
          )
        : notPrimary,
      notPrimary,
    )
    this.#parts.reads.check()
    this.#parts.features.roles.servingEnded(replica)
    if (this.#parts.engine.isPrimary(replica.partition))
      this.#parts.engine.setPrimary(replica.partition, false)
  }

  /** Ends this node's role in the partition. Its memory is freed in slices. */
  #drop(replica: Replica, partitionEpoch: number, retainsData = false): void {
    const { partition } = replica
    this.#recordLeaseEnd(replica)
    const { leaseUntilMs, lastEpoch, lastSequence } = replica
    this.#droppedReplicas.set(partition, { leaseUntilMs, lastEpoch, lastSequence })
    if (isLeading(replica.role)) this.#parts.features.roles.leadEnds(replica)
    this.#parts.failover.forget(replica)
    this.#stopServing(replica)
    const receiver = this.#parts.receivers.get(replica.primary)
    if (partitionEpoch > replica.partitionEpoch)
      receiver?.reportEpochLeft(partition, partitionEpoch, lastSequence)
    else receiver?.reportNoRole(partition, partitionEpoch)
    this.#parts.spares.recordCompleteCopy(replica)
    // Code that still holds this object now sees a follower without a primary, which cannot acknowledge anything.
    replica.enter(partitionEpoch, BACKUP, NO_NODE, [])
    this.#parts.replicas.set(partition, undefined)
    this.#parts.spares.release(partition, retainsData)
  }
}
