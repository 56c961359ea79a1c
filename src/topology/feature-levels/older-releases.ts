/**
 * Makes releases that predate feature levels refuse a newer topology record (level 2 and up) with a useful message.
 *
 * Such a release may be started on the data directory of a later release. It reads only records of format 2, and
 * reports what it cannot read. Each newer record is therefore prefixed by a dummy record of format 2 with a single,
 * empty placement group. The older release refuses the empty group and prints its name, which is an instruction to the
 * operator. Nodes of a cluster never send this prefix to such a release.
 */

import { ByteWriter } from '../../kernel/bytes.ts'

const GROUP = '"written by a newer release: upgrade ringcache on this node and keep its data directory"'

export const NOTE_TO_OLDER_RELEASES: Uint8Array = note()

/** Returns the offset at which the real record starts, after the NOTE_TO_OLDER_RELEASES prefix if that is present. */
export function startOfRecord(bytes: Uint8Array): number {
  const { length } = NOTE_TO_OLDER_RELEASES
  return bytes.length > length && NOTE_TO_OLDER_RELEASES.every((byte, i) => bytes[i] === byte) ? length : 0
}

function note(): Uint8Array {
  const w = new ByteWriter(128)
  w.uint8(2)
  // Five zero bytes encode an empty cluster id, an empty name, epoch 0, the record kind for clients, and an empty node
  // list.
  for (let field = 0; field < 5; field++) w.uint8(0)
  w.varint(1)
  w.text(GROUP)
  // The group's replication factor, first partition and partition count are all 0.
  for (let field = 0; field < 3; field++) w.varint(0)
  return w.toBytes()
}
