/** Brings the marks of tags (engine/invalidation-stamps.ts) to other nodes, in the frames MARKS and HELD_MARKS. */

import { ByteReader } from '../../kernel/bytes.ts'
import { FRAME_HEADROOM, type FrameType, sealFrame } from '../../wire/frames.ts'
import type { NodeState } from '../state/node-state.ts'

export type InvalidationStampsParts = Pick<NodeState, 'engine' | 'clock'>

/** Frames with the changes after position `since`. Before feature level 7 there are none. */
export function* invalidationStampFrames(
  { engine, clock }: InvalidationStampsParts,
  type: FrameType,
  since: number,
): Generator<Uint8Array> {
  for (const section of engine.invalidationStamps.sections(since, () => clock.monotonicMs())) {
    // Most sections have one row. Buffer cuts those from a pool, and a ByteWriter would allocate twice.
    const message = Buffer.allocUnsafe(FRAME_HEADROOM + 1 + section.length)
    message[FRAME_HEADROOM] = type
    message.set(section, FRAME_HEADROOM + 1)
    sealFrame(message)
    yield message
  }
}

/** @throws CacheError PROTOCOL_ERROR if the frame is malformed */
export function mergeInvalidationStamps({ engine, clock }: InvalidationStampsParts, body: Uint8Array): void {
  engine.invalidationStamps.merge(new ByteReader(body, 1), clock.monotonicMs())
}
