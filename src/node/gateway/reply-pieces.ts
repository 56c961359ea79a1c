/**
 * Cuts one reply of a gRPC stream into pieces. Between the pieces it keeps only the bytes around the value, so a caller
 * that pauses holds one piece instead of the expanded value.
 */

import { freeResult } from '../../client/codecs/compression.ts'
import {
  dataOf,
  type ReplyFrame,
  type ReplyWire,
  type StreamReply,
} from '../../wire/services/cache-streams.ts'

export class ReplyPieces {
  readonly #wire: ReplyWire
  readonly #make: () => StreamReply
  readonly #isExpanded: boolean
  #frame: ReplyFrame | undefined
  #takenBytes = 0
  /** Whether some pieces have been taken, but not the last one. */
  isPartial = false

  /**
   * @param make returns the same value at each call
   * @param isExpanded whether `make` decompresses the value into a new buffer
   */
  constructor(wire: ReplyWire, make: () => StreamReply, isExpanded: boolean) {
    this.#wire = wire
    this.#make = make
    this.#isExpanded = isExpanded
  }

  /** Returns the next bytes of the encoded reply. */
  take(bytesMax: number): Uint8Array[] {
    const reply = this.#make()
    const data = dataOf(reply)
    this.#frame ??= this.#wire.frame(reply)
    const { head, tail } = this.#frame
    const piece = slice([head, data, tail], this.#takenBytes, this.#takenBytes + bytesMax)
    this.#takenBytes += bytesMax
    this.isPartial = this.#takenBytes < head.length + data.length + tail.length
    if (!this.#isExpanded || data.length <= bytesMax) return piece
    // `Buffer.concat` would keep a whole slab of its pool alive.
    const copy = Buffer.allocUnsafeSlow(piece.reduce((sum, { length }) => sum + length, 0))
    let at = 0
    for (const part of piece) {
      copy.set(part, at)
      at += part.length
    }
    freeResult(data)
    return [copy]
  }
}

/** Returns the bytes from `start` to `end` of the joined parts, without copying them. */
function slice(parts: readonly Uint8Array[], start: number, end: number): Uint8Array[] {
  let offset = 0
  return parts.flatMap((part) => {
    const within = part.subarray(Math.max(0, start - offset), Math.max(0, end - offset))
    offset += part.length
    return within.length > 0 ? [within] : []
  })
}
