/**
 * Encodes and decodes the frames that carry invalidation stamps between nodes. A stamp is the Lamport timestamp of a
 * tag's last invalidation (engine/invalidation-stamps.ts).
 */

import { ByteReader } from '../../kernel/bytes.ts'
import { FRAME_HEADROOM, type FrameType, sealFrame } from '../../wire/frames.ts'
import type { NodeState } from '../state/node-state.ts'

export type InvalidationStampsParts = Pick<NodeState, 'engine' | 'clock'>

/**
 * The engine numbers the changes to its stamps. This yields frames with the stamps that changed after number `since`.
 */
export function* invalidationStampFrames(
  { engine, clock }: InvalidationStampsParts,
  type: FrameType,
  since: number,
): Generator<Uint8Array> {
  for (const section of engine.invalidationStamps.sections(since, () => clock.monotonicMs())) {
    // Most frames hold a single stamp. `Buffer` takes such small sizes from a pool, so it is cheaper than a ByteWriter.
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
