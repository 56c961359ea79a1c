/**
 * Receives a medium value: a value that is too large to be inside its log record, but small enough for the log stream.
 * The primary sends it just before the frame whose last record stores it.
 *
 * Only one value is held, and only until that frame is applied. If the primary sends a record again, it also sends the
 * value again.
 */

import { type Engine, INLINE_VALUE_BYTES_MAX } from '../../engine/engine.ts'
import { CacheError, toCacheError } from '../../kernel/errors.ts'
import { MEDIUM_VALUE_BYTES_MAX } from '../../wire/frames.ts'
import type { StageChunk } from '../../wire/peers/peer-frames.ts'
import type { StagedValue } from './large-value-sender.ts'

export class CarriedValue {
  /** Whether a value arrived for which there was no memory. */
  isRefused = false
  readonly #engine: Engine
  #incomingValue: StagedValue | undefined

  constructor(engine: Engine) {
    this.#engine = engine
  }

  /** The value, if it is complete. */
  get completeValue(): StagedValue | undefined {
    return this.#incomingValue?.value.complete === true ? this.#incomingValue : undefined
  }

  /** @throws CacheError PROTOCOL_ERROR if the value is not medium, or its chunks are not consecutive */
  addChunk({ stageId, totalBytes, offset, start, end }: StageChunk, body: Uint8Array): void {
    if (offset === 0) this.#begin(stageId, totalBytes)
    if (this.isRefused) return
    const value = this.#incomingValue?.stageId === stageId ? this.#incomingValue.value : undefined
    if (value?.length !== offset || offset + end - start > value.totalBytes)
      throw new CacheError('PROTOCOL_ERROR', `a chunk at ${offset} of a record's value is out of order`)
    value.append(body, start, end)
  }

  drop(): void {
    this.#incomingValue?.value.release()
    this.#incomingValue = undefined
    this.isRefused = false
  }

  #begin(stageId: number, totalBytes: number): void {
    this.drop()
    if (totalBytes <= INLINE_VALUE_BYTES_MAX || totalBytes > MEDIUM_VALUE_BYTES_MAX)
      throw new CacheError('PROTOCOL_ERROR', `a value of ${totalBytes} bytes does not travel with its record`)
    try {
      this.#incomingValue = { stageId, value: this.#engine.newLargeValue(totalBytes) }
    } catch (error) {
      if (toCacheError(error).code !== 'OVERLOADED') throw error
      this.isRefused = true
    }
  }
}
