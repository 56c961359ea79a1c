/**
 * Frames with which members of an in-sync set ask each other whether they still hear a process
 * (docs/internals/replication/failover.md, "Silent processes"), on the `operations` streams between nodes. From feature
 * level 4 on.
 *
 * ```
 * SILENCE := type(0x2f) round:varint count:varint incarnation:text*      the processes that the sender does not hear
 * SILENT  := type(0xad) round:varint count:varint incarnation:text*      those of them that the receiver does not hear
 * ```
 */

import type { ByteReader } from '../kernel/bytes.ts'
import type { FrameType } from './frames.ts'
import { encodeFrame, list, struct, text, varint } from './layouts.ts'

export interface Silence {
  /** The number of the SILENCE request, which the SILENT answer repeats. */
  readonly round: number
  readonly incarnations: readonly string[]
}

const SILENCE = struct<Silence>({ round: varint, incarnations: list(text(64), 'incarnations') })

export function encodeSilence(
  type: typeof FrameType.silence | typeof FrameType.silent,
  silence: Silence,
): Uint8Array {
  return encodeFrame(type, SILENCE, silence)
}

export function decodeSilence(r: ByteReader): Silence {
  return SILENCE.read(r)
}
