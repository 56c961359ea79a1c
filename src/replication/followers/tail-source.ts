/**
 * Sends a new primary the end of the log that it lacks, from this node's backlog (docs/internals/replication.md, R31).
 * The primary requests one frame after the other, so nothing is queued here.
 */

import { ByteWriter } from '../../kernel/bytes.ts'
import type { NodeIndex } from '../../topology/topology.ts'
import { finishFrame, REQUEST_FRAME_BYTES_TARGET } from '../../wire/frames.ts'
import { beginTail, type FetchTail, TailStatus } from '../../wire/replica-frames.ts'
import type { ReplicationLog } from '../log/replication-log.ts'
import { NO_RECORD } from '../state/replicas/backlog.ts'
import type { Replica } from '../state/replicas/replica.ts'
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
  answer(from: NodeIndex, fetch: FetchTail): Uint8Array | undefined {
    const { backlog } = this.#log
    const replica = this.#replicas.get(fetch.partition)
    if (replica === undefined || replica.partitionEpoch !== fetch.partitionEpoch || replica.primary !== from)
      return undefined
    const w = this.#w
    const head = {
      partition: fetch.partition,
      partitionEpoch: fetch.partitionEpoch,
      clockMs: replica.clock.reachedMs,
    }
    // The requester's log may end with records that this node does not have. This log cannot continue it then.
    let record = this.#isPrefix(replica, fetch) ? this.#recordOf(replica, fetch.fromSequence) : NO_RECORD
    if (record === NO_RECORD || this.#log.wasRefused(from, record)) {
      beginTail(w, { ...head, status: TailStatus.unavailable })
      return finishFrame(w)
    }
    if (this.#log.missingStage(from, record)) {
      beginTail(w, { ...head, status: TailStatus.later })
      return finishFrame(w)
    }
    beginTail(w, { ...head, status: TailStatus.entries })
    while (record !== NO_RECORD && w.length < REQUEST_FRAME_BYTES_TARGET) {
      if (this.#log.missingStage(from, record)) break
      w.uint48(backlog.sequence(record))
      w.varint(backlog.epoch(record))
      w.varint(backlog.effectBytes(record))
      backlog.copyEffect(record, w)
      record = backlog.next(record)
    }
    return finishFrame(w)
  }

  /** Whether the backlog shows that the requester's log is a prefix of this replica's log. */
  #isPrefix(replica: Replica, fetch: FetchTail): boolean {
    if (fetch.fromSequence === 1) return true
    const before = this.#recordOf(replica, fetch.fromSequence - 1)
    return before !== NO_RECORD && this.#log.backlog.epoch(before) === fetch.lastEpoch
  }

  #recordOf(replica: Replica, sequence: number): number {
    const { backlog } = this.#log
    let record = replica.firstRecord < backlog.first ? NO_RECORD : replica.firstRecord
    while (record !== NO_RECORD && backlog.sequence(record) < sequence) record = backlog.next(record)
    return record !== NO_RECORD && backlog.sequence(record) === sequence ? record : NO_RECORD
  }
}
