/**
 * Builds the body of a STAGE frame, which carries one chunk of a large value to a replica. The body is one contiguous
 * buffer, as the receiver sees it.
 */

import { FRAME_HEADROOM, joinFrame } from '../../../src/wire/frames.ts'
import { encodeStageHead } from '../../../src/wire/peers/peer-frames.ts'

export function stageBody(
  stageId: number,
  totalBytes: number,
  offset: number,
  chunk: Uint8Array,
): Uint8Array {
  return joinFrame(encodeStageHead(stageId, totalBytes, offset, chunk.length), [chunk]).slice(FRAME_HEADROOM)
}
