/**
 * The frames with which in-sync replicas ask each other whether a process has stopped responding
 * (docs/internals/replication/failover.md, "Silent processes"). Nodes send these frames on their `operations` streams.
 *
 * ```
 * SILENCE := type(0x2f) round:varint count:varint incarnation:text*
 * SILENT  := type(0xad) round:varint count:varint incarnation:text*
 * ```
 * SILENCE lists the processes from which the sender hears nothing. The answer, SILENT, lists the subset from which the
 * answering node hears nothing either.
 */

import type { ByteReader } from '../../kernel/bytes.ts'
import type { FrameType } from '../frames.ts'
import { encodeFrame, list, struct, text, varint } from '../layouts.ts'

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
