/**
 * Finds this node's replica for an operation, and checks that the replica may answer. That depends on the replica's
 * role, on the partition epoch in the request, and on whether the node is isolated from its cluster.
 */

import { CacheError, invalidArgument } from '../kernel/errors.ts'
import type { Replicator } from '../replication/replicator.ts'
import type { Replica } from '../replication/state/replicas/replica.ts'
import type { ReadKind } from '../topology/topology.ts'
import { Flag, type Operation } from '../wire/operations.ts'

const READ_KINDS: readonly (ReadKind | undefined)[] = [
  undefined,
  'primary',
  'replica',
  'nearest',
  'majority',
  'linearizable',
  // The table is indexed by ReadCode. The last code, `record`, reads a pending write-behind as a majority read.
  'majority',
]

/** Why a replica must not answer a read. */
type Refusal = 'isolated' | 'not-primary'

export class ReplicaAccess {
  readonly #replicator: Replicator
  readonly #nodeId: string

  constructor(replicator: Replicator, nodeId: string) {
    this.#replicator = replicator
    this.#nodeId = nodeId
  }

  /** Checks that the partition which an operation names exists. @throws CacheError INVALID_ARGUMENT */
  checkPartition({ partition }: Operation): void {
    const count = this.#replicator.topology?.partitions.length ?? 0
    if (partition < count) return
    throw invalidArgument(`partition ${partition}; this cluster has partitions 0 to ${count - 1}`)
  }

  /** The replica of the partition that the operation names. @throws CacheError when this node is not its primary */
  namedPrimary(op: Operation): Replica {
    this.checkPartition(op)
    if (this.#replicator.region(op.regionId) === undefined) throw unknownRegion(op.regionId)
    return this.primaryOf(op.partition, op)
  }

  /** @throws CacheError UNKNOWN_REGION */
  partitionOf(op: Operation, body: Uint8Array): number {
    const partition = this.#replicator.locate(op.regionId, body, op.keyStart, op.keyEnd)
    if (partition < 0) throw unknownRegion(op.regionId)
    return partition
  }

  readKind(op: Operation): ReadKind {
    return READ_KINDS[op.readKind] ?? this.#replicator.region(op.regionId)?.read ?? 'primary'
  }

  /** Whether the read has the kind `primary` and accepts no stale value. Such a read needs the primary's lease (R180). */
  isDefaultRead(op: Operation): boolean {
    return this.readKind(op) === 'primary' && !(op.flags & Flag.allowStale)
  }

  /**
   * Whether the read must agree with all near caches. That applies in a coherent region, except to the kinds of read
   * that a follower may answer.
   */
  isCoherent(op: Operation): boolean {
    if (this.#replicator.region(op.regionId)?.coherent !== true) return false
    const kind = this.readKind(op)
    return kind !== 'replica' && kind !== 'nearest'
  }

  /** The replica that answers the read of a key. @throws CacheError when there is none */
  replicaForRead(op: Operation, body: Uint8Array): Replica {
    const replica = this.#checkEpoch(this.#replicator.replica(this.partitionOf(op, body)), op)
    const refusal = this.#readRefusal(replica, op)
    if (refusal !== undefined) throw this.#refusalError(refusal, replica)
    return replica
  }

  /** The replica that answers the read of a key, or undefined if the read would be refused. */
  tryReplicaForRead(op: Operation, body: Uint8Array): Replica | undefined {
    const partition = this.#replicator.locate(op.regionId, body, op.keyStart, op.keyEnd)
    const replica = partition < 0 ? undefined : this.#replicator.replica(partition)
    if (replica === undefined || !matchesEpoch(replica, op)) return undefined
    return this.#readRefusal(replica, op) === undefined ? replica : undefined
  }

  /** The replica that answers a SCAN. @throws CacheError when there is none */
  replicaForScan(op: Operation): Replica {
    const { selfFencing } = this.#replicator
    const replica = this.#checkEpoch(this.#replicator.replica(op.partition), op)
    if (selfFencing.isIsolated && !(op.flags & Flag.allowStale)) throw this.#isolationError()
    const refusal = this.#refusalOfRole(replica, op)
    if (refusal !== undefined) throw this.#refusalError(refusal, replica)
    return replica
  }

  /** @throws CacheError when this node is not the partition's primary, or is isolated and may have been replaced */
  primaryOf(partition: number, op: Operation): Replica {
    const replica = this.#checkEpoch(this.#replicator.replica(partition), op)
    this.requirePrimary(replica)
    if (this.#replicator.selfFencing.isIsolated) throw this.#isolationError()
    return replica
  }

  /** @throws CacheError unless the replica serves as primary */
  requirePrimary(replica: Replica): void {
    if (replica.role !== 'primary') throw this.#notPrimaryError(replica)
  }

  #readRefusal(replica: Replica, op: Operation): Refusal | undefined {
    if (!this.#replicator.selfFencing.isIsolated) return this.#refusalOfRole(replica, op)
    return !(op.flags & Flag.allowStale) || replica.role === 'learner' ? 'isolated' : undefined
  }

  /**
   * A primary that may have been replaced refuses reads of the kind `primary`, because its data may be outdated (R65).
   * Other replicas answer only the kinds `replica` and `nearest`.
   */
  #refusalOfRole(replica: Replica, op: Operation): Refusal | undefined {
    const { selfFencing } = this.#replicator
    const { role } = replica
    if (role === 'primary')
      return selfFencing.mayBeReplaced(replica) && this.isDefaultRead(op) ? 'isolated' : undefined
    const kind = this.readKind(op)
    if (kind !== 'replica' && kind !== 'nearest') return 'not-primary'
    return role === 'backup' || role === 'taking-over' ? undefined : 'not-primary'
  }

  #checkEpoch(replica: Replica | undefined, op: Operation): Replica {
    if (replica === undefined) {
      throw this.#replicator.self < 0
        ? new CacheError('NO_ROLE', `${this.#nodeId} restarted and holds no replicas: use another node`, {
            node: this.#nodeId,
          })
        : this.#notPrimaryError()
    }
    if (!matchesEpoch(replica, op)) {
      throw new CacheError(
        'STALE_EPOCH',
        `the request has epoch ${op.partitionEpoch} of partition ${replica.partition}, this node has ${replica.partitionEpoch}`,
      )
    }
    return replica
  }

  #refusalError(refusal: Refusal, replica: Replica): CacheError {
    return refusal === 'isolated' ? this.#isolationError() : this.#notPrimaryError(replica)
  }

  #isolationError(): CacheError {
    return new CacheError(
      'UNAVAILABLE',
      `${this.#nodeId} has lost contact with the cluster, so its data may be out of date: use another node, or set allowStale`,
      { node: this.#nodeId },
    )
  }

  #notPrimaryError(replica?: Replica): CacheError {
    const node = this.#nodeId
    return replica?.role === 'taking-over'
      ? new CacheError('UNAVAILABLE', `${node} is taking over this key's partition: try again`, { node })
      : new CacheError('NOT_PRIMARY', `${node} is not the primary of this key's partition`, { node })
  }
}

/** Whether the client knows the replica's epoch, or named none. */
function matchesEpoch(replica: Replica, op: Operation): boolean {
  return op.partitionEpoch === 0 || op.partitionEpoch === replica.partitionEpoch
}

export function unknownRegion(regionId: number): CacheError {
  return new CacheError(
    'UNKNOWN_REGION',
    `there is no region ${regionId}: add it to the cluster's configuration`,
  )
}
