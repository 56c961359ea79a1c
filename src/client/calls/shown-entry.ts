/**
 * Decodes the current entry that a node attaches to a result: after a failed condition, or when it grants a fill lease
 * (the right to load and store a value).
 */

import type { ByteReader } from '../../kernel/bytes.ts'
import { CacheError, toCacheError } from '../../kernel/errors.ts'
import type { Version } from '../../kernel/ids.ts'
import { KeyFetchNeeded } from '../codecs/late-value.ts'
import { type Entry, makeEntry, readEntryHead } from '../operations/entry.ts'
import type { CallServices } from './call.ts'
import type { RegionHandle } from './target.ts'

/** The result of a conditional set. */
export type SetResult<V> =
  | { readonly ok: true; readonly version: Version }
  /**
   * The condition did not hold; `current` is the entry found. A value over 64 KiB is read separately afterwards, so it
   * may be newer than the entry that the condition was checked against, or missing.
   */
  | { readonly ok: false; readonly current: Entry<V> | undefined }

/** The value of the entry is too large to be part of the result. */
export const ATTACHED_VALUE_TOO_LARGE: unique symbol = Symbol('large')
/** A sentinel result, compared with `===`: the condition failed, and the current entry must be read separately. */
export const CURRENT_IS_LARGE: SetResult<unknown> = { ok: false, current: undefined }

/**
 * Reads the result of a write whose condition failed, which carries the key's current entry. If `services` is
 * undefined, the entry's bytes are skipped instead of decoded.
 */
export function readFailedCondition(
  r: ByteReader,
  services: CallServices | undefined,
  region: RegionHandle,
  key: string,
): SetResult<unknown> | CacheError {
  try {
    const current = readAttachedEntry(r, services, region, key)
    return current === ATTACHED_VALUE_TOO_LARGE ? CURRENT_IS_LARGE : { ok: false, current }
  } catch (error) {
    if (error instanceof KeyFetchNeeded)
      return (error as KeyFetchNeeded<Entry<unknown>>).map((current) => ({ ok: false, current }))
    const failure = toCacheError(error)
    if (failure.code === 'PROTOCOL_ERROR') throw failure
    return failure
  }
}

/**
 * Reads the entry that is attached to a result. Without `services`, it only skips the entry's bytes.
 * @throws CacheError PROTOCOL_ERROR if the entry is malformed. Other errors mean that its value cannot be decoded. The
 * reader has then moved past the entry, so the next result can still be read.
 */
export function readAttachedEntry(
  r: ByteReader,
  services: CallServices | undefined,
  region: RegionHandle,
  key: string,
): Entry<unknown> | typeof ATTACHED_VALUE_TOO_LARGE | undefined {
  // 0 means no entry, 1 an entry with its value, and 2 an entry whose large value is left out.
  const presence = r.uint8()
  if (presence === 0) return undefined
  if (presence > 2) throw new CacheError('PROTOCOL_ERROR', `a result shows an entry as ${presence}`)
  const head = readEntryHead(r, services?.router.topology.clusterId ?? '')
  const codec = r.uint8()
  if (presence === 2) return ATTACHED_VALUE_TOO_LARGE
  const length = r.varint()
  const start = r.skip(length)
  if (services === undefined) return undefined
  const entryOf = (value: unknown): Entry<unknown> => makeEntry(head, value, services.wallMs())
  try {
    return entryOf(services.values.decode(codec, r.bytes, start, start + length, false, region, key))
  } catch (error) {
    if (error instanceof KeyFetchNeeded) throw error.map(entryOf)
    throw error
  }
}
