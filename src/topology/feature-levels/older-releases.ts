/**
 * Makes an old release print an upgrade hint when it is started on the data directory of a newer release. This concerns
 * releases that predate feature levels, and topology records of level 2 and up.
 *
 * The old release reads only records of format 2. Each newer record is therefore prefixed by a dummy record of format 2
 * with a single, empty placement group. The old release rejects that group and prints the group's name, and the name is
 * the upgrade hint. Nodes never send this prefix to an old release over the network.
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
