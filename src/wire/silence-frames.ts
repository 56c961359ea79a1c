/**
 * Frames with which members of an in-sync set ask each other whether they still hear a process (docs/internals/replication.md,
 * "Silent processes"), on the `operations` streams between nodes. From feature level 4 on.
 *
 * ```
 * SILENCE := type(0x2f) round:varint count:varint incarnation:text*      the processes that the sender does not hear
 * SILENT  := type(0xad) round:varint count:varint incarnation:text*      those of them that the receiver does not hear
 * ```
 */

import { type ByteReader, ByteWriter } from '../kernel/bytes.ts'
import { beginFrame, type FrameType, finishFrame } from './frames.ts'

export interface Silence {
  /** Number of the question. */
  readonly round: number
  readonly incarnations: readonly string[]
}

const INCARNATION_BYTES_MAX = 64

export function encodeSilence(
  type: typeof FrameType.silence | typeof FrameType.silent,
  { round, incarnations }: Silence,
): Uint8Array {
  const w = new ByteWriter(32 + 20 * incarnations.length)
  beginFrame(w, type)
  w.varint(round)
  w.varint(incarnations.length)
  for (const incarnation of incarnations) w.text(incarnation)
  return finishFrame(w)
}

export function decodeSilence(r: ByteReader): Silence {
  const round = r.varint()
  const incarnations: string[] = []
  for (let count = r.varint(); count > 0; count--) incarnations.push(r.text(INCARNATION_BYTES_MAX))
  return { round, incarnations }
}
