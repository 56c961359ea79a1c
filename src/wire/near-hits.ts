/**
 * The keys that a client has read most often from its near cache, at the end of a USED frame. Protocol version 7.
 *
 * ```
 * USED := type(0x06) record:varint* [0 (region:varint key:blob hits:varint)*]
 * ```
 */

import type { ByteReader, ByteWriter } from '../kernel/bytes.ts'

export const NEAR_HITS_VERSION: number = 7
/** Most keys in one frame. */
export const HIT_KEYS_MAX: number = 64
/** No record has this number. */
export const HITS_FOLLOW: number = 0

export interface KeyHits {
  readonly regionId: number
  /** As stored, prefix included. */
  readonly key: Uint8Array
  /** Since the last report. */
  readonly hits: number
}

export function writeNearHits(w: ByteWriter, keys: readonly KeyHits[]): void {
  if (keys.length > 0) w.varint(HITS_FOLLOW)
  for (const { regionId, key, hits } of keys) {
    w.varint(regionId)
    w.blob(key)
    w.varint(hits)
  }
}

/** @param r positioned after HITS_FOLLOW */
export function readNearHits(r: ByteReader): KeyHits[] {
  const keys: KeyHits[] = []
  while (r.remaining > 0 && keys.length < HIT_KEYS_MAX)
    keys.push({ regionId: r.varint(), key: r.blob(), hits: r.varint() })
  return keys
}
