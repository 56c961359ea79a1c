/**
 * A node may hold data of a partition without being in its in-sync set, from a snapshot or from an earlier role. Such a
 * *spare copy* shortens a later sync. If all in-sync replicas are lost, the partition can also *start over* from it.
 *
 * - A spare copy is never served. As a learner, the node keeps what equals the primary's data.
 * - It is *complete* while it holds exactly the entries of one log position: until a sync attempt begins, or its memory
 *   is freed. Only then may a partition that has lost its in-sync set start over with it (R46), unless an earlier
 *   start-over went without it (R165).
 * - It is kept while the partition lacks a replica and memory allows, and then freed in slices.
 */

import { STEP_ENTRIES, type Task, UNHURRIED, URGENT } from '../../../kernel/timing/work-scheduler.ts'
import { isAbandoned } from '../../../topology/abandoned-ranges.ts'
import type { NodeState } from '../node-state.ts'
import type { LogEnd } from './log-end.ts'
import type { Replica } from './replica.ts'

/** The process that saved a copy during an orderly shutdown, after it had stopped accepting writes. */
export interface StoppedProcess {
  readonly incarnation: string
  /** Further processes whose orderly stop a coordinator of version 1.5 demands. This release names and demands none. */
  readonly members: readonly string[]
  /** The partition epoch at which the partition had started over with this copy, if the copy was current then. */
  readonly resumedAt?: number | undefined
}

export interface SavedStop extends StoppedProcess {
  /** The encoded log that was saved at the stop (log/saved-log.ts). */
  readonly log: Uint8Array
}

export interface CompleteCopy extends LogEnd {
  readonly source: 'memory' | 'snapshot'
  readonly stop?: SavedStop | undefined
  /** The partition epoch up to which the copy lacks no write, if that is known. */
  readonly completeUntilEpoch?: number
  /** Whether the copy was loaded below feature level 12, where an orderly stop may have left no mark (R178). */
  readonly isOfEarlierLevel?: boolean
}

/** Log position of a loaded partition when its snapshot was made. */
export interface SnapshotPosition extends LogEnd {
  /** Partition time at loading: that of the snapshot, plus the wall-clock time since then. */
  readonly clockMs: number
  readonly stop?: SavedStop | undefined
  readonly isOfEarlierLevel?: boolean
}

/** After this time, a copy is kept only if it is complete and may still be needed. */
const RETAIN_MS = 60_000
/**
 * Complete copies from an earlier role may use this share of the memory between the high watermark and the limit. A
 * full cache stays at its high watermark, so it would otherwise lose them at once.
 */
const RESERVE_SHARE = 0.25

export class SpareCopies {
  readonly #node: NodeState
  /** Partitions without a replica here, with the monotonic time from which their memory is freed. */
  readonly #freeAtMs = new Map<number, number>()
  readonly #completeCopies = new Map<number, CompleteCopy>()
  readonly #task: Task
  #retainsAll = false

