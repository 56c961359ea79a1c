/**
 * Sends large values to other replicas before the write that stores them is logged. They are sent in chunks on separate
 * streams, so that small operations of the same partition can pass them.
 *
 * A value that is held for such transfers is called a stage, and its log record refers to it by its stage id. A stage
 * lasts until its write is refused or its record leaves the backlog (the buffer of recent log records), since a replica
 * that reconnects may need the value again. Transfers to one peer alternate chunk by chunk, as fast as its stream
 * drains and small operations permit (bulk-pace.ts).
 *
 * A value of medium size may be staged without recipients. It is then sent on the log stream, together with its record
 * (followers/log-sender.ts).
 *
 * The staged values whose writes are not logged yet take at most `bytesMax`. More are refused with OVERLOADED.
 */

import type { LargeValue } from '../../engine/engine.ts'
import { CacheError } from '../../kernel/errors.ts'
import type { NodeIndex } from '../../topology/topology.ts'
import { FrameType, UPLOAD_CHUNK_BYTES } from '../../wire/frames.ts'
import { encodeStageHead, encodeStageState } from '../../wire/peer-frames.ts'
import type { FrameStream } from '../../wire/transport.ts'
import type { BulkPace, BulkSteps } from './bulk-pace.ts'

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
  readonly refused: Set<NodeIndex>
  /** Peers that were sent every byte and have not answered. */
  readonly sent: Set<NodeIndex>
  /** Peers to which the value was or will be sent. */
  readonly nodes: NodeIndex[]
  /** How many peers must hold the value before its write may be logged. It is undefined once `done` was called. */
  waiting: { readonly needed: number; readonly done: (error: CacheError | undefined) => void } | undefined
}

interface Transfer {
  readonly stage: Stage
  offset: number
}

/** The bulk stream to one peer, and the transfers that are queued for it. */
interface Lane {
  stream: FrameStream | undefined
  readonly transfers: Transfer[]
  blocked: boolean
  lostStreams: number
  readonly steps: BulkSteps
}

export class LargeValueSender {
  readonly bytesMax: number
  readonly #lanes = new Map<NodeIndex, Lane>()
  readonly #stages = new Map<number, Stage>()
  #lastStageId = 0
  /** The bytes of the stages whose writes are not logged yet. */
  #pendingBytes = 0
  readonly #onAnswer: (node: NodeIndex, refusedStageId?: number) => void
  readonly #pace: BulkPace

  /**
   * @param onAnswer called when a peer has received or refused the value of a write that is already logged, because the
   * log to that peer may be waiting for the value
   */
  constructor(
    bytesMax: number,
    pace: BulkPace,
    onAnswer: (node: NodeIndex, refusedStageId?: number) => void,
  ) {
    this.bytesMax = bytesMax
    this.#pace = pace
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
  lostStreams(node: NodeIndex): number {
    return this.#lane(node).lostStreams
  }

  /** The bytes of the stage that are still queued for the peer. */
  unsentBytes(node: NodeIndex, stageId: number): number {
    const transfer = this.#lane(node).transfers.find(({ stage }) => stage.stageId === stageId)
    return transfer === undefined ? 0 : transfer.stage.value.totalBytes - transfer.offset
  }

  /**
   * Sends `value` to `nodes`. `done` is called once `needed` of them hold it, or with an error if that is not possible.
   * Takes its own reference to the value.
   * @throws CacheError OVERLOADED
   */
  begin(
    value: LargeValue,
    nodes: readonly NodeIndex[],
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
      refused: new Set(),
      sent: new Set(),
      nodes: [...nodes],
      waiting: { needed, done },
    }
    this.#stages.set(stageId, stage)
    this.#pendingBytes += value.totalBytes
    for (const node of nodes) this.#enqueue(node, stage)
    if (needed === 0) this.#settle(stage, undefined)
    return stageId
  }

