/**
 * Keeps a change in a coherent region hidden until all near caches have dropped the former value (R77), also while the
 * partition gets another primary (R79).
 */

import { isRuleEnabled } from '../../kernel/rule-switch.ts'
import { primariesOf } from '../../replication/failover/failover.ts'
import type { OutcomeSink } from '../../replication/state/clients/outcome.ts'
import type { ClientCopies } from '../../replication/state/feature-ports.ts'
import type { NodeState } from '../../replication/state/node-state.ts'
import type { Replica } from '../../replication/state/replicas/replica.ts'
import { NO_NODE } from '../../replication/state/replicas/role.ts'
import type { Takeover } from '../../replication/state/replicas/takeover.ts'
import type { PartitionRecord } from '../../topology/topology.ts'
import { InvalidationBarrier } from './invalidation-barrier.ts'
import type { NearCacheTracker } from './near-cache-tracker.ts'
import { NEAR_LEASE_MS, type NotifiedClient, type UnacknowledgedChanges } from './unacknowledged-changes.ts'

/** Stands for the near caches of an earlier primary, which this node does not know and cannot notify. */
const UNKNOWN_CLIENTS: NotifiedClient = { onAckOverdue: () => {} }

export class Coherence implements ClientCopies {
  readonly #node: NodeState
  readonly #tracker: NearCacheTracker
  readonly #changes: UnacknowledgedChanges
  /** For each replica, the epoch whose primary has recalled all leases of near caches before it stopped. */
  readonly #recalledEpochs = new WeakMap<Replica, number>()

  constructor(node: NodeState, tracker: NearCacheTracker, changes: UnacknowledgedChanges) {
    this.#node = node
    this.#tracker = tracker
    this.#changes = changes
  }

  delayWrite(sink: OutcomeSink, partition: number, hash: number | undefined): OutcomeSink {
    return new InvalidationBarrier(sink, this.#changes, partition, hash)
  }

  delayRead(sink: OutcomeSink, partition: number, hash: number): OutcomeSink {
    return this.#changes.waitsForAcknowledgements ? this.delayWrite(sink, partition, hash) : sink
  }

  mayReveal(partition: number, hash: number): boolean {
    return !this.#changes.waitsForAcknowledgements || this.#changes.isAcknowledged(partition, hash)
  }

  foundAbsent(partition: number, hash: number): void {
    this.#tracker.onEntryEnded(partition, hash)
  }

  recall(partition: number, done: () => void): void {
    if (!this.#tracker.hasLeases || !this.#tracker.dropsBeforeMove) return
    this.#tracker.untrackPartition(partition)
    this.#changes.whenAcknowledged(partition, undefined, done)
  }

  areCurrent(partition: number): boolean {
    return this.#changes.isAcknowledged(partition, undefined)
  }

  remainingMs(partition: number): number {
    return this.#changes.remainingLeaseMs(partition)
  }

  /** Records that no near cache holds a lease from this epoch or an earlier one, and that none will get one. */
  onLeasesRecalled(partition: number, partitionEpoch: number): void {
    const replica = this.#node.replicas.get(partition)
    if (replica?.partitionEpoch === partitionEpoch) this.#recalledEpochs.set(replica, partitionEpoch)
  }

  /**
   * An earlier primary that answered has reported when its clients' leases are over. Otherwise a full lease is assumed,
   * unless the primary of the preceding epoch has recalled all leases.
   */
  inherit(replica: Replica, record: PartitionRecord, { answers }: Takeover): void {
    const { clock, regions, brokenRules } = this.#node
    if (!regions.hasCoherent || !isRuleEnabled(brokenRules, 'coherent-takeover-waits')) return
    const nowMs = clock.monotonicMs()
    const isRecovery = record.recoveredAt === record.partitionEpoch
    if (!isRecovery && this.#recalledEpochs.get(replica) === record.partitionEpoch - 1) return
    const former = isRecovery ? [NO_NODE] : primariesOf(record.unsettled, replica.self)
    const untilMs = Math.max(
      ...former.map((node) => answers.get(node)?.leaseUntilMs ?? nowMs + NEAR_LEASE_MS),
    )
    this.#changes.addNotice(replica.partition, undefined, UNKNOWN_CLIENTS, 1, untilMs)
  }
}
