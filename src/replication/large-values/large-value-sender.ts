/**
 * Sends large values to other replicas before the write that stores them is logged. They are sent in chunks on separate
 * streams, so that small operations of the same partition can pass them.
 *
 * A value that is held for such transfers is called a stage, and its log record refers to it by its stage id. A stage
 * lasts until its write is refused or its record leaves the backlog (the buffer of recent log records), since a replica
 * that reconnects may need the value again. Transfers to one peer alternate chunk by chunk, as fast as its stream
 * drains and small operations permit (stream-throttle.ts).
 *
 * A value of medium size may be staged without recipients. It is then sent on the log stream, together with its record
 * (followers/log-sender.ts).
 *
 * The staged values whose writes are not logged yet take at most `bytesMax`. More are refused with OVERLOADED.
 */

import type { LargeValue } from '../../engine/engine.ts'
import { CacheError } from '../../kernel/errors.ts'
import type { WorkScheduler } from '../../kernel/timing/work-scheduler.ts'
import type { NodeIndex } from '../../topology/topology.ts'
import { FrameType, UPLOAD_CHUNK_BYTES } from '../../wire/frames.ts'
import { encodeStageHead, encodeStageState } from '../../wire/peers/peer-frames.ts'
import type { FrameStream } from '../../wire/transport.ts'
import { StreamThrottle } from './stream-throttle.ts'

/** A large value, with the id by which its log record refers to it. */
export interface StagedValue {
  readonly stageId: number
  readonly value: LargeValue
}

interface Stage {
  readonly stageId: number
  readonly value: LargeValue
  /** Peers that reported that they hold every byte. */
  readonly holders: Set<NodeIndex>
  readonly refusedBy: Set<NodeIndex>
  /** Peers that were sent every byte and have not answered. */
  readonly awaitingAnswerFrom: Set<NodeIndex>
  /** Peers to which the value was or will be sent. */
  readonly recipients: NodeIndex[]
  /** The write that waits until `needed` peers hold the value. It is undefined once `done` was called. */
  pendingWrite:
    | { readonly needed: number; readonly done: (error: CacheError | undefined) => void }
    | undefined
}

interface Transfer {
  readonly stage: Stage
  offset: number
}

/** The bulk stream to one peer, and the transfers that are queued for it. */
interface PeerQueue {
  stream: FrameStream | undefined
  readonly transfers: Transfer[]
  blocked: boolean
  lostStreamCount: number
  readonly steps: StreamThrottle
}

export class LargeValueSender {
  readonly bytesMax: number
  readonly #queues = new Map<NodeIndex, PeerQueue>()
  readonly #stages = new Map<number, Stage>()
  #lastStageId = 0
  /** The bytes of the stages whose writes are not logged yet. */
  #pendingBytes = 0
  readonly #onAnswer: (node: NodeIndex, refusedStageId?: number) => void
  readonly #work: WorkScheduler

  /**
   * @param onAnswer called when a peer has received or refused the value of a write that is already logged, because the
   * log to that peer may be waiting for the value
   */
  constructor(
    bytesMax: number,
    work: WorkScheduler,
    onAnswer: (node: NodeIndex, refusedStageId?: number) => void,
  ) {
    this.bytesMax = bytesMax
    this.#work = work
    this.#onAnswer = onAnswer
  }

  get stageCount(): number {
    return this.#stages.size
  }

  get pendingBytes(): number {
    return this.#pendingBytes
  }

  /** Partition copies may stage values only while this is true, which leaves room for the writes of clients. */
  get isHalfEmpty(): boolean {
    return this.#pendingBytes <= this.bytesMax / 2
  }

  /** How often the stream to the peer has broken. Each time, the peer dropped all stages that it had received. */
  lostStreamCount(node: NodeIndex): number {
    return this.#queueOf(node).lostStreamCount
  }

  /** The bytes of the stage that are still queued for the peer. */
  unsentBytes(node: NodeIndex, stageId: number): number {
    const transfer = this.#queueOf(node).transfers.find(({ stage }) => stage.stageId === stageId)
    return transfer === undefined ? 0 : transfer.stage.value.totalBytes - transfer.offset
  }

