/** Helpers that send tag invalidations, scans and rewrites (re-encodings of a stored value) through a `RawClient`. */

import {
  Flag,
  Opcode,
  ReadCode,
  writeOperationId,
  writeOperationStart,
} from '../../../src/wire/operations.ts'
import { writeAsked } from '../../../src/wire/searches.ts'
import { type RawClient, type RawResult, target } from '../../support/protocol/raw-client.ts'

export interface InvalidationFields {
  readonly partition?: number
  readonly staleMs?: number
  readonly timeoutMs?: number
}

/** Sends an INVALIDATE_TAGS request for one partition. */
export function invalidateTags(
  client: RawClient,
  partitionEpoch: number,
  tags: readonly string[],
  { partition = 0, staleMs = 0, timeoutMs = 1000 }: InvalidationFields = {},
): Promise<RawResult> {
  return client.request((w) => {
    writeOperationStart(w, Opcode.invalidateTags, Flag.tags, timeoutMs)
    w.varint(0)
    writeAsked(w, [partition], () => partitionEpoch)
    w.varint(staleMs)
    w.varint(tags.length)
    for (const tag of tags) w.text(tag)
  })
}

/**
 * Scans the first page of partition 0, with the flags that a client uses when it is going to delete the matching keys.
 */
export function scanToDelete(client: RawClient, pattern: string): Promise<RawResult> {
  return client.request((w) => {
    writeOperationStart(w, Opcode.scan, Flag.stale | (ReadCode.linearizable << 2), 300)
    for (const number of [0, 0, 0, 0, 10_000]) w.varint(number)
    w.text(pattern)
  })
}

/**
 * Sends a REWRITE request, which stores an entry's value in another encoding if the entry still has the given version.
 */
export function rewrite(client: RawClient, key: string, epoch: number, sequence: number): Promise<RawResult> {
  return client.request((w) => {
    writeOperationStart(w, Opcode.rewrite, Flag.condition, 1000)
    target(w, key, 0)
    writeOperationId(w, 0)
    w.varint(epoch)
    w.varint(sequence)
    w.uint8(0)
    w.blob(Buffer.from('rewritten'))
  })
}
