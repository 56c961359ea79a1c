/** Reads what the entry of a lock says about its holder. */

import type { Engine, EntryIndex } from '../../engine/engine.ts'
import { ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import { SESSION } from '../../wire/handshake.ts'
import type { Attempt } from '../../wire/locks.ts'

export function attemptOf(
  engine: Engine,
  entry: EntryIndex,
): { readonly attempt: Attempt; readonly ttlMs: number } {
  const value = new ByteWriter(32)
  engine.copyValue(entry, value)
  const r = new ByteReader(value.bytes, 0, value.length)
  return { attempt: { client: SESSION.read(r), number: r.varint() }, ttlMs: r.varint() }
}
