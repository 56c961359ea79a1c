/**
 * Encodes a reply of Subscribe or Watch without copying the data of its value. grpc-js would copy the data twice for
 * each stream. The format is described at https://protobuf.dev/programming-guides/encoding/.
 */

import { ByteReader, ByteWriter } from '../../../kernel/bytes.ts'
import { dataOf, type ReplyFrame, type StreamReply } from '../../../wire/services/cache-streams.ts'
import { PREFIX_BYTES, writeMessage } from '../message-framing.ts'

/** The numbers of the fields in proto/cache.proto that lead from a reply to its data. */
const PATH_OF_MESSAGE = [2, 2, 1]
const PATH_OF_CHANGE = [2, 3, 1]
/** Stands in for the data, because an encoder may leave an empty field out. */
const PLACEHOLDER = Buffer.alloc(1)
const NOTHING = new Uint8Array(0)
const WIRE_TYPE_VARINT = 0

/** @param expandedBytes if given, the frame is for the decompressed value, which has this length */
export function frameOf(
  reply: StreamReply,
  serialize: (reply: StreamReply) => Uint8Array,
  expandedBytes?: number,
): ReplyFrame {
  const dataBytes = expandedBytes ?? dataOf(reply).length
  const standIn = expandedBytes === undefined ? { data: PLACEHOLDER } : { data: PLACEHOLDER, lz4: false }
  let frame: ReplyFrame
  if ('message' in reply) {
    const message = { ...reply.message, value: { ...reply.message.value, ...standIn } }
    frame = around(serialize({ message }), PATH_OF_MESSAGE, dataBytes)
  } else if ('change' in reply && reply.change.value !== undefined) {
    const change = { ...reply.change, value: { ...reply.change.value, ...standIn } }
    frame = around(serialize({ ...reply, change }), PATH_OF_CHANGE, dataBytes)
  } else frame = { head: serialize(reply), tail: NOTHING }
  const head = Buffer.allocUnsafe(PREFIX_BYTES + frame.head.length)
  writeMessage(head, 0, frame.head, dataBytes + frame.tail.length)
  return { head, tail: frame.tail }
}

/** Cuts the field at `path` out of the message, and corrects the lengths for `dataBytes` in its place. */
function around(message: Uint8Array, path: readonly number[], dataBytes: number): ReplyFrame {
  if (path.length === 0) return { head: NOTHING, tail: NOTHING }
  const r = new ByteReader(message)
  for (let tag = r.varint(); tag >> 3 !== path[0]; tag = r.varint()) {
    if ((tag & 7) === WIRE_TYPE_VARINT) r.varint()
    else r.blob()
  }
  const before = message.subarray(0, r.at)
  const inner = around(r.blob(), path.slice(1), dataBytes)
  const length = new ByteWriter(8)
  length.varint(inner.head.length + dataBytes + inner.tail.length)
  return {
    head: Buffer.concat([before, length.toBytes(), inner.head]),
    tail: Buffer.concat([inner.tail, message.subarray(r.at)]),
  }
}