  /** Stages a value that is already stored here, so that other replicas can get it. Returns the stage id. */
  keep(value: LargeValue): number {
    this.#lastStageId = (this.#lastStageId + 1) >>> 0
    const stageId = this.#lastStageId
    this.#stages.set(stageId, {
      stageId,
      value: value.retain(),
      holders: new Set(),
      refused: new Set(),
      sent: new Set(),
      nodes: [],
      waiting: undefined,
    })
    return stageId
  }

  /** Returns the staged value, unless the node is among its recipients on the bulk streams. */
  unsent(node: NodeIndex, stageId: number): StagedValue | undefined {
    const stage = this.#stages.get(stageId)
    return stage?.nodes.includes(node) === false ? stage : undefined
  }

  /** Whether `node` still lacks the stage. If so, a transfer is started unless one is running. */
  missing(node: NodeIndex, stageId: number): boolean {
    const stage = this.#stages.get(stageId)
    if (stage === undefined || stage.holders.has(node)) return false
    this.#enqueue(node, stage)
    return true
  }

  /** Whether the node refused the stage when it was last sent. */
  wasRefused(node: NodeIndex, stageId: number): boolean {
    return this.#stages.get(stageId)?.refused.has(node) === true
  }

  /** Ends a stage that is no longer needed. Peers drop what they received and did not apply. */
  end(stageId: number): void {
    const stage = this.#stages.get(stageId)
    if (stage === undefined) return
    this.#stages.delete(stageId)
    this.#settle(stage, new CacheError('ABORTED', 'the write was abandoned'))
    // Even the value of a logged write is recalled, because a lagging peer may hold it and never receive the record.
    this.#recall(stage, () => false)
    stage.value.release()
  }

  /** Tells the peers that no longer need the stage to drop it. A later call of `missing` sends it again. */
  recall(stageId: number, isNeededBy: (node: NodeIndex) => boolean): void {
    const stage = this.#stages.get(stageId)
    if (stage !== undefined && stage.nodes.length > 0) this.#recall(stage, isNeededBy)
  }

  linkUp(node: NodeIndex, stream: FrameStream): void {
    const lane = this.#lane(node)
    lane.stream = stream
    lane.blocked = false
    for (const stage of this.#stages.values()) {
      if (stage.waiting !== undefined && stage.nodes.includes(node)) this.#enqueue(node, stage)
    }
    this.#pump(node, lane)
    // Replicas that waited for a stage on the old stream request it again.
    this.#onAnswer(node)
  }

  /** The peer may have restarted, so it counts as holding no stage any more. */
  linkDown(node: NodeIndex): void {
    const lane = this.#lane(node)
    lane.stream = undefined
    lane.lostStreams++
    lane.steps.stop()
    lane.transfers.length = 0
    for (const stage of this.#stages.values()) {
      stage.holders.delete(node)
      stage.refused.delete(node)
      stage.sent.delete(node)
    }
  }

  drained(node: NodeIndex): void {
    const lane = this.#lane(node)
    lane.blocked = false
    this.#pump(node, lane)
  }

  /** Handles a peer's report that it holds the whole value (`ok`), or has refused it. */
  answered(node: NodeIndex, stageId: number, ok: boolean): void {
    const stage = this.#stages.get(stageId)
    if (stage === undefined || !stage.nodes.includes(node)) return
    stage.sent.delete(node)
    if (!ok) {
      stage.refused.add(node)
      this.#endTransfer(node, stage)
      const { waiting } = stage
      if (waiting === undefined) this.#onAnswer(node, stageId)
      const left = stage.nodes.filter((one) => !stage.refused.has(one)).length
      if (waiting !== undefined && left < waiting.needed) {
        this.#settle(
          stage,
          new CacheError('OVERLOADED', 'the replicas have no room for this value: try again later'),
        )
      }
      return
    }
    stage.holders.add(node)
    if (stage.waiting === undefined) {
      this.#onAnswer(node)
      return
    }
    // The holders are counted afresh, because a peer whose stream has broken no longer holds the value.
    if (stage.holders.size >= stage.waiting.needed) this.#settle(stage, undefined)
  }

  close(): void {
    for (const stageId of [...this.#stages.keys()]) this.end(stageId)
    for (const lane of this.#lanes.values()) lane.steps.stop()
  }

  #recall(stage: Stage, isNeededBy: (node: NodeIndex) => boolean): void {
    for (const node of stage.nodes.filter((one) => !isNeededBy(one))) {
      this.#endTransfer(node, stage)
      this.#lane(node).stream?.send(encodeStageState(FrameType.stageDrop, stage.stageId, false))
      stage.nodes.splice(stage.nodes.indexOf(node), 1)
      stage.holders.delete(node)
      stage.sent.delete(node)
    }
  }

  #endTransfer(node: NodeIndex, stage: Stage): void {
    const { transfers } = this.#lane(node)
    const at = transfers.findIndex((transfer) => transfer.stage === stage)
    if (at >= 0) transfers.splice(at, 1)
  }

  #settle(stage: Stage, error: CacheError | undefined): void {
    const { waiting } = stage
    if (waiting === undefined) return
    stage.waiting = undefined
    this.#pendingBytes -= stage.value.totalBytes
    waiting.done(error)
  }

  #enqueue(node: NodeIndex, stage: Stage): void {
    const lane = this.#lane(node)
    if (lane.stream === undefined && stage.waiting === undefined) return
    if (stage.sent.has(node) || lane.transfers.some((transfer) => transfer.stage === stage)) return
    if (stage.refused.has(node)) stage.refused.delete(node)
    if (!stage.nodes.includes(node)) stage.nodes.push(node)
    lane.transfers.push({ stage, offset: 0 })
    this.#pump(node, lane)
  }

  #pump(node: NodeIndex, lane: Lane): void {
    const { stream, transfers } = lane
    while (stream !== undefined && lane.stream === stream && !lane.blocked && !lane.steps.isResting) {
      const transfer = transfers.shift()
      if (transfer === undefined) return
      const { stage, offset } = transfer
      const { value } = stage
      const bytes = Math.min(UPLOAD_CHUNK_BYTES, value.totalBytes - offset)
      transfer.offset += bytes
      // An unfinished transfer goes to the end of the queue, so that transfers alternate.
      if (transfer.offset < value.totalBytes) transfers.push(transfer)
      else stage.sent.add(node)
      const head = encodeStageHead(stage.stageId, value.totalBytes, offset, bytes)
      // The stream sends the bytes without copying them. It needs its own reference, since the stage may end first.
      value.retain()
      if (!stream.sendParts(head, value.views(offset, bytes), () => value.release())) lane.blocked = true
      lane.steps.spend(bytes)
    }
  }

  #lane(node: NodeIndex): Lane {
    let lane = this.#lanes.get(node)
    if (lane === undefined) {
      const added: Lane = {
        stream: undefined,
        transfers: [],
        blocked: false,
        lostStreams: 0,
        steps: this.#pace.steps(() => this.#pump(node, added)),
      }
      lane = added
      this.#lanes.set(node, lane)
    }
    return lane
  }
}