  /**
   * Sends `value` to `recipients`, and takes its own reference to it. `done` is called once `needed` recipients hold
   * the value, or with an error if that is not possible.
   * @throws CacheError OVERLOADED
   */
  begin(
    value: LargeValue,
    recipients: readonly NodeIndex[],
    needed: number,
    done: (error: CacheError | undefined) => void,
  ): number {
    if (this.#pendingBytes + value.totalBytes > this.bytesMax) {
      throw new CacheError(
        'OVERLOADED',
        `${this.#pendingBytes} bytes of large values are being written: try again`,
      )
    }
    this.#lastStageId = (this.#lastStageId + 1) >>> 0
    const stageId = this.#lastStageId
    const stage: Stage = {
      stageId,
      value: value.retain(),
      holders: new Set(),
      refusedBy: new Set(),
      awaitingAnswerFrom: new Set(),
      recipients: [...recipients],
      pendingWrite: { needed, done },
    }
    this.#stages.set(stageId, stage)
    this.#pendingBytes += value.totalBytes
    for (const node of recipients) this.#enqueue(node, stage)
    if (needed === 0) this.#finishWait(stage, undefined)
    return stageId
  }

  /** Stages a value that is already stored here, so that other replicas can get it. Returns the stage id. */
  stageStoredValue(value: LargeValue): number {
    this.#lastStageId = (this.#lastStageId + 1) >>> 0
    const stageId = this.#lastStageId
    this.#stages.set(stageId, {
      stageId,
      value: value.retain(),
      holders: new Set(),
      refusedBy: new Set(),
      awaitingAnswerFrom: new Set(),
      recipients: [],
      pendingWrite: undefined,
    })
    return stageId
  }

  /** Returns the staged value, unless the node is among its recipients on the bulk streams. */
  unsentValue(node: NodeIndex, stageId: number): StagedValue | undefined {
    const stage = this.#stages.get(stageId)
    return stage?.recipients.includes(node) === false ? stage : undefined
  }

  /** Whether `node` still lacks the stage. If so, a transfer is started unless one is running. */
  sendIfMissing(node: NodeIndex, stageId: number): boolean {
    const stage = this.#stages.get(stageId)
    if (stage === undefined || stage.holders.has(node)) return false
    this.#enqueue(node, stage)
    return true
  }

  /** Whether the node refused the stage when it was last sent. */
  wasRefused(node: NodeIndex, stageId: number): boolean {
    return this.#stages.get(stageId)?.refusedBy.has(node) === true
  }

  /** Ends a stage that is no longer needed. Peers drop what they received and did not apply. */
  end(stageId: number): void {
    const stage = this.#stages.get(stageId)
    if (stage === undefined) return
    this.#stages.delete(stageId)
    // Every large value ends here on each of its replicas, and an error is expensive to create.
    if (stage.pendingWrite !== undefined)
      this.#finishWait(stage, new CacheError('ABORTED', 'the write was abandoned'))
    // Even the value of a logged write is recalled, because a lagging peer may hold it and never receive the record.
    this.#recall(stage, () => false)
    stage.value.release()
  }

  /** Tells the peers that no longer need the stage to drop it. A later call of `sendIfMissing` sends it again. */
  recall(stageId: number, isNeededBy: (node: NodeIndex) => boolean): void {
    const stage = this.#stages.get(stageId)
    if (stage !== undefined && stage.recipients.length > 0) this.#recall(stage, isNeededBy)
  }

  linkUp(node: NodeIndex, stream: FrameStream): void {
    const queue = this.#queueOf(node)
    queue.stream = stream
    queue.blocked = false
    for (const stage of this.#stages.values()) {
      if (stage.pendingWrite !== undefined && stage.recipients.includes(node)) this.#enqueue(node, stage)
    }
    this.#sendChunks(node, queue)
    // Replicas that waited for a stage on the old stream request it again.
    this.#onAnswer(node)
  }

  /**
   * Handles the end of the stream to a peer. The peer may have restarted, so it counts as holding no stage any more.
   */
  linkDown(node: NodeIndex): void {
    const queue = this.#queueOf(node)
    queue.stream = undefined
    queue.lostStreamCount++
    queue.steps.stop()
    queue.transfers.length = 0
    for (const stage of this.#stages.values()) {
      stage.holders.delete(node)
      stage.refusedBy.delete(node)
      stage.awaitingAnswerFrom.delete(node)
    }
  }

  onDrain(node: NodeIndex): void {
    const queue = this.#queueOf(node)
    queue.blocked = false
    this.#sendChunks(node, queue)
  }

  /** Handles a peer's report that it holds the whole value (`ok`), or has refused it. */
  onPeerAnswer(node: NodeIndex, stageId: number, ok: boolean): void {
    const stage = this.#stages.get(stageId)
    if (stage === undefined || !stage.recipients.includes(node)) return
    stage.awaitingAnswerFrom.delete(node)
    if (!ok) {
      stage.refusedBy.add(node)
      this.#endTransfer(node, stage)
      const { pendingWrite } = stage
      if (pendingWrite === undefined) this.#onAnswer(node, stageId)
      const possibleHolders = stage.recipients.filter((recipient) => !stage.refusedBy.has(recipient)).length
      if (pendingWrite !== undefined && possibleHolders < pendingWrite.needed) {
        this.#finishWait(
          stage,
          new CacheError('OVERLOADED', 'the replicas have no room for this value: try again later'),
        )
      }
      return
    }
    stage.holders.add(node)
    if (stage.pendingWrite === undefined) {
      this.#onAnswer(node)
      return
    }
    // The holders are counted afresh, because a peer whose stream has broken no longer holds the value.
    if (stage.holders.size >= stage.pendingWrite.needed) this.#finishWait(stage, undefined)
  }

  /** Drops the queue of a process that has left the cluster. Its stream has ended before. */
  forgetPeer(node: NodeIndex): void {
    this.#queues.delete(node)
  }

  close(): void {
    for (const stageId of [...this.#stages.keys()]) this.end(stageId)
    for (const queue of this.#queues.values()) queue.steps.stop()
  }

  #recall(stage: Stage, isNeededBy: (node: NodeIndex) => boolean): void {
    for (const node of stage.recipients.filter((recipient) => !isNeededBy(recipient))) {
      this.#endTransfer(node, stage)
      this.#queueOf(node).stream?.send(encodeStageState(FrameType.stageDrop, stage.stageId, false))
      stage.recipients.splice(stage.recipients.indexOf(node), 1)
      stage.holders.delete(node)
      stage.awaitingAnswerFrom.delete(node)
    }
  }

  #endTransfer(node: NodeIndex, stage: Stage): void {
    const { transfers } = this.#queueOf(node)
    const index = transfers.findIndex((transfer) => transfer.stage === stage)
    if (index >= 0) transfers.splice(index, 1)
  }

  #finishWait(stage: Stage, error: CacheError | undefined): void {
    const { pendingWrite } = stage
    if (pendingWrite === undefined) return
    stage.pendingWrite = undefined
    this.#pendingBytes -= stage.value.totalBytes
    pendingWrite.done(error)
  }

  #enqueue(node: NodeIndex, stage: Stage): void {
    const queue = this.#queueOf(node)
    if (queue.stream === undefined && stage.pendingWrite === undefined) return
    if (stage.awaitingAnswerFrom.has(node) || queue.transfers.some((transfer) => transfer.stage === stage))
      return
    if (stage.refusedBy.has(node)) stage.refusedBy.delete(node)
    if (!stage.recipients.includes(node)) stage.recipients.push(node)
    queue.transfers.push({ stage, offset: 0 })
    this.#sendChunks(node, queue)
  }

  #sendChunks(node: NodeIndex, queue: PeerQueue): void {
    const { stream, transfers } = queue
    while (stream !== undefined && queue.stream === stream && !queue.blocked && !queue.steps.isPaused) {
      const transfer = transfers.shift()
      if (transfer === undefined) return
      const { stage, offset } = transfer
      const { value } = stage
      const bytes = Math.min(UPLOAD_CHUNK_BYTES, value.totalBytes - offset)
      transfer.offset += bytes
      // An unfinished transfer goes to the end of the queue, so that transfers alternate.
      if (transfer.offset < value.totalBytes) transfers.push(transfer)
      else stage.awaitingAnswerFrom.add(node)
      const head = encodeStageHead(stage.stageId, value.totalBytes, offset, bytes)
      // The stream sends the bytes without copying them. It needs its own reference, since the stage may end first.
      value.retain()
      if (!stream.sendParts(head, value.views(offset, bytes), () => value.release())) queue.blocked = true
      queue.steps.spend(bytes)
    }
  }

  #queueOf(node: NodeIndex): PeerQueue {
    let queue = this.#queues.get(node)
    if (queue === undefined) {
      const newQueue: PeerQueue = {
        stream: undefined,
        transfers: [],
        blocked: false,
        lostStreamCount: 0,
        steps: new StreamThrottle(this.#work, () => this.#sendChunks(node, newQueue)),
      }
      queue = newQueue
      this.#queues.set(node, queue)
    }
    return queue
  }
}
