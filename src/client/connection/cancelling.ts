/** Cancels operations: an unsent operation is overwritten in its frame, and a sent one is named in a CANCEL frame. */

import { ByteWriter } from '../../kernel/bytes.ts'
import { beginFrame, FrameType, finishFrame } from '../../wire/frames.ts'
import { Opcode } from '../../wire/operations.ts'

/** The most request ids in one CANCEL frame. */
const IDS_PER_FRAME_MAX = 4096

/**
 * Overwrites an operation with a no-op of the same length. A no-op is an opcode, a flags byte, and the number of bytes
 * to skip as a varint of one or three bytes.
 */
export function overwriteWithNoOp(bytes: Uint8Array, start: number, end: number): void {
  const length = end - start
  bytes[start] = Opcode.none
  bytes[start + 1] = 0
  if (length - 3 < 0x80) {
    bytes[start + 2] = length - 3
    return
  }
  const skippedBytes = length - 5
  bytes[start + 2] = (skippedBytes & 0x7f) | 0x80
  bytes[start + 3] = ((skippedBytes >>> 7) & 0x7f) | 0x80
  bytes[start + 4] = skippedBytes >>> 14
}

export function* encodeCancelFrames(ids: readonly number[]): Generator<Uint8Array> {
  for (let from = 0; from < ids.length; from += IDS_PER_FRAME_MAX) {
    const w = new ByteWriter(16 + 4 * Math.min(IDS_PER_FRAME_MAX, ids.length - from))
    beginFrame(w, FrameType.cancel)
    for (const id of ids.slice(from, from + IDS_PER_FRAME_MAX)) w.uint32(id)
    yield finishFrame(w)
  }
}
