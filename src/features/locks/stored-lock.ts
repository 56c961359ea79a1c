/** A granted lock is stored as a hidden entry. This file decodes the holder and the time to live from that entry. */

import type { Engine, EntryIndex } from '../../engine/engine.ts'
import { ByteReader, ByteWriter } from '../../kernel/bytes.ts'
import { SESSION } from '../../wire/handshake.ts'
import { type Attempt, type ClientName, readClientName } from '../../wire/locks.ts'

export const NO_CLIENT_NAME: ClientName = { name: '', address: '' }

/** Decodes the entry of a lock. The client's name is empty in entries that were written before feature level 7. */
export function readStoredLock(
  engine: Engine,
  entry: EntryIndex,
): { readonly attempt: Attempt; readonly ttlMs: number; readonly clientName: ClientName } {
  const value = new ByteWriter(32)
  engine.copyValue(entry, value)
  const r = new ByteReader(value.bytes, 0, value.length)
  const attempt = { client: SESSION.read(r), number: r.varint() }
  return { attempt, ttlMs: r.varint(), clientName: r.remaining > 0 ? readClientName(r) : NO_CLIENT_NAME }
}
