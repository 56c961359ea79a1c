/**
 * Sends large values to other replicas before the operation that stores them is ordered. They are sent in chunks on
 * separate streams, so that small operations of the same partition can pass them.
 *
 * A stage lasts from `begin` to `end`: until its operation was refused, or its record has left the backlog, since a
 * replica that returns may need it again. Transfers to one peer alternate chunk by chunk, as fast as its stream drains
 * and small operations permit (bulk-pace.ts).
 *
 * A medium value may be staged for nobody. It then travels with its record (followers/log-sender.ts).
 *
 * At most `bytesMax` of values may be staged and not yet ordered; more are refused with OVERLOADED.
 */

import type { LargeValue } from '../../engine/engine.ts'
import { CacheError } from '../../kernel/errors.ts'
import type { NodeIndex } from '../../topology/topology.ts'
import { FrameType, UPLOAD_CHUNK_BYTES } from '../../wire/frames.ts'
import { encodeStageHead, encodeStageState } from '../../wire/peer-frames.ts'
import type { FrameStream } from '../../wire/transport.ts'
import type { BulkPace, BulkSteps } from './bulk-pace.ts'

/** A large value whose bytes enough replicas hold. */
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
  /** Peers to which it was or will be sent. */
  readonly nodes: NodeIndex[]
  /** Peers still needed before the operation may be ordered; undefined once `done` was called. */
  waiting: { readonly needed: number; readonly done: (error: CacheError | undefined) => void } | undefined
}

interface Transfer {
  readonly stage: Stage
  offset: number
}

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
  /** Bytes of stages whose operation is not ordered yet. */
  #pendingBytes = 0
  readonly #onAnswer: (node: NodeIndex, refusedStageId?: number) => void
  readonly #pace: BulkPace

  /** @param onAnswer called when a peer received or refused a stage that was already ordered, for which replicas may wait */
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

  /** Copies stage values only while this holds, so that writes find room. */
  get isHalfEmpty(): boolean {
    return this.#pendingBytes <= this.bytesMax / 2
  }

  /** How often the peer has dropped all that it was sent. */
  lostStreams(node: NodeIndex): number {
    return this.#lane(node).lostStreams
  }

  /** What is left of a transfer under way. */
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

  /** Keeps a value that this node received as a follower, so that it can supply others. @returns its stage */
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

  /** The stage, if it is not sent to the node from here. */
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
    // Also if its record left the backlog: a peer that lags then may hold the bytes and never receive the record.
    this.#recall(stage, () => false)
    stage.value.release()
  }

  /** Peers that do not need the stage drop it. `missing` would send it again. */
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

  /** The peer's answer to a stage. */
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
    // Counted each time, since a peer whose stream broke is no longer a holder.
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
      // Appended after the others, so that transfers alternate.
      if (transfer.offset < value.totalBytes) transfers.push(transfer)
      else stage.sent.add(node)
      const head = encodeStageHead(stage.stageId, value.totalBytes, offset, bytes)
      // Sent without a copy, and retained until then: the stage may end earlier.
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
