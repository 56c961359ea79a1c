/** Converts between the values that a store reads and writes, and their encoded form in the cluster. */

import type { RegionCalls } from '../calls/region-calls.ts'
import type { ClientCore } from '../client-core.ts'
import { KeyFetchNeeded } from '../codecs/late-value.ts'
import { RawValue, rawCodec } from '../codecs/raw-value.ts'
import type { SetMutation } from '../operations/set.ts'
import { RowFormat } from './row-format.ts'

/** Decodes a value for the store. Returns a promise if its encryption key has to be fetched first. */
export function decodeRow({ core, region }: RegionCalls, key: string, { codec, bytes }: RawValue): unknown {
  try {
    return core.values.decode(codec, bytes, 0, bytes.length, false, region, key)
  } catch (error) {
    if (error instanceof KeyFetchNeeded) return error.fetchKeyAndDecode()
    throw error
  }
}

/**
 * Prepares a table row for encoding, so that other time zones read its Dates correctly. Other values are returned
 * unchanged.
 */
export function toCacheableRow({ region: { format } }: RegionCalls, value: unknown): unknown {
  return format instanceof RowFormat ? format.toCached(value) : value
}

/** Encodes a value into a buffer of its own. @throws CacheError if the value cannot be encoded */
export function encodeRow(
  calls: RegionCalls,
  key: string,
  value: unknown,
  encryption: boolean | undefined,
): RawValue {
  const { values } = calls.core
  values.encodeFor(calls.region, key, toCacheableRow(calls, value), encryption)
  return new RawValue(values.codec, Buffer.from(values.bytes.subarray(values.start, values.end)))
}

/**
 * Gives the mutation a copy of the value. The call that sends the mutation frees the copy, so repeat this before each
 * send.
 * @throws CacheError VALUE_TOO_LARGE
 */
export function setRawValue(core: ClientCore, mutation: SetMutation, value: RawValue): void {
  const codec = core.features.get(rawCodec)
  codec.encode(value)
  mutation.setValue(codec, core.valueBytesMax, core.copies)
}
