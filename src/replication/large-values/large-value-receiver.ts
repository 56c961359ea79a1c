/**
 * Receives large values ahead of the log records that store them, so that a large value never delays the log of its
 * partition. A value that is held for its record is called a stage, and the record refers to it by its stage id.
 *
 * The stages of all senders together take at most `bytesMax`. A further stage is refused, and the replica that needs it
 * lags until there is room. The stages of a sender are dropped when its bulk stream ends.
 */

import { type Engine, INLINE_VALUE_BYTES_MAX, type LargeValue } from '../../engine/engine.ts'
import { CacheError } from '../../kernel/errors.ts'
import type { NodeIndex } from '../../topology/topology.ts'
import type { StageChunk } from '../../wire/peers/peer-frames.ts'

interface Stage {
  readonly value: LargeValue
  readonly totalBytes: number
  receivedBytes: number
}

/** Whether further chunks are expected (`more`), the value is complete (`whole`), or there is no room for it. */
export type ChunkResult = 'more' | 'whole' | 'refused'

export class LargeValueReceiver {
  readonly #engine: Engine
  readonly #bytesMax: number
  readonly #valueBytesMax: number
  readonly #onOutOfMemory: ((bytes: number) => void) | undefined
  readonly #stagesBySender = new Map<NodeIndex, Map<number, Stage>>()
  #heldBytes = 0

  /** @param onOutOfMemory called with the size of a value for which the node has no memory */
  constructor(
    engine: Engine,
    bytesMax: number,
    valueBytesMax: number,
    onOutOfMemory?: (bytes: number) => void,
  ) {
    this.#onOutOfMemory = onOutOfMemory
    this.#engine = engine
    this.#bytesMax = bytesMax
    this.#valueBytesMax = valueBytesMax
  }

  get stageCount(): number {
    return [...this.#stagesBySender.values()].reduce((sum, stages) => sum + stages.size, 0)
  }

  get heldBytes(): number {
    return this.#heldBytes
  }

  /** Adds a chunk to its value. @throws CacheError PROTOCOL_ERROR if chunks are not consecutive */
  chunk(node: NodeIndex, chunk: StageChunk, body: Uint8Array): ChunkResult {
    let stages = this.#stagesBySender.get(node)
    if (stages === undefined) {
      stages = new Map()
      this.#stagesBySender.set(node, stages)
    }
    if (chunk.offset === 0) {
      this.drop(node, chunk.stageId)
      if (chunk.totalBytes <= INLINE_VALUE_BYTES_MAX) {
        throw new CacheError(
          'PROTOCOL_ERROR',
          `a stage of ${chunk.totalBytes} bytes, which is no large value`,
        )
      }
      if (chunk.totalBytes > this.#valueBytesMax || this.#heldBytes + chunk.totalBytes > this.#bytesMax)
        return 'refused'
      const value = this.#allocate(chunk.totalBytes)
      if (value === undefined) return 'refused'
      stages.set(chunk.stageId, { value, totalBytes: chunk.totalBytes, receivedBytes: 0 })
      this.#heldBytes += chunk.totalBytes
    }
    const stage = stages.get(chunk.stageId)
    // The stage was refused at its first chunk, so its remaining chunks are ignored.
    if (stage === undefined) return 'more'
    const bytes = chunk.end - chunk.start
    if (chunk.offset !== stage.receivedBytes || stage.receivedBytes + bytes > stage.totalBytes) {
      throw new CacheError(
        'PROTOCOL_ERROR',
        `a chunk at ${chunk.offset} of a stage that stands at ${stage.receivedBytes}`,
      )
    }
    stage.value.append(body, chunk.start, chunk.end)
    stage.receivedBytes += bytes
    return stage.receivedBytes === stage.totalBytes ? 'whole' : 'more'
  }

  has(node: NodeIndex, stageId: number): boolean {
    return this.peek(node, stageId) !== undefined
  }

  /** The value, if it is complete. */
  peek(node: NodeIndex, stageId: number): LargeValue | undefined {
    const stage = this.#stagesBySender.get(node)?.get(stageId)
    return stage !== undefined && stage.receivedBytes === stage.totalBytes ? stage.value : undefined
  }

  /** Releases a stage whose value has been stored in an entry, which holds its own reference. */
  release(node: NodeIndex, stageId: number): void {
    const stage = this.#stagesBySender.get(node)?.get(stageId)
    if (stage === undefined) return
    this.#stagesBySender.get(node)?.delete(stageId)
    this.#heldBytes -= stage.totalBytes
    stage.value.release()
  }

  drop(node: NodeIndex, stageId: number): void {
    this.release(node, stageId)
  }

  /** Drops the stages of a sender whose stream has ended. The sender transfers again what is still needed. */
  dropSender(node: NodeIndex): void {
    for (const stageId of [...(this.#stagesBySender.get(node)?.keys() ?? [])]) this.drop(node, stageId)
    this.#stagesBySender.delete(node)
  }

  #allocate(totalBytes: number): LargeValue | undefined {
    try {
      return this.#engine.newLargeValue(totalBytes)
    } catch (error) {
      if (!(error instanceof CacheError) || error.code !== 'OVERLOADED') throw error
      this.#onOutOfMemory?.(totalBytes)
      return undefined
    }
  }
}