  constructor(node: NodeState) {
    this.#node = node
    this.#task = node.work.task(
      'compaction',
      () => this.#freeSome(),
      () => (node.memory.level === 'normal' ? UNHURRIED : URGENT),
    )
  }

  get complete(): ReadonlyMap<number, CompleteCopy> {
    return this.#completeCopies
  }

  /**
   * The data with which the partition would start over here: the replica or a spare copy. Undefined if neither is
   * complete.
   */
  copyOf(partition: number): CompleteCopy | undefined {
    return completeCopyOf(this.#node.replicas.get(partition)) ?? this.usableCopy(partition)
  }

  /** The complete spare copy. Undefined if there is none, or if the partition has already started over without it. */
  usableCopy(partition: number): CompleteCopy | undefined {
    const copy = this.#completeCopies.get(partition)
    const record = this.#node.topology.current?.partitions[partition]
    return copy === undefined || isAbandoned(record, copy) ? undefined : copy
  }

  /** Whether the node is stopping, and keeps every copy for its last snapshot (R167). */
  get retainsAll(): boolean {
    return this.#retainsAll
  }

  retainAll(): void {
    this.#retainsAll = true
  }

  /** Prepares a partition for loading. @returns false if this node already holds data of it */
  beginLoading(partition: number): boolean {
    const { engine } = this.#node
    if (engine.hasPartition(partition)) return false
    engine.addPartition(partition)
    this.#freeAtMs.set(partition, Number.POSITIVE_INFINITY)
    return true
  }

  /** Ends the loading of a partition. If `end` is undefined, the loaded data is discarded. */
  endLoading(partition: number, end: SnapshotPosition | undefined): void {
    if (end === undefined) {
      this.claim(partition, false)
      return
    }
    const nowMs = this.#node.clock.monotonicMs()
    this.#node.engine.clock(partition).guess(end.clockMs, nowMs)
    this.#completeCopies.set(partition, {
      epoch: end.epoch,
      sequence: end.sequence,
      source: 'snapshot',
      stop: end.stop,
      isOfEarlierLevel: end.isOfEarlierLevel === true,
    })
    this.#freeAtMs.set(partition, nowMs + RETAIN_MS)
  }

  /** Records the coordinator's finding that a copy which ends at `end` lacks no write up to this partition epoch. */
  confirm(partition: number, end: LogEnd, partitionEpoch: number): void {
    const copy = this.#completeCopies.get(partition)
    if (copy?.epoch === end.epoch && copy.sequence === end.sequence)
      this.#completeCopies.set(partition, { ...copy, completeUntilEpoch: partitionEpoch })
  }

  /** Records the replica's data as a complete spare copy, if it has all entries. Call it before the role ends. */
  recordCompleteCopy(replica: Replica): void {
    const copy = completeCopyOf(replica)
    if (copy !== undefined) this.#completeCopies.set(replica.partition, copy)
  }

  /** Stops treating the copy as complete, because its data is about to change. */
  markIncomplete(partition: number): void {
    this.#completeCopies.delete(partition)
  }

  /** Hands the spare copy to a new replica of the partition, or discards it if `keepsData` is false. */
  claim(partition: number, keepsData: boolean): void {
    if (!this.#freeAtMs.delete(partition) || keepsData) return
    this.markIncomplete(partition)
    this.#node.engine.discardPartition(partition)
  }

  /**
   * Schedules the freeing of a partition that has no replica here any more.
   * @param isUnderReplicated whether the partition has too few replicas, so that the data is retained for a while
   */
  release(partition: number, isUnderReplicated: boolean): void {
    const isKept = isUnderReplicated || this.#completeCopies.get(partition)?.source === 'snapshot'
    this.#freeAtMs.set(partition, this.#node.clock.monotonicMs() + (isKept ? RETAIN_MS : 0))
    this.freeSoon()
  }

  /** Continues to free memory, where that is due. */
  freeSoon(): void {
    if (this.#partitionsToFree().next().done !== true) this.#task.wake()
  }

  close(): void {
    this.#task.cancel()
  }

  /** @returns whether there was anything to free */
  #freeSome(): boolean {
    const [partition] = this.#partitionsToFree()
    if (partition === undefined) return false
    this.markIncomplete(partition)
    if (this.#node.engine.dropPartition(partition, STEP_ENTRIES)) this.#freeAtMs.delete(partition)
    return true
  }

  *#partitionsToFree(): Generator<number> {
    const { clock, topology } = this.#node
    const nowMs = clock.monotonicMs()
    for (const [partition, atMs] of this.#freeAtMs) {
      if (atMs === Number.POSITIVE_INFINITY) continue
      const copy = this.#completeCopies.get(partition)
      if (copy !== undefined && this.#retainsAll) continue
      if (this.#lacksMemoryFor(copy)) yield partition
      else if (atMs > nowMs) continue
      else if (copy !== undefined && topology.mayNeedSpareCopy(partition))
        this.#freeAtMs.set(partition, nowMs + RETAIN_MS)
      else yield partition
    }
  }

  #lacksMemoryFor(copy: CompleteCopy | undefined): boolean {
    const { busyBytes, highBytes, busyBytesMax } = this.#node.memory
    const share = copy === undefined ? 0 : copy.source === 'snapshot' ? 1 : RESERVE_SHARE
    return busyBytes >= highBytes + share * (busyBytesMax - highBytes)
  }
}

function completeCopyOf(replica: Replica | undefined): CompleteCopy | undefined {
  if (replica?.hasAllEntries !== true) return undefined
  return { epoch: replica.lastEpoch, sequence: replica.lastSequence, source: 'memory' }
}
