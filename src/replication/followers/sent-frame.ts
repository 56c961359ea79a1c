/**
 * What the sender remembers about a log frame until it is acknowledged. A frame may carry one *medium value*: a value
 * that is too large to be part of its record, and is sent just before the frame on the same stream.
 */

import { DOWNLOAD_CHUNK_BYTES, FrameType } from '../../wire/frames.ts'
import { encodeStageHead } from '../../wire/peers/peer-frames.ts'
import type { FrameStream } from '../../wire/transport.ts'
import type { StagedValue } from '../large-values/large-value-sender.ts'

/** Partition, epoch and sequence of each record in one frame. */
export class SentFrame {
  frameNumber = 0
  bytes = 0
  recordCount = 0
  /** The medium value of the frame's last record, until the value is sent. */
  mediumValue: StagedValue | undefined
  sentMs = 0
  /** The frame's place in the order of all frames to all peers. `frameNumber` counts only the frames to one peer. */
  stamp = 0
  /** The number of tag invalidation updates that were sent before this frame. The frame's ACK confirms them too. */
  invalidationStampsSent = 0
  partitions: Int32Array = new Int32Array(64)
  epochs: Uint32Array = new Uint32Array(64)
  sequences: Float64Array = new Float64Array(64)

  add(partition: number, partitionEpoch: number, sequence: number): void {
    if (this.recordCount === this.partitions.length) {
      const partitions = new Int32Array(this.recordCount * 2)
      partitions.set(this.partitions)
      this.partitions = partitions
      const epochs = new Uint32Array(this.recordCount * 2)
      epochs.set(this.epochs)
      this.epochs = epochs
      const sequences = new Float64Array(this.recordCount * 2)
      sequences.set(this.sequences)
      this.sequences = sequences
    }
    this.partitions[this.recordCount] = partition
    this.epochs[this.recordCount] = partitionEpoch
    this.sequences[this.recordCount++] = sequence
  }
}

/**
 * Sends a medium value without copying it. Each chunk holds a reference to the value until the chunk is written,
 * because the log may release the value before then.
 */
export function sendValue(stream: FrameStream, { stageId, value }: StagedValue): void {
  const { totalBytes } = value
  stream.join?.()
  for (let offset = 0; offset < totalBytes; offset += DOWNLOAD_CHUNK_BYTES) {
    const bytes = Math.min(DOWNLOAD_CHUNK_BYTES, totalBytes - offset)
    const head = encodeStageHead(stageId, totalBytes, offset, bytes, FrameType.recordValue)
    stream.sendParts(head, value.retain().views(offset, bytes), () => value.release())
  }
}

/** Whether frame number `a` comes after `b`; numbers wrap at 2^32. */
export function isLaterFrame(a: number, b: number): boolean {
  return ((a - b) | 0) > 0
}
