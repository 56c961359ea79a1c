/** Sends the operations for loading entries and invalidating tags through a `RawClient`. */

import type { ByteWriter } from '../../../src/kernel/bytes.ts'
import {
  FetchMode,
  Flag,
  Opcode,
  ReadCode,
  writeOperationId,
  writeOperationStart,
} from '../../../src/wire/operations.ts'
import { Status } from '../../../src/wire/results.ts'
import { type RawClient, type RawResult, target } from './raw-client.ts'

/**
 * Requests an entry, or the lease to load it.
 * @returns the lease token if this client may load the entry
 */
export async function fetchLease(client: RawClient, key: string): Promise<number | undefined> {
  const { status, reader } = await client.request((w) => {
    writeOperationStart(w, Opcode.fetch, ReadCode.primary << 2, 100)
    target(w, key, 0)
    w.uint8(FetchMode.load)
    w.varint(30_000)
  })
  return status === Status.granted ? reader.varint() : undefined
}

/** @returns whether the client still has the lease */
export async function renewFillLease(client: RawClient, key: string, token: number): Promise<boolean> {
  const { status } = await client.request((w) => {
    writeOperationStart(w, Opcode.lease, 0, 0)
    target(w, key, 0)
    w.varint(token)
    w.varint(1)
  })
  return status === Status.ok
}

/** Stores a loaded value under the given lease token. */
export function fill(
  client: RawClient,
  key: string,
  value: string,
  token: number,
  tags: readonly string[] = [],
): Promise<RawResult> {
  return client.request((w) => {
    writeOperationStart(w, Opcode.fill, Flag.ttl | (tags.length > 0 ? Flag.tags : 0), 1000)
    target(w, key, 0)
    writeOperationId(w, 0)
    w.varint(3_600_000)
    writeTags(w, tags)
    w.varint(60_000)
    w.varint(token)
    w.uint8(0)
    w.blob(Buffer.from(value))
  })
}

/** @param graceMs how long the entries stay readable as stale. 0 hides them at once. */
export function invalidate(
  client: RawClient,
  tags: readonly string[],
  graceMs = 0,
  partition = 0,
): Promise<RawResult> {
  return client.request((w) => {
    writeOperationStart(w, Opcode.invalidate, Flag.tags, 1000)
    w.varint(0)
    w.varint(0)
    w.varint(partition)
    writeOperationId(w, 0)
    w.varint(graceMs)
    writeTags(w, tags)
  })
}

/** Reads an entry. The read misses if one of `tags` was invalidated after the entry was created. */
export function getWithTags(
  client: RawClient,
  key: string,
  tags: readonly string[],
  flags: number = ReadCode.linearizable << 2,
): Promise<RawResult> {
  return client.request((w) => {
    writeOperationStart(w, Opcode.get, Flag.tags | flags, 0)
    target(w, key, 0)
    writeTags(w, tags)
  })
}

function writeTags(w: ByteWriter, tags: readonly string[]): void {
  if (tags.length === 0) return
  w.varint(tags.length)
  for (const tag of tags) w.text(tag)
}
