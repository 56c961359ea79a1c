/**
 * A node that takes over as primary may lack the newest log records of the partition: the *tail* of the log. This class
 * sends them from this node's backlog, its buffer of recent records (docs/internals/replication/failover.md, R31). The
 * new primary requests one frame at a time, so nothing is queued here.
 */

import { ByteWriter } from '../../kernel/bytes.ts'
import type { NodeIndex } from '../../topology/topology.ts'
import { finishFrame, REQUEST_FRAME_BYTES_TARGET } from '../../wire/frames.ts'
import { beginTail, type FetchTail, TailStatus } from '../../wire/peers/replica-frames.ts'
import type { ReplicationLog } from '../log/replication-log.ts'
import { NO_RECORD } from '../state/replicas/backlog.ts'
import type { ReplicaTable } from '../state/replicas/replica-table.ts'

export class TailSource {
  readonly #log: ReplicationLog
  readonly #replicas: ReplicaTable
  readonly #w: ByteWriter = new ByteWriter(16 * 1024)

  constructor(log: ReplicationLog, replicas: ReplicaTable) {
    this.#log = log
    this.#replicas = replicas
  }

  /**
   * Builds the TAIL frame for a node that takes over. Undefined if that node is not the replica's primary in this
   * epoch.
   */
  answer(from: NodeIndex, request: FetchTail): Uint8Array | undefined {
    const { backlog } = this.#log
    const replica = this.#replicas.get(request.partition)
    if (
      replica === undefined ||
      replica.partitionEpoch !== request.partitionEpoch ||
      replica.primary !== from
    )
      return undefined
    const w = this.#w
    const head = {
      partition: request.partition,
      partitionEpoch: request.partitionEpoch,
      clockMs: replica.clock.reachedMs,
    }
    // If the requester's log ends with records that this node lacks, the logs have diverged, and no tail fits.
    const isPrefix = this.#log.hasPrefix(replica, {
      epoch: request.lastEpoch,
      sequence: request.fromSequence - 1,
    })
    let record = isPrefix ? this.#log.recordOf(replica, request.fromSequence) : NO_RECORD
    if (record === NO_RECORD || this.#log.wasRefused(from, record)) {
      beginTail(w, { ...head, status: TailStatus.unavailable })
      return finishFrame(w)
    }
    if (this.#log.sendValueIfMissing(from, record)) {
      beginTail(w, { ...head, status: TailStatus.later })
      return finishFrame(w)
    }
    beginTail(w, { ...head, status: TailStatus.entries })
    while (record !== NO_RECORD && w.length < REQUEST_FRAME_BYTES_TARGET) {
      if (this.#log.sendValueIfMissing(from, record)) break
      w.uint48(backlog.sequence(record))
      w.varint(backlog.epoch(record))
      w.varint(backlog.effectBytes(record))
      backlog.copyEffect(record, w)
      record = backlog.next(record)
    }
    return finishFrame(w)
  }
}
