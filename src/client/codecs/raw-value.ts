/** The gateway and some tools pass on values that other clients encoded. This codec leaves those values undecoded. */

import { ByteWriter } from '../../kernel/bytes.ts'
import { CacheError } from '../../kernel/errors.ts'
import { Codec } from '../../wire/operations.ts'
import { releaseIfLarge } from './release.ts'
import { ValueCodec } from './value-codec.ts'

/** The codec byte of a Redis hash (proxy/data/hash.ts). */
export const HASH_CODEC: number = Codec.msgpack | 0x10

/** The stored bytes of a value, and the codec byte that names their format (wire/operations.ts). */
export class RawValue {
  readonly codec: number
  readonly bytes: Uint8Array

  constructor(codec: number, bytes: Uint8Array) {
    this.codec = codec
    this.bytes = bytes
  }
}

/** Returns the stored form of a counter. */
export function rawCounter(count: number): RawValue {
  const w = new ByteWriter(Float64Array.BYTES_PER_ELEMENT)
  w.float64(count)
  return new RawValue(Codec.counter, w.toBytes())
}

export class RawValueCodec extends ValueCodec {
  #lastMessage: RawValue | undefined

  constructor() {
    super({ serializer: 'msgpack', compressFromBytes: Number.POSITIVE_INFINITY, rawBytesMax: 0 })
  }

  override encode(value: unknown): void {
    if (!(value instanceof RawValue)) throw new CacheError('INTERNAL', 'this client stores raw values only')
    this.codec = value.codec
    this.bytes = value.bytes
    this.start = 0
    this.end = value.bytes.length
    releaseIfLarge(this.end, this.release)
  }

  /** The subscriptions of a channel share one copy of each message, because a gateway may have a thousand of them. */
  override decodeMessage(codec: number, bytes: Uint8Array, start: number, end: number): RawValue {
    const last = this.#lastMessage
    if (last?.codec === codec && Buffer.compare(last.bytes, bytes.subarray(start, end)) === 0) return last
    this.#lastMessage = this.decode(codec, bytes, start, end)
    return this.#lastMessage
  }

  override decode(codec: number, bytes: Uint8Array, start: number, end: number, owned = false): RawValue {
    const part = bytes.subarray(start, end)
    return new RawValue(codec, owned ? part : new Uint8Array(part))
  }
}

/** Creates the raw codec that the parts of a client share through `core.features`. */
export function rawCodec(): RawValueCodec {
  return new RawValueCodec()
}
