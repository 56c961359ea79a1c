/** Splits a list of tags into the requests that invalidate them. */

import { ByteWriter } from '../../kernel/bytes.ts'
import { Flag, Opcode, TAGS_MAX } from '../../wire/operations.ts'
import type { CallDescription } from '../calls/described-call.ts'
import type { RegionHandle } from '../calls/target.ts'

/** A request with more bytes of tags would not fit into one frame. */
const TAG_BYTES_PER_REQUEST = 32 * 1024

/** Yields the INVALIDATE requests that invalidate the tags in one partition. */
export function* describeInvalidations(
  region: RegionHandle,
  tags: readonly string[],
  staleMs: number,
): Generator<Omit<CallDescription<void>, 'at'>> {
  for (const portion of portionsOf(tags, TAGS_MAX)) {
    const fields = encodeInvalidation(portion, staleMs)
    yield {
      operation: 'invalidateTags',
      opcode: Opcode.invalidate,
      isWrite: true,
      hasOperationId: true,
      region,
      flags: Flag.tags,
      write: (w) => w.raw(fields),
      read: () => {},
    }
  }
}

export function* portionsOf(tags: readonly string[], countMax: number): Generator<readonly string[]> {
  for (let from = 0, to = 0; from < tags.length; from = to) {
    for (let bytes = 0; to < tags.length && to - from < countMax && bytes < TAG_BYTES_PER_REQUEST; to++)
      bytes += 2 + Buffer.byteLength(tags[to] as string)
    yield tags.slice(from, to)
  }
}

/** Encodes the fields with which INVALIDATE and INVALIDATE_TAGS end. */
export function encodeInvalidation(tags: readonly string[], staleMs: number): Uint8Array {
  const w = new ByteWriter(64)
  w.varint(staleMs)
  w.varint(tags.length)
  for (const tag of tags) w.text(tag)
  return w.toBytes()
}
